//! One run under faults, from the start of its servers to its verdict.

use std::fs;
use std::process::ExitCode;
use std::sync::Arc;

use crate::nemesis::Nemesis;
use crate::options::RunOptions;
use crate::register::Service;
use crate::world::World;
use crate::{now, verdict};

/// Starts the processes, injects faults and checks the results.
pub(crate) async fn run(options: RunOptions) -> ExitCode {
    let seed = options.seed.unwrap_or_else(|| now() % 1_000_000);
    println!("chaos: {options}, seed {seed}");
    options.programs.announce();
    let service = Service::default();
    let notes = std::env::temp_dir().join(format!("everlock-chaos-{}", std::process::id()));
    fs::create_dir(&notes).unwrap();
    let register = service.start().await;
    let world = Arc::new(World::start(seed, notes.clone(), register, &options).await);
    let probes = Arc::clone(&world.launcher.probes);
    let nemesis = Nemesis::new(Arc::clone(&world), Arc::clone(&probes), seed, options.clone());

    let from = now();
    tokio::select! {
        () = nemesis.run() => {}
        _ = tokio::signal::ctrl_c() => println!("chaos: ended early"),
    }
    let until = now();
    let crashed = world.end().await;
    let facts = verdict::Facts {
        seed,
        from,
        until,
        majority: options.majority,
        schedule: options.schedule(),
        quorum: everlock::internal::majority(world.servers.nodes()),
        takes_free_names: options.takes_free_names(),
        allows_outages: options.allows_outages(),
        pauses: probes.pauses(),
        crashed,
        tallies: service.tallies(),
        journal: nemesis.journal(),
    };
    let code = verdict::pass(&facts, &notes);
    if code == ExitCode::SUCCESS {
        fs::remove_dir_all(&notes).unwrap();
    } else {
        world.launcher.keep_log(&world.servers.logs());
        println!(
            "the records of the clients and the log of the proxies and servers are in {}",
            notes.display()
        );
    }
    code
}
