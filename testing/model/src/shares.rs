//! The model of readers and permits in format 3: entries with permits, plain locks, downgrades, and one rebuild.
//!
//! Each node chooses any free permit, so nodes may disagree. [`rebuild`](super::rebuild) shows that a rebuild sees
//! each entry that depends on the old server, so here it is one step. Tokens are in [`share_tokens`](super::share_tokens).

use stateright::{Model, Property};

/// The number of clients.
pub const CLIENTS: usize = 3;
const NODES: usize = 3;
const QUORUM: usize = 2;

/// The name of P1 for writers in the output.
pub const EXCLUSIVE: &str = "P1: a writer holds the lock alone";
/// The name of the promise on the number of holders.
pub const LIMITED: &str = "there are no more holders than any of them has asked for";
/// The name of the promise of a downgrade.
pub const CONTINUOUS: &str = "no writer gets the lock during a downgrade";

/// The kind of lock that a client asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// Nothing.
    #[default]
    Absent,
    /// A plain lock, which it may downgrade.
    Writer,
    /// One of so many permits.
    Permit(u8),
    /// An entry without permits and with a total of zero, as for an upgrade.
    Upgrade,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The clients.
    pub kinds: [Kind; CLIENTS],
    /// Whether the first node is rebuilt once.
    pub rebuilds: bool,
    /// Whether the first client may downgrade.
    pub downgrades: bool,
    /// The rules.
    pub rules: Rules,
}

rules! {
    /// Votes count together only for the same permit.
    counts_by_permit,
    /// Entries conflict if a permit of either is beyond the total of the other.
    compares_totals,
    /// The lock's key exists while there is any entry.
    keeps_key,
    /// A rebuild copies the entries of all peers.
    copies_entries,
    /// A node extends no entry that conflicts with another one.
    doubts_conflicts,
    /// Only a node that has the writer's lock grants its downgrade.
    converts_only_own,
    /// A downgrade counts only within the writer's validity.
    checks_validity,
    /// It converts no lock with a higher number.
    compares_numbers,
}

/// A client's key or entry on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Stored {
    Key,
    Entry { permit: u8, total: u8 },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Asking,
    Holding(Stored),
    Downgrading,
    Done,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    phase: Phase,
    /// The nodes that have granted the present round.
    votes: [Option<Stored>; NODES],
    was_overtaken: bool,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    clients: [Client; CLIENTS],
    nodes: [[Option<Stored>; CLIENTS]; NODES],
    was_rebuilt: bool,
}

/// A step. The first number is a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// A node executes the request, and chooses this permit.
    Take(usize, usize, u8),
    /// The client counts its votes.
    Count(usize),
    /// The client extends its lock by name, whether or not it has acquired it.
    Extend(usize),
    /// The writer begins to downgrade.
    Downgrade(usize),
    /// The downgrade of the first client's earlier lock, with a lower number, arrives at this node.
    LateDowngrade(usize),
    /// A node deletes what the client has: by an undo, a release, or the end of the lease.
    Delete(usize, usize),
    /// The first node loses its data, and gets that of its peers.
    Rebuild,
    /// The second pass of that deletes the first client's key, since no peer has it any more.
    DeleteCopy,
}

impl Config {
    fn conflict(&self, one: Stored, other: Stored) -> bool {
        match (one, other) {
            (Stored::Key, Stored::Key) => true,
            (Stored::Key, _) | (_, Stored::Key) => self.rules.keeps_key,
            (
                Stored::Entry { permit, total },
                Stored::Entry { permit: other, total: its_total },
            ) => {
                permit == other
                    || self.rules.compares_totals && (permit > its_total || other > total)
            }
        }
    }

    fn fits(&self, state: &State, client: usize, node: usize, stored: Stored) -> bool {
        let mut others = state.nodes[node].iter().enumerate().filter(|(other, _)| *other != client);
        others.all(|(_, other)| other.is_none_or(|other| !self.conflict(stored, other)))
    }

    /// The key or entry that a quorum of these votes has granted.
    fn agreed(&self, votes: [Option<Stored>; NODES]) -> Option<Stored> {
        let same = |one: &Stored| {
            votes
                .iter()
                .flatten()
                .filter(|other| *other == one || !self.rules.counts_by_permit)
                .count()
        };
        votes.into_iter().flatten().find(|one| same(one) >= QUORUM)
    }

    fn take(&self, state: &mut State, client: usize, node: usize, permit: u8) -> Option<()> {
        let stored = match (state.clients[client].phase, self.kinds[client]) {
            (Phase::Downgrading, _) => {
                let has_key = state.nodes[node][client] == Some(Stored::Key);
                (has_key || !self.rules.converts_only_own)
                    .then_some(Stored::Entry { permit: 1, total: 2 })?
            }
            (_, Kind::Permit(total)) => Stored::Entry { permit, total },
            (_, Kind::Upgrade) => Stored::Entry { permit: 0, total: 0 },
            _ => Stored::Key,
        };
        self.fits(state, client, node, stored).then(|| {
            state.nodes[node][client] = Some(stored);
            state.clients[client].votes[node] = Some(stored);
        })
    }

