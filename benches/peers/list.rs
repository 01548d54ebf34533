//! Lists many held locks.

use everlock::clock::{Clock as _, SystemClock};
use everlock_benches::{Meter, connect, runtime};
use everlock_testkit::RedisCluster;

use crate::Plan;
use crate::scale::{hold, memory};
use crate::table::{Row, Table, whole};

const HELD: [u64; 2] = [10_000, 100_000];
const MOST_ROUNDS: usize = 3;

pub(crate) fn run(plan: Plan) -> Vec<Table> {
    vec![Table {
        title: "Listing locks",
        about: "One client reads all pages of the held locks from five nodes. *SCAN and GET* \
                only reads their values from three nodes in turn. The memory is the \
                most that its process grows by meanwhile. There are three rounds.",
        rows: runtime(1).block_on(rows(plan)),
    }]
}

async fn rows(plan: Plan) -> Vec<Row> {
    let nodes = RedisCluster::start(5);
    let redlock = connect(nodes.urls()).await;
    let (mut rows, mut present) = (Vec::new(), 0);
    for wanted in HELD {
        hold(&redlock, present..wanted).await;
        assert!(redlock.drained(plan.time * 10).await, "all nodes have the locks");
        present = wanted;
        let mut row = Row::of(&format!("{} held", whole(wanted)), "everlock");
        let mut baseline = Row::of(&format!("{} held", whole(wanted)), "SCAN and GET");
        for _ in 0..plan.rounds.min(MOST_ROUNDS) {
            let (meter, started, before) =
                (Meter::start(&nodes), SystemClock.now(), memory("VmRSS:"));
            let (mut cursor, mut listed, mut most) = (None, 0, before);
            loop {
                let page = redlock.list("", cursor.as_deref()).await.expect("the nodes answer");
                listed += page.locks.len() as u64;
                most = most.max(memory("VmRSS:"));
                cursor = page.cursor;
                if cursor.is_none() {
                    break;
                }
            }
            assert_eq!(listed, wanted, "each lock is listed once");
            row.add(vec![
                ("time, ms", SystemClock.now().saturating_since(started).as_secs_f64() * 1e3),
                ("client CPU, ms", meter.own_micros() as f64 / 1e3),
                ("memory, KiB", (most - before) as f64 / 1_024.0),
            ]);
            let (meter, started, before) =
                (Meter::start(&nodes), SystemClock.now(), memory("VmRSS:"));
            for url in &nodes.urls()[..3] {
                assert_eq!(scan_and_get(url).await.expect("the node answers"), wanted);
            }
            baseline.add(vec![
                ("time, ms", SystemClock.now().saturating_since(started).as_secs_f64() * 1e3),
                ("client CPU, ms", meter.own_micros() as f64 / 1e3),
                ("memory, KiB", memory("VmRSS:").saturating_sub(before) as f64 / 1_024.0),
            ]);
        }
        rows.extend([row, baseline]);
    }
    rows
}

/// Reads the value of each lock on one node, and returns their number.
async fn scan_and_get(url: &str) -> redis::RedisResult<u64> {
    let mut node = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    let (mut cursor, mut found) = (0_u64, 0);
    loop {
        let mut scan = redis::cmd("SCAN");
        scan.arg(cursor).arg(&["MATCH", "*held:*", "COUNT", "1000"]);
        let (next, keys): (u64, Vec<String>) = scan.query_async(&mut node).await?;
        let mut read = redis::pipe();
        for key in &keys {
            read.get(key);
        }
        if !keys.is_empty() {
            found += read.query_async::<Vec<Vec<u8>>>(&mut node).await?.len() as u64;
        }
        if next == 0 {
            return Ok(found);
        }
        cursor = next;
    }
}
