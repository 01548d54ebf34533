//! The options of a run.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use everlock::cluster::{InitOptions, Limits};
use everlock_testkit::history::Schedule;
use everlock_testkit::workload::single;

use crate::programs::{Programs, built_sdk};
use crate::{LONG_LEASE, LONGEST_LEASE};

/// The time of `init=` on one primary. It is also the lease of long holds, which must cover a failover.
const INIT: Duration = Duration::from_secs(30);
/// The pause of a single node exceeds its recovery wait by this time.
const DISCOVERY: Duration = Duration::from_secs(2);

/// A deployment in which Redis replaces servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Deployment {
    /// Three nodes, each a primary with a replica and a Sentinel
    Sentinel,
    /// A Redis Cluster of three primaries, each with a replica
    Cluster,
    /// A single node: a primary with a replica and three Sentinels, with `?init=30s`
    OnePrimary,
}

/// How a new primary of a Redis Cluster gets its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Resharding {
    /// From one primary at a time, with a repair after each. No lock may be lost or refused
    Reshard,
    /// With `redis-cli --cluster rebalance`. It must be safe, but locks may pause
    Rebalance,
}

/// The options of `run`.
#[derive(Args, Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct RunOptions {
    /// Duration of the faults in seconds
    #[arg(long, default_value_t = 60)]
    pub(crate) seconds: u64,
    /// Seed of the planned faults; random by default
    #[arg(long)]
    pub(crate) seed: Option<u64>,
    /// Affects a majority of the nodes at once, which the locks do not tolerate. Only the register
    /// that checks tokens must lose no update
    #[arg(long)]
    pub(crate) majority: bool,
    #[command(flatten)]
    pub(crate) programs: Programs,
    /// Kills one of three nodes without persistence every five seconds and starts it again, this many
    /// times, in place of the other faults
    #[arg(
        long,
        value_name = "RESTARTS",
        conflicts_with_all = ["seconds", "majority"]
    )]
    pub(crate) rolling: Option<u64>,
    /// Fails over this deployment, one node at a time, in place of the other faults
    #[arg(long, conflicts_with_all = ["rolling", "majority"])]
    pub(crate) on: Option<Deployment>,
    /// With --on: ends after this many faults, however long they take
    #[arg(long, value_name = "N", requires = "on", conflicts_with = "seconds")]
    pub(crate) faults: Option<u64>,
    /// With --on one-primary: adds `pause=` to the URL
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(5..INIT.as_secs()))]
    pause: Option<u64>,
    /// With --on: the node timeout of clients and proxies, for a busy machine
    #[arg(long, value_name = "MS", requires = "on")]
    pub(crate) node_timeout: Option<u64>,
    /// With --on cluster: adds a fourth primary, in place of the other faults
    #[arg(long, value_name = "HOW", requires = "on", conflicts_with_all = ["seconds", "faults"])]
    pub(crate) add_primary: Option<Resharding>,
    /// Runs three proxies behind HAProxy, with the whole API, the SDK and `everlock lock` as clients
    #[arg(long, conflicts_with_all = ["majority", "rolling", "on", "handover", "short_rivals", "light"])]
    pub(crate) balanced: bool,
    /// With --balanced: the number of nodes, 1 or 3. A single node has format 5, and faults of its own
    #[arg(long, value_name = "N", default_value_t = 3, requires = "balanced")]
    pub(crate) nodes: usize,
    /// With --balanced: injects one fault at a time, in a fixed order. No lock may be lost or left
    #[arg(long, requires = "balanced")]
    pub(crate) one_at_a_time: bool,
    /// With --balanced: the directory of another version of the SDK, which must be built
    #[arg(long, value_name = "DIRECTORY", requires = "balanced", value_parser = built_sdk)]
    pub(crate) sdk: Option<PathBuf>,
    /// With --balanced: the client of another language, as balanced/driven.rs describes it. May be repeated
    #[arg(long, value_name = "PROGRAM", requires = "balanced")]
    pub(crate) client: Vec<PathBuf>,
    /// Acquires this many names on one proxy and releases each at once on another, without faults. No key may stay
    #[arg(
        long,
        value_name = "NAMES",
        value_parser = clap::value_parser!(u64).range(1..),
        conflicts_with_all = ["seconds", "majority", "rolling", "on"]
    )]
    pub(crate) handover: Option<u64>,
    /// Rivals of long holds ask with a lease of one second first, so the key of a killed rival ends soon
    #[arg(long)]
    pub(crate) short_rivals: bool,
    /// Clients rest between their locks, so that the run needs less CPU
    #[arg(long)]
    pub(crate) light: bool,
}

