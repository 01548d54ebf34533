//! The model of three names that move to successors which already vote, or which are rebuilt in turn.
//!
//! A *running* client has used the old servers, two of which have a held lock. It guards each successor that is too
//! early when it first admits it. Any other client knows nothing, and rebuilds a guarded node as soon as it can.
//!
//! There are no ticks: the lease of the old servers lasts until one step ends it together with all waits.
//! [`super`] explores how long those waits are. A rebuild is one step, and no client uses a server that its name has left.

use stateright::{Model, Property};

use crate::Release;

/// The name of the promise in the output.
pub const ONE_HOLDER: &str = "P1: one holder, although three successors vote";
/// The name of a promise in the output. It holds only for a rolling replacement.
pub const NO_PAUSE: &str = "a quorum always votes";
/// The name of a promise in the output.
pub const ONE_PAUSE: &str = "a quorum always votes after one pause";
/// The name of an example in the output.
pub const GRANTS_AGAIN: &str = "the running client gets a lock from the successors";

const NODES: usize = 3;

rules! {
    /// The running client guards a successor whose planned wait ends before the leases of the last server may.
    guards_early,
    /// The guarded server then knows that the other nodes' generations are outdated, too.
    outdates_peers,
    /// That is only so for generations that are too early themselves.
    spares_later,
    /// A successor in the same cluster passes.
    passes_same_cluster,
    /// It does not if it has voted for longer than the stale time while look-ups still found the last server.
    guards_copy,
}

/// What the names move to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Successors {
    /// They are another cluster, which votes.
    #[default]
    OtherCluster,
    /// They are a copy of the same cluster, which has voted on its own for longer than the stale time.
    OldCopy,
    /// They are such a copy, which has only just begun to vote.
    YoungCopy,
    /// They are empty, and each name moves only while all nodes vote. The running client's DNS may be stale.
    Empty,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules of the present release.
    pub rules: Rules,
    /// The release of the running client.
    pub release: Release,
    /// What the names move to.
    pub successors: Successors,
    /// So many successors may restart empty.
    pub restarts: u8,
    /// Whether the clients that know nothing also take locks.
    pub has_new_rivals: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
struct Node {
    has_moved: bool,
    /// Whether its server belongs to the successors' own cluster or copy, which does not vote with the old servers.
    is_apart: bool,
    /// Whether the running client has admitted its server.
    is_admitted: bool,
    waits: bool,
    has_lock: bool,
    /// Whether its generation is from before the running client's last look-up of the old server.
    is_early: bool,
    /// Whether it knows that all early generations are outdated.
    outdates: bool,
}

/// A state of the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Node; NODES],
    /// Whether a pause has passed, and with it the lease of the old servers.
    has_paused: bool,
    restarts: u8,
}

/// A step. The number is a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Its name moves.
    Move(usize),
    /// The running client first admits its successor.
    Admit(usize),
    /// Any client learns from another node that its generation is outdated, and guards it.
    Outdate(usize),
    /// Its successor restarts empty.
    Restart(usize),
    /// Any client rebuilds it from the two others.
    Rebuild(usize),
    /// All waits end.
    Outwait,
}

/// Whether these nodes are of one cluster, and none knows that another one is outdated.
fn agree(nodes: &[Node]) -> bool {
    let is_outdated = nodes.iter().any(|it| it.outdates) && nodes.iter().any(|it| it.is_early);
    !is_outdated && nodes.iter().all(|it| it.is_apart == nodes[0].is_apart)
}

impl State {
    const fn peers(&self, node: usize) -> [Node; 2] {
        [self.nodes[(node + 1) % NODES], self.nodes[(node + 2) % NODES]]
    }

    /// Whether two voting nodes that agree both meet this condition.
    fn has_quorum(&self, counts: impl Fn(&Node) -> bool) -> bool {
        let mut pairs = (0..NODES).map(|node| self.peers(node));
        pairs.any(|pair| agree(&pair) && pair.iter().all(|it| !it.waits && counts(it)))
    }

