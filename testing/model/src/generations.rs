//! The model of generations: which servers may count together, and from which a new one may copy.
//!
//! Two clients acquire one lock whose lease never ends. Some positions have further, empty servers, which
//! rebuild at any time and in any order. Old servers keep answering, and a request reaches any server of a
//! position. So a client may have given a server any position, and any generation that is new.
//! [`super::rebuild`] has the details of one rebuild.
//!
//! **Only answers that count** are steps. All others can only store a lock or a higher generation, so they
//! prevent later steps and allow none. For the same reason, the model needs no old data on a new server.

use stateright::{Model, Property};

/// The name of P1 in the output.
pub const ONE_HOLDER: &str = "P1: one holder, whichever servers answer";
/// The name of P2 in the output.
pub const TOKENS_RISE: &str = "P2: no token is granted again after a rebuild";

const MAX_NODES: usize = 6;

rules! {
    /// A position counts once, even if two addresses lead to its server.
    distinct_positions,
    /// A vote is void if another answer of its round knows a higher generation of its position.
    void_votes,
    /// The marker is read after the command.
    marker_last,
    /// A new generation is announced on the peers.
    announce,
    /// A peer counts only if it knows no higher generation of the new server's position.
    exact_generation,
    /// A peer does not count if another one knows that it is replaced.
    discard_replaced,
    /// Only peers that vote count.
    voting_peers,
    /// The peers share a node with every quorum.
    enough_peers,
    /// The peers are a quorum. This is one more if the number of nodes is even.
    quorum_of_peers,
    /// All requests to a peer go to one run of its server.
    pinned_runs,
    /// After the last read, each peer must still have its generation. A server can lose data within a run.
    check_peers,
    /// The new server gets the peers' locks.
    copy_locks,
    /// Peers that were not read count as if they had the lock.
    count_unread_peers,
    /// The new server gets the highest generations that the peers know.
    copy_generations,
    /// The new floor base is at least the peers' highest token.
    copy_tokens,
    /// It is at least the peers' floor bases.
    copy_floor_bases,
    /// It is at least the limit below which the peers delete tokens.
    copy_trim_limits,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The number of nodes, at most six.
    pub nodes: usize,
    /// The number of new servers.
    pub replacements: usize,
    /// Whether to explore P2: leases end at once, and the second client proposes the token that the first
    /// one was granted.
    pub tokens: bool,
    /// The rules.
    pub rules: Rules,
}

impl Default for Config {
    fn default() -> Self {
        Self { nodes: 3, replacements: 2, tokens: false, rules: Rules::default() }
    }
}

/// A generation for each position.
type Generations = [u8; MAX_NODES];

/// The reason why a server refuses the clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Stored {
    Lock(usize),
    Placeholder,
    Token,
    FloorBase,
    TrimLimit,
}

/// The answers that count together, for an acquire or a rebuild.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Round {
    count: usize,
    /// The generation that answered for each position.
    answered: [Option<u8>; MAX_NODES],
    /// The highest generations that these answers know.
    known: Generations,
}

impl Round {
    /// Whether no answer would know that the server of another one is replaced.
    fn agrees(&self, server: &Server, known: Generations) -> bool {
        let is_current = |(answered, known): (&Option<u8>, u8)| answered.is_none_or(|a| a >= known);
        self.known[server.position] <= server.generation
            && self.answered.iter().zip(known).all(is_current)
    }

    fn add(&mut self, server: &Server, known: Generations) {
        self.count += 1;
        self.answered[server.position] = Some(server.generation);
        merge(&mut self.known, known);
    }
}

