//! One primary with a replica and TLS, as managed services have it.

use std::time::Duration;

use everlock_benches::{Locker, Way, connect, runtime};
use everlock_testkit::{RedisBuilder, RedisCluster, RedisServer, TlsFiles, eventually};

use crate::table::{Table, count};
use crate::{Plan, RSLOCK_DELAY, own_keys};

pub(crate) const TITLE: &str = "A replica and TLS";

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    let (plan, files) = (plan.in_short_turns(), TlsFiles::make());
    let with_tls = |server: RedisBuilder| {
        let server = server.tls(&files.certificate(), &files.key(), &files.ca());
        server.config("tls-replication", "yes").config("repl-diskless-sync-delay", "0")
    };
    let nodes = RedisCluster::start_with(1, |_, server| with_tls(server));
    let replica = with_tls(RedisServer::builder()).start();
    replica.command(&["REPLICAOF", "127.0.0.1", &nodes[0].port().to_string()]);
    let rows = runtime(1).block_on(async {
        let follows = async || replica.info("master_link_status").as_deref() == Some("up");
        assert!(eventually(Duration::from_secs(20), follows).await, "the replica follows");
        // rslock takes no certificate of an authority with a URL. The check would only cost time in the handshake.
        let urls = vec![format!("rediss://{}/#insecure", nodes[0].addr())];
        let lockers = [
            ("everlock", Locker::Everlock(connect(urls.clone()).await, Way::Handles)),
            ("rslock", Locker::rslock(urls, RSLOCK_DELAY)),
        ];
        let mut rows = Vec::new();
        for tasks in [1, 64] {
            let measure = async |it: &Locker| own_keys::measure(it, &nodes, tasks, plan.time).await;
            rows.extend(plan.compare(&nodes, &count(tasks, "task"), &lockers, measure).await);
        }
        rows
    });
    vec![Table {
        title: TITLE,
        about: "Each task acquires and releases its own key on one primary. To notice a failover, everlock reads \
                `INFO replication` with each write that has an acquire. The replica's CPU is not counted.",
        rows,
    }]
}