    fn rebuild(&self, state: &mut State) {
        state.was_rebuilt = true;
        for (client, one) in state.clients.iter_mut().enumerate() {
            // A later vote of a peer would show the new generation.
            if self.agreed(one.votes).is_none() {
                one.votes[0] = None;
            }
            // If the peers have different permits, the copy has the one that may count.
            let mut seen = state.nodes[1..].iter().filter_map(|node| node[client]);
            let copy = seen.clone().find(|it| Some(*it) == one.votes[0]).or_else(|| seen.next());
            state.nodes[0][client] =
                copy.filter(|it| *it == Stored::Key || self.rules.copies_entries);
        }
    }
}

impl State {
    fn hold(&mut self, client: usize, stored: Stored, votes: [Option<Stored>; NODES]) {
        for other in &mut self.clients {
            other.was_overtaken |= other.phase == Phase::Downgrading && stored == Stored::Key;
        }
        (self.clients[client].phase, self.clients[client].votes) = (Phase::Holding(stored), votes);
    }

    fn holders(&self) -> impl Iterator<Item = Stored> {
        self.clients.iter().filter_map(|one| match one.phase {
            Phase::Holding(stored) => Some(stored),
            _ => None,
        })
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (client, one) in state.clients.iter().enumerate() {
            let permits = match self.kinds[client] {
                Kind::Absent => continue,
                Kind::Permit(total) => total,
                _ => 1,
            };
            match one.phase {
                Phase::Asking | Phase::Downgrading => {
                    for node in (0..NODES).filter(|node| one.votes[*node].is_none()) {
                        actions
                            .extend((1..=permits).map(|permit| Action::Take(client, node, permit)));
                    }
                    actions.push(Action::Count(client));
                    actions.extend(
                        (one.phase == Phase::Asking && state.was_rebuilt)
                            .then_some(Action::Extend(client)),
                    );
                }
                Phase::Holding(Stored::Key) if self.downgrades && client == 0 => {
                    actions.push(Action::Downgrade(client));
                }
                _ => {}
            }
            let stored = (0..NODES).filter(|node| state.nodes[*node][client].is_some());
            actions.extend(stored.map(|node| Action::Delete(client, node)));
        }
        actions.extend((self.rebuilds && !state.was_rebuilt).then_some(Action::Rebuild));
        let has_key = state.nodes.map(|node| node[0] == Some(Stored::Key));
        let converts = |node: &usize| self.downgrades && has_key[*node];
        actions.extend((0..NODES).filter(converts).map(Action::LateDowngrade));
        let is_converted =
            state.clients[0].phase == Phase::Downgrading && has_key == [true, false, false];
        actions.extend((state.was_rebuilt && is_converted).then_some(Action::DeleteCopy));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Take(client, node, permit) => self.take(&mut state, client, node, permit)?,
            Action::Count(client) => {
                let votes = state.clients[client].votes;
                state.hold(client, self.agreed(votes)?, votes);
            }
            Action::Extend(client) => {
                let votes = std::array::from_fn(|node| {
                    let counts = |it: &Stored| {
                        !self.rules.doubts_conflicts || self.fits(last, client, node, *it)
                    };
                    last.nodes[node][client].filter(counts)
                });
                state.hold(client, self.agreed(votes)?, votes);
            }
            Action::Downgrade(client) => {
                state.clients[client] = Client { phase: Phase::Downgrading, ..Client::default() };
            }
            Action::LateDowngrade(node) => {
                (!self.rules.compares_numbers).then_some(())?;
                state.nodes[node][0] = Some(Stored::Entry { permit: 1, total: 2 });
            }
            Action::Delete(client, node) => {
                state.nodes[node][client] = None;
                let one = &mut state.clients[client];
                // The validity has ended by then.
                let is_writers = one.phase == Phase::Downgrading && one.votes[node].is_none();
                if !is_writers || self.rules.checks_validity {
                    *one = Client { phase: Phase::Done, ..Client::default() };
                }
            }
            Action::DeleteCopy => state.nodes[0][0] = None,
            Action::Rebuild => self.rebuild(&mut state),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSIVE, |_, state: &State| {
                let is_writer = |it| matches!(it, Stored::Key | Stored::Entry { total: 0, .. });
                !state.holders().any(is_writer) || state.holders().count() == 1
            }),
            Property::always(LIMITED, |_, state: &State| {
                let count = state.holders().count();
                state.holders().all(|it| !matches!(it, Stored::Entry { total: total @ 1.., .. } if usize::from(total) < count))
            }),
            Property::always(CONTINUOUS, |_, state: &State| {
                !state
                    .clients
                    .iter()
                    .any(|one| one.was_overtaken && matches!(one.phase, Phase::Holding(_)))
            }),
            Property::sometimes("two owners share the lock", |_, state: &State| {
                state.holders().count() == 2
            }),
        ]
    }
}