fn merge(highest: &mut Generations, other: Generations) {
    for (highest, other) in highest.iter_mut().zip(other) {
        *highest = other.max(*highest);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Server {
    position: usize,
    generation: u8,
    votes: bool,
    known: Generations,
    stored: Option<Stored>,
    /// The peers of its rebuild.
    peers: Round,
    /// The sorted values that these peers had.
    witness: Vec<Stored>,
}

impl Server {
    fn new(position: usize, generation: u8) -> Self {
        let mut known = Generations::default();
        known[position] = generation;
        let (votes, peers) = (generation == 0, Round::default());
        Self { position, generation, votes, known, stored: None, peers, witness: Vec::new() }
    }
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    servers: Vec<Server>,
    /// The votes for each client, or `None` after it has acquired the lock.
    clients: [Option<Round>; 2],
}

/// A step. Servers have numbers: first the original ones by position, then the new ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the client and the servers of the step")]
pub enum Action {
    /// A server grants the lock.
    Grant { client: usize, server: usize },
    /// A new server is announced on a peer. The lock is read from `source`, which is normally that peer.
    Read { server: usize, peer: usize, source: usize },
    /// A new server stores what its peers had, and votes.
    Finish { server: usize },
    /// A server deletes the token, which is old.
    Trim { server: usize },
}

impl Config {
    const fn quorum(&self) -> usize {
        self.nodes / 2 + 1
    }

    const fn enough_peers(&self) -> usize {
        match self.rules {
            Rules { enough_peers: false, .. } => self.nodes - self.quorum(),
            Rules { quorum_of_peers: false, .. } => self.nodes - self.quorum() + 1,
            _ => self.quorum(),
        }
    }

    /// The generations in a server's answer. A marker that is read first may be as old as the cluster.
    fn known(&self, server: &Server) -> Generations {
        let is_early = !self.rules.marker_last && server.generation == 0;
        if is_early { Generations::default() } else { server.known }
    }

    fn may_grant(&self, round: &Round, client: usize, server: &Server) -> bool {
        let is_new = round.answered[server.position].is_none();
        server.votes
            && server.stored.is_none_or(|stored| stored == Stored::Lock(client))
            && (is_new || !self.rules.distinct_positions)
            && (round.agrees(server, self.known(server)) || !self.rules.void_votes)
    }

    fn may_read(&self, server: &Server, peer: &Server) -> bool {
        peer.position != server.position
            && server.peers.answered[peer.position].is_none()
            && (peer.votes || !self.rules.voting_peers)
            && (peer.known[server.position] <= server.generation || !self.rules.exact_generation)
            && (server.peers.agrees(peer, peer.known) || !self.rules.discard_replaced)
    }

    fn rebuild_actions(&self, state: &State, server: usize, actions: &mut Vec<Action>) {
        let (one, all) = (&state.servers[server], || state.servers.iter().enumerate());
        for (peer, announced) in all().filter(|(_, peer)| self.may_read(one, peer)) {
            for (source, read) in all() {
                // A later generation may be the same run of the server, after a loss of data.
                let is_mistaken = !self.rules.pinned_runs
                    || !self.rules.check_peers && read.generation > announced.generation;
                if source == peer || is_mistaken && read.position == announced.position {
                    actions.push(Action::Read { server, peer, source });
                }
            }
        }
        if one.peers.count >= self.enough_peers() {
            actions.push(Action::Finish { server });
        }
    }

    /// The value that a new server stores.
    fn copy(&self, server: &Server) -> Option<Stored> {
        let rules = &self.rules;
        let count = |wanted| server.witness.iter().filter(|seen| **seen == wanted).count();
        if self.tokens {
            let raises = rules.copy_tokens && count(Stored::Token) > 0
                || rules.copy_floor_bases && count(Stored::FloorBase) > 0
                || rules.copy_trim_limits && count(Stored::TrimLimit) > 0;
            return raises.then_some(Stored::FloorBase);
        }
        let unread = if rules.count_unread_peers { self.nodes - 1 - server.peers.count } else { 0 };
        let is_candidate = |value: &Stored| {
            let hidden = if *value == Stored::Placeholder { 0 } else { count(Stored::Placeholder) };
            rules.copy_locks && count(*value) + hidden + unread + 1 >= self.quorum()
        };
        let candidates = server.witness.iter().copied().filter(is_candidate);
        candidates.reduce(|one, other| if one == other { one } else { Stored::Placeholder })
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    /// Each way to spread the new servers over the positions, except for the order of the positions.
    fn init_states(&self) -> Vec<State> {
        let original = (0..self.nodes).map(|position| Server::new(position, 0));
        let mut spreads = vec![original.chain([Server::new(0, 1)]).collect::<Vec<_>>()];
        for _ in 1..self.replacements {
            for mut servers in std::mem::take(&mut spreads) {
                let Server { position, generation, .. } = servers[servers.len() - 1];
                if position + 1 < self.nodes {
                    spreads.push([&servers[..], &[Server::new(position + 1, 1)]].concat());
                }
                let before =
                    |one: &Server| one.position + 1 == position && one.generation == generation + 1;
                if position == 0 || servers.iter().any(before) {
                    servers.push(Server::new(position, generation + 1));
                    spreads.push(servers);
                }
            }
        }
        let clients = || [Some(Round::default()), Some(Round::default())];
        spreads.into_iter().map(|servers| State { servers, clients: clients() }).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (server, one) in state.servers.iter().enumerate() {
            for (client, round) in state.clients.iter().enumerate() {
                let waits = self.tokens && client == 1 && state.clients[0].is_some();
                if !waits && round.as_ref().is_some_and(|round| self.may_grant(round, client, one))
                {
                    actions.push(Action::Grant { client, server });
                }
            }
            if !one.votes {
                self.rebuild_actions(state, server, actions);
            }
            if one.stored == Some(Stored::Token) {
                actions.push(Action::Trim { server });
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Grant { client, server } => {
                let server = &mut state.servers[server];
                server.stored =
                    Some(if self.tokens { Stored::Token } else { Stored::Lock(client) });
                state.clients[client].as_mut()?.add(server, self.known(server));
                state.clients[client].take_if(|round| round.count >= self.quorum());
            }
            Action::Read { server, peer, source } => {
                let one = &mut state.servers[server];
                one.peers.add(&last.servers[peer], last.servers[peer].known);
                one.witness.extend(last.servers[source].stored);
                one.witness.sort_unstable();
                let (position, generation) = (one.position, one.generation);
                if self.rules.announce {
                    let known = &mut state.servers[peer].known[position];
                    *known = generation.max(*known);
                }
            }
            Action::Finish { server } => {
                let one = &mut state.servers[server];
                one.stored = self.copy(one);
                one.votes = true;
                one.witness.clear();
                let peers = std::mem::take(&mut one.peers);
                if self.rules.copy_generations {
                    merge(&mut one.known, peers.known);
                }
            }
            Action::Trim { server } => state.servers[server].stored = Some(Stored::TrimLimit),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let promise = if self.tokens { TOKENS_RISE } else { ONE_HOLDER };
        vec![
            Property::always(promise, |_, state: &State| state.clients.iter().any(Option::is_some)),
            Property::sometimes("all new servers vote, and a client holds", |_, state: &State| {
                state.servers.iter().all(|server| server.votes) && state.clients.contains(&None)
            }),
            Property::sometimes("a new server's vote counts", |_, state: &State| {
                let mut answered = state.clients.iter().flatten().flat_map(|round| round.answered);
                answered.any(|generation| generation > Some(0))
            }),
        ]
    }
}
