//! Puts the advice into words, with its reasons and with what is not known yet.

use super::samples::{Samples, Setting};
use super::{Advice, Finding, Goals, Topic, Weight};

/// The usual timeouts between a client and the proxy, the longest first.
const TIMEOUTS: [(&str, u64); 2] = [("load balancers", 60_000), ("API gateways", 29_000)];
/// The share of wasted attempts that is reported.
const WASTEFUL: f64 = 0.5;
/// If the most common setting has a lower share, it does not represent the group.
const MIXED: f64 = 0.5;
/// An outage is reported if it affected one of this many acquires.
const OUTAGE_EVERY: u64 = 100;

/// The findings, the most important first.
pub(super) fn all(samples: &Samples, advice: &Advice, goals: &Goals) -> Vec<Finding> {
    let mut findings = Findings { samples, advice, all: Vec::new() };
    findings.utilisation();
    findings.lease();
    findings.polling();
    findings.attempts();
    findings.timeouts(goals);
    findings.outages();
    findings.needs();
    findings.all.sort_by_key(|finding| finding.weight);
    findings.all
}

struct Findings<'a> {
    samples: &'a Samples,
    advice: &'a Advice,
    all: Vec<Finding>,
}

impl Findings<'_> {
    fn add(&mut self, weight: Weight, about: Topic, text: String) {
        self.all.push(Finding { weight, about, text });
    }

    fn utilisation(&mut self) {
        let Some(utilisation) = self.advice.utilisation else { return };
        let held =
            format!("The busiest lock is held {} of the time.", percent(utilisation.busiest));
        if utilisation.saturated {
            let remedy = "Retries can't help: hold it for less time, split its key, or use fifo.";
            self.add(Weight::Warning, Topic::Utilisation, format!("{held} {remedy}"));
        } else {
            self.add(Weight::Note, Topic::Utilisation, held);
        }
    }

    fn lease(&mut self) {
        let (lapsed, holds) = (self.samples.lapsed, self.advice.holds);
        if lapsed > 0 {
            let text = format!(
                "{lapsed} of {holds} holds took longer than their lease, so the work continued \
                 without the lock. Renew the lease, or use a longer one."
            );
            self.add(Weight::Warning, Topic::Lease, text);
        }
        let Some(lease) = self.advice.lease else { return };
        let advised = shown(lease.advised_ms);
        let change = |current| format!("Use a lease of {advised} instead of {}", shown(current));
        let (weight, text) = match lease.current_ms {
            Some(current) if current < lease.p999_ms => (Weight::Warning, change(current)),
            // A lease that is too long matters only after a crash.
            Some(current) if (lease.advised_ms..=2 * lease.advised_ms).contains(&current) => {
                (Weight::Note, format!("Keep the lease of {}", shown(current)))
            }
            Some(current) => (Weight::Advice, change(current)),
            None => (Weight::Note, format!("Use a lease of {advised}")),
        };
        let so_far = if lease.provisional { " so far" } else { "" };
        let text =
            format!("{text}: 99.9 % of the holds{so_far} end within {}.", shown(lease.p999_ms));
        self.add(weight, Topic::Lease, text);
        if let Some(renewal) = lease.renewal {
            let [median, lease, every] =
                [lease.p50_ms, renewal.lease_ms, renewal.every_ms].map(shown);
            let text = format!(
                "Half of the holds end within {median}, and a few take far longer. With a lease of \
                 {lease} that is extended every {every}, a crash blocks the lock for less time."
            );
            self.add(Weight::Advice, Topic::Lease, text);
        }
    }

    fn polling(&mut self) {
        let (Some(polling), Some(current)) = (&self.advice.polling, self.advice.current) else {
            return;
        };
        let (advised, expected, cost) = (polling.advised, polling.expected, self.advice.cost);
        let is_changed = advised.pause() != current.pause();
        if is_changed {
            let gain = expected.map(|point| {
                let (new, old) = (point.attempts, cost.attempts_per_acquire);
                format!(" That gives about {new:.1} attempts per acquire instead of {old:.1}.")
            });
            let [delay, jitter] = [advised.delay_ms, advised.jitter_ms].map(shown);
            let gain = gain.unwrap_or_default();
            let text = format!("Use a delay of {delay} and a jitter of {jitter}.{gain}");
            self.add(Weight::Advice, Topic::Delay, text);
        } else {
            let text = format!("Keep the delay of {}.", shown(current.delay_ms));
            self.add(Weight::Note, Topic::Delay, text);
        }
        if advised.retries != current.retries {
            let (new, old, failed) =
                (advised.retries, current.retries, percent(cost.failure_share));
            let waits_longer = advised.longest_wait_ms() > current.longest_wait_ms();
            let price = if waits_longer && self.samples.contended > 0 {
                " They will wait instead, so the longest waits will grow."
            } else {
                ""
            };
            let text = format!(
                "Use {new} retries instead of {old}. {failed} of the acquires gave up.{price}"
            );
            self.add(Weight::Advice, Topic::Retries, text);
        }
    }

    fn attempts(&mut self) {
        let Advice { cost, current, current_share, .. } = *self.advice;
        if current.is_some_and(|current| current.fifo) && cost.wasted_attempts > 0 {
            let text =
                "With fifo, the delay matters little, since a release wakes the next request.";
            self.add(Weight::Note, Topic::Delay, text.to_owned());
        }
        if cost.wasted_share >= WASTEFUL {
            let (wasted, all) = (cost.wasted_attempts, self.samples.attempts);
            let text = format!("{wasted} of {all} attempts did not get the lock.");
            self.add(Weight::Note, Topic::WastedAttempts, text);
        }
        if current.is_some() && current_share < MIXED {
            let text = format!(
                "Clients use many settings. This advice is for the most common one, which {} of the \
                 acquires use.",
                percent(current_share)
            );
            self.add(Weight::Note, Topic::Samples, text);
        }
    }

    fn timeouts(&mut self, goals: &Goals) {
        let changed = self.advice.polling.as_ref().filter(|polling| polling.change);
        let advised = changed.map(|polling| polling.advised);
        for (which, setting) in [("current", self.advice.current), ("advised", advised)] {
            let Some(wait) = setting.as_ref().map(Setting::longest_wait_ms) else { continue };
            let given = goals.timeout_ms.map(|timeout| ("clients", timeout));
            let timeouts = if given.is_some() { given.as_slice() } else { &TIMEOUTS };
            if let Some((party, timeout)) = timeouts.iter().find(|(_, timeout)| wait >= *timeout) {
                let [wait, timeout] = [wait, *timeout].map(shown);
                let often = if given.is_some() { "" } else { "many " };
                let text = format!(
                    "The {which} retries may take {wait}, but {often}{party} time out after {timeout}."
                );
                self.add(Weight::Warning, Topic::Timeout, text);
            }
        }
    }

    fn outages(&mut self) {
        let (failed, all) = (self.samples.unavailable, self.advice.acquires);
        if failed > 0 && failed >= all / OUTAGE_EVERY {
            let text =
                format!("{failed} of {all} acquires found no quorum. Check the nodes first.");
            self.add(Weight::Warning, Topic::Outage, text);
        }
    }

    fn needs(&mut self) {
        for need in &self.advice.needs {
            let more = need.more;
            let text = match need.what {
                Topic::Lease if self.advice.lease.is_some() => {
                    format!("Reliable advice on the lease needs {more} more holds.")
                }
                Topic::Lease => {
                    let more = super::MIN_HOLDS.saturating_sub(need.have);
                    format!("Advice on the lease needs {more} more holds.")
                }
                Topic::Delay => format!("Advice on the delay needs {more} more waits."),
                // The present holders show it, too.
                _ if self.advice.utilisation.is_some() => continue,
                _ => "No lock was released, so the utilisation is unknown.".to_owned(),
            };
            self.add(Weight::Note, Topic::Samples, text);
        }
    }
}

fn percent(share: f64) -> String {
    let percent = share * 100.0;
    let digits = usize::from(percent > 0.0 && percent < 10.0);
    format!("{percent:.digits$} %")
}

/// A duration for people, with at most one decimal.
pub(crate) fn shown(millis: u64) -> String {
    let (unit, name) = match millis {
        0..1_000 => (1, "ms"),
        1_000..120_000 => (1_000, "s"),
        120_000..7_200_000 => (60_000, "min"),
        _ => (3_600_000, "h"),
    };
    match (millis / unit, millis % unit * 10 / unit) {
        (whole, 0) | (whole @ 100.., _) => format!("{whole} {name}"),
        (whole, tenths) => format!("{whole}.{tenths} {name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::advise;
    use super::*;

    #[test]
    fn the_utilisation_is_either_given_or_called_unknown() {
        for busiest_held_ms in [0, 500] {
            let samples = Samples { window_ms: 1_000, busiest_held_ms, ..Samples::default() };
            let findings = advise(&samples, &Goals::default()).findings;
            let says = |part| findings.iter().any(|finding| finding.text.contains(part));
            let is_held = busiest_held_ms > 0;
            assert_eq!((says("held 50 %"), says("is unknown")), (is_held, !is_held));
        }
    }
}
