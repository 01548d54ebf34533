//! Hazard: a lease in Kubernetes that breaks the contract of leases, or requests that an API server refuses.
//!
//! These tests use a fake API server in this process, for faults and paused time. `api_server.rs` uses a real
//! one.

use everlock::lease::kubernetes::{KubernetesLease, KubernetesLeases};
use everlock::lease::{Lease, LeaseError, LeaseOptions};
use everlock_testkit::leases::contract::{Subject, Waiting, Weather};
use http::Method;
use serde_json::{Value, json};

use crate::support::kube_api::{ApiServer, FORBIDDEN, MISSING, Way};
use crate::support::leases::ByOwner;
use crate::support::prelude::*;

const NAMESPACE: &str = "default";
const KEY: &str = "default/lease";
const PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases/lease";
const TTL: Duration = Duration::from_secs(3);

/// The process of an owner, with its own connection to the server.
struct Process {
    way: Way,
    clock: Arc<TokioClock>,
    leases: KubernetesLeases,
}

/// Leases on the fake server, on tokio's time. Each owner has a client and a clock of its own.
struct FakeServer {
    origin: Instant,
    server: ApiServer,
    processes: ByOwner<Process>,
}

fn on_a_fake_server() -> std::future::Ready<FakeServer> {
    std::future::ready(FakeServer {
        origin: Instant::now(),
        server: ApiServer::default(),
        processes: ByOwner::default(),
    })
}

impl FakeServer {
    fn process(&self, owner: &str) -> Arc<Process> {
        self.processes.get(owner, || {
            let clock = Arc::new(TokioClock::new(self.origin));
            let way = Way::fine();
            let leases = KubernetesLeases::new(self.server.client(&way), NAMESPACE).unwrap();
            Process { leases: leases.with_clock(clock.clone()), way, clock }
        })
    }

    fn owned_by(&self, owner: &str) -> KubernetesLease {
        self.process(owner).leases.lease(options(owner)).unwrap()
    }

    /// Two owners of the lease.
    fn two_owners(&self) -> (KubernetesLease, KubernetesLease) {
        (self.owned_by("first"), self.owned_by("second"))
    }

    fn spec(&self) -> Value {
        self.server.object(KEY).unwrap()["spec"].clone()
    }

    /// An annotation by another client causes a conflict in this many updates of the owner.
    fn disturb(&self, owner: &str, mut updates: u32) {
        let server = self.server.clone();
        self.process(owner).way.plan(move |method| {
            if *method == Method::PUT && updates > 0 {
                updates -= 1;
                annotate(&server);
            }
            Weather::Fine
        });
    }
}

/// Changes the object without changing its lease. Returns whether there is one.
fn annotate(server: &ApiServer) -> bool {
    let note = |object: &mut Value| object["metadata"]["annotations"] = json!({"n": "1"});
    server.edit(KEY, note)
}

fn options(owner: &str) -> LeaseOptions {
    let options = LeaseOptions::builder("lease", owner).ttl(TTL);
    options.build().unwrap()
}

impl Subject for FakeServer {
    fn lease(&self, options: LeaseOptions) -> Arc<dyn Lease> {
        let process = self.process(options.owner());
        Arc::new(process.leases.lease(options).unwrap())
    }

    fn weather(&self, owner: &str, weather: Weather) -> bool {
        self.process(owner).way.plan(move |_| weather);
        true
    }

    fn suspend(&self, owner: &str, time: Duration) -> bool {
        self.process(owner).clock.miss(time);
        true
    }

    fn revoke<'a>(&'a self, name: &'a str) -> Waiting<'a, bool> {
        let revoke = |object: &mut Value| object["spec"]["holderIdentity"] = json!("");
        let revoked = self.server.edit(&format!("{NAMESPACE}/{name}"), revoke);
        Box::pin(std::future::ready(revoked))
    }
}

everlock_testkit::lease_contract!(on_a_fake_server);

