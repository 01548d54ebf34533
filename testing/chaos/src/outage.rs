//! Decides whether an outage, such as a lost lock, is a violation.
//!
//! Faults of a minority of the nodes must cause none. An outage is excused if pauses took a quarter of its time
//! (see [`crate::pauses`]). So a run also passes on a busy machine.
//!
//! Two nodes have a fault at a time, but the next fault may begin before a holder can store its lock on the node that
//! is back. Then three nodes have failed for that lock, so its loss is only reported.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::pauses::{Cause, Pause, Shares, Wait};

/// Holders have this many microseconds to store their locks on a node that is back.
const CATCH_UP: u64 = 100_000;

/// The time from a fault of a node until it votes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Absence {
    pub(crate) node: usize,
    pub(crate) from: u64,
    pub(crate) until: u64,
    pub(crate) loses_data: bool,
}

/// The ways in which the locks can fail their users without being unsafe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum OutageKind {
    /// The nodes denied a lock within its validity. Slow nodes don't excuse that.
    Gone,
    /// All renewals failed until the validity had ended.
    Expired,
    /// An acquire of a free name failed, with the default retries.
    Refused,
    /// A restarted node did not vote when the next restart was due.
    Late,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Outage {
    pub(crate) kind: OutageKind,
    /// The time of the last success, or of the start.
    pub(crate) from: u64,
    pub(crate) until: u64,
    /// The client that had the outage.
    pub(crate) client: Option<usize>,
    /// Its slow or unanswered requests in this time.
    pub(crate) waits: Vec<Wait>,
    pub(crate) detail: String,
}

impl Outage {
    /// The parts of its time in which its client was delayed by pauses.
    pub(crate) fn shares(&self, pauses: &[Pause]) -> Shares {
        let counts =
            |pause: &&Pause| self.kind != OutageKind::Gone || pause.cause != Cause::SlowServer;
        let delays =
            pauses.iter().filter(counts).flat_map(|it| it.delays(self.client, &self.waits));
        Shares::of(&(self.from..self.until), &delays.collect::<Vec<_>>())
    }

    /// Whether one node missed the holder's last success, and two others had lost their data before it could catch up.
    pub(crate) fn has_three_failed_nodes(&self, absences: &[Absence]) -> bool {
        let mut missed = absences.iter().filter(|it| (it.from..it.until).contains(&self.from));
        self.kind == OutageKind::Expired
            && missed.any(|first| {
                let lost = absences.iter().filter(|it| it.loses_data && it.node != first.node);
                let lost: Vec<_> = lost
                    .filter(|it| it.from <= first.until + CATCH_UP && it.until > first.until)
                    .collect();
                let overlap = |one: &Absence, other: &Absence| {
                    one.node != other.node && (one.from..one.until).contains(&other.from)
                };
                lost.iter().any(|one| lost.iter().any(|other| overlap(one, other)))
            })
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.kind {
            OutageKind::Gone => "a holder lost its lock within its validity",
            OutageKind::Expired => "a holder could not renew its lock",
            OutageKind::Refused => "a free name was not acquired",
            OutageKind::Late => "a restarted node did not vote in time",
        };
        write!(f, "{what}, from {} to {}: {}", self.from, self.until, self.detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::pauses::Target;

    /// Client 1 has an outage from 100 to 200, and waits for proxy 0 from 100 to 160.
    fn is_excused(kind: OutageKind, pauses: &[(Cause, Target, u64, u64)]) -> bool {
        let pause = |&(cause, target, from, until)| Pause { cause, target, time: from..until };
        let pauses: Vec<_> = pauses.iter().map(pause).collect();
        let (waits, detail) = (vec![Wait { proxy: 0, time: 100..160 }], String::new());
        Outage { kind, from: 100, until: 200, client: Some(1), waits, detail }
            .shares(&pauses)
            .excuse()
    }

    #[test]
    fn only_pauses_within_an_outage_excuse_it() {
        let excuses = |times: &[(u64, u64)]| {
            let pause = |&(from, until)| (Cause::BusyMachine, Target::All, from, until);
            is_excused(OutageKind::Expired, &times.iter().map(pause).collect::<Vec<_>>())
        };
        assert!(!excuses(&[]), "a slow request is no pause");
        assert!(!excuses(&[(0, 110), (190, 900)]));
        assert!(!excuses(&[(120, 140), (121, 130), (122, 141)]), "they overlap");
        assert!(excuses(&[(120, 140), (150, 160)]));
    }

    #[test]
    fn a_pause_excuses_only_its_client_or_those_that_wait_for_its_proxy() {
        let excuses =
            |target, from| is_excused(OutageKind::Expired, &[(Cause::Injected, target, from, 200)]);
        assert!(excuses(Target::Client(1), 100));
        assert!(!excuses(Target::Client(2), 100));
        assert!(excuses(Target::Proxy(0), 100));
        assert!(!excuses(Target::Proxy(0), 140), "the wait ended at 160");
        assert!(!excuses(Target::Proxy(1), 100));
        assert!(!excuses(Target::Restart, 100));
    }

    #[test]
    fn three_nodes_have_failed_only_if_two_lose_data_before_the_first_can_catch_up() {
        let absence = |node, from: u64, until: u64, loses_data| Absence {
            node,
            from: from * 1_000,
            until: until * 1_000,
            loses_data,
        };
        let judge = |kind, all: [Absence; 3]| {
            let (waits, detail) = (Vec::new(), String::new());
            let outage =
                Outage { kind, from: 500_000, until: 5_500_000, client: None, waits, detail };
            outage.has_three_failed_nodes(&all)
        };
        let (missed, lost) = (absence(0, 400, 600, false), absence(1, 0, 2_000, true));
        let next = absence(2, 700, 1_500, true);
        assert!(judge(OutageKind::Expired, [missed, lost, next]));
        assert!(!judge(OutageKind::Gone, [missed, lost, next]));
        for others in [
            [absence(0, 501, 600, false), lost, next],
            [missed, lost, absence(2, 701, 1_500, true)],
            [missed, lost, absence(2, 700, 1_500, false)],
            [missed, lost, absence(0, 700, 1_500, true)],
            [missed, absence(1, 0, 650, true), next],
        ] {
            assert!(!judge(OutageKind::Expired, others), "{others:?}");
        }
    }

    #[test]
    fn slow_nodes_do_not_excuse_a_lock_that_is_gone() {
        assert!(!is_excused(OutageKind::Gone, &[(Cause::SlowServer, Target::All, 0, 900)]));
        assert!(is_excused(OutageKind::Gone, &[(Cause::Injected, Target::Client(1), 100, 130)]));
    }
}
