//! Hazard: the error of a node is taken for a lock that is held, or free.
//!
//! Most tests cause the errors on real servers.

use std::io::Write as _;
use std::net::TcpStream;

use everlock::testing::read_answer;
use everlock_testkit::nodes::conformance::{extend, release};

use crate::support::prelude::*;

/// The kind of fault that each reply must cause. Redis 6 wraps the error of a command in a script.
const REPLIES: &str = "\
NoPermission -ERR The user executing the script can't run this command or subcommand
Loading -LOADING Redis is loading the dataset in memory
Unexpected -BUSY Redis is busy running a script.
ReadOnly -READONLY You can't write against a read only replica.
ReadOnly -MASTERDOWN Link with MASTER is down
WritesDisabled -MISCONF Redis is configured to save RDB snapshots
WritesDisabled -NOREPLICAS Not enough good replicas to write.
OutOfMemory -OOM command not allowed when used memory > 'maxmemory'.
NotAuthenticated -NOAUTH Authentication required.
NotAuthenticated -WRONGPASS invalid username-password pair
NoPermission -NOPERM this user has no permissions
Redirected -CLUSTERDOWN The cluster is down
Redirected -MOVED 3999 127.0.0.1:6381
Unexpected -ERR unknown command 'EVALSHA'
OutOfMemory -ERR Error running script (call to f_00): @user_script:12: -OOM command not allowed
Unexpected +OK
Unexpected $-1";

#[test]
fn each_error_reply_causes_a_fault_of_its_kind() {
    let (name, owner) = (Resource::new("r").unwrap(), OwnerId::new("u").unwrap());
    let commands = [
        acquire_command("r", "u", 1),
        extend(name.clone(), owner.clone(), 1, NewLease::AtLeast(SECOND)),
        release(name, owner, 1, true),
    ];
    for (kind, reply) in REPLIES.lines().filter_map(|line| line.split_once(' ')) {
        // The reply is between the time and the marker.
        let answer = format!("*3\r\n*2\r\n$1\r\n1\r\n$1\r\n1\r\n{reply}\r\n$-1\r\n");
        for command in &commands {
            let vote = read_answer(command, answer.as_bytes(), "run", WallTime::default()).vote;
            let Vote::Failed(fault) = vote else {
                panic!("{reply} to {}: {vote:?}", command.name());
            };
            assert_eq!(format!("{:?}", fault.kind), kind, "{reply}");
        }
    }
}

/// With one of three nodes in this state, requests succeed. With two, all operations fail, and the report has
/// the kind of the fault.
async fn a_fault_of(kind: FaultKind, worsen: impl AsyncFn(&RedisServer), cure: fn(&RedisServer)) {
    let (cluster, client) = real(3).await;
    let held = client.acquire("held", once()).await.unwrap();
    held_everywhere(&cluster, &held).await;
    worsen(&cluster[0]).await;
    for round in 0..3 {
        full_turn(&client, &format!("r{round}")).await;
    }
    worsen(&cluster[1]).await;
    let started = Instant::now();
    let acquired = client.acquire("another", once()).await;
    let extended = client.extend(&held, SECOND).await;
    assert!(started.elapsed() < SECOND, "{:?}", started.elapsed());
    // Retries end with the same fault, and not because the lock is held.
    let retries = once().retries(3).delay(SECOND / 10);
    for error in [
        acquired.unwrap_err(),
        extended.unwrap_err(),
        client.release(&held).await.unwrap_err(),
        client.acquire("another", retries).await.unwrap_err(),
    ] {
        assert_eq!(faults(&error).map(|fault| fault.kind), [kind; 2], "{error}");
    }
    cluster.servers()[..2].iter().for_each(cure);
    let votes = all_vote(&client, BACK).await;
    assert!(votes, "{:?}", client.readiness().await);
    nothing_left(&cluster).await;
    full_turn(&client, "another").await;
    nothing_left(&cluster).await;
}

