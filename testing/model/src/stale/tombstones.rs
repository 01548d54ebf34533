//! The model of a rebuild that ignores released locks.
//!
//! A release that deletes an extended lock leaves a *tombstone*, and its client stores one if a node misses the release.
//! A rebuild ignores the values that a tombstone on any peer covers, and deletes them. The release may reach each node
//! at any time or never, the lock may be acquired again, and its holder may delete a copy from a single node.

use stateright::{Model, Property};

use super::{KEPT, NODES, is_quorum};

/// The name of the promise in the output.
pub const DROPPED: &str =
    "P3: a rebuild copies and leaves no lock for which a peer has a tombstone";

/// The first lock, after its extension. Its release has the same number.
const FIRST: Lock = Lock { owner: 0, since: 2, number: 4 };
/// The next one may be its owner's, also with a number from a clock that is behind. Or it is a rival's, from the same
/// microsecond as the first.
const NEXT: [Lock; 3] = [
    Lock { owner: 0, since: 5, number: 5 },
    Lock { owner: 0, since: 3, number: 3 },
    Lock { owner: 1, since: 2, number: 2 },
];

rules! {
    /// A rebuild reads the tombstones of its peers.
    reads_tombstones,
    /// A tombstone covers only values of its owner.
    compares_owners,
    /// It covers only values with its `since`.
    compares_since,
    /// It covers only values up to its number.
    compares_numbers,
    /// A copy that is deleted from a single node leaves none.
    only_releases,
    /// The owner's next lock has a higher number than a release whose client has stored a tombstone.
    orders_steps,
    /// A rebuild sends the release to the peers that have missed it.
    repeats_releases,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Lock {
    owner: u8,
    since: u8,
    number: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    value: Option<Lock>,
    tombstone: Option<Lock>,
    has_released: bool,
    /// Whether the client has stored a tombstone here. That covers each `since`.
    is_buried: bool,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Node; NODES],
    /// The nodes whose votes the first holder relies on, until it sends its release.
    first_votes: [bool; NODES],
    next: Lock,
    next_votes: [bool; NODES],
    /// The values that the first node has got from the others.
    rebuilt: Option<Vec<Lock>>,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The first holder deletes its copy from a node, since it takes that for a stray one.
    DeleteCopy(usize),
    /// The release of the first lock arrives at a node.
    Release(usize),
    /// A node has not answered the release, and the client's tombstone arrives at this one.
    Bury(usize),
    /// The next acquire arrives at a node.
    Acquire(usize),
    /// The first node loses its data, and gets that of the others.
    Rebuild,
}

impl Config {
    fn covers(self, node: &Node, value: Lock) -> bool {
        let covers = |tombstone: Lock, has_any_since: bool| {
            self.rules.reads_tombstones
                && (tombstone.owner == value.owner || !self.rules.compares_owners)
                && (tombstone.since == value.since || has_any_since)
                && (tombstone.number >= value.number || !self.rules.compares_numbers)
        };
        node.tombstone.is_some_and(|it| covers(it, !self.rules.compares_since))
            || node.is_buried && covers(FIRST, true)
    }
}

impl State {
    fn acquire(&mut self, node: usize, rules: Rules) -> Option<()> {
        let next = self.next;
        // The limit of processes that share an owner id: a late release would delete this lock, too.
        let is_behind = next.owner == FIRST.owner && next.number <= FIRST.number;
        (!is_behind || self.nodes.iter().all(|node| node.has_released)).then_some(())?;
        let is_buried = self.nodes.iter().any(|node| node.is_buried);
        (!(is_behind && is_buried && rules.orders_steps)).then_some(())?;
        let value = &mut self.nodes[node].value;
        let present = value.unwrap_or(next);
        (present.owner == next.owner).then_some(())?;
        *value = Some(Lock { number: present.number.max(next.number), ..present });
        self.next_votes[node] = true;
        Some(())
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut states = Vec::new();
        // Each node may be the one without a vote. It has a copy, or has missed the extension, or has nothing.
        for other in 0..NODES {
            for value in [Some(FIRST), Some(Lock { number: FIRST.since, ..FIRST }), None] {
                let mut nodes = [Node { value: Some(FIRST), ..Node::default() }; NODES];
                nodes[other].value = value;
                states.extend(NEXT.map(|next| State {
                    nodes,
                    first_votes: std::array::from_fn(|node| node != other),
                    next,
                    next_votes: [false; NODES],
                    rebuilt: None,
                }));
            }
        }
        states
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.rebuilt.is_none() {
            let steps = [Action::DeleteCopy, Action::Release, Action::Bury, Action::Acquire];
            actions.extend((0..NODES).flat_map(|node| steps.map(|step| step(node))));
            actions.push(Action::Rebuild);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        let is_first = |lock: &mut Lock| lock.owner == FIRST.owner && lock.number <= FIRST.number;
        match action {
            Action::DeleteCopy(node) => {
                (is_quorum(state.first_votes) && !state.first_votes[node]).then_some(())?;
                let copy = state.nodes[node].value.take_if(is_first)?;
                state.nodes[node].tombstone = (!self.rules.only_releases).then_some(copy);
            }
            Action::Release(node) => {
                let node = &mut state.nodes[node];
                (!std::mem::replace(&mut node.has_released, true)).then_some(())?;
                let deleted = node.value.take_if(is_first);
                node.tombstone = deleted.filter(|it| it.number > it.since).or(node.tombstone);
                state.first_votes = [false; NODES];
            }
            Action::Bury(node) => {
                last.nodes.iter().any(|node| !node.has_released).then_some(())?;
                (state.nodes[node].is_buried, state.first_votes) = (true, [false; NODES]);
            }
            Action::Acquire(node) => state.acquire(node, self.rules)?,
            Action::Rebuild => {
                let peers = &last.nodes[1..];
                let is_released = |value: &Lock| peers.iter().any(|it| self.covers(it, *value));
                let values = peers.iter().filter_map(|peer| peer.value);
                state.rebuilt = Some(values.filter(|value| !is_released(value)).collect());
                for peer in &mut state.nodes[1..] {
                    peer.value.take_if(|value| self.rules.repeats_releases && is_released(value));
                }
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, |_, state: &State| {
                let holders = [(FIRST, state.first_votes), (state.next, state.next_votes)];
                let mut relying = holders.iter().filter(|(_, votes)| is_quorum(*votes) && votes[0]);
                state.rebuilt.as_ref().is_none_or(|values| {
                    relying.all(|(lock, _)| values.iter().any(|it| it.owner == lock.owner))
                })
            }),
            Property::always(DROPPED, |_, state: &State| {
                let peers = &state.nodes[1..];
                let is_released =
                    peers.iter().any(|it| it.tombstone == Some(FIRST) || it.is_buried);
                let is_left = peers.iter().any(|it| it.value == Some(FIRST));
                !is_released
                    || state.rebuilt.as_ref().is_none_or(|it| !it.contains(&FIRST) && !is_left)
            }),
            Property::sometimes("a rebuild ignores a released lock", |_, state: &State| {
                let is_missed = state.nodes[1..].iter().any(|it| !it.has_released);
                is_missed && state.nodes[1].is_buried && state.rebuilt == Some(vec![state.next])
            }),
        ]
    }
}
