//! Checks the records of all clients and prints the results.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::ExitCode;

use everlock_testkit::history::{
    Ceiling, Event, Finding, Held, History, Order, Rule, Schedule, check,
};

use crate::nemesis::Journal;
use crate::order;
use crate::outage::{Outage, OutageKind};
use crate::pauses::{Cause, Pause, Shares};
use crate::processes::LOG;
use crate::processes::PROXIES;
use crate::record::{self, Note, Waited};
use crate::register::{Tallies, Tally};

/// The longest allowed time without any new lock, in microseconds. Faults of a minority of the nodes, and
/// clients that are stopped or killed for the rest of their lease, must not delay locks for longer.
const LONGEST_GAP: u64 = 15_000_000;
/// The lowest allowed number of acquired locks per minute.
const LEAST_A_MINUTE: u64 = 60;

/// The events within this many microseconds of a violation are printed.
const AROUND: u64 = 3_000_000;
/// Holds that are not longer than this are not printed with a violation.
const SHORT: u64 = 50_000;

/// The number of violations that are printed. One cause may lead to many.
const MOST_VIOLATIONS: usize = 20;
/// The number of outages whose events are printed.
const EXAMPLES: usize = 3;

/// The results of a run apart from the records of the clients.
pub(crate) struct Facts {
    pub(crate) seed: u64,
    pub(crate) from: u64,
    pub(crate) until: u64,
    pub(crate) majority: bool,
    pub(crate) schedule: Schedule,
    pub(crate) quorum: usize,
    pub(crate) takes_free_names: bool,
    /// Whether lost and refused locks are only reported.
    pub(crate) allows_outages: bool,
    pub(crate) pauses: Vec<Pause>,
    /// The output of clients and proxies that ended unexpectedly.
    pub(crate) crashed: Vec<String>,
    pub(crate) tallies: Tallies,
    pub(crate) journal: Journal,
}

impl Facts {
    /// The part of this time in which locks must be granted.
    fn time_with_locks(&self, from: u64, until: u64) -> u64 {
        let stretches = self.journal.without_locks.iter();
        let paused = stretches.map(|it| it.end.min(until).saturating_sub(it.start.max(from)));
        until - from - paused.sum::<u64>()
    }
}

/// The records of all clients.
#[derive(Default)]
struct Notes {
    holds: Vec<Held>,
    /// When locks were newly acquired, in order.
    acquired: Vec<u64>,
    missed: BTreeMap<String, u64>,
    waited: Vec<Waited>,
    /// The owners of the holds that have tried a renewal.
    renewing: BTreeSet<String>,
    /// The renewals that have succeeded.
    renewals: Vec<Range<u64>>,
    /// The number of free names that were acquired.
    free: u64,
    /// The longest of these acquires, in microseconds.
    slowest_free: u64,
    outages: Vec<Outage>,
}

/// Prints the results. The exit code is a failure if a check failed.
pub(crate) fn pass(facts: &Facts, notes: &Path) -> ExitCode {
    let notes = Notes::gather(notes);
    let violations = check(&notes.holds.iter().cloned().map(Event::Held).collect::<Vec<_>>());
    let order = order::judge(&notes.waited, &facts.journal.losses, facts.quorum);
    let outages = notes.outages.iter().chain(&facts.journal.late);
    let (excused, mut outages): (Vec<_>, Vec<_>) =
        outages.partition(|outage| outage.shares(&facts.pauses).excuse());
    outages.sort_by_key(|outage| outage.until);
    let (counted, failed): (Vec<_>, Vec<_>) = outages.iter().copied().partition(|outage| {
        facts.schedule == Schedule::Overlapping && outage.kind == OutageKind::Expired
    });
    let allowed = Ceiling::of_holds(notes.renewing.len() as u64, notes.acquired.len() as u64);
    let mut faults = Vec::new();
    if !facts.majority {
        if counted.len() as u64 > allowed {
            faults.push(format!("{} locks were lost, and {allowed} are allowed", counted.len()));
        }
        let with_shares = |outage: &&Outage| outage.describe(&facts.pauses, PROXIES);
        faults.extend(failed.iter().filter(|_| !facts.allows_outages).map(with_shares));
        faults.extend(violations.iter().take(MOST_VIOLATIONS).map(Finding::to_string));
        faults.extend(facts.journal.missing.iter().cloned());
        faults.extend(order.first.as_ref().map(ToString::to_string));
    }
    faults.extend(
        facts.crashed.iter().map(|output| format!("a process ended unexpectedly: {output}")),
    );
    let lost = &facts.tallies.fenced.lost;
    if !lost.is_empty() {
        faults.push(format!("updates lost at the register that checks tokens: {lost:?}"));
    }
    // Only plain locks, about two of three, are for updates.
    if facts.tallies.fenced.accepted < notes.acquired.len() / 4 {
        faults.push("the register that checks tokens refuses updates of lock holders".to_owned());
    }
    faults.extend(notes.too_little(facts));
    // The replica has most long holds, so a missing pause rarely shows as a second holder.
    let is_guarded = |at: &&u64| facts.journal.guarded.iter().any(|pause| pause.contains(at));
    let early = notes.acquired.iter().find(is_guarded);
    faults.extend(early.map(|at| format!("a lock was acquired during a pause, at {at}")));

    report(facts, &notes, &violations, &order);
    report_outages(facts, &notes, &outages, &excused);
    for outage in counted.iter().filter(|_| !facts.majority) {
        println!("counted, of {allowed} allowed: {outage}; {}", outage.shares(&facts.pauses));
        show_faults(&facts.journal, outage);
    }
    if faults.is_empty() {
        println!("chaos: passed, seed {}", facts.seed);
        return ExitCode::SUCCESS;
    }
    for fault in &faults {
        println!("FAILURE: {fault}");
    }
    if let Some(violation) = violations.first().filter(|_| !facts.majority) {
        show_around(facts, &notes, violation);
    }
    for outage in failed.iter().take(EXAMPLES).filter(|_| !facts.majority) {
        println!("\nevents around the outage until {}:", outage.until);
        show_faults(&facts.journal, outage);
    }
    println!("chaos: FAILED, seed {}", facts.seed);
    ExitCode::FAILURE
}

