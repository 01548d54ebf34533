//! The memory for a waiter, and that of a node for a released name.
//!
//! The waiters are in a new process, because an old one would reuse memory that it has freed.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use everlock::{AcquireOptions, Redlock};
use everlock_benches::{
    Connection, Server, commands, connect_patiently, cpu_nanos, memory_of, nothing_left, runtime,
};
use everlock_testkit::RedisCluster;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Plan;
use crate::table::{Row, Table};

/// This variable has the URLs of the nodes if the process is the one with the waiters.
const CLIENT: &str = "EVERLOCK_BENCH_WAITERS";
const KEY: &str = "bench:one";
const LONG: Duration = Duration::from_mins(4);
const WAITING_TASKS: usize = 10_000;
const WAITING_REQUESTS: usize = 2_000;
/// The time in which all waiters begin to wait, and for which they are watched afterwards.
const WATCHED: Duration = Duration::from_secs(3);
const TASKS: usize = 50;
const NAMES: usize = 100_000;

pub(crate) fn run(_: Plan) -> Vec<Table> {
    let runtime = runtime(1);
    vec![
        Table {
            title: "Many waiters",
            about: "All wait for one lock, with the default retry delay. Each request to the proxy \
                    has its own HTTP/1.1 connection. Memory is the growth of the resident set, and \
                    commands are counted on all five nodes together. There is one round.",
            rows: runtime.block_on(waiters()),
        },
        Table {
            title: "Released names",
            about: "A node keeps the token of a name for an hour after its release. This is the \
                    growth of its `used_memory` for names such as `order:12345`, with the default \
                    prefix. There is one round.",
            rows: vec![runtime.block_on(released_names())],
        },
    ]
}

async fn waiters() -> Vec<Row> {
    let nodes = RedisCluster::start(5);
    let redlock = connect_patiently(nodes.urls()).await;
    let grant = redlock.acquire(KEY, AcquireOptions::new().lease(LONG)).await;
    let grant = grant.expect("the key is free");
    let rows = vec![in_library(&nodes).await, in_proxy(&nodes).await];
    redlock.release(&grant).await.expect("it is held");
    nothing_left(&nodes).await;
    rows
}

async fn in_library(nodes: &RedisCluster) -> Row {
    let mut command = Command::new(std::env::current_exe().expect("this program has a path"));
    command.env(CLIENT, nodes.urls().join(" ")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = command.spawn().expect("the client starts");
    let mut output = BufReader::new(client.stdout.take().expect("it is piped")).lines();
    output.next().expect("the client connects").expect("it prints a line");
    let mut input = client.stdin.take().expect("it is piped");
    let begin = async { writeln!(input).expect("the client reads") };
    let mut row = Row::of("10,000 tasks", "library");
    watch(&mut row, nodes, client.id(), WAITING_TASKS, begin).await;
    drop(input);
    assert!(client.wait().expect("the client ends").success());
    row
}

async fn in_proxy(nodes: &RedisCluster) -> Row {
    let proxy = Server::everlock(nodes, &["--node-timeout", "5s"], &[]).await;
    // The first request loads code that later ones don't.
    let once = json!({"key": KEY, "wait": 50, "softFail": true}).to_string();
    let response = Connection::open(proxy.addr).await.post("/lock/acquire", &once).await;
    assert_eq!(response["acquired"], false, "{response}");
    let mut waiting = JoinSet::new();
    let begin = async {
        for _ in 0..WAITING_REQUESTS {
            let mut connection = Connection::open(proxy.addr).await;
            let request = json!({"key": KEY, "wait": LONG.as_millis()}).to_string();
            waiting.spawn(async move { connection.try_post("/lock/acquire", &request).await });
        }
    };
    let mut row = Row::of("2,000 requests", "proxy");
    watch(&mut row, nodes, proxy.pid(), WAITING_REQUESTS, begin).await;
    let ended = waiting.try_join_next();
    assert!(ended.is_none(), "a request does not wait: {ended:?}");
    row
}

/// Measures a process in which `begin` starts this many waiters.
async fn watch(
    row: &mut Row,
    nodes: &RedisCluster,
    pid: u32,
    waiters: usize,
    begin: impl Future<Output = ()>,
) {
    let process = pid.to_string();
    let memory = memory_of(&process, "VmRSS:");
    begin.await;
    sleep(WATCHED).await;
    let (cpu, sent) = (cpu_nanos(&process), commands(nodes));
    sleep(WATCHED).await;
    let grown = memory_of(&process, "VmRSS:").saturating_sub(memory);
    row.add(vec![
        ("memory per waiter, KiB", grown as f64 / 1_024.0 / waiters as f64),
        ("commands/s", (commands(nodes) - sent) as f64 / WATCHED.as_secs_f64()),
        ("CPU, % of a core", (cpu_nanos(&process) - cpu) as f64 / WATCHED.as_nanos() as f64 * 1e2),
    ]);
}

/// Runs the waiters if this process was started for them. Returns whether it was.
pub(crate) fn wait_if_asked() -> bool {
    std::env::var(CLIENT).map(|urls| runtime(1).block_on(wait(&urls))).is_ok()
}

/// Prints a line when it is ready, starts the waiters after a line of input, and ends with the input.
async fn wait(urls: &str) {
    let read_line = || tokio::task::spawn_blocking(|| std::io::stdin().lines().next());
    let redlock = connect_patiently(urls.split(' ').map(str::to_owned).collect()).await;
    let once = redlock.acquire(KEY, AcquireOptions::new().wait(Duration::from_millis(50))).await;
    assert!(once.is_err(), "the key is held");
    println!();
    read_line().await.expect("the input can be read");
    let mut waiting = JoinSet::new();
    for task in 0..WAITING_TASKS {
        // The others find the first one waiting. Otherwise all would send their attempts at once.
        if task == 1 {
            sleep(WATCHED / 6).await;
        }
        let redlock = redlock.clone();
        let options = AcquireOptions::new().wait(LONG);
        waiting.spawn(async move { redlock.acquire(KEY, options).await.map(drop) });
    }
    read_line().await.expect("the input can be read");
    let ended = waiting.try_join_next();
    assert!(ended.is_none(), "a task does not wait: {ended:?}");
}

async fn released_names() -> Row {
    // A single node gets every request.
    let nodes = RedisCluster::start(1);
    let redlock = connect_patiently(nodes.urls()).await;
    let used = || nodes[0].info("used_memory").and_then(|bytes| bytes.parse::<f64>().ok());
    lock_each(&redlock, "first", TASKS).await;
    let before = used().expect("the server reports its memory");
    lock_each(&redlock, "order", NAMES).await;
    nothing_left(&nodes).await;
    let grown = used().expect("the server reports its memory") - before;
    let mut row = Row::of("100,000 names", "everlock");
    row.add(vec![("bytes per name", grown / NAMES as f64)]);
    row
}

/// Acquires and releases this many names once.
async fn lock_each(redlock: &Redlock, prefix: &'static str, names: usize) {
    let mut running = JoinSet::new();
    for task in 0..TASKS {
        let redlock = redlock.clone();
        running.spawn(async move {
            for number in (task..names).step_by(TASKS) {
                let grant = redlock.acquire(format!("{prefix}:{number}"), AcquireOptions::new());
                let grant = grant.await.expect("the key is free");
                redlock.release(&grant).await.expect("it is held");
            }
        });
    }
    running.join_all().await;
}
