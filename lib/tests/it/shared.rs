//! Hazard: readers or permits that are refused although there is room, or that hold a lock beside a writer.

mod conversions;
mod newest;
pub(crate) mod permits;
mod strays;
mod unconverted;
mod waiters;

use std::collections::BTreeSet;

use everlock::internal::MAX_PERMITS;

use crate::support::prelude::*;

fn permits(total: u32) -> AcquireOptions {
    once().permits(total)
}

/// Five servers and four clients. Their node timeout allows for a crowd on a busy machine.
async fn crowd() -> (RedisCluster, Vec<Redlock>) {
    let (cluster, _) = real_for_a_crowd(5).await;
    let connect = async |_| builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    let clients = join_all((0..4).map(connect)).await;
    (cluster, clients)
}

/// Sends requests from all clients at once. Each must be granted or contended.
async fn at_once(
    clients: &[Redlock],
    name: &str,
    count: usize,
    options: AcquireOptions,
) -> Vec<Grant> {
    let mut requests = JoinSet::new();
    for client in clients.iter().cycle().take(count) {
        let (client, name, options) = (client.clone(), name.to_owned(), options.clone());
        requests.spawn(async move { client.acquire(name, options).await });
    }
    let results = requests.join_all().await;
    results.iter().filter(|result| result.is_err()).for_each(assert_contended);
    let grants: Vec<_> = results.into_iter().flatten().collect();
    let tokens: BTreeSet<_> = grants.iter().map(Grant::token).collect();
    let numbers: BTreeSet<_> = grants.iter().map(Grant::permit).collect();
    assert_eq!((tokens.len(), numbers.len()), (grants.len(), grants.len()));
    grants
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_readers_at_once_all_succeed() {
    let (cluster, clients) = crowd().await;
    for name in ["all nodes", "two dead nodes"] {
        let readers = at_once(&clients, name, 1_000, once().shared()).await;
        assert_eq!(readers.len(), 1_000, "{name}");
        assert_contended(&clients[0].acquire(name, once()).await);
        assert_eq!(clients[1].status(name).await.unwrap().permits_held, 1_000);
        for released in join_all(readers.iter().map(|grant| clients[2].release(grant))).await {
            released.unwrap();
        }
        let writer = clients[3].acquire(name, once().retries(10)).await.unwrap();
        assert!(readers.iter().all(|reader| reader.token() < writer.token()));
        cluster.kill(0);
        cluster.kill(1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forty_requests_for_seven_permits_give_exactly_seven() {
    let (cluster, clients) = crowd().await;
    for round in 0..10 {
        if round == 5 {
            cluster.kill(0);
            cluster.kill(1);
        }
        let name = format!("s{round}");
        assert_eq!(at_once(&clients, &name, 40, permits(7)).await.len(), 7, "round {round}");
        assert_eq!(at_once(&clients, &format!("full {round}"), 20, permits(20)).await.len(), 20);
    }
}

#[tokio::test]
async fn a_plain_lock_waits_for_readers_and_permits() {
    let (cluster, client) = real(3).await;
    for options in [once().shared(), permits(3)] {
        let grant = client.acquire("r", options.clone()).await.unwrap();
        assert_contended(&client.acquire("r", once()).await);
        assert_contended(&client.acquire_all(["other", "r"], once()).await);
        assert!(client.drained(SETTLED).await);
        for server in cluster.servers() {
            server.command(&["SET", "r", "of another Redlock client", "NX"]);
            assert!(server.get("r").unwrap().contains("everlock shared"));
        }
        let waiting = acquiring(&client, patient());
        client.release(&grant).await.unwrap();
        let writer = woken(waiting).await;
        assert_contended(&client.acquire("r", options).await);
        client.release(&writer).await.unwrap();
    }
    let is_clean =
        |server: &RedisServer| server.keys().iter().all(|key| key.starts_with("everlock~"));
    assert!(eventually(SETTLED, async || cluster.servers().iter().all(is_clean)).await);
}

#[tokio::test]
async fn a_reader_costs_each_node_one_call_and_its_release_another() {
    let (cluster, client) = real(3).await;
    let _other = client.acquire("r", once().shared()).await.unwrap();
    assert!(client.drained(SETTLED).await);
    let before = calls(&cluster[0], "evalsha");
    for _ in 0..100 {
        let grant = client.acquire("r", once().shared()).await.unwrap();
        client.release(&grant).await.unwrap();
    }
    assert!(client.drained(SETTLED).await);
    let calls = calls(&cluster[0], "evalsha") - before;
    assert!(calls <= 220, "{calls}");
}

#[tokio::test]
async fn each_holder_has_its_own_lease() {
    let (cluster, client) = real(3).await;
    let short = client.acquire("r", permits(2).lease(ms(500))).await.unwrap();
    let long = client.acquire("r", permits(2)).await.unwrap();
    let next = client.acquire("r", permits(2).lease(2 * SECOND).retries(100)).await.unwrap();
    assert!(!short.is_valid() && next.permit() == short.permit());
    client.release(&long).await.unwrap();
    assert!(client.drained(SETTLED).await);
    assert!(cluster[0].ttl_ms("r") <= 2_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_survive_the_loss_of_each_node_in_turn() {
    let (cluster, operator) = real(3).await;
    let ended = [client(&cluster, MAX_LEASE).await];
    let mut grants = at_once(&ended, "readers", 50, once().shared()).await;
    for count in [3, 2] {
        grants.push(ended[0].acquire("permits", permits(5).take(count)).await.unwrap());
    }
    assert!(ended[0].drained(SETTLED).await && grants.len() == 52);
    drop(ended);
    for server in cluster.servers() {
        server.command(&["FLUSHALL"]);
        let is_marked = async || server.get("everlock~marker").is_some();
        operator.readiness().await;
        assert!(eventually(SLOW_STEP, is_marked).await && all_vote(&operator, SLOW_STEP).await);
    }
    cluster.kill(0);
    assert_contended(&operator.acquire("readers", once()).await);
    assert_contended(&operator.acquire("permits", permits(5)).await);
    for grant in &grants {
        operator.extend(grant, MINUTE).await.unwrap();
    }
}

#[tokio::test]
async fn an_extension_by_name_restores_an_entry() {
    let (cluster, client) = real(5).await;
    let grant = client.acquire("r", permits(4).take(2)).await.unwrap();
    assert!(client.drained(SETTLED).await);
    cluster[4].command(&["DEL", "r"]);
    let named = || LockRef::from((grant.resource(), grant.owner())).permits(4);
    client.extend(named(), MINUTE).await.unwrap();
    assert!(eventually(SETTLED, async || cluster[4].get("r").is_some()).await);
    cluster.kill(0);
    cluster.kill(1);
    client.extend(named(), MINUTE).await.unwrap();
    assert_eq!(client.status("r").await.unwrap().holders[0].permits, grant.permits());
}

#[tokio::test]
async fn a_lock_has_ten_thousand_permits() {
    let (cluster, _) = real(1).await;
    let client = builder(&cluster).node_timeout(SLOW_STEP).connect().await.unwrap();
    let most = client.acquire("r", permits(MAX_PERMITS).take(MAX_PERMITS - 1)).await.unwrap();
    let last = client.acquire("r", once().shared()).await.unwrap();
    assert!(!most.permits().contains(&last.permit().unwrap()));
    assert_contended(&client.acquire("r", once().shared()).await);
}

#[tokio::test(start_paused = true)]
async fn wrong_combinations_are_refused() {
    let (_world, client) = simulated(3).await;
    let owned = || once().owner(OwnerId::fresh());
    let cases = [
        (permits(3).take(4), "take is 4: it takes 1 to 3"),
        (permits(3).take(0), "take is 0"),
        (once().take(2), "take is 2"),
        (once().upgradable().permits(3), "upgradable is true"),
        (once().upgrade(), "without the owner id"),
        (owned().upgrade().shared(), "upgrade is true"),
        (owned().downgrade().fifo(true), "downgrade is true"),
    ];
    for (options, message) in cases {
        let error = client.acquire("r", options).await.unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}