impl Notes {
    fn gather(folder: &Path) -> Self {
        let mut history = History::default();
        let (mut all, mut kinds) = (Self::default(), Vec::new());
        let files = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
        for file in files.filter(|file| !file.ends_with(LOG)) {
            for note in record::read(&file) {
                match note {
                    Note::Held { hold, kind, permit, fresh } => {
                        if fresh {
                            all.acquired.push(hold.acquired);
                        }
                        history.held(hold);
                        kinds.push((kind, permit));
                    }
                    Note::Freed { resource, owner, token, at } => {
                        history.released(resource, &owner, token, at);
                    }
                    Note::Waited(of) => all.waited.push(of),
                    Note::Missed { why } => *all.missed.entry(why).or_default() += 1,
                    Note::Renewing { owner } => _ = all.renewing.insert(owner),
                    Note::Renewed { from, until } => all.renewals.push(from..until),
                    Note::Free { took } => {
                        all.free += 1;
                        all.slowest_free = all.slowest_free.max(took);
                    }
                    Note::Outage(outage) => all.outages.push(outage),
                }
            }
        }
        all.acquired.sort_unstable();
        let holds = history.holds().into_iter().zip(kinds);
        Self {
            holds: holds
                .map(|(hold, (kind, permit))| {
                    hold.specified(format!("chaos-{}", hold.resource), kind, permit)
                })
                .collect(),
            ..all
        }
    }

    /// The longest time without a new holder of any lock, apart from the pauses of a single node.
    fn longest_gap(&self, facts: &Facts) -> u64 {
        let within = self.acquired.iter().copied();
        let within = within.filter(|at| (facts.from..facts.until).contains(at));
        let marks = std::iter::once(facts.from).chain(within).chain([facts.until]);
        let marks: Vec<_> = marks.collect();
        let gaps = marks.windows(2).map(|pair| facts.time_with_locks(pair[0], pair[1]));
        gaps.max().unwrap_or_default()
    }

    /// For each pause of a single node, the time from its end to a new lock; `None` if the next fault came first.
    fn comebacks(&self, facts: &Facts) -> Vec<Option<u64>> {
        let pauses = &facts.journal.without_locks;
        let next_faults = pauses.iter().skip(1).map(|it| it.start).chain([facts.until]);
        let rests = pauses.iter().zip(next_faults).map(|(pause, next)| pause.end..next);
        // An interrupt may end a run within a pause.
        rests
            .filter(|rest| !rest.is_empty())
            .map(|rest| Some(self.acquired.iter().find(|at| rest.contains(at))? - rest.start))
            .collect()
    }

    fn a_minute(&self, facts: &Facts) -> u64 {
        self.acquired.len() as u64 * 60_000_000
            / facts.time_with_locks(facts.from, facts.until).max(1)
    }

    fn renewals_during_faults(&self, facts: &Facts) -> usize {
        let is_during = |it: &&Range<u64>| {
            facts.journal.faults.iter().any(|fault| fault.start <= it.start && it.end <= fault.end)
        };
        self.renewals.iter().filter(is_during).count()
    }

    /// Describes why too few locks were acquired; empty if there were enough.
    fn too_little(&self, facts: &Facts) -> Vec<String> {
        let mut faults = Vec::new();
        if self.renewals_during_faults(facts) == 0 {
            faults.push("no hold was renewed during a fault".to_owned());
        }
        if facts.majority {
            if self.acquired.is_empty() {
                faults.push("no lock was acquired".to_owned());
            }
            return faults;
        }
        let (gap, rate) = (self.longest_gap(facts), self.a_minute(facts));
        if gap > LONGEST_GAP {
            faults.push(format!("no lock was acquired for {} ms", gap / 1_000));
        }
        if self.comebacks(facts).contains(&None) {
            faults.push("no lock was acquired between a pause and the next fault".to_owned());
        }
        if rate < LEAST_A_MINUTE {
            faults.push(format!("only {rate} locks were acquired per minute"));
        }
        if facts.takes_free_names && self.free == 0 {
            faults.push("no free name was acquired".to_owned());
        }
        faults
    }
}

