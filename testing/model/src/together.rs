//! The model of all steps together, on three nodes that execute the library's own rules. Acquires, extensions and
//! releases run the library's state machines. [`attempt`] explores one acquire message by message.
//!
//! An owner acquires a lock, repeats that, extends, upgrades, downgrades and releases it, and acquires it again. Each
//! request passes through one of three proxies, whose clocks differ. It reaches some nodes at once, and the others at any
//! later time, in the order of its link. If the first ones are no quorum, the owner gets no response and goes on.
//! Meanwhile, proxies copy the lock and delete leftovers, a rival takes it and deletes stale keys, and nodes are rebuilt.
//!
//! **Left to other models.** No lease ends, and readers ask for different permits. A rebuild is one step:
//! [`rebuild`](super::rebuild) explores its passes.

pub mod attempt;
mod background;
mod machines;
mod nodes;
mod owner;
mod state;

use std::sync::Arc;

use everlock::testing::explored::Kind;
use stateright::{Model, Property};

use self::machines::{Attempts, Machines};
use self::nodes::Nodes;
pub use self::state::{Action, Clock, Request, State};
use self::state::{NODES, OWNER, QUORUM, RIVAL, Set, is_quorum};

/// The name of the promise in the output.
pub const KEPT: &str =
    "P1: no node loses a value on which a holder relies, and there is no second holder";
/// The name of the promise in the output.
pub const FREE: &str = "P4: no quorum keeps a lock that has ended";

/// The name of the promise in the output.
pub const SPARED: &str = "a late extension changes no value that was taken after it";

rules! {
    /// The sequence number of an acquire is not below its token.
    number_follows_token,
    /// Nodes record the sequence number of an extension as the highest token.
    extension_is_recorded,
    /// An extension is repeated with the highest sequence number that it has found.
    extension_catches_up,
    /// Nodes refuse an extension for a value that was taken after its step or its sequence number.
    extension_spares_later,
    /// Nodes record the sequence number of a release.
    release_is_recorded,
    /// A release that has found a higher sequence number repeats it on all nodes, and waits for a quorum.
    release_repeats_everywhere,
    /// A release that may get no response has the sequence number of the last step, and no new one.
    release_names_step,
    /// A quorum records a sequence number that one node has shown, before the owner learns it as its step.
    shown_step_is_recorded,
    /// A quorum confirms a cutoff before any value is deleted.
    cutoff_needs_quorum,
    /// A client stores a tombstone if a node misses its release.
    stores_tombstones,
    /// A rebuild ignores the values that a tombstone on any peer covers.
    reads_tombstones,
    /// A stray copy is deleted without a tombstone.
    only_releases_leave_tombstones,
    /// A release that deletes a value late is sent to all nodes again.
    repeats_releases,
    /// The undo of a round that has failed is followed by that of its copies.
    undoes_copies,
    /// The undo that follows a success is not.
    spares_copies_of_grants,
    /// The release of an upgrade ends the read lock before it.
    release_ends_reader,
    /// A request adopts its owner's values only when it can win.
    adopts_to_win,
    /// A reader downgrades a stale writer that other nodes have downgraded, and does not delete it.
    finishes_downgrades,
}

/// The configuration of the model.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// The requests that the owner may send first, second, and so on.
    pub script: &'static [&'static [Request]],
    /// The most commands that are under way at once.
    pub late: usize,
    /// The most rebuilds.
    pub rebuilds: u8,
    /// Whether proxies copy the lock.
    pub copies: bool,
    /// Whether a proxy deletes leftovers.
    pub sweeps: bool,
    /// The kinds for which a rival may ask.
    pub rival: &'static [Kind],
    /// The rules.
    pub rules: Rules,
    nodes: Arc<Nodes>,
    machines: Arc<Machines>,
    attempts: Arc<Attempts>,
}

impl Config {
    /// The nodes on which a holder has one of these values, or a placeholder may stand for it.
    fn having(&self, state: &State, owner: u8, kinds: &[Kind]) -> Set {
        let has_it = |node: &usize| {
            let seen = self.nodes.seen(state.nodes[*node]);
            seen.has_placeholder || kinds.iter().any(|kind| seen.value(owner, *kind).is_some())
        };
        (0..NODES).filter(has_it).map(|node| 1 << node).sum()
    }

    fn is_kept(&self, state: &State) -> bool {
        // No writer may get in before a downgrade is repeated.
        let holds = state.holds.or(state.downgrades.map(|_| Kind::Reader));
        let kinds: &[_] =
            if holds == Some(Kind::Reader) { &Kind::ALL } else { &[Kind::Whole, Kind::Upgrade] };
        let rival_is_kept = |(kind, _)| {
            holds.is_none_or(|own| (own, kind) == (Kind::Reader, Kind::Reader))
                && is_quorum(self.having(state, RIVAL, &[kind]))
        };
        state.rival.is_none_or(rival_is_kept)
            && (holds.is_none() || state.confirmed & !self.having(state, OWNER, kinds) == 0)
    }

    /// What a minority keeps is a leftover, which a client can delete. A placeholder may stand for the rival.
    fn is_free(&self, state: &State) -> bool {
        let has_value = |id: &&_| {
            Kind::ALL.iter().any(|kind| self.nodes.seen(**id).value(OWNER, *kind).is_some())
        };
        !state.has_ended()
            || state.meets_limit()
            || state.nodes.iter().filter(has_value).count() < QUORUM
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::new(self.nodes.empty())]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.requests(state, actions);
        self.background_actions(state, actions);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Ask { request, clock, on } => self.ask(&mut state, request, clock, on)?,
            Action::Arrive { link } => self.arrive(&mut state, link)?,
            Action::Die => state.messages.clear(),
            Action::Copy { node } => self.copy(&mut state, node)?,
            Action::DeleteCopy { node } => self.delete_copy(&mut state, node)?,
            Action::Sweep { on } => self.sweep(&mut state, on)?,
            Action::Rival { kind, clock, on } => self.rival(&mut state, kind, clock, on),
            Action::DeleteStale { on } => self.delete_stale(&mut state, on)?,
            Action::RivalReleases => self.release_rival(&mut state)?,
            Action::Rebuild { node } => self.rebuild(&mut state, node),
        }
        (state != *last && state.messages.len() <= self.late).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, Self::is_kept),
            Property::always(FREE, Self::is_free),
            Property::always(SPARED, |_, state: &State| !state.has_extended_later),
            Property::sometimes("the owner sends all requests", |config: &Self, state: &State| {
                usize::from(state.requests) == config.script.len() && state.unanswered == 0
            }),
            Property::sometimes(
                "no node keeps a lock that has ended",
                |config: &Self, state: &State| {
                    state.requests > 0
                        && state.has_ended()
                        && config.having(state, OWNER, &Kind::ALL) == 0
                },
            ),
        ]
    }
}
