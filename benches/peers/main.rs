//! Compares everlock with other lock clients. The clients take turns, and all results are checked.
//!
//! `cargo bench -p everlock-benches --bench peers [-- --rounds N] [--seconds S] [--only NAME,…] [--report FILE]`
//!
//! Prints the median of all turns, with their quartiles or, for fewer than 20 turns, the lowest and the highest.
//! `--report` writes the ratios into a Markdown file between two marks, and the tables and charts next to it. The numbers
//! depend on the machine, so compare only numbers within a table.

#![allow(clippy::cast_precision_loss, clippy::print_stderr, reason = "the output is for people")]

mod blocking;
mod drawing;
mod etcd;
mod failover;
mod few_servers;
mod fleet;
mod guards;
mod http;
mod http_peers;
mod hung;
mod kinds;
mod list;
mod long_holds;
mod managed;
mod memory;
mod network;
mod one_key;
mod overload;
mod own_keys;
mod profile;
mod ratios;
mod rebuild;
mod redis_cluster;
mod renewals;
mod report;
mod scale;
mod shares;
mod start;
mod table;
mod threads;
mod two_processes;

use std::path::PathBuf;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock_benches::nothing_left;
use everlock_testkit::RedisCluster;
use rand::seq::SliceRandom as _;
use table::{Figures, MANY_TURNS, Row, Table};

/// The default retry delay of rslock.
const RSLOCK_DELAY: Duration = Duration::from_millis(200);

/// The speed of a shared machine changes within a second, so the clients take turns of this time.
const TURN: Duration = Duration::from_millis(50);

/// The number of rounds, and the time of each.
#[derive(Clone, Copy, Debug)]
struct Plan {
    rounds: usize,
    time: Duration,
}

impl Plan {
    /// Many short rounds in the same time. The clients then meet the same changes of the machine's speed.
    fn in_short_turns(self) -> Self {
        let turns = self.time.as_nanos() * self.rounds as u128 / TURN.as_nanos();
        Self { rounds: usize::try_from(turns).unwrap_or(usize::MAX).max(MANY_TURNS), time: TURN }
    }

    /// Five times as many rounds in the same time, for loads that have too few locks in a short turn.
    fn in_fifths(self) -> Self {
        Self { rounds: 5 * self.rounds, time: self.time / 5 }
    }

    /// Measures all clients under one load. They take turns in each round, in a new order, and must leave no lock.
    async fn compare<C>(
        self,
        nodes: &RedisCluster,
        load: &str,
        clients: &[(&'static str, C)],
        measure: impl AsyncFn(&C) -> Figures,
    ) -> Vec<Row> {
        let row = |(name, _): &(&'static str, C)| Row::of(load, name);
        let mut rows: Vec<_> = clients.iter().map(row).collect();
        let mut turns: Vec<_> = clients.iter().zip(&mut rows).collect();
        for _ in 0..self.rounds {
            turns.shuffle(&mut rand::rng());
            for ((_, client), row) in &mut turns {
                row.add(measure(client).await);
                nothing_left(nodes).await;
            }
        }
        rows
    }
}

/// A part of the run, with its name on the command line.
type Part = (&'static str, fn(Plan) -> Vec<Table>);

/// In the order of the report.
const PARTS: [Part; 28] = [
    ("few-servers", few_servers::run),
    ("blocking", blocking::run),
    ("own-keys", own_keys::run),
    ("renewals", renewals::run),
    ("guards", guards::run),
    ("managed", managed::run),
    ("threads", threads::run),
    ("network", network::run),
    ("long-holds", long_holds::run),
    ("one-key", one_key::run),
    ("two-processes", two_processes::run),
    ("profile", profile::run),
    ("hung", hung::run),
    ("failover", failover::run),
    ("shares", shares::run),
    ("kinds", kinds::run),
    ("scale", scale::run),
    ("memory", memory::run),
    ("list", list::run),
    ("redis-cluster", redis_cluster::run),
    ("rebuild", rebuild::run),
    ("http", http::run),
    ("start", start::run),
    ("waiters", fleet::waiters::run),
    ("arrivals", fleet::arrivals::run),
    ("clients", fleet::clients::run),
    ("overload", overload::run),
    ("cancelled", overload::cancelled::run),
];

fn main() {
    overload::work_if_asked();
    if two_processes::work_if_asked()
        || rebuild::work_if_asked()
        || memory::wait_if_asked()
        || http_peers::serve_if_asked()
    {
        return;
    }
    let mut plan = Plan { rounds: 5, time: Duration::from_secs(1) };
    let (mut only, mut file) = (None, None);
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut value = || args.next().unwrap_or_else(|| panic!("{arg} needs a value"));
        match arg.as_str() {
            "--rounds" => plan.rounds = value().parse().expect("--rounds is a number"),
            "--seconds" => {
                let seconds = value().parse().expect("--seconds is a number");
                plan.time = Duration::from_secs_f64(seconds);
            }
            "--only" => only = Some(parts(&value())),
            "--report" => file = Some(PathBuf::from(value())),
            // cargo passes this option to each benchmark.
            "--bench" => {}
            other => panic!("unknown option {other}; see scripts/bench"),
        }
    }
    plan.rounds = plan.rounds.max(1);
    let mut tables = Vec::new();
    for (name, run) in PARTS {
        if only.as_ref().is_none_or(|only| only.contains(&name)) {
            let started = SystemClock.now();
            tables.extend(run(plan).into_iter().inspect(print));
            eprintln!("{name} took {} s", SystemClock.now().saturating_since(started).as_secs());
        }
    }
    let ratios = ratios::of(&tables).inspect(print);
    if let Some(file) = file {
        if let Some(table) = tables.pop_if(|table| table.title == overload::cancelled::TITLE) {
            report::write_section(&file, "cancelled", "", &table);
        }
        if let Some(table) = tables.pop_if(|table| table.title == overload::TITLE) {
            report::write_overload(&file, &table);
        }
        for (section, title) in fleet::SECTIONS {
            for table in tables.extract_if(.., |table| table.title == title) {
                report::write_section(&file, section, "", &table);
            }
        }
        if !tables.is_empty() {
            report::write(&file, plan, ratios.as_ref(), &tables);
        }
    }
}

fn print(table: &Table) {
    println!("\n{}\n\n{table}", table.title);
}

/// The parts of a list with commas. Ends the program if one is unknown.
fn parts(list: &str) -> Vec<&'static str> {
    let names = PARTS.map(|(name, _)| name);
    let find = |wanted: &str| {
        names.into_iter().find(|name| *name == wanted.trim()).unwrap_or_else(|| {
            eprintln!("--only: there is no part {wanted:?}; the parts are {}", names.join(", "));
            std::process::exit(2)
        })
    };
    list.split(',').map(find).collect()
}
