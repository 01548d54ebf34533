//! Runs the plans of many seeds, and judges their findings by their schedules.
//!
//! Invariant: unless `EVERLOCK_FAULTS` is set, at least half of the requests belong to plans with one fault at a time.

use std::collections::{BTreeMap, BTreeSet};

use everlock_testkit::history::{Ceiling, Rule, Schedule, faults_of};
use everlock_testkit::schedules::{number_in, search};

use crate::counts::{Counts, RENEWED, counts};
use crate::excuses::{Excused, Rates};
use crate::plan::Plan;
use crate::run::run;
use crate::shrink::{describe, shrink};

const OPERATIONS: u64 = 40_000;
/// The number of seeds between two looks at the number of operations.
const BATCH: u64 = 16;

/// Each of these must succeed.
const SUCCESSES: &str = "acquire to write, acquire to read, acquire to upgrade, acquire a permit, \
    acquire permits, acquire several, acquire in a queue, acquire with a minimum, repeat, upgrade, \
    downgrade, extend, renew, release, release by step, status, list, revoke";
/// Each of these must happen in a run with all kinds of plans.
const UNEVEN: &str = "zone cut off, majority replaced, failed look-up, half-open connection, stuck connection, \
    single message lost, guard dropped, guard released, guard held for several leases, cancelled acquire";

type Draw = fn(u64) -> Plan;

/// The values of `EVERLOCK_FAULTS`. A seed has one plan for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::EnumString)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Faults {
    None,
    OneAtATime,
    Random,
    Many,
    Zones,
}

impl Faults {
    fn chosen() -> Option<Self> {
        let name = std::env::var("EVERLOCK_FAULTS").ok()?;
        let wrong = |_| {
            panic!("EVERLOCK_FAULTS is {name:?}: use none, one-at-a-time, random, many or zones")
        };
        Some(name.parse().unwrap_or_else(wrong))
    }

    pub(crate) fn apply(self, plan: Plan) -> Plan {
        match self {
            Self::None => Plan { faults: Vec::new(), ..plan }.sometimes_uneven(),
            Self::OneAtATime => plan.with_one_fault_at_a_time().sometimes_uneven(),
            Self::Random => plan.sometimes_uneven(),
            Self::Many => plan.with_many_faults().sometimes_uneven(),
            Self::Zones => plan.with_zone_event(),
        }
    }
}

/// The results of the plans so far.
#[derive(Default)]
struct Results {
    counts: Counts,
    excused: Excused,
    plans: BTreeMap<Schedule, u64>,
    requests: BTreeMap<Schedule, u64>,
    /// The seeds whose findings are only counted.
    counted: BTreeSet<u64>,
    /// For each rule, the first plan whose breach fails the run.
    failed: BTreeMap<Rule, Plan>,
}

impl Results {
    /// Runs plans from the first seed on, until they have made this many requests. Returns how many they have made.
    fn add(&mut self, draw: Draw, faults: Faults, least: u64) -> u64 {
        let first = number_in("EVERLOCK_FIRST_SEED").unwrap_or(0);
        let (mut next, mut made) = (first, 0);
        while made < least {
            let one = |index| {
                let plan = faults.apply(draw(next + index));
                let outcome = std::panic::catch_unwind(|| run(&plan));
                let outcome = outcome.unwrap_or_else(|_| panic!("{faults}, seed {}", plan.seed));
                let findings = outcome
                    .findings
                    .iter()
                    .map(|it| (it.clone(), format!("{:?}", faults_of(it, &outcome.events))));
                let (counts, excused) = (counts(&plan, &outcome), Excused::of(&outcome));
                (Some((counts, excused, findings.collect::<Vec<_>>(), plan)), Counts::new())
            };
            for (_, (counts, excused, findings, plan)) in search(BATCH, false, one).0 {
                let (schedule, seed) = (plan.schedule(), plan.seed);
                made += counts["operations"];
                *self.requests.entry(schedule).or_default() += counts["operations"];
                *self.plans.entry(schedule).or_default() += 1;
                self.excused.add(&excused);
                for (name, times) in counts {
                    *self.counts.entry(name).or_default() += times;
                }
                for (finding, causes) in findings {
                    let verdict = if schedule.only_counts(finding.rule) {
                        self.counted.insert(seed);
                        "counted"
                    } else {
                        self.failed.entry(finding.rule).or_insert_with(|| plan.clone());
                        "FAILURE"
                    };
                    println!("{verdict}: EVERLOCK_FAULTS={faults} EVERLOCK_SEED={seed}: {finding}");
                    println!("  its faults: {causes}");
                }
            }
            next += BATCH;
        }
        println!("{faults}: the seeds {first} to {}", next - 1);
        made
    }

