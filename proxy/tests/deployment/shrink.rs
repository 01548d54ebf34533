//! Makes a failing plan as small as it can be, and describes its history for people.

use std::fmt::Write as _;

use everlock_testkit::Dice;
use everlock_testkit::history::{Event, Response, Rule};
use serde_json::Value;

use crate::plan::{Harm, Link, Place, Plan, Planned};
use crate::run::{Outcome, run};

/// The number of turns that all attempts may have together.
const BUDGET: usize = 15_000;
/// A run without turns takes as long as this many turns.
const EMPTY_RUN: usize = 60;
/// Random cuts end after this many in a row have failed.
const PATIENCE: u32 = 120;

struct Shrinker {
    plan: Plan,
    rule: Rule,
    /// The key of the finding, and its time in the plan.
    found: (String, u64),
    /// What is left of [`BUDGET`].
    budget: usize,
}

/// A smaller plan that breaks the same rule.
pub(crate) fn shrink(plan: &Plan, rule: Rule) -> Plan {
    let mut it = Shrinker { plan: plan.clone(), rule, found: Default::default(), budget: BUDGET };
    assert!(it.attempt(|_| {}), "seed {} does not break the rule again", plan.seed);
    it.attempt(|plan| plan.looks_for_leftovers = false);
    it.fix_times();
    let (dice, mut failed) = (Dice::new(plan.seed), 0);
    // Single parts can seldom be removed from a large plan: the others then meet at other times.
    while failed < PATIENCE && it.size() > 12 {
        let (size, found) = (it.size(), it.found.clone());
        it.attempt(|plan| cut(plan, &found, &dice));
        failed = if it.size() < size { 0 } else { failed + 1 };
    }
    loop {
        let size = it.size();
        it.remove_from(|plan| &mut plan.faults);
        it.remove_from(|plan| &mut plan.turns);
        for turn in 0..it.plan.turns.len() {
            it.remove_from(|plan| &mut plan.turns[turn].turn.actions);
        }
        if it.size() == size {
            break;
        }
    }
    it.attempt(|plan| plan.turns.iter_mut().for_each(|planned| planned.turn.aborts = 0));
    let set_clock = |place: &mut Place| (place.ahead, place.fast) = (0, 0);
    it.attempt(|plan| plan.nodes.iter_mut().for_each(set_clock));
    it.attempt(|plan| plan.processes.iter_mut().for_each(set_clock));
    it.plan
}

/// Removes a random large part of a plan.
fn cut(plan: &mut Plan, (key, found): &(String, u64), dice: &Dice) {
    let (time, share) = (dice.below(found + 1), 2 << dice.below(3));
    let client = plan.turns[dice.index(plan.turns.len())].client;
    let Plan { turns, faults, .. } = plan;
    turns.retain(|planned| planned.at <= *found);
    faults.retain(|fault| fault.at <= *found);
    match dice.below(8) {
        0 => turns.retain(|planned| planned.keys().contains(key)),
        1 => turns.retain(|planned| planned.keys().contains(key) || dice.one_in(2)),
        2 => turns.retain(|planned| planned.at >= time),
        3 => turns.retain(|planned| planned.client != client),
        4 => turns.retain(|_| !dice.one_in(2 * share)),
        5 => faults.retain(|fault| fault.at >= time),
        6 => faults.retain(|fault| matches!(fault.harm, Harm::Stall { stall, .. } if stall.closes)),
        _ => faults.retain(|_| !dice.one_in(share)),
    }
}

impl Shrinker {
    const fn size(&self) -> usize {
        self.plan.turns.len() + self.plan.faults.len()
    }

    /// Keeps a change if the plan still breaks the rule.
    fn attempt(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        let mut plan = self.plan.clone();
        change(&mut plan);
        let cost = plan.turns.len() + EMPTY_RUN;
        let Some(budget) = self.budget.checked_sub(cost) else { return false };
        self.budget = budget;
        let findings = run(&plan).findings;
        let Some(finding) = findings.into_iter().find(|it| it.rule == self.rule) else {
            return false;
        };
        (self.plan, self.found) = (plan, (finding.key, finding.at / 1_000 - self.plan.start));
        true
    }

