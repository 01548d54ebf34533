//! Counts what has happened in a run. A run in which nothing succeeds would break no rule.

use std::collections::BTreeMap;

use everlock_testkit::history::{Event, Exposure, Held};

use crate::plan::Plan;
use crate::run::Outcome;

/// The number of events of each kind.
pub(crate) type Counts = BTreeMap<String, u64>;

pub(crate) const RENEWED: &str = "hold renewed during a fault";

pub(crate) fn counts(plan: &Plan, outcome: &Outcome) -> Counts {
    let faults = outcome.faults.iter().map(|(name, times)| ((*name).to_owned(), *times));
    let mut counts: BTreeMap<_, _> = faults.collect();
    counts.insert(RENEWED.into(), Exposure::of(&outcome.events).renewed_during.values().sum());
    let mut count = |name: &str| *counts.entry(name.to_owned()).or_default() += 1;
    for event in &outcome.events {
        match event {
            Event::Call { what, request, response, sent, ended, .. } => {
                count("operations");
                let Some(response) = response else {
                    count("error: no response");
                    continue;
                };
                count(&response.code().map_or(what.clone(), |code| format!("error: {code}")));
                let has_waited = response.body["lockAcquisitionAttempts"].as_u64() > Some(2);
                if response.is_success() && has_waited && ended > sent {
                    let is_one = request["also"].is_null();
                    count(if is_one {
                        "grant after a wait"
                    } else {
                        "grant of several after a wait"
                    });
                }
            }
            Event::Held(held) => {
                count("holds");
                if plan.nodes.len() == 1 && held.renewed > 0 {
                    outcome.events.iter().filter_map(|it| outlived(held, it)).for_each(&mut count);
                }
            }
            Event::Probed { free: true, restarted: true, .. } => count("free after a restart"),
            Event::Unanswered { .. } => count("unanswered without a step"),
            _ => {}
        }
    }
    counts
}

/// The name of an incident that a holder has renewed its lock after.
fn outlived(held: &Held, incident: &Event) -> Option<&'static str> {
    let (name, from, until) = match *incident {
        Event::DataLost { from, until, .. } => ("hold through a pause", from, until),
        Event::Refusing { from, until } => ("hold through refused connections", from, until),
        Event::Moved { from, until } => ("hold through a move", from, until),
        _ => return None,
    };
    (held.from < from && until < held.renewed).then_some(name)
}