#[tokio::test(start_paused = true)]
async fn objects_have_the_fields_that_an_api_server_expects() {
    let world = on_a_fake_server().await;
    let (first, second) = world.two_owners();
    let created = first.acquire_with_token().await.unwrap().unwrap();
    let spec = world.spec();
    let expected = json!({
        "holderIdentity": "first", "leaseDurationSeconds": 3, "leaseTransitions": 1,
        "acquireTime": spec["renewTime"], "renewTime": spec["renewTime"],
    });
    assert_eq!(spec, expected);
    sleep(TTL).await;
    assert!(world.spec()["renewTime"].as_str() > spec["renewTime"].as_str());
    assert_eq!(world.spec()["acquireTime"], spec["acquireTime"]);
    first.release().await.unwrap();
    assert_eq!(world.spec()["holderIdentity"], "");
    assert_eq!(world.spec()["leaseTransitions"], 1);
    let taken = second.acquire_with_token().await.unwrap().unwrap();
    assert_eq!(world.spec()["leaseTransitions"], 2);
    assert!(taken > created);
    second.release().await.unwrap();
    assert_eq!(world.spec()["leaseTransitions"], 2, "a release keeps it");
    assert!(first.acquire_with_token().await.unwrap().unwrap() > taken);
    assert_eq!(world.spec()["leaseTransitions"], 3);
    let methods = world.server.log();
    assert!(methods.iter().all(|(method, _)| *method != Method::DELETE));
    assert_eq!(methods[0], (Method::GET, 404));
    assert_eq!(methods[1], (Method::POST, 201));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_owner_waits_for_its_earlier_term() {
    let world = on_a_fake_server().await;
    let dead = world.process("pod").leases.backend(&options("pod")).unwrap();
    let won = everlock::lease::Backend::acquire(&dead).await;
    assert!(matches!(won, everlock::lease::AcquireResult::Won(_)));
    let started = Instant::now();
    assert!(world.owned_by("pod").acquire().await.unwrap());
    assert!((TTL..TTL + SECOND).contains(&started.elapsed()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn only_a_conflict_is_retried() {
    let world = on_a_fake_server().await;
    let (first, second) = world.two_owners();
    assert!(first.acquire().await.unwrap());
    let before = world.server.log().len();
    assert!(!second.acquire().await.unwrap());
    assert_eq!(world.server.log().len(), before + 1, "one request");
    first.release().await.unwrap();

    world.disturb("second", 2);
    assert!(second.acquire().await.unwrap());
    let log = world.server.log();
    let conflicts = log.iter().filter(|(_, status)| *status == 409);
    assert_eq!(conflicts.count(), 2);
    second.release().await.unwrap();

    // There is a conflict in every attempt, so the result is unknown.
    world.disturb("second", u32::MAX);
    let result = second.acquire().await;
    let is_unknown = matches!(result, Err(LeaseError::Unavailable { .. }));
    assert!(is_unknown, "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn an_annotated_object_is_renewed_and_released() {
    let world = on_a_fake_server().await;
    let holder = world.owned_by("holder");
    assert!(holder.acquire().await.unwrap());
    for _ in 0..10 {
        assert!(annotate(&world.server));
        sleep(TTL / 3).await;
        assert!(holder.check_alive());
    }
    let note = |object: &mut Value| object["metadata"]["labels"] = json!({"kept": "yes"});
    assert!(world.server.edit(KEY, note));
    holder.release().await.unwrap();
    assert_eq!(world.spec()["holderIdentity"], "");
    let object = world.server.object(KEY).unwrap();
    assert_eq!(object["metadata"]["labels"], json!({"kept": "yes"}));
}

#[tokio::test(start_paused = true)]
async fn wrong_wall_clocks_do_not_change_the_length_of_a_lease() {
    for year in [2001, 2121] {
        let world = on_a_fake_server().await;
        let (first, second) = world.two_owners();
        assert!(first.acquire().await.unwrap());
        // By the second owner's clock, the times in the object are far in the past or in the future.
        let shift = |object: &mut Value| {
            for field in ["acquireTime", "renewTime"] {
                object["spec"][field] = json!(format!("{year}-01-01T00:00:00.000000Z"));
            }
        };
        assert!(world.server.edit(KEY, shift));
        world.process("first").way.plan(|_| Weather::Silent);
        let started = Instant::now();
        while !second.acquire().await.unwrap() {
            assert!(started.elapsed() < 2 * TTL);
            sleep(ms(50)).await;
        }
        assert!(started.elapsed() >= TTL, "{:?}", started.elapsed());
        let spec = world.spec();
        assert_eq!(spec["holderIdentity"], "second");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_object_is_a_loss_and_can_be_acquired_again() {
    let world = on_a_fake_server().await;
    let holder = world.owned_by("holder");
    assert!(holder.acquire().await.unwrap());
    let (lost, received) = tokio::sync::oneshot::channel();
    let lost = std::sync::Mutex::new(Some(lost));
    let _registration = holder.on_lost(Box::new(move |reason| {
        let _ = lost.lock().unwrap().take().unwrap().send(reason);
    }));
    let (status, _) = world.server.answer(&Method::DELETE, PATH, b"");
    assert_eq!(status, 200);
    assert_eq!(received.await.unwrap(), LossReason::Gone);
    assert!(!holder.check_alive());
    assert!(holder.acquire().await.unwrap() && holder.check_alive());
}

#[tokio::test(start_paused = true)]
async fn invalid_names_and_missing_permissions_are_refused() {
    let world = on_a_fake_server().await;
    let client = || world.server.client(&Way::fine());
    let leases = KubernetesLeases::new(client(), NAMESPACE).unwrap();
    let long = "a".repeat(254);
    for name in ["", "Capital", "under_score", "-begins", "ends-", &long] {
        let Ok(options) = LeaseOptions::builder(name, "owner").build() else {
            continue;
        };
        let refused = leases.lease(options).unwrap_err().to_string();
        assert!(refused.starts_with("name is a text of"), "{refused}");
    }
    assert!(KubernetesLeases::new(client(), "Na").is_err());
    // A missing permission is not a temporary error.
    let refused = KubernetesLeases::new(client(), FORBIDDEN).unwrap();
    let refused = refused.lease(options("owner")).unwrap();
    let result = refused.acquire().await;
    let is_refused = matches!(result, Err(LeaseError::Refused { .. }));
    assert!(is_refused, "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_missing_namespace_is_refused_without_retries() {
    let world = on_a_fake_server().await;
    let leases = KubernetesLeases::new(world.server.client(&Way::fine()), MISSING).unwrap();
    let result = leases.lease(options("owner")).unwrap().acquire().await;
    assert!(matches!(result, Err(LeaseError::Refused { .. })), "{result:?}");
    assert_eq!(world.server.log(), [(Method::GET, 404), (Method::POST, 404)]);
}

#[tokio::test(start_paused = true)]
async fn tokens_rise_after_the_object_is_deleted() {
    let world = on_a_fake_server().await;
    let mut last = None;
    for _ in 0..3 {
        for owner in ["first", "second", "first"] {
            let lease = world.owned_by(owner);
            let token = lease.acquire_with_token().await.unwrap();
            assert!(token > last, "{token:?} after {last:?}");
            last = token;
            lease.release().await.unwrap();
        }
        assert_eq!(world.server.answer(&Method::DELETE, PATH, b"").0, 200);
    }
}

/// Creates the Lease of another client, which last renewed it at this time.
fn left_behind(world: &FakeServer, renewed: &Value, seconds: u64) {
    let object = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "lease"},
        "spec": {"holderIdentity": "other", "leaseDurationSeconds": seconds, "renewTime": renewed},
    });
    let (path, body) = (PATH.trim_end_matches("/lease"), object.to_string());
    assert_eq!(world.server.answer(&Method::POST, path, body.as_bytes()).0, 201);
}

#[tokio::test(start_paused = true)]
async fn one_acquire_gets_an_abandoned_lease_after_its_duration() {
    let [past, future] = [2001, 2121].map(|year| json!(format!("{year}-01-01T00:00:00.000000Z")));
    // Ten minutes are longer than one call to a backend may take.
    for (renewed, seconds) in [(&past, 3), (&past, 600), (&future, 3), (&Value::Null, 3)] {
        let world = on_a_fake_server().await;
        left_behind(&world, renewed, seconds);
        let started = Instant::now();
        assert!(world.owned_by("job").acquire().await.unwrap(), "{renewed}");
        assert_eq!(started.elapsed().as_secs(), seconds, "{renewed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_with_a_slow_clock_keeps_its_lease() {
    let world = on_a_fake_server().await;
    let time = |second: u32| json!(format!("2001-01-01T00:00:{second:02}.000000Z"));
    left_behind(&world, &time(0), 10);
    let renew = |second| world.server.edit(KEY, |it| it["spec"]["renewTime"] = time(second));
    let (job, started) = (world.owned_by("job"), Instant::now());
    let renewing = async {
        sleep(ms(3_500)).await;
        renew(3)
    };
    let (acquired, renewed) = tokio::join!(job.acquire(), renewing);
    assert!(renewed && !acquired.unwrap());
    assert_eq!(started.elapsed().as_secs(), 4, "the renewal ends the wait");
    // The process knows now that the holder is alive.
    assert!(renew(4) && !job.acquire().await.unwrap());
    assert_eq!(started.elapsed().as_secs(), 4);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_acquire_stops_watching_an_abandoned_lease() {
    let world = on_a_fake_server().await;
    left_behind(&world, &Value::Null, 10);
    let job = world.owned_by("job");
    assert!(timeout(ms(2_500), job.acquire()).await.is_err());
    let requests = world.server.log().len();
    sleep(20 * SECOND).await;
    assert_eq!(world.server.log().len(), requests);
    assert_eq!(world.spec()["holderIdentity"], "other");
}

#[tokio::test(start_paused = true)]
async fn one_of_many_jobs_gets_an_abandoned_lease() {
    let world = on_a_fake_server().await;
    left_behind(&world, &Value::Null, 10);
    let jobs: Vec<_> = (0..50).map(|job| world.owned_by(&format!("job-{job}"))).collect();
    let results = join_all(jobs.iter().map(Lease::acquire)).await;
    assert_eq!(results.into_iter().map(Result::unwrap).filter(|won| *won).count(), 1);
}

#[test]
fn the_manual_shows_the_example_that_is_run() {
    let (_, code) = include_str!("../../../examples/kubernetes_job.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../../../../docs/guides/recipes.md").contains(code));
}
