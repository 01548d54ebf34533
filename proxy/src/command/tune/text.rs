//! The output of `everlock tune` for people.

use super::Report;
use crate::insights::BusyKey;
use crate::insights::advisor::{Advice, Group, Setting, Weight, shown};
use crate::printable;

/// The number of other delays that are shown on each side of the current and of the advised one.
const NEIGHBOURS: usize = 2;

/// The lines for the busiest keys, and then for each group.
pub(super) fn lines(report: &Report) -> Vec<String> {
    let mut lines: Vec<_> = report.keys.iter().flatten().map(key).collect();
    if let Some(count) = report.keys.as_ref().map(Vec::len) {
        lines.push(format!("The proxy has recorded {count} keys, and only its own requests."));
    }
    for one in &report.groups {
        lines.extend((!lines.is_empty()).then(String::new));
        lines.extend(group(one));
    }
    if lines.is_empty() {
        lines.push("No acquires were recorded.".to_owned());
    }
    lines.iter().map(|line| printable::line(line).into_owned()).collect()
}

fn key(BusyKey { key, identity, samples, .. }: &BusyKey) -> String {
    format!("{key} of {identity}: {} acquires, {} attempts", samples.acquires, samples.attempts)
}

fn group(Group { name, identity, advice, .. }: &Group) -> Vec<String> {
    let Advice { acquires, holds, cost, .. } = advice;
    let mut lines = vec![
        if name.is_empty() { "Samples".to_owned() } else { format!("Group {name} of {identity}") },
        format!("  {acquires} acquires and {holds} holds in {}", shown(advice.window_ms)),
        format!(
            "  {:.1} attempts per acquire, {:.1} % gave up, p99 wait {}",
            cost.attempts_per_acquire,
            cost.failure_share * 100.0,
            shown(cost.p99_wait_ms)
        ),
    ];
    lines.extend(settings(advice).into_iter().flatten());
    lines.extend(advice.findings.iter().map(|finding| {
        let mark = match finding.weight {
            Weight::Warning => '!',
            Weight::Advice => '>',
            Weight::Note => '-',
        };
        format!("  {mark} {}", finding.text)
    }));
    lines.extend(delays(advice).into_iter().flatten());
    lines
}

/// The table of the current and the advised setting.
fn settings(advice: &Advice) -> Option<[String; 3]> {
    let row = |name: &str, lease: &str, [delay, jitter, retries]: [String; 3]| {
        format!("  {name:<8} {lease:>9} {delay:>9} {jitter:>9} {retries:>8}")
    };
    let cells = |one: Setting| [shown(one.delay_ms), shown(one.jitter_ms), one.retries.to_string()];
    let current = advice.current?;
    let lease = advice.lease.map_or_else(|| "-".to_owned(), |lease| shown(lease.advised_ms));
    let polling = advice.polling.as_ref().map(|polling| cells(polling.advised));
    Some([
        row("", "lease", ["delay", "jitter", "retries"].map(str::to_owned)),
        row("now", &shown(current.lease_ms), cells(current)),
        row("advised", &lease, polling.unwrap_or_else(|| ["-"; 3].map(str::to_owned))),
    ])
}

/// The table of the estimates for delays near the current and the advised one.
fn delays(advice: &Advice) -> Option<Vec<String>> {
    let curve = &advice.polling.as_ref().filter(|polling| polling.expected.is_some())?.curve;
    let mut lines = vec![format!("  {:>9} {:>9}", "delay", "attempts")];
    for (at, point) in curve.iter().enumerate() {
        let mut near =
            curve[at.saturating_sub(NEIGHBOURS)..].iter().take(at.min(NEIGHBOURS) + 1 + NEIGHBOURS);
        if near.any(|point| point.current || point.advised) {
            let mark = match (point.current, point.advised) {
                (true, true) => "  now and advised",
                (true, false) => "  now",
                (false, true) => "  advised",
                (false, false) => "",
            };
            lines.push(format!("  {:>9} {:>9.1}{mark}", shown(point.delay_ms), point.attempts));
        }
    }
    Some(lines)
}