    /// Gives turns and stalls the times at which they began, so that they keep them when others are removed.
    fn fix_times(&mut self) {
        let Outcome { began, mut stalls, .. } = run(&self.plan);
        self.attempt(|plan| {
            let at =
                |(index, at): (&usize, &u64)| Planned { at: *at, ..plan.turns[*index].clone() };
            plan.turns = began.iter().map(at).collect();
        });
        for fault in &mut stalls {
            fault.at = fault.at.saturating_sub(self.plan.start);
            if let Harm::Stall { stall, .. } = &mut fault.harm {
                stall.is_due = !stall.closes;
            }
        }
        self.attempt(|plan| {
            plan.faults.retain(|fault| !matches!(fault.harm, Harm::Stall { .. }));
            plan.faults.extend(stalls);
            plan.faults.sort_by_key(|fault| fault.at);
        });
    }

    /// Removes halves of a list, then quarters, and so on, from its end.
    fn remove_from<T>(&mut self, list: impl Fn(&mut Plan) -> &mut Vec<T>) {
        let mut size = list(&mut self.plan).len();
        while size > 0 {
            let mut end = list(&mut self.plan).len();
            while end > 0 {
                let start = end.saturating_sub(size);
                self.attempt(|plan| drop(list(plan).drain(start..end)));
                end = start;
            }
            size /= 2;
        }
    }
}

/// These fields of a JSON object, or all others, without quotes.
fn fields(object: &Value, names: &[&str], are_shown: bool) -> String {
    let all = object.as_object().into_iter().flatten();
    let shown = all.filter(|(name, _)| names.contains(&name.as_str()) == are_shown);
    shown.map(|(name, value)| format!(" {name}={value}").replace('"', "")).collect()
}

fn result(response: Option<&Response>) -> String {
    const SHOWN: [&str; 8] = [
        "code",
        "validity",
        "fencingToken",
        "permit",
        "permitNumbers",
        "step",
        "holders",
        "locked",
    ];
    response.map_or("no response".into(), |it| {
        format!("{}{}", it.status, fields(&it.body, &SHOWN, true))
    })
}

/// The requests, the faults and the findings of a plan, with times in milliseconds.
pub(crate) fn describe(plan: &Plan) -> String {
    let outcome = run(plan);
    let mut lines = outcome.lines;
    for event in &outcome.events {
        if let Event::Call { owner, proxy, path, request, response, sent, ended, .. } = event {
            let (path, request) =
                (&path["/lock/".len()..], fields(request, &["uuid", "receipt"], false));
            let (result, ended) = (result(response.as_ref()), ended / 1_000);
            lines.push((
                *sent,
                format!("{owner} > proxy {proxy}: {path}{request} => at {ended}: {result}"),
            ));
        }
    }
    lines.extend(outcome.findings.iter().map(|finding| (finding.at, format!("FOUND: {finding}"))));
    lines.sort_by_key(|(at, _)| *at);
    let mut text = format!("seed {}: the zones are {:?} µs apart\n", plan.seed, plan.distances);
    for (node, Place { zone, ahead, .. }) in plan.nodes.iter().enumerate() {
        writeln!(text, "node {node} is in zone {zone}, and its clock is {ahead} µs ahead").unwrap();
    }
    if plan.is_fenced {
        text.push_str("the URL has ?failover=fenced\n");
    }
    for (proxy, Place { zone, login, .. }) in plan.processes.iter().enumerate() {
        let to_nodes = plan
            .delays
            .iter()
            .filter(|(link, _)| matches!(link, Link::Node { proxy: of, .. } if *of == proxy));
        let delays: Vec<_> = to_nodes.map(|(_, delay)| delay).collect();
        writeln!(text, "process {proxy} is in zone {zone}, with links of {delays:?} µs and logins of {login} ms").unwrap();
    }
    for (at, line) in lines {
        writeln!(text, "{:>6} {line}", at / 1_000).unwrap();
    }
    text
}
