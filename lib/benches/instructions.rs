//! Counts the CPU instructions of frequent operations with valgrind. These counts hardly depend on the
//! load of the machine, unless it is so busy that the client's timers fire much more often during a run.
//!
//!     cargo bench -p everlock --features test-util --bench instructions
//!
//! Each case runs twice under callgrind, with different numbers of operations. The difference is the cost
//! of the additional operations. The benchmark fails if an operation needs 10 % more instructions than
//! the expected number below.
//!
//! The numbers are those of a release build, and depend on the compiler and the Redis version. With another Redis
//! version, the results of the servers are printed but not checked.

#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "the results are printed, and missing programs are errors"
)]

use std::hint::black_box;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use everlock::clock::{Clock, Moment, WallTime};
use everlock::protocol::{ClusterInfo, Vote};
use everlock::testing::prelude::*;
use everlock::testing::{
    Baseline, Counts, Drift, MarkerCommand, NodeClock, NodeState, Reply, RoundId, Terms, VoteCount,
};
use everlock::{AcquireOptions, FencingToken, LockRef, OwnerId, Redlock, RedlockBuilder, Resource};
use everlock_testkit::{RedisCluster, RedisServer, TempDir};

/// The benchmark fails if an operation needs this many percent more instructions than expected.
const TOLERANCE: i64 = 10;
/// How often a count above that is measured.
const TRIES: usize = 4;
/// The steps of `connect` have fixed timeouts, which valgrind may exceed on a busy machine. Then the run is repeated.
const NOT_CONNECTED: &str = "the client can't connect";
/// The Redis version of the expected numbers.
const REDIS: &str = "v=7.0.";

/// An operation, the two numbers of operations to run, and the expected instructions per operation.
struct Case {
    name: &'static str,
    runs: [u64; 2],
    cost: i64,
    of: Of,
}

/// The process whose instructions are counted.
enum Of {
    /// This program. The function runs this many operations.
    This(fn(u64)),
    /// A Redis server, while a client acquires this many locks at once.
    Node(u64),
    /// A Redis server, while several tasks pass one lock on.
    Passing,
    /// A Redis server, while a client releases each lock by its name, as a proxy does.
    Named,
    /// A Redis server, while a client renews a lock by its step, or one of so many permits.
    Renewed(Option<u32>),
}

/// Long enough for servers under valgrind on a busy machine.
const LEASE: Duration = Duration::from_secs(99);

fn cases() -> Vec<Case> {
    let case = |name, runs, cost, of| Case { name, runs, cost, of };
    vec![
        case("attempt won by 3 of 5", [1_000, 11_000], 1_373, Of::This(attempts)),
        case("release settled by 3 of 5", [1_000, 11_000], 84, Of::This(settled)),
        case("a node's rules, a lock and its release", [1_000, 11_000], 1_500, Of::This(rules)),
        case("client and five nodes in memory, a cycle", [200, 1_200], 44_500, Of::This(memory)),
        case("client over one server, a guard", [500, 2_500], 75_500, Of::This(released_guards)),
        case(
            "client over one server, a dropped guard",
            [500, 2_500],
            60_200,
            Of::This(dropped_guards),
        ),
        case("client over five servers, a cycle", [200, 700], 185_000, Of::This(one_client)),
        case(
            "client over five servers, one of 16 cycles at once",
            [640, 2_240],
            // Each lock has its own plain commands. This costs the client more than one script call for
            // many locks, and the nodes less.
            78_400,
            Of::This(many),
        ),
        case("a server, a cycle", [200, 700], 65_619, Of::Node(1)),
        case("a server, one of 16 cycles at once", [960, 2_560], 41_500, Of::Node(16)),
        case("a server, a lock that is passed on", [200, 1_200], 60_504, Of::Passing),
        case("a server, a lock that is released by its name", [200, 700], 73_068, Of::Named),
        // With the tolerance, these two may take 90,000 and 200,000.
        case("a server, a renewal", [200, 700], 81_000, Of::Renewed(None)),
        case("a server, the renewal of a permit", [200, 700], 180_000, Of::Renewed(Some(3))),
    ]
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words.as_slice() {
        [_, "do", index, times] => {
            let case = &cases()[index.parse::<usize>().unwrap()];
            let times = times.parse().unwrap();
            match case.of {
                Of::This(run) => run(times),
                Of::Node(width) => ask_one_node(async |it| cycles(it, times, width, width).await),
                Of::Passing => ask_one_node(async |it| cycles(it, times, 4, 1).await),
                Of::Renewed(permits) => ask_one_node(async |it| renewals(it, times, permits).await),
                Of::Named => ask_one_node(async |it| cycles_by_name(it, times).await),
            }
            ExitCode::SUCCESS
        }
        _ => count_all(),
    }
}

