//! The model of fencing tokens (P2). The node may lose its data, trim old floors, and have its clock set
//! back.
//!
//! **One node is enough.** A token is valid if a quorum of nodes fences it, and two quorums share a node.
//! So P2 holds if it holds for the tokens that a single node fences: each is higher than all tokens that
//! were issued before its client asked for the lock. The model explores one node, and the others may
//! fence anything. It ignores whether the lock is free: it may be acquired at any moment.
//!
//! Clients may propose any token at any time.

use stateright::{Model, Property};

use super::node::{Floor, HEADROOM, Marker, Time, Token};

/// The maximum number of clients.
pub const CLIENTS: usize = 3;
/// The step size of time and tokens. The maximum lease is one step.
const STEP: Time = HEADROOM;
const KEEP_FLOORS: Time = 2 * STEP;
/// The value of a missing marker.
const MISSING: Marker = Marker {
    max_lease: STEP,
    keep_floors: KEEP_FLOORS,
    voting_from: Time::MAX,
    floor_base: 0,
    highest_time: 0,
};

/// The name of P2 in the output.
pub const TOKENS_RISE: &str = "P2: tokens are unique and rise";

/// The configuration of the model.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The number of clients, up to [`CLIENTS`]. Each makes one request.
    pub clients: usize,
    /// The maximum number of tokens that each client proposes.
    pub proposals: u8,
    /// The highest proposed token, in steps.
    pub tokens: Token,
    /// The latest time, in steps.
    pub time: Time,
    /// Whether the node may lose its data, once.
    pub lost_data: bool,
    /// Whether the node's clock may be set back, once.
    pub set_back: bool,
    /// Whether holders pass the lock on within their process.
    pub passes_on: bool,
    /// The rules.
    pub rules: Rules,
}

rules! {
    /// A token is fenced only if it is higher than all before it.
    greater,
    /// It must be above the floor base of a node that lost its data.
    above_base,
    /// It must be above all floors that may have been trimmed.
    above_trimmed,
    /// It must not be further ahead of the node's clock than the maximum lease.
    near,
    /// The node's time must not be above the marker's highest time.
    below_highest,
    /// The client must have read this highest time before it sent the write.
    known_before,
    /// The floor base of a node that lost its data follows the other nodes' clocks, too.
    base_by_all_clocks,
    /// A write reads the node's time first.
    time_first,
    /// A write reads the marker last.
    marker_last,
    /// Floors are trimmed by the marker's highest time, not by the node's clock.
    trim_by_highest,
    /// Votes for different proposals do not count together.
    same_proposal,
    /// A lock is passed on only to waiters that waited before its token was proposed.
    waited_before,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            clients: 2,
            proposals: 1,
            tokens: 4,
            time: 3,
            lost_data: false,
            set_back: false,
            passes_on: false,
            rules: Rules::default(),
        }
    }
}

