//! Fencing tokens, and the clock that proposes them.
//!
//! A token is a whole number below 2^53, so that JSON and Lua represent it exactly. Tokens follow the median
//! of the nodes' clocks, which makes a first proposal likely to be high enough. The nodes ensure that tokens
//! rise, without a clock.

use std::time::Duration;

use crate::protocol::clocks::SHIFT_ALLOWANCE;
use crate::time::{Moment, WallTime, micros};

/// A number that rises with every acquisition of one resource.
///
/// Storage that refuses tokens below the highest one it has seen is safe even from a former holder that has
/// not noticed the end of its lease.
#[derive(
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    derive_more::Debug,
    derive_more::Display,
)]
#[debug("FencingToken({_0})")]
pub struct FencingToken(u64);

impl FencingToken {
    /// The highest token there can be.
    pub const MAX: Self = Self((1 << 53) - 1);
    /// Lower than each granted token.
    pub const ZERO: Self = Self(0);

    /// The token with this number; clamped to [`FencingToken::MAX`].
    pub const fn new(number: u64) -> Self {
        if number > Self::MAX.0 { Self::MAX } else { Self(number) }
    }

    /// The number, always below 2^53.
    pub const fn as_u64(self) -> u64 {
        self.0
    }

    /// The next higher token.
    #[must_use]
    pub(crate) const fn next(self) -> Self {
        self.plus(1)
    }

    /// The highest token that a grant with this one may have passed on.
    pub(crate) const fn last_of_grant(self) -> Self {
        Self(self.0 | (TOKENS_PER_GRANT as u64 - 1))
    }

    /// This token plus `count`.
    #[must_use]
    pub(crate) const fn plus(self, count: u32) -> Self {
        // u64::from is not const yet.
        Self::new(self.0.saturating_add(count as u64))
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}

/// Proposed tokens are multiples of this. The holder's process uses those in between when it passes the lock
/// on without the nodes.
pub(crate) const TOKENS_PER_GRANT: u32 = 64;

/// A token clock that is more than this many microseconds ahead of the nodes' clocks is set back.
const FAR_AHEAD: u64 = 1_000_000;
/// The replies to a longer round only show a range of the nodes' present time.
const SHORT_ROUND: Duration = Duration::from_millis(250);

/// The least time by which the clock moves ahead to get beyond cutoffs. A round trip is not enough for a client next to
/// the nodes, whose estimate of their time is less exact than that.
const LEAST_LEAD: Duration = Duration::from_millis(1);

/// A clock that follows the median of the nodes' clocks, and strictly rises. Its readings in microseconds are
/// the sequence numbers of rounds, releases and extensions. Tokens are made from them.
///
/// It runs on the local monotonic clock, so the wall clock may step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenClock {
    last: u64,
    floor: FencingToken,
    /// The nodes' median time minus the local clock, in microseconds.
    offset: u64,
    /// The microseconds that it is known to have gained on the nodes since it was aligned.
    lead: u64,
    is_aligned: bool,
}

impl TokenClock {
    /// A clock that follows the local wall clock until it is aligned.
    pub(crate) fn new(now: Moment, wall: WallTime) -> Self {
        Self {
            last: 0,
            floor: FencingToken::ZERO,
            offset: wall.as_micros().wrapping_sub(micros(now.since_origin())),
            lead: 0,
            is_aligned: false,
        }
    }

    fn time(&self, now: Moment) -> u64 {
        micros(now.since_origin()).wrapping_add(self.offset)
    }

    /// The next sequence number.
    pub(crate) fn number(&mut self, now: Moment) -> u64 {
        self.last = self.time(now).max(self.last.saturating_add(1));
        self.last
    }

    /// The sequence number that was drawn last, or that the clock has [passed](Self::pass) since.
    pub(crate) const fn last_number(&self) -> u64 {
        self.last
    }

    /// The next sequence number, for a release that nobody waits for. The nodes record it as the lock's highest token,
    /// and a request may follow at once. They refuse its token unless that is beyond the next multiple of 64.
    pub(crate) fn number_of_release(&mut self, now: Moment) -> u64 {
        let number = self.number(now);
        self.propose_above(FencingToken::new(number).last_of_grant());
        number
    }

    /// Raises the [floor](Self::floor).
    pub(crate) fn propose_above(&mut self, token: FencingToken) {
        self.floor = self.floor.max(token);
    }

    /// The next tokens should be above this one, which saves them a round. Safety does not depend on that.
    ///
    /// The clock must not follow such tokens. It would gain up to 64 µs with each lock, and run away in a busy client.
    pub(crate) const fn floor(&self) -> FencingToken {
        self.floor
    }

    /// Makes the next sequence numbers higher than that of another client, unless it is far ahead.
    pub(crate) fn pass(&mut self, now: Moment, number: u64) {
        if number <= self.time(now).saturating_add(FAR_AHEAD) {
            self.last = self.last.max(number);
        }
    }

    /// The token for this sequence number. It is above `floor`.
    pub(crate) fn token(number: u64, floor: Option<FencingToken>) -> FencingToken {
        let step = u64::from(TOKENS_PER_GRANT);
        let own = number / step * step;
        let above = |floor: FencingToken| (floor.0 / step + 1) * step;
        FencingToken::new(floor.map_or(own, |floor| own.max(above(floor))))
    }

