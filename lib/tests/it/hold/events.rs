//! Hazard: the hook for events misses a wait or a hold, or costs a lock. An error does not say who has the lock.

use std::panic::resume_unwind;
use std::sync::OnceLock;

use everlock::LockEvent;

use crate::support::prelude::*;

const NOTE: &str = "web \"1\"\n\u{1b}[2J<b>";

/// A client, and its events as text.
async fn recording(cluster: &RedisCluster) -> (Redlock, impl Fn() -> Vec<String>) {
    let events = Arc::new(Mutex::new(Vec::new()));
    let own = Arc::clone(&events);
    let record = move |event: &LockEvent<'_>| {
        let LockEvent { kind, name, reason, holder, token, .. } = *event;
        let fields = [Some(name), reason, holder, token.map(|_| "token")];
        let fields: Vec<_> = fields.into_iter().flatten().collect();
        own.lock().unwrap().push(format!("{kind} {}", fields.join(" ")));
    };
    let client = builder(cluster).node_timeout(SLOW_STEP).on_event(record).connect().await;
    (client.unwrap(), move || std::mem::take(&mut *events.lock().unwrap()))
}

#[tokio::test]
async fn each_wait_and_each_hold_has_one_event() {
    let (cluster, other) = real_for_a_crowd(3).await;
    let (client, events) = recording(&cluster).await;
    client.mutex("a").also("b").lock().await.unwrap().release().await.unwrap();
    drop(client.semaphore("s", 2).acquire().await.unwrap());
    client.mutex("w").with_lock(async |_| ()).await.unwrap();
    let page = client.rw_lock("p").upgradable_read().await.unwrap();
    drop(page.upgrade().await.unwrap().downgrade().await.unwrap());
    let pair = |name| [format!("acquired {name} token"), format!("released {name} token")];
    assert_eq!(events(), ["a", "s", "w", "p"].map(pair).concat());

    let _busy = other.mutex("busy").note("web-1").lock().await.unwrap();
    assert!(client.mutex("busy").try_lock().await.unwrap().is_none());
    assert!(timeout(ms(50), client.mutex("busy").lock()).await.is_err());
    assert!(client.mutex("busy").lease(Duration::ZERO).lock().await.is_err());
    assert_eq!(events(), ["refused busy contended web-1"]);

    let ended = client.mutex("limit").time_limit(SECOND).lock().await.unwrap();
    ended.lost().await;
    drop(ended);
    let forced = client.mutex("forced").lock().await.unwrap();
    other.force_release("forced", None).await.unwrap();
    assert_lost(&forced.release().await);
    let pair = |name| [format!("acquired {name} token"), format!("lost {name} token")];
    assert_eq!(events(), ["limit", "forced"].map(pair).concat());

    (0..2).for_each(|node| cluster.kill(node));
    assert_unavailable(&client.mutex("away").try_lock().await);
    assert_eq!(events(), ["refused away unavailable"]);
}

#[test]
fn a_hook_that_blocks_panics_and_takes_a_lock_costs_no_lock() {
    let lease = 3 * SECOND;
    let (server, own) =
        (RedisServer::start(), Arc::new(OnceLock::<everlock::blocking::Redlock>::new()));
    let (calls, client) = (Arc::new(AtomicUsize::new(0)), Arc::clone(&own));
    let counted = Arc::clone(&calls);
    let hook = move |_: &LockEvent<'_>| {
        let client = client.get().unwrap().clone();
        if counted.fetch_add(1, Ordering::SeqCst) == 0 {
            std::thread::sleep(lease + SECOND);
        }
        drop(client.mutex("inner").lock().unwrap());
        resume_unwind(Box::new("the hook fails"));
    };
    let builder = Redlock::builder().node_urls([server.url() + "?init=test&prefix=test:"]);
    let client =
        own.get_or_init(|| builder.node_timeout(lease).on_event(hook).connect_blocking().unwrap());
    let guard = client.mutex("r").lease(lease).lock().unwrap();
    assert!(guard.is_valid() && server.get("test:Evermind:anonymous:r").is_some());
    guard.release().unwrap();
    assert_eq!(calls.load(Ordering::SeqCst), 2);
}

/// Each kind of request for a lock that `holder` has.
async fn assert_named(holder: &Redlock, rival: &Redlock) {
    let guard = holder.mutex("r").note(NOTE).lock().await.unwrap();
    let _permit = holder.semaphore("s", 1).note(NOTE).acquire().await.unwrap();
    let (secret, _) = guard.owner().as_str().split_once('#').unwrap();
    let requests = [Duration::ZERO, ms(300)].into_iter().flat_map(|wait| {
        let options = move || AcquireOptions::new().wait(wait);
        let kinds = [
            options(),
            options().fifo(true),
            options().shared(),
            options().owner(OwnerId::fresh()),
        ];
        let kinds = kinds.map(|it| ("r", it)).into_iter().chain([("s", options().permits(1))]);
        kinds.flat_map(|request| [request.clone(), request.clone(), request])
    });
    join_all(requests.map(async |(name, options)| {
        let error = rival.acquire(name, options.clone()).await.unwrap_err();
        assert_eq!(error.holder(), Some(NOTE), "{options:?}: {error:?}");
        let message = format!("{error} {error:?}");
        assert!(
            message.starts_with(r#"the lock is held by "web \"1\"\n\u{1b}[2J<b>""#),
            "{message}"
        );
        assert!(!message.contains(secret) && !message.contains(char::is_control), "{message}");
    }))
    .await;
}

#[tokio::test]
async fn a_refusal_names_the_holder_on_one_server_on_three_with_a_dead_one_and_in_memory() {
    for nodes in [1, 3] {
        let (cluster, holder) = real_for_a_crowd(nodes).await;
        let rival = client_in_a_crowd(&cluster).await;
        (2..nodes).for_each(|node| cluster.kill(node));
        assert_named(&holder, &rival).await;
    }
    let memory = Redlock::builder().memory_nodes(3).connect().await.unwrap();
    assert_named(&memory, &memory).await;
}

#[tokio::test]
async fn neither_the_secret_of_another_library_nor_a_leftover_is_named() {
    let (cluster, client) = real_for_a_crowd(3).await;
    for server in cluster.servers() {
        server.command(&["SET", "foreign", "secret#part", "PX", "60000"]);
    }
    let held = client.acquire("r", once().owner(OwnerId::new("a#holder").unwrap())).await.unwrap();
    held_everywhere(&cluster, &held).await;
    let value = cluster[0].get("r").unwrap().replace("a#holder", "b#leftover");
    cluster[0].command(&["SET", "r", &value, "PX", "60000"]);
    for options in [once(), once().fifo(true), once().shared()] {
        assert_eq!(client.acquire("foreign", options.clone()).await.unwrap_err().holder(), None);
        assert_ne!(client.acquire("r", options).await.unwrap_err().holder(), Some("leftover"));
    }
}