/// Executes a command whose words are separated by commas. It must succeed.
#[track_caller]
fn must(server: &RedisServer, command: &str) {
    let words: Vec<_> = command.split(',').collect();
    assert_eq!(server.command(&words), "OK", "{command}");
}

#[tokio::test]
async fn a_node_that_cannot_save_is_reported_as_misconfigured() {
    let worsen = async |server: &RedisServer| {
        // Redis can't replace a directory with the dump.
        std::fs::create_dir(server.dir().join("dump.rdb")).unwrap();
        must(server, "CONFIG,SET,save,3600 1000");
        must(server, "CONFIG,SET,stop-writes-on-bgsave-error,yes");
        server.command(&["BGSAVE"]);
        let failed = async || {
            let info = server.command(&["INFO", "persistence"]);
            info.contains("rdb_last_bgsave_status:err")
        };
        assert!(eventually(5 * SECOND, failed).await);
    };
    let cure = |server: &RedisServer| must(server, "CONFIG,SET,stop-writes-on-bgsave-error,no");
    a_fault_of(FaultKind::WritesDisabled, worsen, cure).await;
}

#[tokio::test]
async fn a_changed_password_is_reported_as_not_authenticated() {
    let worsen = async |server: &RedisServer| {
        must(server, "CONFIG,SET,requirepass,changed");
        // Only new connections need the password.
        server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        // The client notices a closed connection when it uses it, at the latest for a heartbeat.
        sleep(2 * SECOND).await;
    };
    let cure = |server: &RedisServer| must(server, "CONFIG,SET,requirepass,");
    a_fault_of(FaultKind::NotAuthenticated, worsen, cure).await;
}

#[tokio::test]
async fn a_user_without_write_access_is_reported_as_no_permission() {
    let worsen = async |server: &RedisServer| must(server, "ACL,SETUSER,default,-set,-evalsha");
    let cure = |server: &RedisServer| must(server, "ACL,SETUSER,default,+set,+evalsha");
    a_fault_of(FaultKind::NoPermission, worsen, cure).await;
}

#[tokio::test]
async fn a_busy_node_is_reported_with_its_error() {
    // All versions of Redis accept this name of the setting; Redis 6 has no other.
    let cluster = RedisCluster::start_with(3, |_, server| server.config("lua-time-limit", "1"));
    let client = client(&cluster, MAX_LEASE).await;
    let mut connections = Vec::new();
    for server in &cluster.servers()[..2] {
        let mut connection = TcpStream::connect(server.addr()).unwrap();
        let endless = b"EVAL 'while true do end' 0\r\n";
        connection.write_all(endless).unwrap();
        connections.push(connection);
        let is_busy = async || server.command(&["PING"]).starts_with("-BUSY");
        assert!(eventually(2 * SECOND, is_busy).await);
    }
    let error = client.acquire("r", once()).await.unwrap_err();
    for fault in faults(&error) {
        assert_eq!(fault.kind, FaultKind::Unexpected);
        assert!(fault.detail.contains("BUSY"), "{fault}");
    }
    for server in &cluster.servers()[..2] {
        server.command(&["SCRIPT", "KILL"]);
    }
    assert!(all_vote(&client, BACK).await);
    full_turn(&client, "r").await;
    nothing_left(&cluster).await;
}

#[tokio::test]
async fn missing_scripts_are_loaded_within_the_call() {
    let (cluster, client) = real(5).await;
    let forget = || {
        for server in cluster.servers() {
            must(server, "SCRIPT,FLUSH");
        }
    };
    forget();
    let grant = client.acquire("r", once()).await.unwrap();
    assert_eq!(grant.attempts(), 1);
    held_everywhere(&cluster, &grant).await;
    forget();
    client.extend(&grant, SECOND).await.unwrap();
    forget();
    assert!(client.readiness().await.is_ready());
    forget();
    client.release(&grant).await.unwrap();
    nothing_left(&cluster).await;
}
