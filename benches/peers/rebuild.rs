//! The time from an empty restart until the node votes again. The client is a process of its own, so that its
//! memory can be measured.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::observer::{Event, Observer};
use everlock::protocol::Vote;
use everlock::{AcquireOptions, Redlock};
use everlock_benches::runtime;
use everlock_testkit::InitialiseNew;
use everlock_testkit::{RedisCluster, RedisServer};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::Plan;
use crate::scale::memory;
use crate::table::{Figures, Row, Table};

/// This variable has the URLs of the nodes if the process is the client.
const CLIENT: &str = "EVERLOCK_BENCH_REBUILD";

/// The name of each row, its held locks, and its released names.
const LOADS: [(&str, u64, u64); 4] = [
    ("nothing held", 0, 0),
    ("10,000 held", 10_000, 0),
    ("100,000 held", 100_000, 0),
    ("10,000 held, 1,000,000 released", 10_000, 1_000_000),
];
/// The lease of the held locks. It is the recovery wait, too, so only a rebuild lets the node vote.
const LONG: Duration = Duration::from_hours(1);
const GIVE_UP_AFTER: Duration = Duration::from_mins(5);
/// The client's pause between its own locks.
const PAUSE: Duration = Duration::from_millis(10);

/// Stores the names `ARGV[2]` to `ARGV[3]` as if they had been taken with the token `ARGV[4]`. Names that begin
/// with `held` stay locked for `ARGV[5]` milliseconds.
const FILL: &str = "
    local token, lease = ARGV[4], ARGV[5]
    local value = token .. ':00c0ffee00c0ffee 0197c2f4-0000-7000-8000-000000000000'
    for number = tonumber(ARGV[2]), tonumber(ARGV[3]) do
      local name = string.format('%s:%032d', ARGV[1], number)
      redis.call('ZADD', 'everlock~tokens', token, name)
      if ARGV[1] == 'held' then redis.call('SET', name, value, 'PX', lease) end
    end
    return 'filled'";
const FILL_AT_ONCE: usize = 10_000;

pub(crate) fn run(_: Plan) -> Vec<Table> {
    let measure = |(load, held, released)| {
        let nodes = RedisCluster::start(3);
        let initialising = Redlock::builder().node_urls(nodes.urls()).initialise_new(Some(LONG));
        runtime(1)
            .block_on(async { drop(initialising.connect().await.expect("the nodes are new")) });
        let token = SystemClock.wall().as_micros().to_string();
        // The first node is the one that restarts.
        for peer in &nodes.servers()[1..] {
            fill(peer, "held", held, &token);
            fill(peer, "released", released, &token);
        }
        let mut row = Row::of(load, "everlock");
        row.add(restart(&nodes));
        let count = "return #redis.call('KEYS', 'held:*')";
        assert_eq!(nodes[0].command(&["EVAL", count, "0"]), held.to_string(), "copied locks");
        row
    };
    vec![Table {
        title: "A node restarts empty",
        about: "One of three nodes is killed and starts without data. One client rebuilds it, and \
                takes a free lock every 10 ms meanwhile. The time begins with the kill. There is \
                one round.",
        rows: LOADS.map(measure).into(),
    }]
}

fn fill(server: &RedisServer, kind: &str, names: u64, token: &str) {
    let lease = LONG.as_millis().to_string();
    for first in (1..=names).step_by(FILL_AT_ONCE) {
        let last = names.min(first + FILL_AT_ONCE as u64 - 1);
        let [first, last] = [first, last].map(|number| number.to_string());
        assert_eq!(
            server.command(&["EVAL", FILL, "0", kind, &first, &last, token, &lease]),
            "filled"
        );
    }
}

fn restart(nodes: &RedisCluster) -> Figures {
    let mut command = Command::new(std::env::current_exe().expect("this program has a path"));
    command.env(CLIENT, nodes.urls().join(" ")).stdout(Stdio::piped());
    let mut client = command.spawn().expect("the client starts");
    let mut lines = BufReader::new(client.stdout.take().expect("it is piped")).lines();
    let mut number = || -> f64 {
        let line = lines.next().and_then(Result::ok);
        line.and_then(|line| line.parse().ok()).expect("the client prints a number")
    };
    let before = number();
    let started = Instant::now();
    nodes.restart(0);
    let peak = number();
    let figures = vec![
        ("votes after, s", started.elapsed().as_secs_f64()),
        ("client's peak memory, MiB", peak),
        ("more than before, MiB", peak - before),
        ("slowest lock, ms", number()),
    ];
    assert!(client.wait().expect("the client ends").success());
    figures
}

/// Runs the client if this process was started as one. Returns whether it was.
pub(crate) fn work_if_asked() -> bool {
    std::env::var(CLIENT).map(|urls| runtime(1).block_on(work(&urls))).is_ok()
}

#[derive(Default)]
struct Rebuilt(Notify);

impl Observer for Rebuilt {
    fn event(&self, event: &Event<'_>) {
        match event {
            Event::Rebuilt { .. } => self.0.notify_one(),
            Event::RebuildFailed { fault, .. } => eprintln!("a rebuild failed: {fault}"),
            _ => {}
        }
    }
}

/// Prints its memory when it is ready, and its peak memory and its slowest lock when the first node votes again.
async fn work(urls: &str) {
    let rebuilt = Arc::new(Rebuilt::default());
    let builder = Redlock::builder().node_urls(urls.split(' ')).observer(rebuilt.clone());
    let redlock = builder.connect().await.expect("the nodes can be opened");
    let cycle = async || {
        let started = Instant::now();
        // The last client may have ended while it held its lock.
        let name = format!("own:{}", std::process::id());
        let grant = redlock.acquire(name, AcquireOptions::new()).await.expect("the key is free");
        redlock.release(&grant).await.expect("it is held");
        started.elapsed()
    };
    let mebibytes = |field| memory(field) as f64 / f64::from(1 << 20);
    let mut slowest = Duration::ZERO;
    cycle().await;
    println!("{}", mebibytes("VmRSS:"));
    let load = async {
        loop {
            slowest = slowest.max(cycle().await);
            sleep(PAUSE).await;
        }
    };
    let votes = async {
        rebuilt.0.notified().await;
        while redlock.readiness().await.nodes[0].1 != Vote::Pong {
            sleep(PAUSE).await;
        }
    };
    tokio::select! {
        () = load => {}
        votes = timeout(GIVE_UP_AFTER, votes) => votes.expect("the node votes again"),
    }
    println!("{}\n{}", mebibytes("VmHWM:"), slowest.as_secs_f64() * 1_000.0);
}
