//! A permit against a semaphore on one server, a writer, and several locks at once.

use std::time::Duration;

use everlock::{AcquireOptions, Redlock};
use everlock_benches::{LEASE, connect, runtime};
use everlock_testkit::RedisCluster;
use redis::AsyncCommands as _;
use redis::aio::MultiplexedConnection;
use rslock::LockManager;
use tokio::time::Instant;
use uuid::Uuid;

use crate::Plan;
use crate::table::Table;

const KEYS: [&str; 3] = ["bench:a", "bench:b", "bench:c"];
/// Deletes expired owners, and adds one if fewer than 10 are left.
const TAKE_PERMIT: &str = "local time = redis.call('TIME')
local now = time[1] * 1000 + math.floor(time[2] / 1000)
redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', now)
if redis.call('ZCARD', KEYS[1]) >= 10 then return 0 end
redis.call('PEXPIRE', KEYS[1], ARGV[2])
return redis.call('ZADD', KEYS[1], now + ARGV[2], ARGV[1])";

/// The clients that are compared.
struct Clients {
    redlock: Redlock,
    rslock: LockManager,
    one_server: MultiplexedConnection,
}

/// The locks that one task acquires and releases repeatedly.
#[derive(Clone, Copy)]
enum Kind {
    Permit,
    Exclusive,
    Several,
    /// One of 10 permits on a single server: a sorted set of the owners, as in DistributedLock.
    OneServer,
    /// Three locks of rslock, one by one.
    Rslock,
}

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let nodes = RedisCluster::start(5);
    let rows = runtime(1).block_on(async {
        let one_server = redis::Client::open(nodes.urls()[0].clone()).expect("the URL is valid");
        let one_server = one_server.get_multiplexed_async_connection().await;
        let clients = Clients {
            redlock: connect(nodes.urls()).await,
            rslock: LockManager::new(nodes.urls()),
            one_server: one_server.expect("the server accepts"),
        };
        let measure = async |kind: &Kind| {
            let (started, mut cycles) = (Instant::now(), 0_u32);
            while started.elapsed() < plan.time / 2 {
                cycle(&clients, *kind).await;
                cycles += 1;
            }
            let rate = f64::from(cycles) / started.elapsed().as_secs_f64();
            vec![("locks/s", rate)]
        };
        let mut rows = Vec::new();
        for (load, client, kind) in [
            ("one of 10 permits", "everlock", Kind::Permit),
            ("one of 10 permits", "one server", Kind::OneServer),
            ("exclusive", "everlock", Kind::Exclusive),
            ("three locks", "everlock", Kind::Several),
            ("three locks, one by one", "rslock", Kind::Rslock),
        ] {
            let client = [(client, kind)];
            rows.extend(plan.compare(&nodes, load, &client, &measure).await);
        }
        rows
    });
    vec![Table {
        title: "Other kinds of locks",
        about: "One task acquires and releases a lock that is free. There are five nodes and one \
                application thread. rslock has neither permits nor shared locks, and acquires several \
                locks one by one. *one server* keeps the owners in a sorted set on one node, \
                without fencing tokens. A round takes half the time.",
        rows,
    }]
}

async fn cycle(clients: &Clients, kind: Kind) {
    let Clients { redlock, rslock, one_server } = clients;
    let options = AcquireOptions::new().lease(LEASE).wait(Duration::from_secs(5));
    let grant = match kind {
        Kind::Permit => redlock.acquire("bench:permits", options.permits(10)).await,
        Kind::Exclusive => {
            let options = options.exclusive();
            redlock.acquire("bench:exclusive", options).await
        }
        Kind::Several => redlock.acquire_all(KEYS, options).await,
        Kind::OneServer => {
            let (key, owner) = ("bench:one-server", Uuid::new_v4().to_string());
            let mut server = one_server.clone();
            let take = redis::Script::new(TAKE_PERMIT);
            let mut take = take.key(key);
            let lease = u64::try_from(LEASE.as_millis()).expect("the lease is short");
            let taken = take.arg(&owner).arg(lease).invoke_async(&mut server).await;
            assert_eq!(taken, Ok(1), "a permit is free");
            let released = server.zrem(key, &owner).await;
            assert_eq!(released, Ok(1), "the permit was held");
            return;
        }
        Kind::Rslock => {
            let mut locks = Vec::new();
            for key in KEYS {
                let lock = rslock.acquire_no_guard(key.as_bytes(), LEASE).await;
                locks.push(lock.expect("the lock is free"));
            }
            for lock in &locks {
                rslock.unlock(lock).await;
            }
            return;
        }
    };
    let grant = grant.expect("the lock is free");
    let released = redlock.release(&grant).await;
    released.expect("the lock can be released");
}