    /// Whether it follows the nodes' clocks.
    pub(crate) const fn is_aligned(&self) -> bool {
        self.is_aligned
    }

    /// The nodes' median time, if it is known.
    pub(crate) fn nodes_time(&self, now: Moment) -> Option<WallTime> {
        self.is_aligned.then(|| WallTime::from_micros(self.time(now)))
    }

    /// Sets the clock to the median of the nodes' clocks, which was `median` at some time during a round that `took`
    /// this long until `now`.
    ///
    /// After a long round, the clock is only moved into the possible range, because the client may have been paused
    /// meanwhile. If the sequence numbers were set back by that pause, a late release could delete a later lock.
    pub(crate) fn align_after(&mut self, took: Duration, now: Moment, median: WallTime) {
        let (earliest, latest) = (median.as_micros(), median.plus(took).as_micros());
        let time =
            if took > SHORT_ROUND { self.time(now).clamp(earliest, latest) } else { earliest };
        (self.is_aligned, self.lead) = (true, 0);
        self.offset = time.wrapping_sub(micros(now.since_origin()));
        // A clock that was far ahead must be set back, or its tokens would be refused for long.
        if self.last > latest.saturating_add(FAR_AHEAD) {
            (self.last, self.floor) = (time, FencingToken::ZERO);
        }
    }

    /// Compares an aligned clock with the nodes' `median` time, from a round that `took` this long until `now`. If the
    /// clock is behind, it is set forward. If it is ahead, only [`Self::time_without_lead`] changes, since setting it
    /// back would stall the sequence numbers.
    pub(crate) fn correct_drift(&mut self, took: Duration, now: Moment, median: WallTime) {
        let Some(own) = self.nodes_time(now) else { return };
        if own.plus(SHIFT_ALLOWANCE) < median {
            self.align_after(Duration::ZERO, now, median);
        } else {
            self.lead =
                own.as_micros().saturating_sub(median.plus(took + SHIFT_ALLOWANCE).as_micros());
        }
    }

    /// The nodes' time, less what this clock is known to have gained on them. A minimum hold is computed from it.
    pub(crate) fn time_without_lead(&self, now: Moment) -> Option<u64> {
        Some(self.nodes_time(now)?.as_micros().saturating_sub(self.lead))
    }

    /// Makes the next sequence numbers higher than the cutoffs that a request may meet, after a round that `took` this
    /// long. The clock is behind the nodes by up to a round trip, so a distant client would otherwise be cut off again.
    pub(crate) fn pass_cutoffs(&mut self, took: Duration, now: Moment, median: WallTime) {
        self.align_after(took, now, median);
        self.pass(now, median.plus(took.max(LEAST_LEAD)).as_micros());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Moment = Moment::from_origin(Duration::from_secs(5));
    const WALL: WallTime = WallTime::from_micros(1_000_000_000);

    #[test]
    fn numbers_rise_even_while_the_clock_stands_still() {
        let mut clock = TokenClock::new(NOW, WALL);
        let (first, second) = (clock.number(NOW), clock.number(NOW));
        assert!(first < second);
        assert!(clock.number(NOW + Duration::from_secs(1)) >= first + 1_000_000);
    }

    #[test]
    fn a_token_is_above_its_floor_and_leaves_room_for_those_in_between() {
        assert_eq!(TokenClock::token(1_000, None).as_u64(), 960);
        let floor = FencingToken::new(1_024);
        assert_eq!(TokenClock::token(1_000, Some(floor)).as_u64(), 1_088);
        let floor = FencingToken::new(1_023);
        assert_eq!(TokenClock::token(1_000, Some(floor)).as_u64(), 1_024);
    }

    #[test]
    fn a_wild_local_clock_is_brought_back_to_the_nodes_time() {
        let mut clock = TokenClock::new(NOW, WallTime::from_micros(500_000_000_000));
        assert_eq!(clock.nodes_time(NOW), None);
        assert_eq!(clock.number_of_release(NOW), 500_000_000_000);
        clock.align_after(Duration::ZERO, NOW, WALL);
        assert_eq!(clock.floor(), FencingToken::ZERO);
        assert_eq!(clock.nodes_time(NOW), Some(WALL));
        let next = clock.number(NOW);
        assert!((1_000_000_000..1_000_000_010).contains(&next), "{next}");
    }

    #[test]
    fn a_long_round_corrects_the_clock_only_as_far_as_it_must() {
        let took = Duration::from_secs(3);
        for (own, expected) in [(990, 1_000), (1_002, 1_002), (1_010, 1_003)] {
            let mut clock = TokenClock::new(NOW, WallTime::from_micros(own * 1_000_000));
            clock.number(NOW);
            clock.align_after(took, NOW, WALL);
            assert_eq!(clock.number(NOW) / 1_000_000, expected);
        }
    }

    #[test]
    fn tokens_stay_exact_in_json() {
        assert_eq!(FencingToken::new(u64::MAX), FencingToken::MAX);
        assert_eq!(FencingToken::MAX.next(), FencingToken::MAX);
    }
}
