//! The model of an extension by name that fills free nodes, since too few of the nodes with the lock answer.
//!
//! The holder has one permit of a lock on two of three nodes; a plain lock is a lock with one permit. It extends the
//! lock through a proxy that knows nothing else of it. Requests and responses may take any time, and any node may
//! be silent. [`super::locks`] explores such copies beside releases.

use stateright::{Model, Property};

/// The name of the promise in the output.
pub const NO_GAP: &str =
    "P1: a holder never relies on a permit that a rival could take since its grant";

const NODES: usize = 3;
const QUORUM: usize = 2;
/// The holder's permit, and one that a failed attempt of the holder has left. Sets of permits have a bit for each.
const GRANTED: u8 = 1;
const STRAY: u8 = 2;

rules! {
    /// Free nodes are filled only if the request says that the lock is valid.
    needs_validity,
    /// A holder that has said so ignores a response after the end of that validity.
    in_time,
    /// They get all permits that a quorum may have.
    possible_permits,
    /// A quorum must show its permits or be free. A node that is blocked does not show its permits.
    quorum_shows,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// Whether the holder tracks its validity, and states it in its requests.
    pub states_validity: bool,
    /// The rules.
    pub rules: Rules,
}

/// A node's answer to the first round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Answer {
    /// The owner's permits; none if the node is free.
    PermitNumbers(u8),
    Blocked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Request {
    First([Option<Answer>; NODES]),
    /// Copies of these permits are under way, and the second round follows them.
    Second(u8),
    /// These nodes, a bit each, have confirmed the extension.
    Confirmed(u8),
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    permits: [u8; NODES],
    /// The nodes whose leases outlast the holder's validity, a bit each. Empty once it has ended.
    counted: u8,
    request: Option<Request>,
    was_filled: bool,
    had_gap: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The holder sends an extension, and forgets an earlier one.
    Send,
    /// A node answers the first round.
    Answer(usize),
    /// A node refuses the first round, since it has a placeholder or an entry that conflicts.
    Block(usize),
    /// The proxy begins the second round with these permits.
    CopyRetry(u8),
    /// A copy arrives at a node.
    Store(usize),
    /// All nodes but this one confirm the present round.
    Confirm(usize),
    /// The response arrives.
    Respond,
    /// The holder's validity ends.
    EndValidity,
    /// The lease ends on a node.
    Expire(usize),
}

impl Config {
    fn may_copy_and_retry(self, answers: [Option<Answer>; NODES], permits: u8) -> bool {
        let permits_of = |answer: &Option<Answer>| match answer {
            Some(Answer::PermitNumbers(permits)) => Some(*permits),
            _ => None,
        };
        let shown: Vec<_> = answers.iter().filter_map(permits_of).collect();
        let is_possible = |permit: &u8| {
            let lacking = shown.iter().filter(|own| *own & permit == 0).count();
            lacking < shown.len() && NODES - lacking >= QUORUM
        };
        let possible: u8 = [GRANTED, STRAY].into_iter().filter(is_possible).sum();
        let answered = answers.iter().flatten().count();
        (self.states_validity || !self.rules.needs_validity)
            && (if self.rules.quorum_shows { shown.len() } else { answered }) >= QUORUM
            && if self.rules.possible_permits {
                permits == possible
            } else {
                shown.contains(&permits)
            }
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        // A rebuild merges the permits of its peers.
        let all = [[GRANTED, 0], [GRANTED, GRANTED], [GRANTED, STRAY], [GRANTED | STRAY, STRAY]];
        let state = |[second, third]: [u8; 2]| State {
            permits: [GRANTED, second, third],
            counted: 0b011,
            request: None,
            was_filled: false,
            had_gap: false,
        };
        all.map(state).into()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.counted != 0 {
            actions.push(Action::EndValidity);
        }
        if state.counted != 0 || !self.states_validity {
            actions.push(Action::Send);
        }
        let confirmed = match state.request {
            Some(Request::Confirmed(nodes)) => nodes,
            _ => 0,
        };
        for node in 0..NODES {
            if (state.counted | confirmed) & 1 << node == 0 {
                actions.push(Action::Expire(node));
            }
            match state.request {
                Some(Request::First(answers)) if answers[node].is_none() => {
                    actions.extend([Action::Answer(node), Action::Block(node)]);
                }
                Some(Request::Second(_)) => actions.push(Action::Store(node)),
                _ => {}
            }
        }
        match state.request {
            Some(Request::First(answers)) => {
                let all = 1..=GRANTED | STRAY;
                actions.extend(
                    all.filter(|it| self.may_copy_and_retry(answers, *it)).map(Action::CopyRetry),
                );
                actions.extend((0..NODES).map(Action::Confirm));
            }
            Some(Request::Second(_)) => actions.extend((0..NODES).map(Action::Confirm)),
            Some(Request::Confirmed(_)) => actions.push(Action::Respond),
            None => {}
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match (action, &mut state.request) {
            (Action::Send, request) => *request = Some(Request::First([None; NODES])),
            (Action::Answer(node), Some(Request::First(answers))) => {
                answers[node] = Some(Answer::PermitNumbers(state.permits[node]));
            }
            (Action::Block(node), Some(Request::First(answers))) => {
                answers[node] = Some(Answer::Blocked);
            }
            (Action::CopyRetry(permits), request) => *request = Some(Request::Second(permits)),
            (Action::Store(node), Some(Request::Second(permits))) => {
                state.was_filled |= state.permits[node] == 0;
                state.permits[node] |= *permits;
            }
            (Action::Confirm(silent), request) => {
                let [one, other] = [1, 2].map(|next| state.permits[(silent + next) % NODES]);
                // The first round is modelled only for nodes that agree: it is no subject of these rules.
                let agree = match request {
                    Some(Request::Second(permits)) => one & other & *permits == *permits,
                    _ => one == other && one != 0,
                };
                *request = Some(agree.then_some(Request::Confirmed(0b111 & !(1 << silent)))?);
            }
            (Action::Respond, Some(Request::Confirmed(nodes))) => {
                let is_late = self.states_validity && state.counted == 0;
                if !is_late || !self.rules.in_time {
                    state.counted = *nodes;
                }
                state.request = None;
            }
            (Action::EndValidity, _) => state.counted = 0,
            (Action::Expire(node), _) => state.permits[node] = 0,
            _ => return None,
        }
        state.had_gap |= state.permits.iter().filter(|it| **it & GRANTED == 0).count() >= QUORUM;
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties =
            vec![Property::always(NO_GAP, |_, state: &State| state.counted == 0 || !state.had_gap)];
        if self.states_validity {
            properties.push(Property::sometimes("a filled node counts", |_, state: &State| {
                state.was_filled && state.counted == 0b110
            }));
        }
        properties
    }
}