fn report(facts: &Facts, notes: &Notes, violations: &[Finding], order: &Order) {
    println!("\ninjected faults:");
    for (kind, count) in &facts.journal.counts {
        println!("  {count:>6}  {kind}");
    }
    let all: u64 = facts.journal.counts.values().sum();
    println!("  {all:>6}  total, in {} s", (facts.until - facts.from) / 1_000_000);
    println!("\nlocks:");
    println!(
        "  {} acquired, {} per minute; longest time without a new lock: {} ms",
        notes.acquired.len(),
        notes.a_minute(facts),
        notes.longest_gap(facts) / 1_000
    );
    if let Some(slowest) = notes.comebacks(facts).into_iter().flatten().max() {
        println!(
            "  that leaves out the pauses; new locks followed each within {} ms",
            slowest / 1_000
        );
    }
    println!("  not acquired: {:?}", notes.missed);
    let count = |rule| violations.iter().filter(|found| found.rule == rule).count();
    println!(
        "  holds beside a conflicting one: {}; with a token out of order or of another owner: {}",
        count(Rule::Exclusion),
        count(Rule::TokenOrder),
    );
    println!("\nupdates, including late writes of clients whose lease has ended:");
    println!("  register that checks tokens: {}", rate(&facts.tallies.fenced));
    println!("  register that checks nothing: {}", rate(&facts.tallies.unfenced));
    println!("  refused for an old token: {}\n", facts.tallies.refused);
    println!("FIFO queues:");
    println!(
        "  {} grants, {} of them while other clients waited on a quorum; out of order: {}\n",
        order.grants, order.contended, order.inversions
    );
}

fn report_outages(facts: &Facts, notes: &Notes, outages: &[&Outage], excused: &[&Outage]) {
    let count = |kinds: &[OutageKind]| {
        let of = |all: &[&Outage]| all.iter().filter(|it| kinds.contains(&it.kind)).count();
        format!("{}, and {} by pauses or a busy machine", of(outages), of(excused))
    };
    let lost = count(&[OutageKind::Gone, OutageKind::Expired]);
    println!(
        "availability:\n  {} holds tried a renewal; {} renewals, {} of them during a fault",
        notes.renewing.len(),
        notes.renewals.len(),
        notes.renewals_during_faults(facts)
    );
    println!("  locks lost: {lost}");
    if facts.takes_free_names {
        let refused = count(&[OutageKind::Refused]);
        let (free, slowest) = (notes.free, notes.slowest_free / 1_000);
        println!("  {free} free names acquired, the slowest in {slowest} ms; refused: {refused}");
        println!("  nodes that delayed the next restart: {}", count(&[OutageKind::Late]));
    }
    for line in &facts.journal.findings {
        println!("  {line}");
    }
    for outage in excused {
        println!("  excused, {}: {outage}", outage.shares(&facts.pauses));
    }
    let measured = facts.pauses.iter().filter(|pause| pause.cause != Cause::Injected);
    let shares = Shares::of(&(facts.from..facts.until), &measured.cloned().collect::<Vec<_>>());
    println!("  measured in the whole run: some process was {shares}\n");
}

fn rate(tally: &Tally) -> String {
    #[allow(clippy::cast_precision_loss, reason = "a rounded share")]
    let share = 100.0 * tally.lost.len() as f64 / tally.accepted.max(1) as f64;
    format!("{} of {} lost ({share:.3} %)", tally.lost.len(), tally.accepted)
}

/// Prints the faults of an outage, and those just before it.
fn show_faults(journal: &Journal, outage: &Outage) {
    let lasting = journal.faults.iter().filter(|fault| fault.contains(&outage.from));
    let from = lasting.map(|fault| fault.start).min().unwrap_or(outage.from);
    let around = from.saturating_sub(AROUND)..outage.until;
    for (at, line) in journal.entries.iter().filter(|(at, _)| around.contains(at)) {
        println!("  {at}  {line}");
    }
}

/// Prints the holds of the affected lock and the injected faults, in order of time.
fn show_around(facts: &Facts, notes: &Notes, violation: &Finding) {
    let (from, until) = (violation.at.saturating_sub(2 * AROUND), violation.at + AROUND);
    let holds = notes.holds.iter().filter(|hold| {
        let long = hold.until.saturating_sub(hold.from) > SHORT;
        let is_named = violation.text.contains(&format!("{} has", hold.owner));
        hold.key == violation.key && (long || is_named)
    });
    let mut lines: Vec<_> = holds
        .map(|hold| (hold.from, hold.to_string()))
        .chain(facts.journal.entries.iter().cloned())
        .filter(|(at, _)| (from..until).contains(at))
        .collect();
    lines.sort();
    println!("\nevents around the first violation:");
    for (at, line) in lines {
        println!("  {at}  {line}");
    }
}

#[cfg(test)]
mod tests;