    fn is_paused(&self) -> bool {
        self.nodes.iter().filter(|it| it.waits).count() > 1
    }
}

impl Config {
    fn move_name(self, state: &mut State, node: usize) -> Option<()> {
        let is_empty = self.successors == Successors::Empty;
        let is_its_turn = !is_empty || state.nodes.iter().all(|it| !it.waits);
        let own = &mut state.nodes[node];
        (!own.has_moved && is_its_turn).then_some(())?;
        *own = Node { has_moved: true, is_early: true, ..Node::default() };
        (own.waits, own.is_apart) = (is_empty, !is_empty);
        Some(())
    }

    fn admit(self, state: &mut State, node: usize) -> Option<()> {
        let (own, rules) = (state.nodes[node], self.rules);
        let is_same_cluster = self.successors != Successors::OtherCluster;
        let is_of_quorum = is_same_cluster || state.peers(node).iter().any(|it| it.has_moved);
        (!own.is_admitted && is_of_quorum).then_some(())?;
        state.nodes[node].is_admitted = true;
        let is_copy = self.successors == Successors::OldCopy && rules.guards_copy;
        let passes = is_same_cluster && rules.passes_same_cluster && !is_copy;
        if self.release == Release::Present && rules.guards_early && own.is_early && !passes {
            if !rules.spares_later {
                for peer in state.nodes.iter_mut().filter(|it| it.has_moved) {
                    (peer.is_early, peer.outdates) = (true, false);
                }
            }
            let own = &mut state.nodes[node];
            (own.waits, own.is_early, own.outdates) = (true, false, rules.outdates_peers);
        }
        Some(())
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let node = |has_lock| Node { is_admitted: true, has_lock, ..Node::default() };
        vec![State { nodes: [true, true, false].map(node), ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend(state.is_paused().then_some(Action::Outwait));
        for (node, own) in state.nodes.iter().enumerate() {
            actions.extend([Action::Move(node), Action::Admit(node)]);
            let [one, two] = state.peers(node);
            if own.is_early && (one.outdates || two.outdates) {
                actions.push(Action::Outdate(node));
            }
            if own.has_moved && state.restarts < self.restarts {
                actions.push(Action::Restart(node));
            }
            if own.waits && !one.waits && !two.waits && agree(&[*own, one, two]) {
                actions.push(Action::Rebuild(node));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = *last;
        match action {
            Action::Move(node) => self.move_name(&mut state, node)?,
            Action::Admit(node) => self.admit(&mut state, node)?,
            Action::Outdate(node) => {
                let own = &mut state.nodes[node];
                (own.waits, own.is_early) = (true, false);
            }
            Action::Restart(node) => {
                let own = &mut state.nodes[node];
                (own.waits, own.has_lock, own.is_early, own.outdates) = (true, false, false, false);
                state.restarts += 1;
            }
            Action::Rebuild(node) => {
                let own = &mut state.nodes[node];
                (own.waits, own.has_lock) = (false, last.peers(node).iter().any(|it| it.has_lock));
            }
            Action::Outwait => {
                state.nodes.iter_mut().for_each(|it| (it.waits, it.has_lock) = (false, false));
                state.has_paused = true;
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |config: &Self, state: &State| {
                let grants = |it: &Node| !it.has_lock && (it.is_admitted || config.has_new_rivals);
                state.has_paused || !state.has_quorum(grants)
            }),
            Property::always(NO_PAUSE, |_, state: &State| !state.is_paused()),
            Property::always(ONE_PAUSE, |_, state: &State| {
                !(state.has_paused && state.is_paused())
            }),
            Property::sometimes(GRANTS_AGAIN, |_, state: &State| {
                state.has_quorum(|it| it.has_moved && it.is_admitted)
            }),
        ]
    }
}
