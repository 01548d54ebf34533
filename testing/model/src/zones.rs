//! The model of an event that replaces several servers at once, such as a cut between two zones.
//!
//! Each of three nodes has an old server, which keeps running, and may get an empty successor at any time. Successors
//! may be announced only to each other, so that no old server ever hears of them. A holder takes the lock once; a
//! renewal follows the same rules. The promises say what a rival could do after that.
//!
//! A client adds the stale time to a successor's wait, unless it takes the move for a restart behind a balancer.
//! [`super::succession`] explores that decision, and [`super::takeover::quorum`] successors that already vote.
//!
//! Clients have no state here. Each may be connected to any servers, its last look-up may be as late as DNS allows,
//! and all later ones may fail. Time passes in ticks, and the discovery time is one tick. [`super::generations`] has
//! the steps of a rebuild, which is one step here.

use stateright::{Model, Property};

/// The name of P1 in the output.
pub const ONE_HOLDER: &str = "P1: one holder, on whichever side of a cut";
/// The name of P2 in the output.
pub const TOKENS_RISE: &str = "P2: successors refuse the tokens of the old servers";

const NODES: usize = 3;
const DISCOVERY: u8 = 1;
/// The recovery wait, in ticks.
pub const WAIT: u8 = 4;
const PAUSE: u8 = DISCOVERY + WAIT;

rules! {
    /// Without a recent look-up, a server counts only for leases that end within a limit after the last one.
    limited_time,
    /// That limit has only half of the recovery wait.
    half_of_wait,
    /// Without a recent look-up, all other nodes must confirm the server.
    ask_peers,
    /// A rebuild looks up the addresses of its peers.
    look_up_peers,
    /// The floor of a successor's tokens is the end of its wait, and not the end of the discovery time.
    floor_covers_wait,
    /// A slow look-up counts from its start, and not from its end.
    counts_from_start,
    /// A successor that is not rebuilt also waits for the stale time.
    waits_for_stale_time,
    /// That wait also covers the age of a previous answer of DNS.
    covers_answer_age,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// For so many ticks after a change, DNS may still lead to the old server.
    pub stale: u8,
    /// The stale time that the clients assume.
    pub stale_time: u8,
    /// The greatest age of a previous answer of DNS that a client uses.
    pub answer_age: u8,
    /// Whether a client of 0.10.0 may begin a wait, which then lacks that age.
    pub is_mixed: bool,
    /// Whether a client may take a move behind a balancer for a restart, and begin the short wait.
    pub has_balancer: bool,
    /// Whether `stale` begins again for an address that changes during the wait of another successor.
    pub stale_again: bool,
    /// A look-up may end so many ticks after DNS has given it the address.
    pub slow: u8,
    /// The longest lease, in ticks.
    pub lease: u8,
    /// The rules.
    pub rules: Rules,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            stale: 0,
            stale_time: 0,
            answer_age: 0,
            is_mixed: false,
            has_balancer: false,
            stale_again: false,
            slow: 0,
            lease: WAIT,
            rules: Rules::default(),
        }
    }
}

/// A server of the node with this number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Server {
    /// Its first server.
    Old(usize),
    /// The successor.
    New(usize),
}

