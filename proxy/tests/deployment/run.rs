//! Runs one plan. Time is tokio's, and paused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use everlock_testkit::history::{Event, Excuse, Finding, Review, review};
use everlock_testkit::workload::single::PAUSE;
use everlock_testkit::workload::{Client, keys_of, probe};
use tokio::runtime::Builder;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::plan::{CLIENTS, Fault, Plan, Planned, START};
use crate::world::{View, World};

/// After the last fault, proxies have this time for their clean-ups.
const CLEAN_UP: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) events: Vec<Event>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) excused: BTreeMap<Excuse, u64>,
    /// The faults that had an effect.
    pub(crate) faults: BTreeMap<&'static str, u64>,
    /// The stalls that have begun.
    pub(crate) stalls: Vec<Fault>,
    /// Lines for people, each with its time.
    pub(crate) lines: Vec<(u64, String)>,
    /// When each turn that was taken began, by its index in the plan.
    pub(crate) began: BTreeMap<usize, u64>,
}

/// With `is_traced`, the lines include the commands to the nodes.
pub(crate) fn run(plan: &Plan, is_traced: bool) -> Outcome {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(play(plan, is_traced))
}

async fn play(plan: &Plan, is_traced: bool) -> Outcome {
    let world = World::open(plan, is_traced).await;
    let errors = plan.nodes.iter().map(|skew| skew.ahead);
    let spread = errors.clone().max().unwrap().abs_diff(errors.min().unwrap());
    world.notes.record(Event::Clocks { spread });
    world.notes.record(Event::Nodes { count: plan.nodes.len() });
    world.notes.record(Event::Proxies { count: plan.proxies.len(), balanced: Vec::new() });
    let (mut clients, mut weather) = (JoinSet::new(), JoinSet::new());
    for client in plan.turns.iter().map(|planned| planned.client).collect::<BTreeSet<_>>() {
        let turns = plan.turns.iter().cloned().enumerate();
        let turns = turns.filter(|(_, planned)| planned.client == client).collect();
        let view = View { world: Arc::clone(&world), client: client % CLIENTS.len() };
        clients.spawn(take_turns(view, turns, plan.length));
    }
    for &fault in &plan.faults {
        let (world, is_alone) = (Arc::clone(&world), plan.separates_faults && !fault.is_load());
        weather.spawn(async move {
            world.notes.wait_until(|| (START + fault.at) * 1_000).await;
            if is_alone {
                world.suffer_alone(fault).await;
            } else {
                world.suffer(fault).await;
            }
        });
    }
    let began = clients.join_all().await.into_iter().flatten().collect();
    weather.join_all().await;
    world.end_faults();
    if plan.looks_for_leftovers {
        let may_be_paused = plan.loses_data() && !plan.separates_faults;
        sleep(CLEAN_UP + Duration::from_millis(if may_be_paused { PAUSE } else { 0 })).await;
        look_for_leftovers(&world, plan).await;
    }
    let notes = &world.notes;
    let events = std::mem::take(&mut *notes.events.lock());
    let (faults, lines) = (notes.faults.lock().clone(), notes.lines.lock().clone());
    let stalls = notes.stalls.lock().clone();
    let Review { findings, excused, .. } = review(&events);
    Outcome { events, findings, excused, faults, stalls, lines, began }
}

async fn take_turns(view: View, turns: Vec<(usize, Planned)>, length: u64) -> Vec<(usize, u64)> {
    let (notes, mut client, mut began) = (&view.world.notes, Client::default(), Vec::new());
    for (index, mut planned) in turns {
        notes.wait_until(|| (START + planned.at) * 1_000).await;
        planned.at = notes.now() / 1_000 - START;
        if planned.at >= length {
            break;
        }
        // A few turns are enough to see that the pause grants nothing, and when it ends.
        let one_in = if planned.turn.home.is_some() { 3 } else { 12 };
        if view.world.is_paused() && planned.turn.seed % one_in != 0 {
            continue;
        }
        began.push((index, planned.at));
        planned.turn.keys = planned.keys();
        client.take(&view, &planned.turn).await;
    }
    began
}

async fn look_for_leftovers(world: &Arc<World>, plan: &Plan) {
    let (notes, view) = (&world.notes, View { world: Arc::clone(world), client: 0 });
    let keys = keys_of(&notes.events.lock());
    for key in &keys {
        if world.stores(key) {
            notes.record(Event::KeyLeft { key: key.clone(), at: notes.now() });
        }
    }
    probe(&view, &keys, false).await;
    world.restart(usize::try_from(plan.seed).unwrap() % plan.nodes.len(), 10).await;
    // A rebuilt node accepts tokens a moment later.
    sleep(Duration::from_secs(2)).await;
    probe(&view, &keys, true).await;
}
