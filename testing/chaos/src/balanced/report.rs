//! Checks the history against the specification, and prints the results.

use std::collections::{BTreeMap, BTreeSet};

use everlock_testkit::history::{
    Ceiling, Event, Excuse, Exposure, Finding, Review, Schedule, Stopped, faults_of, review,
};
use serde_json::Value;

use super::Run;
use super::command::COMMAND;
use super::deployment::PROXIES;
use super::driven::{DRIVEN, FIRST};
use super::one_at_a_time::{lacks_reclaims, missed_kinds};
use super::recorder::{Counts, FAULTS, RESPONSES, WORKLOAD};
use super::sdk::SDK;
use crate::pauses::{Cause, Pause, Shares, Target};

/// The number of breaches whose events are printed.
const EXAMPLES: usize = 3;
/// The events of a lock within this many microseconds before a breach are printed, up to a number of lines.
const BEFORE: u64 = 4_000_000;
const LINES: usize = 60;
/// A run of this many seconds must have seen the rare actions succeed, too.
const LONG_RUN: u64 = 300;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Passed,
    /// With findings that are only counted.
    PassedWithFindings,
    Failed,
}

fn add_pauses(run: &Run, pauses: &[Pause]) {
    for Pause { time, target, cause } in pauses {
        if *cause == Cause::BusyMachine {
            run.recorder.add(Event::Busy { from: time.start, until: time.end });
        }
        let of = match *target {
            Target::All => Stopped::All,
            Target::Client(0) => Stopped::Client("sdk".to_owned()),
            Target::Client(number @ FIRST..) => {
                Stopped::Client(format!("driven{}-", number - FIRST))
            }
            Target::Client(number) => Stopped::Client(format!("command{}-", number - 1)),
            Target::Proxy(proxy) => Stopped::Proxy(proxy),
            Target::Server(server) => Stopped::Node(server % run.options.nodes),
            Target::Restart => continue,
        };
        run.recorder.add(Event::Pause { of, from: time.start, until: time.end });
    }
}

pub(super) fn judge(run: &Run, from: u64) -> Verdict {
    let (recorder, schedule) = (&run.recorder, run.options.schedule());
    let (injected, measured): (Vec<_>, Vec<_>) =
        run.deployment.probes.pauses().into_iter().partition(|it| it.cause == Cause::Injected);
    add_pauses(run, &injected);
    // The measured pauses are no faults.
    let (exposure, before_measured) = recorder.with_events(|all| (Exposure::of(all), all.len()));
    add_pauses(run, &measured);
    let balanced = ["http", "sdk", "command", "driven"].map(str::to_owned).into();
    recorder.add(Event::Proxies { count: PROXIES, balanced });
    let Review { findings, excused, unexplained, excused_losses } = recorder.with_events(review);
    let (counts, mut failures) = (recorder.counts(), recorder.failures());
    print_counts(&counts);
    if run.options.one_at_a_time {
        failures.extend(missed_kinds(&counts, &run.options));
        if recorder.with_events(lacks_reclaims) {
            failures.push("no hold was renewed in a pause of the node".to_owned());
        }
    }
    recorder.with_events(|all| print_history(all, &exposure));
    println!(
        "  measured in the whole run: some process was {}",
        Shares::of(&(from..run.until), &measured)
    );
    let print = |label: &str, finding: &Finding| {
        println!("  {label}: {finding}");
        recorder.with_events(|all| print_causes(finding, &all[..before_measured], &measured));
    };
    println!("\nunexplained holds: {unexplained}");
    println!("excused holds: {}", excused.values().sum::<u64>());
    for (excuse, holds) in excused {
        println!("  {excuse}: {holds}");
    }
    for (excuse, loss) in &excused_losses {
        if *excuse == Excuse::NoWay || run.options.one_at_a_time && *excuse == Excuse::Balancer {
            print(&excuse.to_string(), loss);
        }
    }
    println!("\nfindings of the specification: {}", findings.len());
    for finding in findings.iter().filter(|it| it.rule.is_loss() || it.rule.is_leftover()) {
        print(if schedule.only_counts(finding.rule) { "counted" } else { "not allowed" }, finding);
    }
    let breaches = breaches(&findings, schedule, &exposure);
    // Further breaches of a lock often have the same cause.
    let mut shown = BTreeSet::new();
    for breach in breaches.iter().filter(|it| shown.insert(&it.key)).take(EXAMPLES) {
        println!("\nevents before {:?} of {} at {}:", breach.rule, breach.key, breach.at);
        for line in events_before(breach, recorder.lines()) {
            println!("  {line}");
        }
    }
    if exposure.renewed_during.is_empty() {
        failures.push("no hold was renewed during a fault".to_owned());
    }
    failures.extend(too_little(&counts, run.options.seconds));
    failures.extend(breaches.iter().map(ToString::to_string));
    println!();
    for failure in &failures {
        println!("FAILURE: {failure}");
    }
    match (failures.is_empty(), findings.is_empty()) {
        (true, true) => Verdict::Passed,
        (true, false) => Verdict::PassedWithFindings,
        (false, _) => Verdict::Failed,
    }
}

