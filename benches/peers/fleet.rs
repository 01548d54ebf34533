//! The loads of a fleet: many separate clients, random arrivals and a network.
//!
//! With `EVERLOCK_BENCH_ROW='200 clients'`, only the loads whose names contain that text run.

pub(crate) mod arrivals;
pub(crate) mod clients;
pub(crate) mod waiters;

use everlock_testkit::RedisServer;

/// The section of the report for each table.
pub(crate) const SECTIONS: [(&str, &str); 3] =
    [("waiters", waiters::TITLE), ("arrivals", arrivals::TITLE), ("clients", clients::TITLE)];

/// Counts the commands that scripts call, too.
const COMMANDS: &str = "total_commands_processed";

fn is_chosen(load: &str) -> bool {
    load.contains(&std::env::var("EVERLOCK_BENCH_ROW").unwrap_or_default())
}

/// A number in the server's `INFO`. An overloaded server may not answer at the first try.
fn counter(server: &RedisServer, field: &str) -> f64 {
    (0..10)
        .find_map(|_| server.info(field))
        .and_then(|text| text.parse().ok())
        .expect("the server has this counter")
}
