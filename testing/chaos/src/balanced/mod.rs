//! A run with one or three nodes and three proxies behind HAProxy, in which each request may reach any proxy.
//!
//! The clients are the workload of the test kit, the TypeScript SDK and `everlock lock`. They share their keys and one
//! clock, and the specification of the test kit checks their history. When the faults have healed, each released name
//! is probed, and again after one more restart.

mod command;
mod deployment;
mod direct;
mod driven;
mod faults;
mod one_at_a_time;
mod recorder;
mod relay;
mod report;
mod sdk;
mod single;

use std::collections::BTreeSet;
use std::fs;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use everlock_testkit::Dice;
use everlock_testkit::history::Event;
use everlock_testkit::workload::{self, Client, Mix, Planner, Proxies as _};
use futures_util::future::{join, join_all, join5};
use tokio::time::sleep;

pub(crate) use self::command::be_command;
use self::deployment::Deployment;
use self::recorder::Recorder;
use self::report::Verdict;
use crate::options::RunOptions;
use crate::pauses::{Cause, Target};
use crate::{micros, now};

/// The numbers of clients of the workload, of `everlock lock` processes at a time, and of users of the SDK.
const CLIENTS: u64 = 6;
const COMMANDS: u64 = 3;
const SDK_WORKERS: u64 = 6;

/// Further clients of the workload, in groups with keys of their own.
const GROUPS: u64 = 4;
const GROUP_SIZE: u64 = 4;
/// The time for which a group keeps its habits.
const MIX_FOR: Duration = Duration::from_secs(5);

/// The time that the proxies get for their work in the background, before the keys are probed.
const SETTLE: Duration = Duration::from_secs(4);
/// The number of keys that are probed at a time.
const PROBERS: usize = 6;

/// What the clients and the faults of a run share.
struct Run {
    options: RunOptions,
    seed: u64,
    /// The end of the faults and of the last turns' beginning.
    until: u64,
    deployment: Deployment,
    recorder: Recorder,
    /// Whether the next rough periods are left out.
    is_calm: AtomicBool,
}

/// Starts the processes, injects faults and checks the history.
pub(crate) async fn run(options: RunOptions) -> ExitCode {
    let seed = options.seed.unwrap_or_else(|| now() % 1_000_000);
    println!("chaos: {options}, seed {seed}");
    options.programs.announce();
    let folder = std::env::temp_dir().join(format!("everlock-chaos-{}", std::process::id()));
    fs::create_dir(&folder).unwrap();
    let deployment = Deployment::start(&options, seed).await;
    let recorder = Recorder::new(&folder, deployment.balancer.addr(), &options);
    let from = now();
    let until = from + micros(Duration::from_secs(options.seconds));
    let run = Arc::new(Run { options, seed, until, deployment, recorder, is_calm: false.into() });

    // In the task of the clients and relays, a burst would use up tokio's budget for I/O, and so stall them unmeasured.
    let sender = Arc::clone(&run);
    let bursts = tokio::spawn(async move { sender.send_bursts().await });
    let clients = (0..CLIENTS + GROUPS * GROUP_SIZE).map(|number| run.run_workload(number));
    let commands = (0..COMMANDS).map(|number| run.run_commands(number));
    let holders = (0..direct::HOLDERS).map(|number| run.run_long_holder(number));
    let driven = run.options.client.iter().map(AsRef::as_ref).enumerate();
    let all = join5(
        join(run.inject_faults(), async { bursts.await.unwrap() }),
        join_all(clients),
        join_all(commands),
        join_all(holders),
        join(run.run_sdk(&folder), join_all(driven.map(|program| run.run_driven(program)))),
    );
    tokio::select! {
        // The last pause is measured, too.
        biased;
        () = run.measure_own_pauses() => {}
        _ = Box::pin(all) => {}
    }
    run.add_events_of_sdk(&folder);
    run.probe_released_names().await;

    let log = run.deployment.end(&run.recorder).await;
    let verdict = report::judge(&run, from);
    if verdict == Verdict::Passed {
        fs::remove_dir_all(&folder).unwrap();
    } else {
        fs::write(folder.join(crate::processes::LOG), log).unwrap();
        println!("the history and the log of the proxies and servers are in {}", folder.display());
    }
    if verdict == Verdict::Failed {
        println!("chaos: FAILED, seed {seed}");
        return ExitCode::FAILURE;
    }
    println!("chaos: passed, seed {seed}");
    ExitCode::SUCCESS
}

/// The keys of the SDK and of `everlock lock` at this time: those of the workload, and two on which they only meet each
/// other. On these, a lock that ends too early is soon taken by a rival.
fn key_sets_at(time: u64) -> [Vec<String>; 2] {
    let shared = workload::keys_at(time);
    let own = shared[..2].iter().map(|key| format!("{key}-sdk")).collect();
    [shared.into(), own]
}

impl Run {
    fn dice(&self, stream: u64) -> Dice {
        Dice::stream(self.seed, stream)
    }

    /// The first clients share their keys with the SDK and the commands, which hold locks for seconds. The groups take
    /// many more turns.
    async fn run_workload(&self, number: u64) {
        let (name, seed) = (format!("http{number}-"), self.dice(100 + number).below(u64::MAX));
        if number < CLIENTS {
            return workload::work(&self.recorder, &name, seed, self.until).await;
        }
        let (mut planner, mut client) = (Planner::new(&name, seed), Client::default());
        let group = number % GROUPS;
        while now() < self.until {
            let mix = Mix::draw(&self.dice(now() / micros(MIX_FOR) * GROUPS + group));
            let keys = workload::keys_at(now()).map(|key| format!("{key}-group{group}"));
            client.take(&self.recorder, &planner.turn(&mix, &keys)).await;
            sleep(Duration::from_millis(number)).await;
        }
    }

    /// The clients of the workload, the relays and the links are in this process. If it is late, so are they.
    async fn measure_own_pauses(&self) {
        let (probes, rest) = (&self.deployment.probes, Duration::from_millis(20));
        loop {
            let due = now() + micros(rest);
            sleep(rest).await;
            probes.late(Cause::BusyMachine, Target::All, due);
        }
    }

    async fn until_ready(&self) {
        if !self.deployment.becomes_ready().await {
            self.recorder.fail("a proxy reaches no quorum after the faults have healed".to_owned());
        }
    }

    async fn probe_released_names(&self) {
        let keys = self.recorder.with_events(workload::keys_of);
        let mut parts = vec![BTreeSet::new(); PROBERS];
        for (index, key) in keys.into_iter().enumerate() {
            parts[index % PROBERS].insert(key);
        }
        let probe = |restarted| {
            join_all(parts.iter().map(move |keys| workload::probe(&self.recorder, keys, restarted)))
        };
        self.until_ready().await;
        sleep(SETTLE).await;
        for key in self.deployment.stored_locks() {
            self.recorder.record(Event::KeyLeft { key, at: now() });
        }
        probe(false).await;
        if self.options.nodes > 1 {
            self.restart_node(self.dice(0).index(self.options.nodes)).await;
            self.until_ready().await;
        }
        probe(true).await;
    }
}
