//! The model of a client that is paused between a request and the reading of its reply.
//!
//! No timeout runs during a pause, so the reply may be of any age. The client learns three things from it: the nodes'
//! time, that the address leads to this server, and whether the server's clock has jumped.

use stateright::{Model, Property};

/// The name of the promise in the output.
pub const NUMBERS_RISE: &str = "P1: the numbers of a correct clock never fall";
/// The name of the promise in the output.
pub const ONE_SERVER: &str = "P1: a replaced server does not count beside its successor";
/// The name of the promise in the output.
pub const JUMP_SEEN: &str = "P1: a rebuild misses no clock jump beyond the longest round trip";

/// A token clock that is further ahead of the nodes is set back.
const FAR_AHEAD: i8 = 2;
const DISCOVERY_TIME: i8 = 3;
/// Two timeouts.
const LONGEST_ROUND_TRIP: i8 = 2;
const END: i8 = 9;

rules! {
    /// The nodes' time may be later than a reply says, by as much as its round took.
    allows_for_age,
    /// The discovery time begins with the request, and not with its reply.
    counts_from_request,
    /// A rebuild compares no clock whose reply took longer than two timeouts.
    drops_slow_samples,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

/// A state of the model. The request is sent at the time zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    now: i8,
    /// How far the server's clock has jumped ahead before the request.
    jump: i8,
    answered_at: Option<i8>,
    /// When the address moved to another server, which votes after the discovery time.
    moved_at: Option<i8>,
    /// From when the client counts the discovery time, once it has read the reply.
    confirmed_at: Option<i8>,
    /// The token clock minus the time, and its last sequence number.
    offset: i8,
    last: i8,
    has_fallen: bool,
    clock_agrees: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The server answers.
    Answer,
    /// The address moves.
    Move,
    /// The client numbers a request.
    Number,
    /// The client reads the reply.
    Read,
}

impl Config {
    fn read(self, state: &mut State, answered_at: i8) {
        let (rules, took) = (self.rules, state.now);
        let latest = answered_at + if rules.allows_for_age { took } else { 0 };
        let time = (state.now + state.offset).clamp(answered_at, latest);
        state.offset = time - state.now;
        if state.last > latest + FAR_AHEAD {
            (state.last, state.has_fallen) = (time, true);
        }
        state.confirmed_at = Some(if rules.counts_from_request { 0 } else { state.now });
        // A correct clock could have shown any time from the request to the reply.
        state.clock_agrees = answered_at + state.jump <= state.now
            && (took <= LONGEST_ROUND_TRIP || !rules.drops_slow_samples);
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        (0..=2 * LONGEST_ROUND_TRIP).map(|jump| State { jump, ..State::default() }).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.push(Action::Number);
        actions.extend((state.now < END).then_some(Action::Tick));
        actions.extend(state.answered_at.is_none().then_some(Action::Answer));
        actions.extend(state.moved_at.is_none().then_some(Action::Move));
        actions.extend(state.confirmed_at.is_none().then_some(Action::Read));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, now) = (*last, last.now);
        match action {
            Action::Tick => state.now += 1,
            Action::Answer => state.answered_at = Some(now),
            Action::Move => state.moved_at = Some(now),
            Action::Number => state.last = state.last.max(now + state.offset),
            Action::Read => self.read(&mut state, last.answered_at?),
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NUMBERS_RISE, |_, state: &State| !state.has_fallen),
            Property::always(ONE_SERVER, |_, state: &State| {
                let is_over = |from: i8| from + DISCOVERY_TIME <= state.now;
                state.confirmed_at.is_none_or(is_over) || !state.moved_at.is_some_and(is_over)
            }),
            Property::always(JUMP_SEEN, |_, state: &State| {
                !state.clock_agrees || state.jump <= LONGEST_ROUND_TRIP
            }),
            Property::sometimes("a correct clock agrees", |_, state: &State| {
                state.clock_agrees && state.jump == 0
            }),
        ]
    }
}
