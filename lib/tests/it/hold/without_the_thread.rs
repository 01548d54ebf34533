//! Hazard: a program can't use the library's thread, and its errors blame the network.

use crate::support::prelude::*;

#[test]
fn the_error_under_paused_time_names_it_and_a_remedy_that_works() {
    let runtime = |is_paused| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().start_paused(is_paused).build().unwrap()
    };
    let (cluster, _client) = runtime(false).block_on(real_for_a_crowd(1));
    // Otherwise a reply may win the race with the clock.
    cluster.pause(0);
    for builder in [builder(&cluster), builder(&cluster).in_current_runtime()] {
        let error = runtime(true).block_on(async {
            let client = builder.connect().await.unwrap();
            client.mutex("r").try_lock().await.unwrap_err().to_string()
        });
        for words in ["time is paused", "`memory_nodes`", "`in_current_runtime`"] {
            assert!(error.contains(words) && !error.contains("network"), "{error}");
        }
    }
    let error = runtime(false).block_on(async {
        let client = builder(&cluster).connect().await.unwrap();
        client.mutex("r").try_lock().await.unwrap_err().to_string()
    });
    assert!(error.contains("check the network"), "{error}");
    cluster.resume(0);
    runtime(true).block_on(async {
        full_turn(&bare().memory_nodes(1).connect().await.unwrap(), "r").await;
    });
}

#[cfg(unix)]
#[test]
fn the_errors_of_a_daemon_name_the_fork_and_a_remedy_that_works() {
    use std::process::exit;

    use everlock::lease::{Lease as _, LeaseOptions};

    use crate::support::programs::{argument, output_of};

    const LEASE_TIME: Duration = Duration::from_secs(3);

    /// Locks, becomes a daemon, and prints what its requests then return.
    async fn daemon(name: &str, builder: RedlockBuilder) {
        let client = builder.node_timeout(SECOND * 5).connect().await.unwrap();
        let guard = client.mutex(name).lease(LEASE_TIME).lock().await.unwrap();
        let lease = client.lease(LeaseOptions::builder(name, "a").build().unwrap()).unwrap();
        // No other thread may hold a mutex during the fork. They wake every 100 ms and every 250 ms.
        sleep(ms(350)).await;
        if matches!(fork::fork().unwrap(), fork::Fork::Parent(_)) {
            exit(0);
        }
        sleep(LEASE_TIME + SECOND).await;
        println!("released: {:?}", guard.release().await);
        println!("led: {:?}", lease.wait().await.map_err(|error| error.to_string()));
        println!("locked: {:?}", client.mutex(format!("{name}-2")).lock().await.map(drop));
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    if let Some(argument) = argument() {
        let (name, url) = argument.split_once(' ').unwrap();
        let builder = bare().node_urls([url]);
        let builder = if name == "stays" { builder.in_current_runtime() } else { builder };
        exit(
            runtime
                .block_on(async { timeout(MINUTE, daemon(name, builder)).await })
                .is_err()
                .into(),
        );
    }
    let (cluster, _client) = runtime.block_on(real_for_a_crowd(1));
    let [moves, stays] = ["moves", "stays"].map(|name| {
        let test = "the_errors_of_a_daemon_name_the_fork_and_a_remedy_that_works";
        let argument = format!("{name} {}", cluster[0].url());
        std::thread::spawn(move || output_of(module_path!(), test, &argument))
    });
    let (moves, stays) = (moves.join().unwrap(), stays.join().unwrap());
    for step in ["released: ", "led: ", "locked: "] {
        assert!(stays.contains(&format!("{step}Ok(())")), "{stays}");
        let line = moves.lines().find(|line| line.contains(step)).unwrap_or_default();
        assert!(line.contains("forked") && line.contains("`in_current_runtime`"), "{moves}");
    }
}