/// A run in which nothing succeeds breaks no rule. So this names the actions that should have succeeded, and never did.
fn too_little(counts: &Counts, seconds: u64) -> Vec<String> {
    let mut expected = vec![(WORKLOAD, "release".to_owned(), "ok")];
    expected.extend([SDK, COMMAND].map(|client| (client, "lock".to_owned(), "ok")));
    expected.extend((0..PROXIES).map(|proxy| (RESPONSES, format!("proxy {proxy}"), "sent")));
    if seconds >= LONG_RUN {
        let rare = ["upgrade", "upgrade after an abort", "downgrade", "extend"];
        expected.extend(rare.map(|action| (SDK, action.to_owned(), "ok")));
        let tried = counts.get(WORKLOAD).into_iter().flat_map(BTreeMap::keys);
        expected.extend(tried.map(|action| (WORKLOAD, action.clone(), "ok")));
    }
    expected.retain(|(section, action, outcome)| {
        counts.get(section).and_then(|actions| actions.get(action)?.get(*outcome)).is_none()
    });
    expected
        .iter()
        .map(|(section, action, _)| format!("no success among the {section}: {action}"))
        .collect()
}

fn print_counts(counts: &Counts) {
    for section in [FAULTS, RESPONSES, WORKLOAD, SDK, COMMAND, DRIVEN] {
        println!("\n{section}:");
        for (action, outcomes) in counts.get(section).into_iter().flatten() {
            let parts: Vec<_> =
                outcomes.iter().map(|(outcome, times)| format!("{times} {outcome}")).collect();
            println!("  {action}: {}", parts.join(", "));
        }
    }
}

fn print_causes(finding: &Finding, events: &[Event], measured: &[Pause]) {
    for fault in faults_of(finding, events) {
        println!("    {fault:?}");
    }
    let shares = Shares::of(&(finding.at.saturating_sub(BEFORE)..finding.at), measured);
    if shares.paused() > 0 {
        println!("    measured just before: some process was {shares}");
    }
}

fn print_history(events: &[Event], exposure: &Exposure) {
    let count = |is: fn(&Event) -> bool| events.iter().filter(|event| is(event)).count();
    println!("\nhistory:\n  {} holds; {} tried a renewal", exposure.holds, exposure.renewing);
    for (fault, holds) in &exposure.renewed_during {
        println!("  {holds} holds renewed during {fault}");
    }
    println!(
        "  {} locks lost by holders that renew, with or without an excuse",
        count(|it| matches!(it, Event::Lost { .. }))
    );
    println!(
        "  {} names probed; not free, released or not: {}, and {} after one more restart",
        count(|it| matches!(it, Event::Probed { restarted: false, .. })),
        count(|it| matches!(it, Event::Probed { restarted: false, free: false, .. })),
        count(|it| matches!(it, Event::Probed { restarted: true, free: false, .. })),
    );
}

