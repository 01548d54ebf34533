//! Notices that the clock of the only server has jumped ahead, by a comparison with the client's own clock.
//!
//! Leases then end early, and no other node can outvote the server. So the client takes no new lock until those leases
//! are over. It writes nothing to the marker: a pause of its own virtual machine looks the same, and must not stop the
//! other clients.

use std::sync::Arc;
use std::time::Duration;

use super::marker::stored::StoredMarker;
use super::settings::SHORT_DISCOVERY;
use super::succession::SENTINEL_SILENCE;
use crate::protocol::validity::Drift;
use crate::time::{Moment, WallTime};

/// Smaller steps can't be told from noise.
const SMALLEST_JUMP: Duration = Duration::from_millis(100);

/// The text for the log of a client that has noticed a jump.
pub(crate) const NOTICE: &str = "the server's clock has jumped ahead, or this machine was paused, so leases may have \
    ended early, and this client takes no new locks until they are over: let NTP slew the clocks instead of stepping them";

/// One answer of a server with its time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockReading<'a> {
    pub(crate) run_id: &'a Arc<str>,
    pub(crate) time: WallTime,
    pub(crate) sent: Moment,
    pub(crate) received: Moment,
}

/// The earlier reading that gives the lowest bound for the server's clock.
#[derive(Debug)]
struct Bound {
    run_id: Arc<str>,
    time: WallTime,
    sent: Moment,
}

impl Bound {
    /// The latest time that the server's clock can show at this moment without a jump.
    fn at(&self, moment: Moment) -> WallTime {
        let passed = moment.saturating_since(self.sent);
        self.time.plus(passed + Drift::default().of(passed))
    }
}

/// The memory of one client, for one node.
#[derive(Debug, Default)]
pub(crate) struct ClockWatch {
    bound: Option<Bound>,
    paused_until: Moment,
    reclaims_from: Moment,
}

impl ClockWatch {
    /// Notes a reading of a server with this marker. Returns whether it shows a jump.
    pub(crate) fn note(&mut self, reading: ClockReading<'_>, stored: &StoredMarker) -> bool {
        let ClockReading { run_id, time, sent, received } = reading;
        let Some(recovery) = stored.recovery.as_ref().filter(|_| stored.marker.cluster.nodes == 1)
        else {
            return false;
        };
        let Some(bound) = self.bound.as_mut().filter(|it| it.run_id == *run_id) else {
            self.bound = Some(Bound { run_id: Arc::clone(run_id), time, sent });
            return false;
        };
        let expected = bound.at(received);
        let has_jumped = time > expected.plus(SMALLEST_JUMP);
        if has_jumped {
            // The jump has also shortened a wait of the server.
            let wait = recovery.settings.recovery_wait.max(recovery.wait_left(expected));
            self.paused_until = self.paused_until.max(received + wait);
            // A shortened wait may also have allowed reclaims while an old server still grants locks.
            self.reclaims_from = received + SHORT_DISCOVERY + SENTINEL_SILENCE;
        }
        if has_jumped || sent >= bound.sent && time <= bound.at(sent) {
            (bound.time, bound.sent) = (time, sent);
        }
        has_jumped
    }

    /// For how long the client takes no new locks.
    pub(crate) fn pause_left(&self, now: Moment) -> Option<Duration> {
        (now < self.paused_until).then(|| self.paused_until.saturating_since(now))
    }

    /// For how long the client counts no reclaims.
    pub(crate) fn reclaims_in(&self, now: Moment) -> Option<Duration> {
        (now < self.reclaims_from).then(|| self.reclaims_from.saturating_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pause in seconds after readings of a node that votes from this second on. Each reading has the run id, when
    /// it was sent and received, and the server's time, in milliseconds.
    fn pause_after(votes_from: u64, readings: &[(&str, u64, u64, u64)]) -> Option<u64> {
        let marker = format!(
            "4 5 2000 4 {} - run 0 id 1 - - lost 9000 - 0 1 1 1 - 1 9000 9000 0 1 0 0 0",
            votes_from * 1_000_000
        );
        let stored = StoredMarker::parse(&marker).unwrap();
        let at = |millis| Moment::from_origin(Duration::from_millis(millis));
        let mut watch = ClockWatch::default();
        for &(run_id, sent, received, time) in readings {
            let (run_id, time) = (&run_id.into(), WallTime::from_micros(time * 1_000));
            watch.note(
                ClockReading { run_id, time, sent: at(sent), received: at(received) },
                &stored,
            );
        }
        watch.pause_left(at(readings.last().unwrap().2)).map(|left| left.as_secs())
    }

    #[test]
    fn only_a_jump_ahead_of_one_server_begins_a_pause() {
        let first = ("a", 0, 1, 5_000);
        assert_eq!(pause_after(0, &[first, ("a", 1_000, 1_001, 6_200)]), Some(9));
        for harmless in [
            ("a", 1_000, 1_001, 6_050),
            ("a", 1_000, 4_000, 8_900),
            ("a", 100_000, 100_001, 105_900),
            ("a", 1_000, 1_001, 0),
            ("b", 1_000, 1_001, 66_000),
        ] {
            assert_eq!(pause_after(0, &[first, harmless]), None, "{harmless:?}");
        }
    }

    #[test]
    fn neither_a_slow_answer_nor_an_earlier_jump_back_hides_a_jump() {
        let (first, jumped) = (("a", 0, 1, 5_000), ("a", 4_000, 4_001, 10_000));
        assert_eq!(pause_after(0, &[first, ("a", 1_000, 3_000, 8_000), jumped]), Some(9));
        let back_and_forth = [first, ("a", 1_000, 1_001, 0), ("a", 2_000, 2_001, 7_000)];
        assert_eq!(pause_after(0, &back_and_forth), Some(9));
    }

    #[test]
    fn the_pause_lasts_for_the_rest_of_a_wait_that_the_jump_has_shortened() {
        assert_eq!(
            pause_after(200, &[("a", 0, 1, 5_000), ("a", 1_000, 1_001, 300_000)]),
            Some(193)
        );
    }
}