impl Server {
    const fn node(self) -> usize {
        let (Self::Old(node) | Self::New(node)) = self;
        node
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Data {
    /// The nodes whose successors it has heard of.
    knows: [bool; NODES],
    has_lock: bool,
    /// Whether it refuses the holder's token, and all lower ones.
    refuses_token: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    old: Data,
    new: Data,
    /// The rest of the successor's wait. `None` while there is no successor.
    waits: Option<u8>,
    /// For so many more ticks, a look-up may find the old server although there is a successor.
    stale: u8,
    /// The ticks since a look-up could last find the old server.
    unseen: u8,
    /// Whether all other nodes could confirm the old server at the start of this tick.
    was_confirmed: bool,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Node; NODES],
    /// The rest of the holder's lease. `None` before it has taken the lock.
    held: Option<u8>,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the nodes and the servers of the step")]
pub enum Action {
    /// Time passes.
    Tick,
    /// A node gets a successor, which is announced on one other server and begins its wait.
    Replace { node: usize, told: Server },
    /// All nodes but one get successors, which are announced only to each other.
    ReplaceOthers { node: usize },
    /// The wait that has just begun for this node is only so long.
    Shorten { node: usize, wait: u8 },
    /// A successor copies the data of two peers, and votes.
    Rebuild { node: usize, peers: [Server; 2] },
    /// The holder takes the lock.
    Grant { quorum: [Server; 2], lease: u8 },
}

const fn others(node: usize) -> [usize; 2] {
    [(node + 1) % NODES, (node + 2) % NODES]
}

impl State {
    const fn data(&self, server: Server) -> Data {
        match server {
            Server::Old(node) => self.nodes[node].old,
            Server::New(node) => self.nodes[node].new,
        }
    }

    const fn data_mut(&mut self, server: Server) -> &mut Data {
        match server {
            Server::Old(node) => &mut self.nodes[node].old,
            Server::New(node) => &mut self.nodes[node].new,
        }
    }

    fn servers(&self, node: usize) -> impl Iterator<Item = Server> {
        [Server::Old(node)].into_iter().chain(self.nodes[node].waits.map(|_| Server::New(node)))
    }

    /// Whether none of these servers knows that another of them was replaced.
    fn agree(&self, servers: &[Server]) -> bool {
        let is_known = |node: usize| servers.iter().any(|it| self.data(*it).knows[node]);
        !servers.iter().any(|it| matches!(it, Server::Old(node) if is_known(*node)))
    }

    /// Each pair of voting servers of the other two nodes.
    fn pairs_without(&self, node: usize) -> impl Iterator<Item = [Server; 2]> {
        let voters = move |node: usize| {
            let has_waited = self.nodes[node].waits == Some(0);
            self.servers(node).filter(move |it| has_waited || matches!(it, Server::Old(_)))
        };
        let [first, second] = others(node);
        let pairs = voters(first).flat_map(move |one| voters(second).map(move |two| [one, two]));
        pairs.filter(|pair| self.agree(pair))
    }

    fn peers_confirm(&self, node: usize) -> bool {
        self.pairs_without(node).any(|[one, two]| self.agree(&[Server::Old(node), one, two]))
    }

    /// Whether a look-up that ends now may have found this server, if it has taken up to `slow` ticks.
    fn may_find(&self, server: Server, slow: u8) -> bool {
        let node = &self.nodes[server.node()];
        let was_named = node.stale > 0 || node.unseen < slow;
        matches!(server, Server::New(_)) || node.waits.is_none() || was_named
    }

    fn tick(&mut self) {
        for node in &mut self.nodes {
            if node.waits.is_some() && node.stale == 0 {
                node.unseen = PAUSE.min(node.unseen + 1);
            }
            node.stale = node.stale.saturating_sub(1);
            node.waits = node.waits.map(|left| left.saturating_sub(1));
        }
        self.held = self.held.map(|left| left.saturating_sub(1));
        for node in 0..NODES {
            self.nodes[node].was_confirmed = self.peers_confirm(node);
            self.nodes[node].old.has_lock &= self.held > Some(0);
            self.nodes[node].new.has_lock &= self.held > Some(0);
        }
    }
}

impl Config {
    /// The whole wait of a successor.
    const fn pause(self) -> u8 {
        let age = if self.rules.covers_answer_age { self.answer_age } else { 0 };
        PAUSE + if self.rules.waits_for_stale_time { self.stale_time + age } else { 0 }
    }

    /// Whether a client may count a voting server for this lease.
    fn counts(self, state: &State, server: Server, lease: u8) -> bool {
        let Server::Old(node) = server else { return true };
        let Node { unseen, was_confirmed, .. } = state.nodes[node];
        let unseen =
            unseen.saturating_sub(if self.rules.counts_from_start { 0 } else { self.slow });
        let limit = DISCOVERY + if self.rules.half_of_wait { WAIT / 2 } else { WAIT };
        let is_in_time = unseen + lease <= limit || !self.rules.limited_time;
        let is_confirmed = was_confirmed || state.peers_confirm(node) || !self.rules.ask_peers;
        unseen < DISCOVERY || is_in_time && is_confirmed
    }

    fn quorums(self, state: &State, lease: u8) -> impl Iterator<Item = [Server; 2]> {
        let pairs = (0..NODES).flat_map(|node| state.pairs_without(node));
        pairs.filter(move |pair| pair.iter().all(|it| self.counts(state, *it, lease)))
    }

    /// Whether each quorum that a rival could count has a server with such data.
    fn stops_rival(self, state: &State, stops: fn(Data) -> bool) -> bool {
        self.quorums(state, 1).all(|quorum| quorum.iter().any(|it| stops(state.data(*it))))
    }

    fn replace(self, state: &mut State, node: usize) {
        let waiting = state.nodes.iter().filter(|it| it.waits > Some(0) && !self.stale_again);
        let left = waiting.map(|it| it.stale).fold(self.stale + self.answer_age, u8::min);
        let own = &mut state.nodes[node];
        (own.waits, own.stale) = (Some(self.pause()), left);
        // Its floor is above all tokens from the past.
        own.new.refuses_token = state.held.is_some();
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.push(Action::Tick);
        for (node, own) in state.nodes.iter().enumerate() {
            if others(node).iter().all(|other| state.nodes[*other].waits.is_none()) {
                actions.push(Action::ReplaceOthers { node });
            }
            if own.waits == Some(self.pause()) {
                let former = self.is_mixed.then_some(PAUSE + self.stale_time);
                let waits = former.into_iter().chain(self.has_balancer.then_some(PAUSE));
                actions.extend(waits.map(|wait| Action::Shorten { node, wait }));
            }
            if own.waits.is_none() {
                let servers = others(node).into_iter().flat_map(|other| state.servers(other));
                actions.extend(servers.map(|told| Action::Replace { node, told }));
            }
            for peers @ [one, two] in state.pairs_without(node).filter(|_| own.waits > Some(0)) {
                // The look-ups of a rebuild begin only after its node has begun to wait.
                let slow = self.slow.min(own.waits.map_or(0, |left| self.pause() - left));
                let are_found = state.may_find(one, slow) && state.may_find(two, slow);
                if state.agree(&[Server::New(node), one, two])
                    && (are_found || !self.rules.look_up_peers)
                {
                    actions.push(Action::Rebuild { node, peers });
                }
            }
        }
        for lease in (1..=self.lease).filter(|_| state.held.is_none()) {
            actions
                .extend(self.quorums(state, lease).map(|quorum| Action::Grant { quorum, lease }));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Tick => state.tick(),
            Action::Replace { node, told } => {
                self.replace(&mut state, node);
                state.data_mut(told).knows[node] = true;
            }
            Action::ReplaceOthers { node } => {
                let [one, two] = others(node);
                for (node, told) in [(one, two), (two, one)] {
                    self.replace(&mut state, node);
                    state.nodes[told].new.knows[node] = true;
                }
            }
            Action::Shorten { node, wait } => state.nodes[node].waits = Some(wait),
            Action::Rebuild { node, peers } => {
                let [one, two] = peers.map(|peer| last.data(peer));
                let own = &mut state.nodes[node];
                own.waits = Some(0);
                own.new.has_lock = one.has_lock || two.has_lock;
                own.new.refuses_token = one.refuses_token || two.refuses_token;
                for peer in peers {
                    state.nodes[node].new.knows[peer.node()] |= matches!(peer, Server::New(_));
                    state.data_mut(peer).knows[node] = true;
                }
            }
            Action::Grant { quorum, lease } => {
                state.held = Some(lease);
                // The token is the present time. A successor's floor is above it for the first part of its wait.
                let uncovered = if self.rules.floor_covers_wait { 0 } else { WAIT };
                for node in &mut state.nodes {
                    node.new.refuses_token = node.waits > Some(uncovered);
                }
                for server in quorum {
                    let data = state.data_mut(server);
                    (data.has_lock, data.refuses_token) = (true, true);
                }
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |config: &Self, state: &State| {
                state.held <= Some(0) || config.stops_rival(state, |it| it.has_lock)
            }),
            Property::always(TOKENS_RISE, |config: &Self, state: &State| {
                state.held.is_none() || config.stops_rival(state, |it| it.refuses_token)
            }),
            Property::sometimes(
                "old servers grant without look-ups",
                |config: &Self, state: &State| {
                    let is_unseen = |it: &Node| it.unseen >= DISCOVERY && it.waits > Some(0);
                    state.nodes.iter().all(is_unseen) && config.quorums(state, 1).next().is_some()
                },
            ),
            Property::sometimes("successors grant that no old server knows", |_, state: &State| {
                state.nodes.iter().all(|it| it.old.knows == [false; NODES] && !it.old.has_lock)
                    && state.held > Some(0)
            }),
        ]
    }
}
