//! Keeps a crowd of waiting processes from all trying the lock after each release.
//!
//! Say that 200 processes wait for a lock on one node. If each release made all of them try, the node would refuse
//! 199 attempts for each one that it grants. So after a refusal, a process *backs off* for a random time of up to 2 ms
//! for each other process. A release within that time makes it try only when the time is over. Together, the processes
//! then make about one attempt each millisecond, however many they are, and all have the same chance.
//!
//! The size of the crowd is the number of subscribers to the lock's releases. A node reports it with each release of this
//! process, and on request.
//!
//! Invariant: the back-off delays no retry of a waiter's own plan. Without a recent count of a crowd, there is none.

use std::time::Duration;

use crate::core::time::Moment;

/// Up to this many processes all try after each release.
const FEW: u32 = 4;
/// Each further process adds this to the longest back-off, once for each node of a quorum. With more nodes, an attempt
/// costs more, and two at the same time can split the vote.
const PER_PROCESS: Duration = Duration::from_millis(2);
/// A count is ignored after this time, since the other processes may have given up.
const COUNT_AGE: Duration = Duration::from_secs(2);
/// A process without a count asks for one after so many releases. Most waits end with the first.
const RELEASES_TO_COUNT: u32 = 2;
/// A process with a count asks again when half of the crowd may have been served, but not within so many releases.
const RELEASES_TO_RECOUNT: u32 = 16;
/// A crowd above this size [takes single turns](Crowd::back_off_after_release).
const LARGE: u32 = 32;
/// Within this time, several processes of a large crowd try the lock.
const TURN_BACK_OFF: Duration = Duration::from_millis(20);

/// What one process knows of the processes that wait for one lock.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Crowd {
    per_process: Duration,
    size: u32,
    /// The size counts until then.
    known_until: Moment,
    /// The releases of other processes since the last count, or since the request for one.
    releases: u32,
    /// The time of the last refusal, and its random number in `0.0..1.0`.
    refusal: Option<(Moment, f64)>,
}

impl Crowd {
    pub(crate) fn new(quorum: usize) -> Self {
        let per_process = PER_PROCESS * u32::try_from(quorum).unwrap_or(1);
        Self { per_process, ..Self::default() }
    }

    /// Records the number of subscribers, which includes this process.
    pub(crate) fn counted(&mut self, size: u32, now: Moment) {
        (self.size, self.known_until, self.releases) = (size, now + COUNT_AGE, 0);
    }

    /// How long new requests of this process wait after its own release. Otherwise, it could take the lock for a whole
    /// [period](super::fairness), and the others would get a turn so seldom that some starve.
    pub(crate) fn back_off_after_release(&self) -> Option<Duration> {
        (self.size > LARGE).then_some(TURN_BACK_OFF)
    }

    /// Begins a back-off.
    pub(crate) const fn refused(&mut self, at: Moment, roll: f64) {
        self.refusal = Some((at, roll));
    }

    pub(crate) const fn end_back_off(&mut self) {
        self.refusal = None;
    }

    /// Records a release of another process. Returns whether to ask a node for the number of subscribers.
    pub(crate) fn record_release(&mut self, now: Moment) -> bool {
        let recount = (self.size / 2).max(RELEASES_TO_RECOUNT);
        let enough = if now < self.known_until { recount } else { RELEASES_TO_COUNT };
        self.releases += u32::from(self.refusal.is_some());
        let is_due = self.releases >= enough;
        if is_due {
            self.releases = 0;
        }
        is_due
    }

    /// The end of the back-off, unless it is over.
    pub(crate) fn backs_off_until(&self, now: Moment) -> Option<Moment> {
        let (at, roll) = self.refusal?;
        let longest = self.per_process * self.size.saturating_sub(FEW);
        Some(self.known_until.min(at + longest.mul_f64(roll))).filter(|end| *end > now)
    }
}
