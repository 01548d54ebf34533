//! The model of the tokens of two readers or permits in format 3.
//!
//! A first round proposes any token. If a quorum has given it an entry, a second round may propose one that is not the
//! highest on the nodes. Rounds arrive in any order, and at any nodes.

use stateright::{Model, Property};

const CLIENTS: usize = 2;
const NODES: usize = 3;
const QUORUM: usize = 2;
const HIGHEST: u8 = 3;

/// The name of P2 in the output.
pub const RISING: &str = "P2: a token is higher than all that were granted before its request";
/// The name of the promise that tokens differ.
pub const UNIQUE: &str = "no two grants have the same token";
/// The name of the promise for the holders of one permit.
pub const IN_ORDER: &str = "the holders of one permit have rising tokens";

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// Whether both clients ask for the same permit.
    pub same_permit: bool,
    /// Whether a third owner has an entry throughout, so that the nodes forget no tokens.
    pub stays_shared: bool,
    /// The rules.
    pub rules: Rules,
}

rules! {
    /// The token of a second round is above the floors that a quorum has reported to the first.
    exceeds_floors,
    /// A node accepts each token once.
    reserves_token,
    /// When its last entry ends, a node forgets the tokens, and refuses all up to its floor.
    raises_base,
    /// The first round is undone only after the second one.
    keeps_first_round,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Idle,
    First,
    Second,
    Holding,
    Done,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    phase: Phase,
    token: u8,
    /// The highest token that was granted before the request.
    before: u8,
    /// For each node that has given the present round an entry: whether it accepts the token, and its floor.
    votes: [Option<(bool, u8)>; NODES],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    entries: [bool; CLIENTS],
    floor: u8,
    base: u8,
    /// One bit for each token.
    used: u8,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    clients: [Client; CLIENTS],
    nodes: [Node; NODES],
    /// The tokens of the grants in their order, each with the highest one before its request.
    granted: Vec<(u8, u8)>,
}

/// A step. The first number is a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// It sends its next round, with this token.
    Propose(usize, u8),
    /// A node executes that round.
    Execute(usize, usize),
    /// It counts a quorum.
    Win(usize),
    /// A node deletes its entry.
    Delete(usize, usize),
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (client, one) in state.clients.iter().enumerate() {
            if matches!(one.phase, Phase::Idle | Phase::First) {
                actions.extend((1..=HIGHEST).map(|token| Action::Propose(client, token)));
            }
            for node in 0..NODES {
                let is_open =
                    matches!(one.phase, Phase::First | Phase::Second) && one.votes[node].is_none();
                actions.extend(is_open.then_some(Action::Execute(client, node)));
                let may_delete = matches!(one.phase, Phase::Holding | Phase::Done)
                    || one.phase == Phase::Second && is_open && !self.rules.keeps_first_round;
                if may_delete && state.nodes[node].entries[client] {
                    actions.push(Action::Delete(client, node));
                }
            }
            if one.votes.iter().flatten().filter(|(accepts, _)| *accepts).count() >= QUORUM {
                actions.push(Action::Win(client));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Propose(client, token) => {
                let one = &mut state.clients[client];
                if one.phase == Phase::Idle {
                    let before = last.granted.iter().map(|(token, _)| *token).max().unwrap_or(0);
                    *one = Client { phase: Phase::First, token, before, ..Client::default() };
                } else {
                    let is_below =
                        |(_, floor): &&(bool, u8)| *floor < token || !self.rules.exceeds_floors;
                    (one.votes.iter().flatten().filter(is_below).count() >= QUORUM).then_some(())?;
                    *one = Client { phase: Phase::Second, token, votes: [None; NODES], ..*one };
                }
            }
            Action::Execute(client, node) => {
                let (one, on) = (&mut state.clients[client], &mut state.nodes[node]);
                (!self.same_permit || !on.entries[1 - client]).then_some(())?;
                if on.entries == [false; CLIENTS] && !self.stays_shared {
                    (on.used, on.base) = (0, if self.rules.raises_base { on.floor } else { 0 });
                }
                let is_unused = one.token > on.base
                    && (on.used & 1 << one.token == 0 || !self.rules.reserves_token);
                let accepts = one.token > on.floor || one.phase == Phase::Second && is_unused;
                (on.entries[client], on.floor) = (true, on.floor.max(one.token));
                on.used |= u8::from(accepts) << one.token;
                one.votes[node] = Some((accepts, on.floor));
            }
            Action::Win(client) => {
                let one = std::mem::take(&mut state.clients[client]);
                state.clients[client].phase = Phase::Holding;
                state.granted.push((one.token, one.before));
            }
            Action::Delete(client, node) => {
                state.nodes[node].entries[client] = false;
                if state.clients[client].phase == Phase::Holding {
                    state.clients[client].phase = Phase::Done;
                }
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(RISING, |_, state: &State| {
                state.granted.iter().all(|(token, before)| token > before)
            }),
            Property::always(
                UNIQUE,
                |_, state: &State| !matches!(state.granted[..], [(one, _), (other, _)] if one == other),
            ),
            Property::always(IN_ORDER, |model: &Self, state: &State| {
                !model.same_permit || state.granted.is_sorted_by_key(|(token, _)| *token)
            }),
            Property::sometimes(
                "both have a grant, in any order that is allowed",
                |model: &Self, state: &State| matches!(state.granted[..], [(one, _), (other, _)] if model.same_permit || one > other),
            ),
        ]
    }
}
