//! Hazard: a node loses power, and with it all writes that were not synced.
//!
//! The cluster has a single node, so every lost write has an effect. To test more power losses:
//! `EVERLOCK_POWER_LOSSES=1000 cargo test -p everlock --test it power_loss -- --nocapture`.

use everlock::cluster::InitOptions;
use everlock::internal::{Entropy as _, SystemEntropy};
use everlock::testing::Entry;
use everlock_testkit::RedisBuilder;
use everlock_testkit::schedules::number_in;

use crate::support::prelude::*;

/// For locks that must not expire during a test.
const LONG: Duration = Duration::from_mins(5);
/// For tests that wait until the node votes again.
const SHORT: Duration = SECOND;
/// Long enough for slow disks.
const PATIENT: Duration = Duration::from_secs(5);
/// The number of power losses, unless the environment sets another one.
const LOSSES: u64 = 48;
/// The number of nodes that are tested in parallel.
const LANES: u64 = 8;
/// The number of tasks that acquire locks when the power fails.
const TAKERS: usize = 6;

/// The number of grants that clients received, and of those that the node has lost.
type Counts = (usize, usize);

/// One node and a client of it.
struct Lane {
    server: Arc<RedisServer>,
    client: Redlock,
    losses: usize,
}

impl Lane {
    async fn start(builder: RedisBuilder, options: InitOptions) -> Self {
        let server = tokio::task::spawn_blocking(|| builder.with_power().start());
        let server = Arc::new(server.await.unwrap());
        let client = bare().node_urls([server.url() + "?aof=trusted"]).node_timeout(PATIENT);
        let client = client.initialise_with(options);
        Self { server, client: client.connect().await.unwrap(), losses: 0 }
    }

    /// Acquires locks in several tasks until the power fails at a random moment, and restarts the node.
    /// Returns the grants, and a moment just before the power failed.
    async fn lose_power(&mut self, lease: Duration) -> (Vec<Grant>, Instant) {
        self.losses += 1;
        let grants = Arc::new(Mutex::new(Vec::new()));
        let mut takers = JoinSet::new();
        for taker in 0..TAKERS {
            let (client, grants) = (self.client.clone(), Arc::clone(&grants));
            let name = format!("r-{}-{taker}", self.losses);
            takers.spawn(async move {
                for number in 0.. {
                    let resource = format!("{name}-{number}");
                    let Ok(grant) = client.acquire(resource, options(lease).retries(0)).await
                    else {
                        return;
                    };
                    grants.lock().unwrap().push(grant);
                }
            });
        }
        sleep(Duration::from_micros(SystemEntropy.bits() % 20_000)).await;
        let before = Instant::now();
        let server = Arc::clone(&self.server);
        let losing = tokio::task::spawn_blocking(move || server.power_loss());
        losing.await.unwrap();
        takers.shutdown().await;
        let grants = std::mem::take(&mut *grants.lock().unwrap());
        (grants, before)
    }

    fn count(server: &RedisServer, grants: &[Grant]) -> Counts {
        let is_forgotten = |grant: &&Grant| {
            let value = server.get(grant.resource().as_str());
            let entry = value.as_deref().and_then(Entry::parse);
            entry.is_none_or(|(_, owner)| owner != grant.owner().as_str())
        };
        (grants.len(), grants.iter().filter(is_forgotten).count())
    }

    async fn votes(&self, within: Duration) -> bool {
        let votes = async || self.client.readiness().await.is_ready();
        eventually(within, votes).await
    }

    /// Power loss of a node that syncs each write. It votes at once, and has all the locks that it granted.
    async fn survive(&mut self) -> Counts {
        let (grants, _) = self.lose_power(LONG).await;
        let counts = Self::count(&self.server, &grants);
        assert!(self.votes(SETTLED).await, "the node must vote at once");
        let again = async |grant: &Grant| {
            let resource = grant.resource().clone();
            self.client.acquire(resource, options(LONG).retries(0)).await
        };
        if let Some(grant) = grants.first() {
            assert_contended(&again(grant).await);
        }
        for grant in &grants {
            self.client.release(grant).await.unwrap();
        }
        if let Some(grant) = grants.first() {
            let next = again(grant).await.unwrap();
            assert!(next.token() > grant.token());
            self.client.release(&next).await.unwrap();
        }
        counts
    }

    /// Power loss of a node that may lose locks. Retries until the node grants locks again.
    async fn wait_out(&mut self) -> Counts {
        assert!(self.votes(SHORT * 10 + SETTLED).await);
        let (grants, before) = self.lose_power(SHORT).await;
        // On a busy machine, the count may take longer than the node's wait. So it must not delay any lane's requests.
        let (server, counted) = (Arc::clone(&self.server), grants.clone());
        let counts = tokio::task::spawn_blocking(move || Self::count(&server, &counted));
        let guarded = AtomicUsize::new(0);
        let name = format!("after-{}", self.losses);
        let granted = eventually(SHORT * 10 + SETTLED, || async {
            let answer = self.client.acquire(name.as_str(), options(SHORT).retries(0)).await;
            if let Err(Error::Unavailable { report, .. }) = &answer {
                let votes = report.nodes.iter().map(|(_, vote)| vote);
                let of_guards = votes.filter(|vote| matches!(vote, Some(Vote::Guarded { .. })));
                guarded.fetch_add(of_guards.count(), Ordering::Relaxed);
            }
            answer.is_ok()
        });
        assert!(granted.await, "the node must vote again");
        let is_late = before.elapsed() >= SHORT && !grants.iter().any(Grant::is_valid);
        assert!(is_late, "old leases have not ended");
        let took = before.elapsed();
        assert!(guarded.into_inner() > 0, "no request met the guard within {took:?}");
        counts.await.unwrap()
    }
}

fn options(lease: Duration) -> AcquireOptions {
    AcquireOptions::new().lease(lease)
}

/// Tests several nodes in parallel, each with several power losses. Returns their number, and all counts.
async fn run(
    options: InitOptions,
    node: impl Fn(u64) -> RedisBuilder,
    round: impl AsyncFn(&mut Lane) -> Counts,
) -> (usize, Counts) {
    let losses = number_in("EVERLOCK_POWER_LOSSES").unwrap_or(LOSSES);
    let lanes = (0..LANES).map(async |lane| {
        let mut at = Lane::start(node(lane), options).await;
        // The marker must be on the disk, however the node syncs.
        sleep(3 * SECOND).await;
        let mut counts = Vec::new();
        for _ in 0..losses.div_ceil(LANES) {
            counts.push(round(&mut at).await);
        }
        counts
    });
    let (grants, forgotten): (Vec<_>, Vec<_>) = join_all(lanes).await.concat().into_iter().unzip();
    let (losses, counts) = (grants.len(), (grants.iter().sum(), forgotten.iter().sum()));
    println!("{losses} power losses, locks granted and lost: {counts:?}");
    (losses, counts)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_that_syncs_each_write_loses_no_lock() {
    let durable = |_| RedisServer::builder().durable();
    let (losses, (grants, forgotten)) = run(with_format(3, LONG), durable, Lane::survive).await;
    assert!(grants > losses, "{grants} grants");
    assert_eq!(forgotten, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_that_may_lose_locks_does_not_vote_until_old_leases_end() {
    let forgetful = |lane| match lane % 2 {
        0 => RedisServer::builder(),
        _ => RedisServer::builder().durable().config("appendfsync", "everysec"),
    };
    let (losses, (_, forgotten)) = run(with_format(4, SHORT), forgetful, Lane::wait_out).await;
    // Otherwise the test proves nothing.
    assert!(forgotten > losses, "{forgotten} locks lost");
}