/// One write to the node, and the replies so far.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Write {
    token: Token,
    /// The marker's highest time that the client had read before the write.
    highest_time: Time,
    time: Option<Time>,
    greater: Option<bool>,
    marker: Option<Marker>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase {
    #[default]
    Idle,
    Asking,
    Holding,
    Done,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Client {
    phase: Phase,
    proposals: u8,
    token: Token,
    /// Whether the node fenced the token.
    fenced: bool,
    /// The highest token that had been issued when the client's request began.
    asked_after: Token,
    /// The highest token that had been issued when the client proposed its current token.
    proposed_after: Token,
    writes: Vec<Write>,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The time of the other clocks.
    clock: Time,
    /// How far the node's clock is behind.
    behind: Time,
    floor: Floor,
    marker: Option<Marker>,
    clients: [Client; CLIENTS],
    /// The tokens that were issued with the node's vote, in order.
    won: Vec<Token>,
    disordered: bool,
    lost_data: bool,
    set_back: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the client of the step and its new value")]
pub enum Action {
    /// A client proposes a token.
    Propose { client: usize, token: Token },
    /// The node executes the next command of a client's write.
    Execute { client: usize },
    /// A client acquires the lock, with a token that a quorum fenced.
    Win { client: usize },
    /// A client's process passes the lock on, with the next token.
    PassOn { client: usize },
    /// A client gives up or releases the lock.
    End { client: usize },
    /// Time advances by one step.
    Tick,
    /// A client raises the marker's highest time.
    RaiseHighest,
    /// Old floors are trimmed.
    Trim,
    /// `acquire.lua` lowers a floor that is too high.
    LowerFloor,
    /// The node loses its data.
    LoseData,
    /// A client notices the loss, and writes a new marker.
    WriteMarker,
    /// The node's clock is set back.
    SetBack { by: Time },
    /// The node's clock is corrected.
    Correct,
}

impl State {
    /// The node's time.
    fn now(&self) -> Time {
        self.clock - self.behind
    }

    fn highest(&self) -> Token {
        self.won.iter().copied().max().unwrap_or_default()
    }

    fn win(&mut self, token: Token, asked_after: Token) {
        self.disordered |= token <= asked_after || self.won.contains(&token);
        self.won.push(token);
        self.won.sort_unstable();
    }

    fn execute(&mut self, rules: &Rules, client: usize) {
        let now = self.now();
        let one = &mut self.clients[client];
        let write = &mut one.writes[0];
        let time = write.time.is_none();
        let greater = write.greater.is_none();
        let marker = write.marker.is_none();
        if time && (rules.time_first || !greater && !marker) {
            write.time = Some(now);
        } else if marker && (!rules.marker_last || !greater) {
            write.marker = Some(self.marker.unwrap_or(MISSING));
        } else {
            let greater = self.floor.raise_if_greater(write.token);
            write.greater = Some(greater || !rules.greater);
        }
        let (Some(time), Some(greater), Some(marker)) = (write.time, write.greater, write.marker)
        else {
            return;
        };
        let write = one.writes.remove(0);
        let counts = greater && rules.count(&write, marker, time);
        if one.phase == Phase::Asking && (write.token == one.token || !rules.same_proposal) {
            one.fenced |= counts;
        }
    }

    fn normalise(&mut self) {
        for client in &mut self.clients {
            let writes = std::mem::take(&mut client.writes);
            match client.phase {
                Phase::Done => {
                    *client = Client { phase: Phase::Done, ..Client::default() };
                }
                Phase::Holding => client.fenced = false,
                _ => {}
            }
            client.writes = writes;
        }
        // States that differ only in the order of the clients are equal.
        self.clients.sort_unstable();
    }
}

impl Rules {
    /// Whether the node counts for a client, if the token was higher than all before it.
    fn count(&self, write: &Write, mut marker: Marker, time: Time) -> bool {
        let never = Time::MAX / 4;
        let highest_time = match (self.below_highest, self.known_before) {
            (true, true) => write.highest_time,
            (true, false) => marker.highest_time,
            (false, _) => never,
        };
        if !self.above_base {
            marker.floor_base = 0;
        }
        if !self.above_trimmed {
            marker.keep_floors = never;
        }
        if !self.near {
            marker.max_lease = never;
        }
        marker.votes(time, highest_time) && marker.covers_token(time, write.token)
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            clock: STEP,
            marker: Some(Marker {
                max_lease: STEP,
                keep_floors: KEEP_FLOORS,
                voting_from: 0,
                floor_base: 0,
                highest_time: STEP,
            }),
            ..State::default()
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (client, one) in state.clients.iter().enumerate() {
            let begun = state.clients.iter().filter(|one| one.phase != Phase::Idle).count();
            let asks = match one.phase {
                Phase::Idle => begun < self.clients,
                phase => phase == Phase::Asking,
            };
            if asks && one.proposals < self.proposals {
                // A client's own tokens rise.
                for step in one.token / STEP + 1..=self.tokens {
                    actions.push(Action::Propose { client, token: step * STEP });
                }
            }
            if !one.writes.is_empty() {
                actions.push(Action::Execute { client });
            }
            if one.fenced {
                actions.push(Action::Win { client });
            }
            if one.phase == Phase::Holding && self.passes_on {
                actions.push(Action::PassOn { client });
            }
            if matches!(one.phase, Phase::Asking | Phase::Holding) {
                actions.push(Action::End { client });
            }
        }
        let now = state.now();
        if state.clock < self.time * STEP {
            actions.push(Action::Tick);
        }
        if let Some(marker) = state.marker {
            if marker.highest_time < now + HEADROOM {
                actions.push(Action::RaiseHighest);
            }
            if state.floor.0 > 0 {
                actions.push(Action::Trim);
            }
            if state.floor.0 > marker.highest_token(now) {
                actions.push(Action::LowerFloor);
            }
        } else {
            actions.push(Action::WriteMarker);
        }
        if self.lost_data && !state.lost_data {
            actions.push(Action::LoseData);
        }
        if self.set_back && !state.set_back {
            actions.extend((1..now / STEP).map(|step| Action::SetBack { by: step * STEP }));
        }
        if state.behind > 0 {
            actions.push(Action::Correct);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        let highest = state.highest();
        let now = state.now();
        match action {
            Action::Propose { client, token } => {
                let one = &mut state.clients[client];
                if one.phase == Phase::Idle {
                    one.phase = Phase::Asking;
                    one.asked_after = highest;
                }
                one.proposals += 1;
                one.token = token;
                one.proposed_after = highest;
                one.fenced &= !self.rules.same_proposal;
                one.writes.push(Write {
                    token,
                    highest_time: state.marker.map_or(0, |marker| marker.highest_time),
                    time: None,
                    greater: None,
                    marker: None,
                });
            }
            Action::Execute { client } => state.execute(&self.rules, client),
            Action::Win { client } => {
                let one = &mut state.clients[client];
                one.phase = Phase::Holding;
                let (token, asked_after) = (one.token, one.asked_after);
                state.win(token, asked_after);
            }
            Action::PassOn { client } => {
                let one = &mut state.clients[client];
                one.phase = Phase::Done;
                // The latest moment at which the next waiter may have started to wait.
                let waits_since =
                    if self.rules.waited_before { one.proposed_after } else { highest };
                let token = one.token + 1;
                state.win(token, waits_since);
            }
            Action::End { client } => state.clients[client].phase = Phase::Done,
            Action::Tick => state.clock += STEP,
            Action::RaiseHighest => {
                state.marker.as_mut()?.raise(now);
            }
            Action::Trim => {
                let marker = state.marker?;
                let score = if self.rules.trim_by_highest {
                    marker.oldest_token()
                } else {
                    now.saturating_sub(KEEP_FLOORS)
                };
                state.floor.trim(score);
            }
            Action::LowerFloor => {
                state.floor.0 = state.marker?.highest_token(now);
            }
            Action::LoseData => {
                state.lost_data = true;
                state.floor = Floor::default();
                state.marker = None;
            }
            Action::WriteMarker => {
                let nodes_time = if self.rules.base_by_all_clocks { state.clock } else { now };
                let marker = Marker::after_loss(now, nodes_time, STEP, KEEP_FLOORS);
                state.marker = Some(marker);
            }
            Action::SetBack { by } => {
                state.set_back = true;
                state.behind = by;
            }
            Action::Correct => state.behind = 0,
        }
        state.normalise();
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(TOKENS_RISE, |_, state: &State| !state.disordered),
            Property::sometimes("two clients win", |_, state: &State| state.won.len() > 1),
        ];
        if self.lost_data {
            properties.push(Property::sometimes(
                "the node votes after it lost its data",
                |_, state: &State| {
                    let wins =
                        |client: &Client| client.phase == Phase::Holding && client.token > 2 * STEP;
                    state.lost_data && state.marker.is_some() && state.clients.iter().any(wins)
                },
            ));
        }
        properties
    }
}