    /// The excuses have ceilings only if their `rates` are known.
    fn judge(&self, rates: Option<Rates>) {
        for (name, times) in &self.counts {
            println!("{name}: {times}");
        }
        for (schedule, plans) in &self.plans {
            println!("{schedule}: {plans} seeds, {} requests", self.requests[schedule]);
        }
        let overlapping = self.plans.get(&Schedule::Overlapping).copied().unwrap_or(0);
        let (counted, allowed) = (self.counted.len() as u64, Ceiling::SEEDS.allowed(overlapping));
        println!(
            "overlapping faults lose or leave a lock in {counted} seeds, and may in {allowed}"
        );
        let too_many = self.excused.judge(self.counts["holds"], self.counts["operations"], rates);
        for (rule, plan) in &self.failed {
            print_history(plan, *rule);
        }
        assert!(self.failed.is_empty(), "the specification is broken: see the histories above");
        assert!(counted <= allowed, "too many seeds lose or leave a lock: {:?}", self.counted);
        assert!(too_many.is_empty(), "these excuses cover too many holds: {too_many:?}");
    }
}

/// Runs plans until they have made the number of requests in this variable. Each of the `events` must happen so `often`.
/// The `rates` of the excuses are those of a run with all kinds of plans.
pub(crate) fn explore(draw: Draw, variable: &str, (events, often): (&str, u64), rates: Rates) {
    let chosen = Faults::chosen();
    if let Some(seed) = number_in("EVERLOCK_SEED") {
        return replay(&chosen.unwrap_or(Faults::Random).apply(draw(seed)));
    }
    let (least, mut results) = (number_in(variable).unwrap_or(OPERATIONS), Results::default());
    if let Some(faults) = chosen {
        results.add(draw, faults, least);
    } else {
        let half = results.add(draw, Faults::Random, least * 2 / 5)
            + results.add(draw, Faults::Zones, least.div_ceil(10));
        results.add(draw, Faults::OneAtATime, half);
    }
    results.judge(chosen.is_none().then_some(rates));
    let events = events
        .split(", ")
        .chain([RENEWED])
        .filter(|_| !matches!(chosen, Some(Faults::None | Faults::Zones)));
    for name in UNEVEN.split(", ").filter(|_| chosen.is_none()) {
        assert!(results.counts.contains_key(name), "none of: {name}");
    }
    for name in SUCCESSES.split(", ").chain(events) {
        assert!(
            results.counts.get(name).is_some_and(|times| *times >= often),
            "too few of: {name}"
        );
    }
}

/// Runs one plan, and prints a history for each rule that it breaks.
pub(crate) fn replay(plan: &Plan) {
    let (outcome, schedule) = (run(plan), plan.schedule());
    println!("{schedule}, excused: {:?}, unexplained: {}", outcome.excused, outcome.unexplained);
    let rules: BTreeSet<_> = outcome.findings.iter().map(|finding| finding.rule).collect();
    for rule in &rules {
        print_history(plan, *rule);
    }
    assert!(rules.iter().all(|rule| schedule.only_counts(*rule)), "{rules:?} with {schedule}");
}

fn print_history(plan: &Plan, rule: Rule) {
    let plan = if number_in("EVERLOCK_WHOLE").is_some() { plan } else { &shrink(plan, rule) };
    let is_traced = number_in("EVERLOCK_TRACE").is_some();
    println!("{rule:?} with {}", describe(&Plan { is_traced, ..plan.clone() }));
}
