//! Runs the conformance suite of all nodes on the Redis node, with a real server.

use everlock::testing::MarkerCommand;
use everlock_testkit::nodes::conformance::{Subject, extend, open, redis_node, release, submit};

use super::batches::submit_together;
use crate::support::prelude::*;

struct Redis {
    node: Arc<dyn Node>,
    server: RedisServer,
    /// The server's time in microseconds. Only a rule changes it, so no lease ends because the machine is busy.
    now: AtomicU64,
}

impl Redis {
    fn change_clock(&self, change: impl FnOnce(WallTime) -> WallTime) {
        let now = change(WallTime::from_micros(self.now.load(Ordering::SeqCst))).as_micros();
        self.now.store(now, Ordering::SeqCst);
        self.server.stop_clock_at(now);
    }

    /// Initialises the node, and returns its token clock.
    async fn open(&self) -> u64 {
        open(&*self.node, MINUTE, false).await;
        let state = self.node.mark(MarkerCommand::Read).await.unwrap();
        state.time.as_micros()
    }

    async fn vote(&self, command: Op) -> Vote {
        submit(&*self.node, command).await.vote
    }

    /// Sends commands in one write, and returns the votes.
    async fn votes(&self, commands: &[Op]) -> Vec<Vote> {
        let replies = submit_together(&*self.node, commands).await;
        replies.into_iter().map(|reply| reply.vote).collect()
    }
}

impl Subject for Redis {
    fn node(&self) -> Arc<dyn Node> {
        Arc::clone(&self.node)
    }

    fn restart(&self) {
        self.server.restart();
    }

    fn forget(&self) {
        self.server.command(&["FLUSHALL"]);
    }

    fn pass(&self, time: Duration) {
        self.change_clock(|now| now.plus(time));
    }

    fn step_back(&self, by: Duration) {
        self.change_clock(|now| now.minus(by));
    }
}

fn redis(durable: bool) -> Redis {
    let mut builder = RedisServer::builder().durable().with_clock();
    if !durable {
        // The server keeps its data when it is killed, but clients must not rely on that. With `everysec`,
        // a write can wait for the disk.
        builder = builder.config("appendfsync", "no");
    }
    let server = builder.start();
    let now = SystemClock.wall().as_micros();
    server.stop_clock_at(now);
    Redis {
        node: redis_node(&(server.url() + server.trust())).unwrap(),
        server,
        now: AtomicU64::new(now),
    }
}

everlock_testkit::node_conformance!(redis);

/// A release by the owner `a`.
fn released_by_a(name: &str, number: u64) -> Op {
    let owner = OwnerId::new("a").unwrap();
    release(Resource::new(name).unwrap(), owner, number, true)
}

/// A server without memory for new keys must go on extending and releasing locks.
#[tokio::test]
async fn a_full_server_extends_and_releases_locks() {
    let subject = redis(false);
    let now = subject.open().await;
    let vote = subject.vote(acquire_command("r", "a", now)).await;
    assert_eq!(vote, Vote::Granted);
    let server = &subject.server;
    server.command(&["SET", "filler~", &"x".repeat(2 << 20)]);
    server.command(&["CONFIG", "SET", "maxmemory", "1mb"]);
    for _ in 0..3 {
        subject.pass(9 * SECOND);
        subject.node.mark(MarkerCommand::Raise).await.unwrap();
        let vote = subject.vote(acquire_command("another", "a", now)).await;
        assert!(matches!(vote, Vote::Failed(_)), "{vote:?}");
        let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("a").unwrap());
        let extension = extend(name, owner, now + 1, NewLease::AtLeast(MINUTE));
        let vote = subject.vote(extension).await;
        assert!(matches!(vote, Vote::Extended { .. }), "{vote:?}");
    }
    let vote = subject.vote(released_by_a("r", now + 1)).await;
    assert_eq!(vote, Vote::Released { since: Some(now) });
}

#[tokio::test]
async fn a_forbidden_release_does_not_stop_others() {
    let subject = redis(false);
    let now = subject.open().await;
    let vote = subject.vote(acquire_command("ours:1", "a", now)).await;
    assert_eq!(vote, Vote::Granted);
    let restrict = "ACL SETUSER default resetkeys ~everlock* ~ours:*";
    let restrict: Vec<_> = restrict.split(' ').collect();
    subject.server.command(&restrict);
    let commands = [released_by_a("theirs", now), released_by_a("ours:1", now)];
    let votes = subject.votes(&commands).await;
    assert!(matches!(votes[0], Vote::Failed(_)), "{votes:?}");
    assert_eq!(votes[1], Vote::Released { since: Some(now) });
}
