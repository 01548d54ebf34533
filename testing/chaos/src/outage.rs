//! Outages, such as a lost lock. One is excused if pauses took a quarter of its time (see [`crate::pauses`]).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::pauses::{Cause, Pause, Shares, Target, Wait};

/// The ways in which the locks can fail their users without being unsafe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum OutageKind {
    /// The nodes denied a lock within its validity. Neither slow nodes nor an injected pause excuse that.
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
    /// The parts of its time in which its client was delayed by pauses that can excuse it.
    pub(crate) fn shares(&self, pauses: &[Pause]) -> Shares {
        let counts =
            |pause: &&Pause| self.kind != OutageKind::Gone || pause.cause == Cause::BusyMachine;
        let delays =
            pauses.iter().filter(counts).flat_map(|it| it.delays(self.client, &self.waits));
        Shares::of(&(self.from..self.until), &delays.collect::<Vec<_>>())
    }

    /// The outage with its shares. A late node also gets the pauses of each proxy. They excuse nothing, but show
    /// whether those that rebuild it had a CPU.
    pub(crate) fn describe(&self, pauses: &[Pause], proxies: usize) -> String {
        let mut parts = vec![self.to_string(), self.shares(pauses).to_string()];
        if self.kind == OutageKind::Late {
            parts.extend((0..proxies).map(|proxy| {
                let own = pauses.iter().filter(|pause| pause.target == Target::Proxy(proxy));
                let shares =
                    Shares::of(&(self.from..self.until), &own.cloned().collect::<Vec<_>>());
                format!("not counted: proxy {proxy} was {shares}")
            }));
        }
        parts.join("; ")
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
    fn the_pauses_of_the_proxies_are_shown_for_a_late_node_and_do_not_excuse_it() {
        let (kind, detail) = (OutageKind::Late, String::new());
        let late = Outage { kind, from: 100, until: 200, client: None, waits: Vec::new(), detail };
        let pauses = [Pause { cause: Cause::BusyMachine, target: Target::Proxy(1), time: 0..180 }];
        assert!(!late.shares(&pauses).excuse());
        let text = late.describe(&pauses, 2);
        assert!(text.contains("proxy 0 was paused for 0 %"), "{text}");
        assert!(text.contains("proxy 1 was paused for 80 %"), "{text}");
    }

    #[test]
    fn only_a_busy_machine_excuses_a_denial_within_the_validity() {
        assert!(!is_excused(OutageKind::Gone, &[(Cause::SlowServer, Target::All, 0, 900)]));
        for target in [Target::Client(1), Target::Proxy(0)] {
            assert!(!is_excused(OutageKind::Gone, &[(Cause::Injected, target, 100, 190)]));
            assert!(is_excused(OutageKind::Gone, &[(Cause::BusyMachine, target, 100, 130)]));
        }
    }
}
