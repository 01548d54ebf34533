//! The limit of a guard's lock, and the leases that lead up to it.
//!
//! A maximum hold ends the renewals, and the last lease then runs out. A time limit ends the lock itself, unless its holder
//! moves it.
//!
//! With a lease of 10 s and a limit of 14 s, the acquire and the first renewal ask for 10 s, and the second renewal, after
//! 6.6 s, asks for 7.4 s. So the lock expires on the nodes at the limit, also if its holder has died by then. Nodes
//! count a lease from when they execute its request. If they do so late, the validity still ends at the limit, and the
//! holder's client then releases the lock.
//!
//! That release must not end a later acquisition of the same owner, so it goes no further than the
//! grant's last sequence number. A section of `with_lock` that has a limit always asks the nodes,
//! since a lock that is passed on keeps its lease.
//!
//! Invariant: a lease covers the validity that the holder may have read, also beyond a limit that was moved closer. A node
//! that has lost the lock stores it again for that lease, so a shorter one would give a second holder.

use std::time::Duration;

use super::default_lease::within_max_hold;
use crate::protocol::validity::Drift;
use crate::time::Moment;

/// The lease of a lock and its bounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Leases {
    /// The lease that the caller has asked for.
    pub(crate) full: Duration,
    /// The shortest lease that a client may ask for.
    pub(crate) shortest: Duration,
    pub(crate) drift: Drift,
}

/// What ends a lock that is renewed. A lock has one of the two at most.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit {
    /// No renewal begins after this `end`. The leases before it are shortened only if the caller has chosen no lease.
    MaxHold {
        end: Moment,
        has_default_lease: bool,
    },
    Time(TimeLimit),
}

impl Limit {
    /// The lease for a request that begins `now`, if the lock's present validity ends at `valid_until`.
    pub(crate) fn lease(self, leases: Leases, valid_until: Moment, now: Moment) -> Duration {
        match self {
            Self::MaxHold { end, has_default_lease: true } => {
                within_max_hold(leases.full, end.saturating_since(now))
            }
            Self::MaxHold { .. } => leases.full,
            Self::Time(limit) => limit.lease(leases, valid_until, now).max(leases.shortest),
        }
    }

    pub(crate) const fn time(self) -> Option<TimeLimit> {
        if let Self::Time(limit) = self { Some(limit) } else { None }
    }

    /// The time after which no renewal begins.
    pub(crate) const fn last_renewal(self) -> Option<Moment> {
        if let Self::MaxHold { end, .. } = self { Some(end) } else { None }
    }
}

/// The time at which a lock ends, unless its holder moves the limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeLimit(pub(crate) Moment);

impl TimeLimit {
    /// The limit of a lock that was granted with this validity for the `first` lease. The `time` counts from the request
    /// that won it.
    pub(crate) fn of_grant(
        time: Duration,
        valid_until: Moment,
        first: Duration,
        drift: Drift,
    ) -> Self {
        Self(valid_until - first.saturating_sub(drift.of(first)) + time)
    }

    /// The lease for a request that begins `now`. It may be below the shortest one.
    pub(crate) fn lease(self, leases: Leases, valid_until: Moment, now: Moment) -> Duration {
        let left = valid_until.saturating_since(now);
        let promised = left.saturating_add(leases.drift.of(left));
        self.0.saturating_since(now).max(promised).min(leases.full)
    }

    /// Whether the shortest lease would outlast both the limit and the validity.
    pub(crate) fn is_too_near(self, leases: Leases, valid_until: Moment, now: Moment) -> bool {
        self.0.max(valid_until) < now + leases.shortest
    }

    /// The latest time for the release of a lock that is lost `now`. `None` if no lease reaches the limit.
    pub(crate) fn release_at(
        self,
        leases: Leases,
        valid_until: Moment,
        now: Moment,
    ) -> Option<Moment> {
        (self.0 <= now + leases.full).then(|| self.0.max(valid_until).max(now))
    }

    /// Whether a renewal could not add to this validity, apart from the margin for clock drift.
    pub(crate) fn is_reached(self, leases: Leases, valid_until: Moment) -> bool {
        valid_until + leases.drift.of(leases.full) + leases.shortest >= self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use everlock_testkit::renewals::table;
    use proptest::prelude::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn at(millis: u64) -> Moment {
        Moment::from_origin(ms(millis))
    }

    fn leases(full: u64) -> Leases {
        Leases { full: ms(full), shortest: ms(10), drift: Drift::default() }
    }

    /// The present in the cases of the table.
    const NOW: u64 = 1_000_000;

    fn limit_in(millis: i64) -> TimeLimit {
        TimeLimit(at(NOW.saturating_add_signed(millis)))
    }

    #[test]
    fn leases_are_cut_as_in_the_table() {
        for row in table().leases {
            let leases =
                Leases { drift: Drift::new(0.0, ms(row.reserve)).unwrap(), ..leases(row.lease) };
            let (limit, valid_until) = (limit_in(row.until_limit), at(NOW + row.left));
            let is_sent = !limit.is_too_near(leases, valid_until, at(NOW));
            let asked = is_sent.then(|| limit.lease(leases, valid_until, at(NOW)));
            assert_eq!(asked, row.asks.map(ms), "{row:?}");
        }
    }

    #[test]
    fn a_lost_lock_is_released_as_in_the_table() {
        for row in table().releases {
            let time = limit_in(row.until_limit).release_at(
                leases(row.lease),
                at(NOW + row.left),
                at(NOW),
            );
            assert_eq!(time, row.after.map(|after| at(NOW + after)), "{row:?}");
        }
    }

    #[test]
    fn only_the_last_lease_is_cut() {
        let limit = TimeLimit(at(14_000));
        assert_eq!(limit.lease(leases(10_000), at(9_898), at(3_300)), ms(10_000));
        assert!(!limit.is_reached(leases(10_000), at(13_198)));
        assert_eq!(limit.lease(leases(10_000), at(13_198), at(6_600)), ms(7_400));
        assert!(limit.is_reached(leases(10_000), at(13_924)));
    }

    #[test]
    fn a_limit_that_was_moved_closer_keeps_the_validity_and_its_margin() {
        assert_eq!(TimeLimit(at(1_000)).lease(leases(30_000), at(25_000), at(5_000)), ms(20_202));
    }

    proptest! {
        #[test]
        fn renewals_lead_up_to_the_limit_and_never_beyond_it(
            full in 100u64..100_000, time in 10u64..400_000, started in 0u64..1_000_000,
        ) {
            let (leases, first) = (leases(full), ms(full.min(time)));
            let (mut now, drift) = (at(started), leases.drift);
            let mut valid_until = drift.valid_until(now, first);
            let limit = TimeLimit::of_grant(ms(time), valid_until, first, drift);
            prop_assert_eq!(limit, TimeLimit(at(started + time)));
            while !limit.is_reached(leases, valid_until) {
                now = now + valid_until.saturating_since(now) / 3;
                let lease = limit.lease(leases, valid_until, now);
                prop_assert!(now + lease <= limit.0);
                prop_assert!(drift.valid_until(now, lease) > valid_until);
                valid_until = drift.valid_until(now, lease);
            }
        }
    }
}
