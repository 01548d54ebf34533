//! Hazard: attempts are lost or counted twice, or exceed the allowance.

use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock_testkit::{FakePolar, PolarFault, PolarLicence, RedisCluster, Signal, eventually};
use serde_json::{Value, json};

use crate::support::{Client, Proxy, SOON, Wire, init};

use super::licences::{
    CUSTOMER, LICENCE, create, delete, foreign_licence, licence, licensed, made,
};
use super::setup::Holder;

/// The proxy reports every few seconds. A busy machine needs longer.
const REPORTED: Duration = Duration::from_mins(1);

struct World {
    nodes: RedisCluster,
    polar: FakePolar,
    proxies: Vec<Proxy>,
}

impl World {
    async fn new(nodes: usize, proxies: usize, licences: Vec<PolarLicence>) -> Self {
        let nodes = RedisCluster::start(nodes);
        init(&nodes.urls()).await;
        let mut world =
            Self { nodes, polar: FakePolar::start(licences).await, proxies: Vec::new() };
        for _ in 0..proxies {
            world.add_proxy().await;
        }
        world
    }

    async fn add_proxy(&mut self) {
        self.add_proxy_with(&[]).await;
    }

    async fn add_proxy_with(&mut self, more: &[&str]) {
        // Shorter than the lease of the proxy that reports.
        let flags = [&["--max-lease", "20s"], more].concat();
        let proxy = licensed(&self.nodes.urls(), &self.polar, &flags).await;
        self.proxies.push(proxy);
    }

    fn client(&self, proxy: usize) -> Client {
        self.proxies[proxy].client()
    }

    /// One client for each proxy, with the same API key.
    async fn holders(&self) -> Vec<Holder> {
        let key = made(&self.client(0), LICENCE).await;
        let proxies = self.proxies.iter();
        proxies.map(|proxy| Holder::new(proxy.client(), &key)).collect()
    }

    fn metered(&self) -> u64 {
        self.polar.metered(CUSTOMER, "attempts")
    }

    /// Waits until this number was reported, and asserts that no more is reported later.
    async fn until_metered(&self, expected: u64) {
        let reached = eventually(REPORTED, || async { self.metered() >= expected });
        let reached = reached.await;
        let metered = self.metered();
        assert!(reached && metered == expected, "{metered} of {expected}");
        // Longer than the interval between two reports.
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(self.metered(), expected, "nothing is reported twice");
    }
}

/// Makes one attempt for each number, alternately on all proxies.
async fn attempt(holders: &[Holder], numbers: std::ops::Range<usize>) {
    for number in numbers {
        let holder = &holders[number % holders.len()];
        holder.try_acquire(&number.to_string(), "u").await;
    }
}

async fn usage(holder: &Holder) -> Value {
    let headers = [("authorization", holder.authorization.as_str())];
    let answer = holder.client.send("GET", "/usage", &headers, "").await;
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.json
}

#[tokio::test]
async fn attempts_are_metered_over_two_proxies() {
    let world = World::new(5, 2, vec![licence(LICENCE, Some(1_000))]).await;
    let (first, second) = (world.client(0), world.client(1));
    let key = made(&first, LICENCE).await;
    let [one, two] = [&first, &second].map(|client| Holder::new(client.clone(), &key));
    assert_eq!(one.try_acquire("orders", "a").await.status, 200);
    let ask = json!({"key": "orders", "uuid": "b", "retryAttempts": 3, "retryDelay": 1});
    let refused = two.post("/lock/acquire", &ask).await;
    assert_eq!((refused.status, &refused.json["lockAcquisitionAttempts"]), (409, &json!(4)));
    // These requests cost nothing.
    assert_eq!(one.extend("orders", "a").await.status, 200);
    assert_eq!(two.release("orders", "a").await.status, 200);
    assert_eq!(two.post("/lock/acquire", &json!({"key": ""})).await.status, 400);

    // The proxies exchange their counts within two seconds.
    let expected = json!({"identity": CUSTOMER, "period": "total", "attempts": 5, "allowance": 1000, "remaining": 995});
    for holder in [&one, &two] {
        let known = eventually(SOON, || async { usage(holder).await == expected });
        assert!(known.await, "{}", usage(holder).await);
    }
    world.until_metered(5).await;
    assert_eq!(delete(&first, LICENCE, &key).await.status, 204);
    assert_eq!(one.try_acquire("orders", "c").await.status, 401);
    two.until_refused(401).await;
    let one_event = world.polar.events().into_iter().next().unwrap();
    assert_eq!(one_event["name"], "lock_acquisition_attempts");
}