/// The findings that fail the run.
fn breaches<'a>(findings: &'a [Finding], schedule: Schedule, of: &Exposure) -> Vec<&'a Finding> {
    let (counted, mut breaches): (Vec<_>, Vec<_>) =
        findings.iter().partition(|it| schedule.only_counts(it.rule));
    // Each probe of a name finds the same leftover.
    let left: BTreeSet<_> =
        counted.iter().filter(|it| it.rule.is_leftover()).map(|it| &it.key).collect();
    let (lost, left) = (counted.iter().filter(|it| it.rule.is_loss()).count(), left.len());
    let allowed = Ceiling::of_holds(of.renewing, of.holds);
    if schedule == Schedule::Overlapping {
        println!("  {lost} lost or denied, and {left} left; the ceiling is {allowed}");
    }
    if (lost + left) as u64 > allowed {
        breaches.extend(counted);
    }
    breaches
}

/// The last calls for the lock and the last faults, each with its time in milliseconds from the breach.
fn events_before(breach: &Finding, history: impl Iterator<Item = String>) -> Vec<String> {
    let relative = |time: u64| (time.cast_signed() - breach.at.cast_signed()) / 1_000;
    let (key, time) = (format!("\"{}\"", breach.key), breach.at.saturating_sub(BEFORE)..=breach.at);
    let mut lines = Vec::new();
    for line in history.filter(|line| {
        line.contains(&key) || line.starts_with("{\"at\"") && !line.contains("\"keys\":")
    }) {
        if let Ok(Event::Call { proxy, path, request, response, sent, ended, .. }) =
            serde_json::from_str(&line)
        {
            let outcome = response.map_or("no response".to_owned(), |it| {
                format!("{} from proxy {proxy}", it.code().unwrap_or("ok"))
            });
            lines.push((sent, format!("{path} {request}: {outcome} at {}", relative(ended))));
        } else if let Ok(note) = serde_json::from_str::<Value>(&line)
            && let (Some(at), Some(text)) = (note["at"].as_u64(), note["note"].as_str())
        {
            lines.push((at, text.to_owned()));
        }
    }
    lines.retain(|(at, _)| time.contains(at));
    lines.sort();
    let last = &lines[lines.len().saturating_sub(LINES)..];
    last.iter().map(|(at, text)| format!("{:>6}  {text}", relative(*at))).collect()
}

#[cfg(test)]
mod tests {
    use everlock_testkit::history::Rule;

    use super::*;

    #[test]
    fn lost_and_left_locks_fail_a_run_after_single_faults_or_above_the_ceiling() {
        let findings = [Rule::Exclusion, Rule::LostHolder, Rule::KeyLeft, Rule::Blocked]
            .map(|rule| Finding { rule, key: "k".into(), at: 1, text: String::new() });
        let of = |holds, renewing| Exposure { holds, renewing, ..Exposure::default() };
        assert_eq!(breaches(&findings, Schedule::Overlapping, &of(1_000, 9)), [&findings[0]]);
        assert_eq!(breaches(&findings, Schedule::Overlapping, &of(999, 999)).len(), 4);
        assert_eq!(breaches(&findings, Schedule::OneAtATime, &of(90_000, 90_000)).len(), 4);
        let losses = vec![findings[1].clone(); 6];
        assert_eq!(breaches(&losses, Schedule::Overlapping, &of(90_000, 6_000)).len(), 0);
        assert_eq!(breaches(&losses, Schedule::Overlapping, &of(90_000, 5_999)).len(), 6);
    }

    #[test]
    fn a_run_fails_if_a_client_or_a_proxy_never_succeeds() {
        let mut counts = Counts::new();
        let mut count = |section, action: &str, outcome: &str| {
            counts
                .entry(section)
                .or_default()
                .entry(action.into())
                .or_default()
                .insert(outcome.into(), 1);
        };
        count(WORKLOAD, "release", "ok");
        count(WORKLOAD, "upgrade", "contended");
        count(SDK, "lock", "ok");
        count(COMMAND, "lock", "unavailable");
        count(RESPONSES, "proxy 0", "sent");
        count(RESPONSES, "proxy 2", "sent");
        let expected = [
            "no success among the runs of `everlock lock`: lock",
            "no success among the responses to the workload: proxy 1",
        ];
        assert_eq!(too_little(&counts, 20), expected);
        let rare = "no success among the requests of the workload: upgrade".to_owned();
        assert!(too_little(&counts, LONG_RUN).contains(&rare));
    }
}