fn count_all() -> ExitCode {
    if Command::new("valgrind").arg("--version").output().is_err() {
        println!("skipped: valgrind is not installed");
        return ExitCode::SUCCESS;
    }
    let version = Command::new("redis-server").arg("--version").output();
    let version = String::from_utf8(version.unwrap().stdout).unwrap();
    let mut outcome = ExitCode::SUCCESS;
    for (index, case) in cases().iter().enumerate() {
        let [first, second] = case.runs.map(i64::try_from).map(Result::unwrap);
        let measure = || {
            let [few, many] = case.runs.map(|times| count(index, case, times));
            let cost = (many - few) / (second - first);
            (cost, (cost - case.cost) * 100 / case.cost)
        };
        // Responses that arrive at other times need more writes. So a high count is repeated.
        let mut measured = measure();
        for _ in 1..TRIES {
            if measured.1 > TOLERANCE {
                measured = measured.min(measure());
            }
        }
        let (cost, percent) = measured;
        let checked = matches!(case.of, Of::This(_)) || version.contains(REDIS);
        let verdict = match percent {
            _ if !checked => "not checked: another Redis version",
            _ if percent > TOLERANCE => {
                outcome = ExitCode::FAILURE;
                "TOO MANY: reduce them, or update the expected number"
            }
            _ if percent < -TOLERANCE => "fewer than expected: update the expected number",
            _ => "ok",
        };
        println!("{:52} {cost:>9} ({percent:+} %) {verdict}", case.name);
    }
    outcome
}

/// Counts the instructions of a run with this many operations.
fn count(index: usize, case: &Case, times: u64) -> i64 {
    let dir = TempDir::new("instructions");
    let log = dir.path().join("callgrind.log");
    let valgrind = [
        "valgrind",
        "--tool=callgrind",
        "--callgrind-out-file=/dev/null",
        &format!("--log-file={}", log.display()),
    ];
    let this = std::env::current_exe().unwrap();
    let mut command = match case.of {
        Of::This(_) => {
            let mut command = Command::new(valgrind[0]);
            command.args(&valgrind[1..]).arg(this);
            command
        }
        Of::Node(_) | Of::Passing | Of::Named | Of::Renewed(_) => {
            let server = dir.path().join("redis-server");
            write_wrapper(&server, &valgrind);
            let mut command = Command::new(this);
            command.env("TESTKIT_REDIS_SERVER", server);
            command
        }
    };
    command.args(["do", &index.to_string(), &times.to_string()]);
    // A second connection in the same run would be counted.
    let mut output = command.output().unwrap();
    for _ in 1..TRIES {
        if String::from_utf8_lossy(&output.stderr).contains(NOT_CONNECTED) {
            output = command.output().unwrap();
        }
    }
    let (status, errors) = (output.status, String::from_utf8_lossy(&output.stderr));
    let log = std::fs::read_to_string(&log).unwrap_or_default();
    assert!(status.success(), "{}: {status}\n{errors}\n{log}", case.name);
    let collected = log.rsplit_once("Collected : ").map(|(_, rest)| rest);
    let number = collected.and_then(|rest| rest.split_whitespace().next());
    number
        .and_then(|number| number.parse().ok())
        .unwrap_or_else(|| panic!("{}: no result of callgrind\n{log}", case.name))
}

