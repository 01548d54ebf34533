//! The model of settings that all nodes have lost, or all but one.
//!
//! One client remembers the old settings with a short wait, and has stored them. Another one remembers the new
//! settings with a long wait. Each may reach any node at any time, and each request may arrive late.

use stateright::{Model, Property};

use super::NODES;

/// The name of the promise in the output.
pub const LONG_ENOUGH: &str =
    "P1: a node that has got the new settings waits for as long as they say";

rules! {
    /// Settings that were lost lengthen a wait that has begun.
    lengthens,
    /// They count as lost until nodes that vote have them.
    asks_voters,
    /// These must be a quorum.
    needs_quorum,
    /// A wait lasts at least as long as the node's own settings say.
    uses_own_settings,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Wait {
    Short,
    Long,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    has_new_settings: bool,
    votes: bool,
    wait: Option<Wait>,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State([Node; NODES]);

/// A request that arrives at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The new settings, from a client that remembers them or has read them on another node.
    Announce(usize),
    /// The beginning of a wait that a client has computed from the old settings.
    BeginShort(usize),
    /// The same from the new settings.
    BeginLong(usize),
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut with_survivor = State::default();
        with_survivor.0[0] = Node { has_new_settings: true, votes: true, wait: None };
        vec![State::default(), with_survivor]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (index, node) in state.0.iter().enumerate() {
            actions.extend((!node.has_new_settings).then_some(Action::Announce(index)));
            if node.wait.is_none() && !node.votes {
                actions.extend([Action::BeginShort(index), Action::BeginLong(index)]);
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, rules) = (last.clone(), self.rules);
        match action {
            Action::Announce(index) => {
                let counts = |it: &&Node| it.has_new_settings && (it.votes || !rules.asks_voters);
                let needed = if rules.needs_quorum { NODES / 2 + 1 } else { 1 };
                let were_lost = last.0.iter().filter(counts).count() < needed;
                let node = &mut state.0[index];
                node.has_new_settings = true;
                if rules.lengthens && were_lost {
                    node.wait = node.wait.and(Some(Wait::Long));
                }
            }
            Action::BeginShort(index) => {
                let node = &mut state.0[index];
                let is_long = node.has_new_settings && rules.uses_own_settings;
                node.wait = Some(if is_long { Wait::Long } else { Wait::Short });
            }
            Action::BeginLong(index) => state.0[index].wait = Some(Wait::Long),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LONG_ENOUGH, |_, state: &State| {
                !state.0.iter().any(|node| node.has_new_settings && node.wait == Some(Wait::Short))
            }),
            Property::sometimes("all nodes have the short wait", |_, state: &State| {
                state.0.iter().all(|node| node.wait == Some(Wait::Short))
            }),
        ]
    }
}
