//! Hazard: the library's thread uses or keeps a runtime that has ended.

use std::sync::mpsc;

use everlock::Credentials;
use tokio::runtime::{Builder, Runtime};

use crate::support::prelude::*;
use crate::support::programs::alone;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn a_provider_that_waits_when_its_runtime_ends_is_called_again() {
    alone(module_path!(), "a_provider_that_waits_when_its_runtime_ends_is_called_again", || {
        let (cluster, _client) = runtime().block_on(real_for_a_crowd(1));
        cluster[0].command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all"]);
        for (has_workers, awaits_task) in [(false, false), (true, false), (true, true)] {
            let (calls, (sender, waits)) = (AtomicUsize::new(0), mpsc::channel());
            let builder = builder(&cluster).node_timeout(SLOW_STEP).node_credentials(move |_| {
                let (is_second, sender) =
                    (calls.fetch_add(1, Ordering::SeqCst) == 1, sender.clone());
                async move {
                    let time = if is_second { MINUTE } else { ms(1) };
                    let (timer, task) = (sleep(time), tokio::spawn(sleep(time)));
                    let _ = is_second.then(|| sender.send(()));
                    if !awaits_task {
                        timer.await;
                    }
                    task.await.unwrap();
                    Ok::<_, String>(Credentials::password("secret").user("app"))
                }
            });
            let first = if has_workers { Runtime::new().unwrap() } else { runtime() };
            let client = first.block_on(async {
                let client = builder.connect().await.unwrap();
                cluster[0].command(&["CLIENT", "KILL", "USER", "app"]);
                let is_waiting = async || {
                    let _ = timeout(ms(10), client.readiness()).await;
                    waits.try_recv().is_ok()
                };
                assert!(eventually(SLOW_STEP, is_waiting).await);
                client
            });
            drop(first);
            runtime().block_on(async {
                assert!(all_vote(&client, SLOW_STEP).await);
                full_turn(&client, "r").await;
            });
        }
    });
}

#[cfg(unix)]
#[test]
fn runtimes_that_have_ended_keep_no_files_open() {
    use everlock::lease::{Lease as _, LeaseOptions};

    const TESTS: usize = 20;
    alone(module_path!(), "runtimes_that_have_ended_keep_no_files_open", || {
        let (cluster, _client) = runtime().block_on(real_for_a_crowd(1));
        let (waiting, files) = (runtime(), || std::fs::read_dir("/dev/fd").unwrap().count());
        let before = files();
        let test = |_| {
            runtime().block_on(async {
                let client = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
                client.mutex("r").lock().await.unwrap().release().await.unwrap();
                let lease = client.lease(LeaseOptions::builder("leader", "a").build().unwrap());
                assert!(lease.unwrap().acquire().await.unwrap());
                client
            })
        };
        let falls_to = |most| waiting.block_on(eventually(SETTLED, async || files() <= most));
        // The tasks of a dropped client may sleep for some seconds. So the files must not depend on the client at all.
        let clients: Vec<_> = (0..TESTS).map(test).collect();
        assert!(falls_to(before + TESTS), "{before} files, then {}", files());
        drop(clients);
        assert!(falls_to(before), "{before} files, then {}", files());
    });
}
