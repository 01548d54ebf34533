//! The model of one owner whose requests pass through clients with different clocks.
//!
//! The owner acquires a lock, releases it, and acquires it again. It may extend it each time. Each request gets any
//! number from its client's clock, and the commands of the release reach some nodes arbitrarily late. There is no
//! rival: it could get the lock as soon as a node loses a value on which the owner relies.

use stateright::{Model, Property};

const NODES: usize = 3;
/// The readings of the clients' clocks.
const CLOCKS: std::ops::RangeInclusive<u8> = 1..=5;
/// Sets of nodes have one bit for each.
const QUORUMS: [u8; 4] = [0b011, 0b101, 0b110, 0b111];

/// The name of P1 in the output.
pub const KEPT: &str = "P1: no late release deletes a value on which the owner relies";

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

rules! {
    /// The number of an acquire is not below its token.
    number_follows_token,
    /// Nodes record the number of an extension as the highest token.
    extension_is_recorded,
    /// An extension is repeated with the highest number that it has found.
    extension_catches_up,
    /// Nodes record the number of a release also if it deletes the value of a call.
    release_is_recorded,
    /// A release that has found a higher number repeats it on all nodes, and waits for a quorum.
    release_repeats_everywhere,
    /// A release that may get no response has the number of the last step, and no new one.
    release_names_step,
    /// A quorum records a number that one node has shown, before the owner learns it as its step.
    shown_step_is_recorded,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    /// The number of the owner's value.
    value: Option<u8>,
    is_held: bool,
    highest: u8,
    /// The highest number of the releases that are under way.
    late: Option<u8>,
}

impl Node {
    fn release(&mut self, up_to: u8, rules: Rules) {
        if self.value > Some(up_to) {
            return;
        }
        if self.value.is_none() || self.is_held || rules.release_is_recorded {
            self.highest = self.highest.max(up_to);
        }
        (self.value, self.is_held) = (None, false);
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Idle,
    First,
    /// It has named its step in a release, and may learn a later one.
    Releasing,
    Released,
    Second,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Node; NODES],
    phase: Phase,
    /// The number of the last step whose response the owner has.
    step: u8,
    /// The nodes that have confirmed that step.
    relies_on: u8,
    has_extended: bool,
}

/// A step of the model. `on` are the nodes that execute a command at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the same in all variants")]
pub enum Action {
    /// A quorum grants the lock.
    Acquire { on: u8, clock: u8 },
    /// Nodes extend it. If they are no quorum, the owner gets no response.
    Extend { on: u8, clock: u8 },
    /// A release by the owner id gets its response. It may have seen the value of one more node.
    Release { on: u8, clock: u8, sees: usize },
    /// A release is sent, and gets no response.
    ReleaseLate { clock: u8 },
    /// The owner learns the number of one node as its step, and repeats the release.
    Learn { on: u8, sees: usize },
    /// The late releases reach a node.
    Arrive(usize),
}

impl State {
    fn each(&mut self, set: u8) -> impl Iterator<Item = &mut Node> {
        let nodes = self.nodes.iter_mut().enumerate();
        nodes.filter(move |(index, _)| set >> index & 1 == 1).map(|(_, node)| node)
    }

    fn send_late(&mut self, set: u8, up_to: u8) {
        self.each(set).for_each(|node| node.late = node.late.max(Some(up_to)));
    }

    fn acquire(&mut self, on: u8, clock: u8, rules: Rules) {
        let token = self.each(on).map(|node| node.highest + 1).fold(clock, u8::max);
        let number = if rules.number_follows_token { token } else { clock };
        for node in self.each(on) {
            (node.is_held, node.highest) = (node.value.is_some(), token);
            node.value = node.value.max(Some(number));
        }
        self.phase = if self.phase == Phase::Idle { Phase::First } else { Phase::Second };
        (self.step, self.relies_on, self.has_extended) = (number, on, false);
    }

    fn extend(&mut self, on: u8, clock: u8, rules: Rules) -> Option<()> {
        let found = self.each(on).map(|node| node.value).collect::<Option<Vec<_>>>()?;
        let is_answered = QUORUMS.contains(&on);
        let catches_up = is_answered && rules.extension_catches_up;
        let number = if catches_up { found.into_iter().fold(clock, u8::max) } else { clock };
        for node in self.each(on) {
            (node.value, node.is_held) = (node.value.max(Some(number)), true);
            if rules.extension_is_recorded {
                node.highest = node.highest.max(number);
            }
        }
        if is_answered {
            (self.step, self.relies_on) = (number, on);
        }
        self.has_extended = true;
        Some(())
    }

    fn release(&mut self, on: u8, clock: u8, sees: usize, rules: Rules) {
        let found = self.each(on | 1 << sees).filter_map(|node| node.value).fold(clock, u8::max);
        for node in self.each(on) {
            let is_asked_again = rules.release_repeats_everywhere || node.value > Some(clock);
            node.release(if is_asked_again { found } else { clock }, rules);
        }
        self.send_late(!on, found);
        self.phase = Phase::Released;
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let (phase, holds) = (state.phase, matches!(state.phase, Phase::First | Phase::Second));
        for clock in CLOCKS {
            if !holds {
                actions.extend(QUORUMS.map(|on| Action::Acquire { on, clock }));
            } else if !state.has_extended {
                actions.extend((1..1 << NODES).map(|on| Action::Extend { on, clock }));
            }
            if phase == Phase::First {
                actions.push(Action::ReleaseLate { clock });
                for sees in 0..NODES {
                    actions.extend(QUORUMS.map(|on| Action::Release { on, clock, sees }));
                }
            }
        }
        for (sees, node) in state.nodes.iter().enumerate() {
            if phase == Phase::Releasing && node.value > Some(state.step) {
                actions.extend(QUORUMS.map(|on| Action::Learn { on, sees }));
            }
            actions.extend(node.late.map(|_| Action::Arrive(sees)));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, rules) = (last.clone(), self.rules);
        match action {
            Action::Acquire { on, clock } => state.acquire(on, clock, rules),
            Action::Extend { on, clock } => state.extend(on, clock, rules)?,
            Action::Release { on, clock, sees } => state.release(on, clock, sees, rules),
            Action::ReleaseLate { clock } => {
                state.send_late(u8::MAX, if rules.release_names_step { state.step } else { clock });
                state.phase = Phase::Releasing;
            }
            Action::Learn { on, sees } => {
                let step = state.nodes[sees].value?;
                for node in state.each(on).filter(|_| rules.shown_step_is_recorded) {
                    node.highest = node.highest.max(step);
                }
                state.send_late(u8::MAX, step);
                state.step = step;
            }
            Action::Arrive(node) => {
                let up_to = state.nodes[node].late.take()?;
                state.nodes[node].release(up_to, rules);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, |_, state: &State| {
                let relies_on = state.relies_on;
                state.phase != Phase::Second
                    || state.clone().each(relies_on).all(|node| node.value.is_some())
            }),
            Property::sometimes("a release arrives after the next acquire", |_, state: &State| {
                state.phase == Phase::Second && state.nodes.iter().all(|node| node.late.is_some())
            }),
            Property::sometimes(
                "a release that names its step frees the lock",
                |_, state: &State| {
                    state.phase == Phase::Releasing
                        && state.nodes.iter().all(|node| node.value.is_none())
                },
            ),
        ]
    }
}
