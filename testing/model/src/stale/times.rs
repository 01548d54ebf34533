//! The model of the time limits on cutoffs.
//!
//! A node forgets a cutoff when it deletes old tokens, and when it is rebuilt. The model has two nodes: one with the
//! rival's stale key, and the one that the rival's quorum shares with that of the cutoff. The clocks of both clients
//! may be wrong by any amount, and each request may come at any time.

use stateright::{Model, Property};

use super::KEPT;

/// The name of the promise in the output.
pub const SOON: &str = "P3: a node refuses the numbers of correct clocks only for a moment";

const MOST_AHEAD: u8 = 1;
/// How far the clock of a rebuilt node may be behind.
const CLOCK_ERROR: u8 = 1;
const LONGEST_ROUND: u8 = 2;
const GREATEST_AGE: u8 = 3;
const KEEP_TOKENS: u8 = 6;
/// The last time, and the highest sequence number.
const END: u8 = 12;

rules! {
    /// A node takes no cutoff that is far ahead of its time.
    refuses_ahead,
    /// A node deletes no value by an old cutoff.
    refuses_old,
    /// A vote does not count if it arrives long after its round began.
    ends_rounds,
    /// The sequence numbers that a rebuilt node refuses end soon after its time, also if its floor base is far ahead.
    limits_floor,
    /// That limit allows for the errors of the clocks.
    allows_for_errors,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

/// A state of the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    now: u8,
    /// The sequence number of the rival's round.
    number: u8,
    /// When that began, and got the vote of the first node.
    began: Option<u8>,
    /// The cutoff that the second node has confirmed.
    confirmed: Option<u8>,
    /// The cutoff that the second node still has, and the highest one that it may have lost.
    cutoff: u8,
    lost_up_to: u8,
    was_deleted: bool,
    has_won: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The rival begins its round.
    Begin,
    /// A cutoff with this sequence number arrives at the second node.
    CutOff(u8),
    /// The request to delete stale values arrives at the first node.
    Delete,
    /// The second node deletes old tokens.
    Trim,
    /// The second node is rebuilt.
    Rebuild {
        /// The highest token of its peers, which the cutoff has raised.
        floor_base: u8,
        /// How far its clock is behind.
        error: u8,
    },
    /// The rival's request arrives at the second node, where the holder's lock has ended.
    Arrive,
}

impl Config {
    const fn takes(self, cutoff: u8, now: u8) -> bool {
        (cutoff <= now + MOST_AHEAD || !self.rules.refuses_ahead)
            && (now <= cutoff + GREATEST_AGE || !self.rules.refuses_old)
    }

    fn lost_up_to(self, floor_base: u8, votes_from: u8) -> u8 {
        let margin = MOST_AHEAD + if self.rules.allows_for_errors { CLOCK_ERROR } else { 0 };
        floor_base.min(if self.rules.limits_floor { votes_from + margin } else { END })
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        (1..=END).map(|number| State { number, now: CLOCK_ERROR, ..State::default() }).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend((state.now < END).then_some(Action::Tick));
        actions.extend(state.began.is_none().then_some(Action::Begin));
        let Some(cutoff) = state.confirmed else {
            return actions.extend((1..=END).map(Action::CutOff));
        };
        actions.extend([Action::Delete, Action::Trim, Action::Arrive]);
        for floor_base in [cutoff, END] {
            actions.extend((0..=CLOCK_ERROR).map(|error| Action::Rebuild { floor_base, error }));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, now) = (*last, last.now);
        match action {
            Action::Tick => state.now += 1,
            Action::Begin => state.began = Some(now),
            Action::CutOff(cutoff) => {
                self.takes(cutoff, now).then_some(())?;
                (state.cutoff, state.confirmed) = (cutoff, Some(cutoff));
            }
            Action::Delete => {
                let cutoff = state.began.and(state.confirmed)?;
                state.was_deleted |= state.number <= cutoff && self.takes(cutoff, now);
            }
            Action::Trim if state.cutoff + KEEP_TOKENS <= now => state.cutoff = 0,
            Action::Trim => return None,
            Action::Rebuild { floor_base, error } => {
                (state.cutoff, state.lost_up_to) = (0, self.lost_up_to(floor_base, now - error));
            }
            Action::Arrive => {
                let is_in_time = now <= state.began? + LONGEST_ROUND || !self.rules.ends_rounds;
                state.has_won |= is_in_time && state.number > state.cutoff.max(state.lost_up_to);
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, |_, state: &State| !(state.has_won && state.was_deleted)),
            Property::always(SOON, |_, state: &State| {
                state.cutoff.max(state.lost_up_to) <= state.now + MOST_AHEAD + CLOCK_ERROR
            }),
            Property::sometimes("the stale key is deleted", |_, state: &State| state.was_deleted),
            Property::sometimes("a later round wins", |_, state: &State| state.has_won),
        ]
    }
}
