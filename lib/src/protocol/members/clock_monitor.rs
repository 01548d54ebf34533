//! Finds clocks that have jumped, among several nodes or on a single server, and decides how to update the markers.
//!
//! Every client samples all clocks every few seconds. The baselines are in the markers, so that all clients
//! use the same ones. If a quorum of clocks agrees, a clock that can't be part of any quorum has *jumped*. The
//! others get new baselines, so that slow drift is not a jump. If no quorum agrees for some time, any of the
//! clocks may have jumped, so all count as jumped.
//!
//! A node that has lost its baseline gets a new one before its rebuild or its wait begins, since
//! the clock may jump in between. A baseline that is five minutes old counts only with others like
//! it, since it would also agree with a clock that has jumped.
//!
//! [`ClockMonitor`] does all this for several nodes. [`ClockWatch`] compares a single server with the client's own
//! clock.

use std::sync::Arc;
use std::time::Duration;

use super::marker::{Marker, MarkerState, StoredMarker};
use super::settings::SHORT_DISCOVERY;
use super::succession::SENTINEL_SILENCE;
use crate::protocol::clocks::{Agreement, Baseline, ClockStep, ClockUpdate, Span};
use crate::protocol::validity::Drift;
use crate::time::{Moment, WallTime, median, micros};

/// A baseline is renewed when that makes it this much more accurate, which is after five seconds at the
/// earliest. Otherwise, steps that are too small to notice could add up.
const WORTH_RENEWING: Duration = Duration::from_millis(50);
/// If the clocks disagree for this long, all count as jumped. Meanwhile, a client that reaches more nodes may
/// find those that have jumped.
const DISAGREE_FOR: Duration = Duration::from_secs(10);

/// A reading of a node's clock and its marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClockSample {
    /// The time that the clock showed, and the marker.
    pub state: MarkerState,
    offset: Span,
}

impl ClockSample {
    /// From a marker that was asked for and received at these moments.
    pub fn new(state: MarkerState, sent: Moment, received: Moment) -> Self {
        Self { offset: Span::measured(state.time, sent, received), state }
    }

    /// How far the clock is ahead of this client's clock, in microseconds.
    pub const fn offset(&self) -> i64 {
        self.offset.middle()
    }

    pub(crate) const fn marker(&self) -> Option<&Marker> {
        self.state.marker.as_ref()
    }

    /// How far the clock has shifted from its baseline, if it has one.
    pub(crate) fn shift(&self) -> Option<Span> {
        Some(self.marker()?.clock.baseline?.shift(self.offset, self.state.time))
    }

    /// The node's baseline if all clocks have shifted by `shift`, give or take `width`.
    fn baseline(&self, shift: i64, width: u64) -> Baseline {
        Baseline {
            offset: self.offset().saturating_sub(shift),
            width: self.offset.half_width().saturating_add(width),
            at: self.state.time,
        }
    }
}

/// Compares the clocks for one client.
#[derive(Clone, Debug)]
pub struct ClockMonitor {
    quorum: usize,
    /// Since when the clocks have disagreed.
    disagree_since: Option<Moment>,
}

impl ClockMonitor {
    /// A monitor for a cluster with quorums of this size.
    pub const fn new(quorum: usize) -> Self {
        Self { quorum, disagree_since: None }
    }

    /// Whether too many clocks have jumped: no quorum of votes can count now.
    pub const fn disagree(&self) -> bool {
        self.disagree_since.is_some()
    }

    /// Compares samples of all nodes that were taken until `now`. Returns the update for each marker.
    pub fn compare(
        &mut self,
        samples: &[Option<ClockSample>],
        now: Moment,
    ) -> Vec<Option<ClockUpdate>> {
        if samples.iter().flatten().count() < self.quorum {
            return vec![None; samples.len()];
        }
        let mut compared: Vec<_> =
            samples.iter().flatten().filter_map(ClockSample::shift).collect();
        // Inaccurate shifts agree with nearly all others, so they would hide a jump.
        if compared.iter().filter(|shift| shift.is_accurate()).count() >= self.quorum {
            compared.retain(|shift| shift.is_accurate());
        }
        let agreement = Agreement::among(compared.iter().copied());
        // If most nodes have lost their baselines, the remaining ones are enough. The others get new baselines from
        // these, and then wait until all leases have ended.
        let needed = self.quorum.min(compared.len());
        let agrees = agreement.count >= needed;
        if agrees {
            self.disagree_since = None;
        } else {
            let since = *self.disagree_since.get_or_insert(now);
            if now.saturating_since(since) < DISAGREE_FOR {
                return vec![None; samples.len()];
            }
        }
        let (shift, width) = self.common_shift(samples, agreement);
        let has_jumped = |own: Span| {
            let all = compared.iter();
            let agreeing = Agreement::among(all.map(|shift| shift.intersection(own)));
            !agrees || agreeing.count < needed
        };
        let update = |sample: &Option<ClockSample>| {
            let sample = sample.as_ref()?;
            let marker = sample.marker().filter(|marker| marker.nonce.is_none())?;
            let baseline = sample.baseline(shift, width);
            let step = match (marker.clock.baseline, sample.shift()) {
                (Some(known), Some(own)) if has_jumped(own) => {
                    ClockStep::Jumped { by: baseline.offset.saturating_sub(known.offset) }
                }
                (Some(known), Some(own)) => {
                    let gained = known.uncertainty(baseline.at).saturating_sub(baseline.width);
                    let renews = gained >= micros(WORTH_RENEWING)
                        && agreement.includes(own)
                        && needed == self.quorum;
                    renews.then_some(ClockStep::Refresh)?
                }
                _ => ClockStep::First,
            };
            Some(ClockUpdate { from: marker.clock.baseline, baseline, step })
        };
        samples.iter().map(update).collect()
    }

    /// By how much the clocks that agree have shifted: the median of the most accurate ones, and by how much
    /// it may be wrong for any of them. The errors of the present baselines are not added, or new ones would
    /// become less accurate each time.
    fn common_shift(&self, samples: &[Option<ClockSample>], agreement: Agreement) -> (i64, u64) {
        let samples = samples.iter().flatten();
        let shifts = samples.clone().filter_map(|sample| Some((sample.shift()?, sample)));
        let mut agreeing: Vec<_> = shifts.filter(|(own, _)| agreement.includes(*own)).collect();
        agreeing.sort_by_key(|(own, _)| own.half_width());
        let best = agreeing.iter().take(self.quorum);
        let mut best: Vec<_> = best.map(|(own, _)| own.middle()).collect();
        best.sort_unstable();
        let Some(upper) = best.get(best.len() / 2) else {
            // No node has a baseline. Another client may set some of them at the same time.
            let width = samples.clone().map(|sample| sample.offset.half_width()).max();
            let shift = median(samples.map(ClockSample::offset).collect());
            return (shift.unwrap_or_default(), width.unwrap_or_default());
        };
        // Use the middle between the two. With the lower one alone, all baselines would grow over time.
        let shift = i64::midpoint(best[(best.len() - 1) / 2], *upper);
        let width = |(own, sample): &(Span, &ClockSample)| {
            own.middle().abs_diff(shift).saturating_add(sample.offset.half_width())
        };
        (shift, agreeing.iter().map(width).max().unwrap_or_default())
    }
}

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

/// The memory of one client, for one node.
///
/// It notices that the clock of the only server has jumped ahead, by a comparison with the client's own clock.
///
/// Leases then end early, and no other node can outvote the server. So the client takes no new lock until those leases
/// are over. It writes nothing to the marker: a pause of its own virtual machine looks the same, and must not stop the
/// other clients.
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
