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

#[test]
fn the_end_of_a_runtime_waits_for_the_attempt_of_a_waiter_whose_client_is_gone() {
    let outside = Runtime::new().unwrap();
    let (cluster, holder) = outside.block_on(real_for_a_crowd(1));
    let link = outside.block_on(FaultProxy::in_front_of(&cluster[0]));
    let main = runtime();
    main.block_on(async {
        let client =
            bare().node_urls([link.url()]).node_timeout(SLOW_STEP).connect().await.unwrap();
        let grant = holder.acquire("r", once().lease(MINUTE)).await.unwrap();
        let mut waiting =
            Box::pin(client.lock("r", once().retries(1_000).delay(ms(20)).lease(MINUTE)));
        timeout(ms(300), &mut waiting).await.unwrap_err();
        link.replies(Flow::Delay(ms(300)));
        holder.release(&grant).await.unwrap();
        // The queue's attempt has taken the key, and its reply is under way.
        assert!(eventually(SLOW_STEP, async || cluster[0].get("r").is_some()).await);
        drop(waiting);
        // The queue's task sees that the waiter has left, and sleeps again before the client is dropped.
        sleep(ms(50)).await;
    });
    drop(main);
    assert_eq!(cluster[0].get("r"), None);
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