impl RunOptions {
    /// The schedule by which lost locks are judged. Failovers and restarts in turn may lose none, even without a rest.
    pub(crate) fn schedule(&self) -> Schedule {
        if self.one_at_a_time || self.expects_availability() {
            Schedule::OneAtATime
        } else {
            Schedule::Overlapping
        }
    }

    /// Checks the combinations that clap can't express.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        if ![1, 3].contains(&self.nodes) {
            return Err("--nodes takes 1 or 3");
        }
        if self.add_primary.is_some() && self.on != Some(Deployment::Cluster) {
            return Err("--add-primary needs --on cluster");
        }
        if self.pause.is_some() && !self.has_one_primary() {
            return Err("--pause needs --on one-primary");
        }
        Ok(())
    }

    /// Whether faults affect only one node at a time, and neither clients nor proxies.
    pub(crate) fn expects_availability(&self) -> bool {
        self.rolling.is_some() || self.on.is_some()
    }

    /// Whether each acquire of a free name must succeed.
    pub(crate) fn takes_free_names(&self) -> bool {
        self.expects_availability() && !self.has_one_primary()
    }

    pub(crate) fn has_one_primary(&self) -> bool {
        self.on == Some(Deployment::OnePrimary)
    }

    /// The parameters in the URL of one primary.
    pub(crate) fn parameters(&self) -> String {
        let pause = self.pause.map_or_default(|seconds| format!("&pause={seconds}s"));
        format!("?init={}s{pause}", INIT.as_secs())
    }

    /// How long the successor of one primary grants no locks.
    pub(crate) fn pause(&self) -> Duration {
        self.pause.map_or(INIT + DISCOVERY, Duration::from_secs)
    }

    /// The lease of the locks that are held for long.
    pub(crate) fn long_lease(&self) -> Duration {
        if self.has_one_primary() { INIT } else { LONG_LEASE }
    }

    /// Whether several nodes of a group may move at once, so that lost and refused locks are only reported.
    pub(crate) fn allows_outages(&self) -> bool {
        self.add_primary == Some(Resharding::Rebalance)
    }

    /// Whether the proxies may get `?failover=fenced`.
    pub(crate) const fn may_fence(&self) -> bool {
        self.nodes == 1
    }

    /// The longest lease of the clients behind the load balancer, in milliseconds.
    pub(crate) const fn max_lease(&self) -> u64 {
        if self.nodes == 1 { single::MAX_LEASE } else { LONGEST_LEASE.as_secs() * 1_000 }
    }

    pub(crate) fn init_options(&self) -> InitOptions {
        if self.nodes == 1 {
            return single::init_options(single::MAX_LEASE);
        }
        // Only a rebuild can end such a long wait in time.
        let needs_rebuilds = self.expects_availability() && !self.allows_outages();
        let max_lease = if self.balanced || self.handover.is_some() {
            LONGEST_LEASE
        } else if needs_rebuilds {
            Duration::from_mins(5)
        } else {
            LONG_LEASE
        };
        InitOptions::new().new_servers(true).limits(Limits::new().max_lease(max_lease))
    }
}

impl fmt::Display for RunOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.rolling, self.faults, self.add_primary) {
            (Some(restarts), _, _) => write!(f, "{restarts} restarts")?,
            (_, Some(faults), _) => write!(f, "{faults} faults")?,
            (_, _, Some(_)) => f.write_str("a new primary")?,
            _ => write!(f, "{} s", self.seconds)?,
        }
        match self.on {
            Some(Deployment::Sentinel) => f.write_str(" on Sentinel"),
            Some(Deployment::Cluster) => f.write_str(" on Redis Cluster"),
            Some(Deployment::OnePrimary) => write!(f, " on one primary with {}", self.parameters()),
            None if self.nodes == 1 => {
                write!(f, " behind HAProxy, on one node, {}", self.schedule())
            }
            None if self.balanced => write!(f, " behind HAProxy, {}", self.schedule()),
            None => Ok(()),
        }
    }
}