#[tokio::test]
async fn the_allowance_applies_to_all_proxies() {
    const ALLOWANCE: u64 = 40;
    let licences = vec![licence(LICENCE, Some(ALLOWANCE)), foreign_licence("OTHER")];
    let world = World::new(3, 2, licences).await;
    let holders = world.holders().await;
    let mut attempts = 0;
    let mut refused = 0;
    for round in 0..2 * ALLOWANCE {
        for holder in &holders {
            let answer = holder.try_acquire("k", &round.to_string()).await;
            if answer.status == 429 {
                assert_eq!(answer.header("retry-after"), None);
                assert_eq!(
                    answer.message(),
                    "the licence's allowance of lock acquisition attempts is used up, and is not renewed"
                );
                refused += 1;
            } else {
                attempts += 1;
            }
        }
        // Time for the proxies to exchange their counts.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // The excess is at most what both count between two exchanges, here ten requests per second each.
    assert!(
        (ALLOWANCE..2 * ALLOWANCE).contains(&attempts),
        "{attempts} attempts, {refused} refused"
    );
    for holder in &holders {
        assert_eq!(holder.try_acquire("k", "u").await.status, 429);
        assert_ne!(holder.release("k", "0").await.status, 429, "releases are free");
    }
    let free = Holder::new(world.client(0), &made(&world.client(0), "OTHER").await);
    assert_eq!(free.try_acquire("k", "u").await.status, 200);
    world.until_metered(attempts).await;
}

#[tokio::test]
async fn lost_polar_responses_count_nothing_twice() {
    let world = World::new(3, 2, vec![licence(LICENCE, None)]).await;
    let holders = world.holders().await;
    assert!(holders[0].is_admitted().await && holders[1].is_admitted().await);
    world.polar.set_fault(PolarFault::LostAnswer);
    attempt(&holders, 0..20).await;
    let sends = |world: &World| world.polar.calls("POST /events/ingest");
    let tried = eventually(REPORTED, || async { sends(&world) >= 2 });
    assert!(tried.await, "the report is sent again");
    attempt(&holders, 20..27).await;
    world.polar.set_fault(PolarFault::None);
    world.until_metered(27).await;
}

#[tokio::test]
async fn counts_on_the_nodes_survive_the_loss_of_all_proxies() {
    let mut world = World::new(5, 2, vec![licence(LICENCE, None)]).await;
    let key = made(&world.client(0), LICENCE).await;
    let holders = [0, 1].map(|proxy| Holder::new(world.client(proxy), &key));
    attempt(&holders, 0..30).await;
    for holder in &holders {
        let known = eventually(SOON, || async { usage(holder).await["attempts"] == 30 });
        assert!(known.await);
    }
    for proxy in &mut world.proxies {
        proxy.process.signal(Signal::KILL);
    }
    // A minority of nodes also loses its data.
    world.nodes.restart(0);
    world.nodes.kill(1);
    world.add_proxy().await;
    world.until_metered(30).await;
    let after = Holder::new(world.client(2), &key);
    let known = eventually(SOON, || async { usage(&after).await["attempts"] == 30 });
    assert!(known.await, "{}", usage(&after).await);
}

#[tokio::test]
async fn attempts_before_a_disconnect_are_counted() {
    let world = World::new(3, 1, vec![licence(LICENCE, None)]).await;
    let holder = world.holders().await.remove(0);
    let held = json!({"key": "k", "uuid": "holder", "lease": 20_000});
    assert_eq!(holder.post("/lock/acquire", &held).await.status, 200);
    let mut wire = Wire::open(world.proxies[0].addr).await;
    let body = r#"{"key":"k","retryAttempts":1000,"retryDelay":50}"#;
    let authorization = &holder.authorization;
    wire.send(format!(
        "POST /lock/acquire HTTP/1.1\r\nHost: x\r\nAuthorization: {authorization}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    ))
    .await;
    let counted = async || usage(&holder).await["attempts"].as_u64().unwrap();
    assert!(
        eventually(SOON, || async { counted().await >= 4 }).await,
        "attempts are counted during the wait"
    );
    drop(wire);
    let last = std::cell::Cell::new(0);
    let still = eventually(SOON, || async {
        let now = counted().await;
        last.replace(now) == now
    });
    assert!(still.await, "the wait has ended");
    world.until_metered(counted().await).await;
}

#[tokio::test]
async fn a_shutdown_loses_no_usage() {
    let mut world = World::new(3, 2, vec![licence(LICENCE, None)]).await;
    let holder = world.holders().await.remove(0);
    attempt(&[holder], 0..25).await;
    world.proxies[0].process.signal(Signal::TERM);
    let status = world.proxies[0].process.wait_exit(SOON).await;
    assert!(status.success());
    world.until_metered(25).await;
}

#[tokio::test]
async fn usage_of_many_licences_is_reported_while_a_node_hangs() {
    const LICENCES: usize = 40;
    let names: Vec<_> = (0..LICENCES).map(|one| format!("LICENCE-{one}")).collect();
    let licences = names.iter().map(|name| licence(name, None)).collect();
    let world = World::new(3, 1, licences).await;
    let mut holders = Vec::new();
    for name in &names {
        // A proxy validates only a few licence keys per second.
        let made = async || {
            let answer = create(&world.client(0), name).await;
            answer.json["apiKey"].as_str().map(ToOwned::to_owned)
        };
        let mut key = made().await;
        while key.is_none() {
            tokio::time::sleep(Duration::from_millis(100)).await;
            key = made().await;
        }
        holders.push(Holder::new(world.client(0), &key.unwrap()));
    }
    world.nodes.pause(0);
    for (number, holder) in holders.iter().enumerate() {
        let key = number.to_string();
        assert_eq!(holder.try_acquire(&key, "u").await.status, 200);
    }
    world.until_metered(u64::try_from(LICENCES).unwrap()).await;
}

#[tokio::test]
async fn counts_of_old_processes_are_merged() {
    const STARTS: usize = 500;
    let sold = licence(LICENCE, None);
    let figures = format!("Evermind~usage:{}:total", sold.id);
    let world = World::new(3, 1, vec![sold]).await;
    // The counts of old processes, on several days.
    let left = (0..STARTS).flat_map(|start| {
        let day = 20_000 + start % 5;
        [format!("c:{day}:{start:016x}"), "2".to_owned()]
    });
    let left: Vec<_> = ["HSET".to_owned(), figures.clone()].into_iter().chain(left).collect();
    let left: Vec<_> = left.iter().map(String::as_str).collect();
    for node in world.nodes.servers() {
        node.command(&left);
    }
    let holder = world.holders().await.remove(0);
    assert_eq!(holder.try_acquire("k", "u").await.status, 200);
    let fields = || {
        let nodes = world.nodes.servers().iter();
        let fields = nodes.map(|node| node.command(&["HLEN", &figures]).parse::<usize>());
        fields.map(Result::unwrap).max().unwrap()
    };
    let few = eventually(REPORTED, || async { fields() < 10 }).await;
    assert!(few, "{} fields", fields());
    let all = 2 * STARTS + 1;
    assert_eq!(usage(&holder).await["attempts"], all);
    // Old counts that a node restores are not counted again.
    world.nodes[0].command(&left);
    assert_eq!(usage(&holder).await["attempts"], all);
    assert_eq!(holder.try_acquire("other", "u").await.status, 200);
    let gone = eventually(SOON, || async { fields() < 10 }).await;
    assert!(gone, "{} fields", fields());
    assert_eq!(usage(&holder).await["attempts"], all + 1);

    // Another proxy has started the next day, so new attempts are counted for that day.
    let today = SystemClock.wall().as_micros() / 86_400_000_000;
    let tomorrow = format!("c:{}:", today + 1);
    for node in world.nodes.servers() {
        node.command(&["HSET", &figures, &format!("{tomorrow}other"), "10"]);
    }
    let expected = |more: usize| json!(all + 1 + 10 + more);
    assert_eq!(usage(&holder).await["attempts"], expected(0));
    for more in 1..4 {
        let uuid = more.to_string();
        assert_eq!(holder.try_acquire(&uuid, &uuid).await.status, 200);
        assert_eq!(usage(&holder).await["attempts"], expected(more));
    }
    let of_tomorrow = || {
        let names = world.nodes[0].command(&["HKEYS", &figures]);
        names.matches(&tomorrow).count()
    };
    assert!(eventually(SOON, || async { of_tomorrow() == 2 }).await);
}

#[tokio::test]
async fn a_deleted_customer_does_not_block_other_reports() {
    let licences = vec![licence(LICENCE, None), foreign_licence("DELETED")];
    let world = World::new(3, 1, licences).await;
    let client = world.client(0);
    let keys = [made(&client, "DELETED").await, made(&client, LICENCE).await];
    world.polar.change("DELETED", |licence| {
        licence.customer_id = "5d0c2f4e-8a17-4b39-9c6d-111111111111".to_owned();
    });
    for key in &keys {
        let holder = Holder::new(client.clone(), key);
        assert_eq!(holder.try_acquire("k", "u").await.status, 200);
    }
    let reported = eventually(REPORTED, || async { world.metered() == 1 });
    assert!(reported.await);
}

/// The number of acquires in the load test. A full run has 20,000.
fn load() -> usize {
    let text = std::env::var("EVERLOCK_LOAD_ACQUIRES").ok();
    text.and_then(|text| text.parse().ok()).unwrap_or(2_000)
}

#[tokio::test]
async fn a_killed_proxy_loses_a_limited_number_of_attempts() {
    const CLIENTS: usize = 16;
    /// The documented maximum that is lost with a killed proxy.
    const LOST: u64 = 1_000;
    let mut world = World::new(5, 0, vec![licence(LICENCE, None)]).await;
    for _ in 0..2 {
        // No acquire may fail because this load delays the nodes of a busy machine.
        world.add_proxy_with(&["--node-timeout", "10s"]).await;
    }
    let key = made(&world.client(0), LICENCE).await;
    let clients = [world.client(0), world.client(1)];
    let each = load() / CLIENTS;
    let done = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let order = std::sync::atomic::Ordering::Relaxed;
    let working: Vec<_> = (0..CLIENTS)
        .map(|number| {
            let (clients, key, done) = (clients.clone(), key.clone(), done.clone());
            tokio::spawn(async move {
                let (mut seen, mut unanswered) = (0, 0);
                for round in 0..each {
                    let uuid = format!("{number}-{round}");
                    // Several clients share each lock, so some need more than one attempt.
                    let body = json!({"key": (round % 40).to_string(), "uuid": uuid, "retryAttempts": 2, "retryDelay": 5});
                    let proxies = if (number + round) % 2 == 0 { [0, 1] } else { [1, 0] };
                    for proxy in proxies {
                        let holder = Holder::new(clients[proxy].clone(), &key);
                        let Some(answer) = holder.try_post("/lock/acquire", &body).await else {
                            unanswered += 1;
                            continue;
                        };
                        assert!([200, 409].contains(&answer.status), "{answer:?}");
                        seen += answer.json["lockAcquisitionAttempts"].as_u64().unwrap();
                        let body = json!({"key": (round % 40).to_string(), "uuid": uuid});
                        holder.try_post("/lock/release", &body).await;
                        break;
                    }
                    done.fetch_add(1, order);
                }
                (seen, unanswered)
            })
        })
        .collect();
    let half = eventually(REPORTED * 5, || async { done.load(order) >= each * CLIENTS / 2 });
    assert!(half.await);
    world.proxies[0].process.signal(Signal::KILL);
    let (mut seen, mut unanswered) = (0, 0);
    for client in working {
        let (more, lost) = client.await.unwrap();
        (seen, unanswered) = (seen + more, unanswered + lost);
    }
    let survivor = Holder::new(world.client(1), &key);
    let counted = usage(&survivor).await["attempts"].as_u64().unwrap();
    world.until_metered(counted).await;
    println!("{seen} attempts, {counted} metered, {unanswered} requests without a response");
    // An acquire without a response may have made up to three attempts. This applies only to requests
    // that were running when the proxy was killed. The later ones were refused a connection.
    let most = seen + 3 * u64::try_from(CLIENTS).unwrap();
    assert!(
        (seen.saturating_sub(LOST)..=most).contains(&counted),
        "{counted} metered, {seen} in responses"
    );
}
