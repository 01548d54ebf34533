//! Runs Everlock on real servers, proxies and client processes under random faults.
//!
//! A seeded fault injector stops, kills and disconnects nodes, clients and proxies, changes clocks, and
//! fails over to stale replicas. It affects at most a minority of the nodes at a time.
//!
//! Four checks follow:
//!
//! - The history of all holds must meet the specification of the test kit: no conflicting owners at once, and no
//!   token out of order.
//! - A register that checks tokens must lose no update, although clients also write after their lease has
//!   ended. A second register checks nothing. Its losses show the effect of the lock without the token.
//! - In a FIFO queue, no waiter may be overtaken by a later request.
//! - A holder that runs and renews must keep its lock.
//!
//! With `--rolling`, three nodes without persistence are restarted in turn instead. Then each acquire of a free
//! name must succeed, too. The same holds with `--on`, which fails over Sentinel deployments or a Redis Cluster,
//! and moves slots. Only `--on one-primary` has a pause after each failover.
//!
//! `--balanced` checks the whole API behind a load balancer, against the specification of the test kit.
//! `--handover` injects no faults. It acquires names on one proxy, releases them on another, and looks for keys that stay.
//!
//! `scripts/chaos` builds and runs it. The seed determines the planned faults. The timing of the servers and
//! the kernel differs, so the same seed does not repeat a run exactly.

#![allow(
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "a test program: errors end it, and its output is for people"
)]

mod balanced;
mod client;
mod handover;
mod http;
mod nemesis;
mod options;
mod order;
mod outage;
mod pauses;
mod probes;
mod processes;
mod programs;
mod record;
mod register;
mod run;
mod servers;
mod verdict;
mod world;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser, Subcommand};

/// The lease of most locks. It is short so that a run has many of them.
pub(crate) const LEASE: Duration = Duration::from_secs(2);
/// The lease of the locks that are held for long. It leaves time for many attempts to renew them.
pub(crate) const LONG_LEASE: Duration = Duration::from_secs(5);
/// The maximum lease of the runs that look for keys that stay. Such a key does not expire during a run.
pub(crate) const LONGEST_LEASE: Duration = Duration::from_hours(1);

#[derive(Parser)]
#[command(name = "chaos", about = "Everlock on real servers, under faults")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has only one")]
enum Command {
    /// Injects faults and checks the results
    Run(options::RunOptions),
    /// One client process (started by `run`), with its settings as JSON
    #[command(hide = true)]
    Client { settings: String },
    /// The command under `everlock lock` (started by `run`), which works for this many milliseconds
    #[command(hide = true)]
    Work { millis: u64 },
    /// A program that ends with the run (started by `run`)
    #[command(hide = true)]
    Bound { program: PathBuf, arguments: Vec<String> },
}

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Run(options) => match options.check() {
            Ok(()) => match options.handover {
                Some(names) => on_runtime(handover::run(options, names)),
                None if options.balanced => on_runtime(balanced::run(options)),
                None => on_runtime(run::run(options)),
            },
            Err(problem) => Cli::command().error(ErrorKind::ArgumentConflict, problem).exit(),
        },
        Command::Client { settings } => {
            processes::end_with_parent();
            on_runtime(client::run(serde_json::from_str(&settings).unwrap()))
        }
        Command::Work { millis } => balanced::be_command(millis),
        Command::Bound { program, arguments } => processes::become_bound(&program, &arguments),
    }
}

fn on_runtime(work: impl Future<Output = ExitCode>) -> ExitCode {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.unwrap();
    let code = runtime.block_on(work);
    runtime.shutdown_background();
    code
}

/// Microseconds on a clock that never jumps and that all processes of the machine share.
pub(crate) fn now() -> u64 {
    use everlock::clock::{Clock as _, SystemClock};
    micros(SystemClock.now().since_origin())
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap()
}
