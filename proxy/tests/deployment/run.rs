//! Runs one plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use everlock_testkit::history::{Event, Excuse, Finding, Review, Stopped, review};
use everlock_testkit::workload::single::PAUSE;
use everlock_testkit::workload::{Client, keys_of, probe};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::guards;
use crate::http::View;
use crate::plan::{APPLICATIONS, CLIENTS, Fault, Plan, Planned};
use crate::time::simulate;
use crate::world::World;

/// After the last fault, proxies have this time for their clean-ups.
const CLEAN_UP: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) events: Vec<Event>,
    pub(crate) findings: Vec<Finding>,
    pub(crate) excused: BTreeMap<Excuse, u64>,
    /// The number of holds that were lost, denied or left without an excuse.
    pub(crate) unexplained: u64,
    /// The faults that had an effect.
    pub(crate) faults: BTreeMap<&'static str, u64>,
    /// The stalls that have begun.
    pub(crate) stalls: Vec<Fault>,
    /// Lines for people, each with its time.
    pub(crate) lines: Vec<(u64, String)>,
    /// When each turn that was taken began, by its index in the plan.
    pub(crate) began: BTreeMap<usize, u64>,
}

pub(crate) fn run(plan: &Plan) -> Outcome {
    simulate(play(plan))
}

async fn play(plan: &Plan) -> Outcome {
    let world = World::open(plan).await;
    let errors = plan.nodes.iter().map(|place| place.ahead);
    let spread = errors.clone().max().unwrap().abs_diff(errors.min().unwrap());
    world.notes.record(Event::Clocks { spread });
    world.notes.record(Event::Nodes { count: plan.nodes.len() });
    world.notes.record(Event::Proxies { count: plan.processes.len(), balanced: Vec::new() });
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
            world.wait_until(fault.at).await;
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
    let mut events = std::mem::take(&mut *notes.events.lock());
    if !plan.faults.is_empty() {
        events.extend(missing_ways(plan));
    }
    let (faults, lines) = (notes.faults.lock().clone(), notes.lines.lock().clone());
    let stalls = notes.stalls.lock().clone();
    let Review { findings, excused, unexplained, .. } = review(&events);
    Outcome { events, findings, excused, unexplained, faults, stalls, lines, began }
}

/// An application can use no other process, and no HTTP client can use an application.
fn missing_ways(plan: &Plan) -> impl Iterator<Item = Event> {
    let (first, all) = (plan.proxies(), plan.processes.len());
    let of_clients = (first..all).flat_map(|process| CLIENTS.map(|name| (name, process)));
    let of_applications = (first..all).zip(APPLICATIONS).flat_map(move |(own, name)| {
        (0..all).filter(move |other| *other != own).map(move |other| (name, other))
    });
    of_clients.chain(of_applications).map(|(client, proxy)| Event::Pause {
        of: Stopped::ClientLink { client: client.into(), proxy },
        from: 0,
        until: u64::MAX,
    })
}

async fn take_turns(view: View, turns: Vec<(usize, Planned)>, length: u64) -> Vec<(usize, u64)> {
    let (notes, mut client, mut began) = (&view.world.notes, Client::default(), Vec::new());
    for (index, mut planned) in turns {
        view.world.wait_until(planned.at).await;
        planned.at = notes.now() / 1_000 - view.world.plan.start;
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
        match planned.turn.home.filter(|home| *home >= view.world.plan.proxies()) {
            Some(application) => guards::take_turn(&view.world, application, &planned.turn).await,
            None => client.take(&view, &planned.turn).await,
        }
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
    if plan.nodes.len() > 1 {
        world.restart(usize::try_from(plan.seed).unwrap() % plan.nodes.len(), 10).await;
    }
    // A rebuilt node accepts tokens a moment later.
    sleep(Duration::from_secs(2)).await;
    // The pause of a promoted replica also outwaits the old primary, and no lock is granted in it.
    let end_of_pause = |event: &Event| match event {
        Event::DataLost { until, .. } => Some(*until),
        _ => None,
    };
    let last = notes.events.lock().iter().filter_map(end_of_pause).max();
    notes.wait_until(|| last.unwrap_or(0)).await;
    probe(&view, &keys, true).await;
}
