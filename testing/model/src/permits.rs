//! The model of a permit from before an upgrade, which has no entry yet.
//!
//! The permit is a lock of its own, and so is its *sign*. Each is on a quorum, but not always on the same one. Nobody renews
//! them any more. The upgrade reads the nodes, gives the permit an entry, and marks the sign. It may end after any step. A
//! rival asks for the write lock or for a conflicting entry.

use stateright::{Model, Property};

const NODES: usize = 3;
const QUORUM: usize = 2;
/// The lease of the permit, in ticks.
const LEASE: u8 = 2;
const END: u8 = 4;

/// The name of P1 in the output.
pub const EXCLUSIVE: &str = "P1: no rival holds the lock beside the permit";

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

rules! {
    /// A node refuses the rival while it has a sign without a mark.
    refuses_unconverted,
    /// The upgrade converts the permits that it has read on a quorum, and not only those of each node.
    reads_quorum,
}

/// The ticks at which the keys of one node end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    permit: u8,
    sign: u8,
    entry: u8,
    is_marked: bool,
    has_rival: bool,
    /// The end of the permit when the upgrade read it.
    read: Option<u8>,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    now: u8,
    nodes: [Node; NODES],
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The upgrade reads a node.
    Read(usize),
    /// The upgrade converts the permit on a node.
    Convert(usize),
    /// A node grants the rival's request.
    Grant(usize),
}

fn is_quorum(nodes: impl IntoIterator<Item = bool>) -> bool {
    nodes.into_iter().filter(|it| *it).count() >= QUORUM
}

impl State {
    /// Whether the holder may rely on its permit.
    const fn is_held(&self) -> bool {
        self.now < LEASE
    }

    fn has_rival(&self) -> bool {
        is_quorum(self.nodes.map(|node| node.has_rival))
    }
}

impl Config {
    fn convert(self, state: &mut State, index: usize) -> Option<()> {
        let (now, read) = (state.now, state.nodes.map(|node| node.read));
        let node = &mut state.nodes[index];
        let permit = if self.rules.reads_quorum {
            read.into_iter().flatten().max().filter(|_| is_quorum(read.map(|it| it.is_some())))?
        } else {
            node.read?
        };
        if permit > 0 {
            // The entry would conflict with the rival's lock.
            (!node.has_rival).then_some(())?;
            node.entry = node.entry.max(permit);
        }
        node.is_marked = node.sign > now;
        Some(())
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    /// The permit lacks one node, and the sign lacks the same or another one. Other holders may have made the sign last longer.
    fn init_states(&self) -> Vec<State> {
        let state = |(lacking, sign): (usize, u8)| {
            let mut nodes = [Node { permit: LEASE, sign, ..Node::default() }; NODES];
            (nodes[0].permit, nodes[lacking].sign) = (0, 0);
            State { nodes, ..State::default() }
        };
        [(0, LEASE), (1, LEASE), (0, LEASE + 1), (1, LEASE + 1)].map(state).into()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend((state.now < END).then_some(Action::Tick));
        let of_node = [Action::Read, Action::Convert, Action::Grant];
        actions.extend(of_node.into_iter().flat_map(|action| (0..NODES).map(action)));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, now) = (last.clone(), last.now);
        match action {
            Action::Tick => state.now += 1,
            Action::Read(index) => {
                let node = &mut state.nodes[index];
                node.read = node.read.or(Some(if node.permit > now { node.permit } else { 0 }));
            }
            Action::Convert(index) => self.convert(&mut state, index)?,
            Action::Grant(index) => {
                let node = &mut state.nodes[index];
                let is_unconverted =
                    node.sign > now && !node.is_marked && self.rules.refuses_unconverted;
                node.has_rival |= node.entry <= now && !is_unconverted;
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(EXCLUSIVE, |_, state: &State| !(state.is_held() && state.has_rival())),
            Property::sometimes("the rival holds the lock", |_, state: &State| state.has_rival()),
            Property::sometimes("all nodes have the entry of a held permit", |_, state: &State| {
                state.is_held() && state.nodes.iter().all(|node| node.entry > state.now)
            }),
        ]
    }
}