/// Writes a `redis-server` command that runs under valgrind, except with `--version`.
fn write_wrapper(path: &Path, valgrind: &[&str]) {
    let text = format!(
        "#!/bin/sh\n\
         [ \"$1\" = --version ] && exec redis-server --version\n\
         exec {} redis-server \"$@\"\n",
        valgrind.join(" ")
    );
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

fn attempts(times: u64) {
    let started = Moment::from_origin(Duration::from_secs(1));
    for _ in 0..times {
        let mut attempt = VoteCount::new(Terms {
            nodes: 5,
            lease: LEASE,
            started,
            token: FencingToken::new(7),
            drift: Drift::default(),
            max_lease: Duration::from_mins(5),
            new_ticket: false,
        });
        let (time, width) = (WallTime::from_micros(7), 300);
        let baseline = Some(Baseline { offset: 0, width, at: time });
        let reply = Reply::at(NodeClock { time, baseline }, Vote::Granted);
        let mut result = None;
        for node in 0..3 {
            result = attempt.reply(node, black_box(reply.clone()), started);
        }
        assert!(matches!(black_box(result), Some(Ok(_))));
    }
}

fn settled(times: u64) {
    let votes = [
        Some(Vote::Released { since: None }),
        None,
        Some(Vote::Released { since: None }),
        None,
        Some(Vote::Released { since: None }),
    ];
    for _ in 0..times {
        black_box(Counts::of(black_box(&votes).iter().map(Option::as_ref)).release());
    }
}

fn rules(times: u64) {
    let now = WallTime::from_micros(1_800_000_000_000_000);
    let mut node = NodeState::default();
    let cluster =
        ClusterInfo { id: "cluster".to_owned(), nodes: 5, max_lease: Duration::from_mins(5) };
    let nonce = "nonce".to_owned();
    let prepare = MarkerCommand::Prepare { cluster, nonce: nonce.clone(), over: None };
    node.mark(now, "run", prepare);
    node.mark(now, "run", MarkerCommand::Activate { nonce });
    let resource = Resource::new("invoices").unwrap();
    let owner = OwnerId::new("owner").unwrap();
    for time in 1..=times {
        let number = now.as_micros() + time;
        let acquire = everlock::testing::Op::Acquire {
            lock: resource.clone(),
            owner: owner.clone(),
            lease: LEASE,
            round_id: RoundId::new(number, time),
            token: FencingToken::new(number),
            mode: everlock::testing::AcquireMode::Plain,
            min_hold: Duration::ZERO,
            turn: None,
        };
        assert_eq!(node.apply(now, "run", &acquire).vote, Vote::Granted);
        let release = everlock::testing::Op::Release {
            lock: resource.clone(),
            owner: owner.clone(),
            up_to: number,
            tombstone: true,
            publish: true,
        };
        black_box(node.apply(now, "run", &release));
    }
}

/// A clock that uses the standard library. The library's own clock reads one that valgrind does not
/// support.
#[derive(Debug)]
struct StdClock(Instant);

impl StdClock {
    #[allow(clippy::disallowed_methods, reason = "it replaces the clock of the system")]
    fn starting_now() -> Self {
        Self(Instant::now())
    }
}

impl Clock for StdClock {
    fn now(&self) -> Moment {
        Moment::from_origin(Duration::from_secs(1) + self.0.elapsed())
    }

    #[allow(clippy::disallowed_methods, reason = "it replaces the clock of the system")]
    fn wall(&self) -> WallTime {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        WallTime::from_micros(since.as_micros().try_into().unwrap())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn memory(times: u64) {
    let redlock = Redlock::builder()
        .memory_nodes(5)
        .clock(Arc::new(StdClock::starting_now()))
        .connect()
        .await
        .unwrap();
    cycles(&redlock, times, 1, 1).await;
}

#[tokio::main(flavor = "current_thread")]
async fn one_client(times: u64) {
    let nodes = RedisCluster::start(5);
    cycles(&over(nodes.urls()).await, times, 1, 1).await;
}

fn released_guards(times: u64) {
    guards(times, false);
}

fn dropped_guards(times: u64) {
    guards(times, true);
}

/// The client has no thread of its own, since valgrind runs only one thread at a time.
#[tokio::main(flavor = "current_thread")]
async fn guards(times: u64, are_dropped: bool) {
    let node = RedisServer::start();
    let redlock = builder([node.url()]).in_current_runtime().connect().await.expect(NOT_CONNECTED);
    for _ in 0..times {
        let guard = redlock.mutex("invoices").lease(LEASE).lock().await.unwrap();
        if !are_dropped {
            guard.release().await.unwrap();
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn many(times: u64) {
    let nodes = RedisCluster::start(5);
    cycles(&over(nodes.urls()).await, times, 16, 16).await;
}

/// Shuts the server down at the end, so that callgrind writes its result.
#[tokio::main(flavor = "current_thread")]
async fn ask_one_node(ask: impl AsyncFnOnce(&Redlock)) {
    let node = RedisServer::builder().config("hz", "1").start();
    ask(&over([node.url()]).await).await;
    let _ = node.try_command(&[b"SHUTDOWN", b"NOSAVE"]);
    while node.try_command(&[b"PING"]).is_ok() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn over(urls: impl IntoIterator<Item = String>) -> Redlock {
    builder(urls).connect().await.expect(NOT_CONNECTED)
}

/// The timeout is long because valgrind makes programs about fifty times slower.
fn builder(urls: impl IntoIterator<Item = String>) -> RedlockBuilder {
    Redlock::builder()
        .node_urls(urls)
        .clock(Arc::new(StdClock::starting_now()))
        .node_timeout(Duration::from_secs(30))
        .initialise_with(everlock::cluster::InitOptions::new().new_servers(true))
}

/// Acquires and releases `times` locks with `width` tasks, which use `locks` different names.
async fn cycles(redlock: &Redlock, times: u64, width: u64, locks: u64) {
    let options = AcquireOptions::new().lease(LEASE).retries(100);
    let options = options.delay(Duration::from_mins(1));
    let tasks: Vec<_> = (0..width)
        .map(|task| {
            let (redlock, options) = (redlock.clone(), options.clone());
            tokio::spawn(async move {
                let resource = format!("invoices:{}", task % locks);
                for _ in 0..times / width {
                    let grant = redlock.acquire(resource.as_str(), options.clone());
                    let grant = grant.await.unwrap();
                    redlock.release(&grant).await.unwrap();
                }
            })
        })
        .collect();
    for task in tasks {
        task.await.unwrap();
    }
}

async fn cycles_by_name(redlock: &Redlock, times: u64) {
    let resource = Resource::new("invoices:0").unwrap();
    for time in 0..times {
        let owner = OwnerId::new(format!("0197c2f4-5b4e-7c3a-9d52-{time:012}")).unwrap();
        let options = AcquireOptions::new().lease(LEASE).owner(owner.clone());
        drop(redlock.acquire(resource.clone(), options).await.unwrap());
        redlock.release((&resource, &owner)).await.unwrap();
    }
}

async fn renewals(redlock: &Redlock, times: u64, permits: Option<u32>) {
    let resource = Resource::new("invoices:0").unwrap();
    let options =
        permits.into_iter().fold(AcquireOptions::new().lease(LEASE), AcquireOptions::permits);
    let grant = redlock.acquire(resource.clone(), options).await.unwrap();
    let held =
        permits.into_iter().fold(LockRef::from((&resource, grant.owner())), LockRef::permits);
    let mut step = grant.step();
    for _ in 0..times {
        step = redlock.extend(held.clone().after(&step), LEASE).await.unwrap().step().clone();
    }
}
