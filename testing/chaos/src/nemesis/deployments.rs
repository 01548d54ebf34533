//! The steps that runs on Sentinel and on Redis Cluster share.
//!
//! A fault changes the server of one node of a group. The next fault follows when all nodes vote again. A
//! step that does not succeed ends the run, since further faults would affect a majority.

use std::sync::Arc;
use std::time::Duration;

use everlock::Redlock;
use everlock::cluster::{Cluster, Recovery};
use everlock_testkit::{Dice, RedisServer};
use tokio::time::sleep;

use super::{BACK_WITHIN, Loss, Nemesis};
use crate::servers::Servers;
use crate::{micros, now};

const POLL_EVERY: Duration = Duration::from_millis(100);

/// The error says why the run can't go on.
pub(super) type Step<T = ()> = Result<T, String>;

impl Nemesis {
    pub(super) async fn inject_into_deployment(&self) {
        let dice = Dice::new(self.seed);
        // The holders get their locks first.
        sleep(Duration::from_secs(1)).await;
        let outcome: Step = async {
            if let (Servers::Cluster { cluster, .. }, Some(how)) =
                (&*self.world.servers, self.options.add_primary)
            {
                return self.add_primary(cluster, how).await;
            }
            if self.options.has_one_primary() {
                self.await_first_pause().await?;
            }
            let until = now() + micros(Duration::from_secs(self.options.seconds));
            while self.options.faults.map_or(now() < until, |faults| self.injected() < faults) {
                match &*self.world.servers {
                    Servers::Sentinel(nodes) => self.inject_into_sentinel(nodes, &dice).await?,
                    Servers::Cluster { cluster, .. } => {
                        self.inject_into_cluster(cluster, &dice).await?;
                    }
                    Servers::OnePrimary { node, .. } => {
                        self.fail_over_one_primary(node, &dice).await?;
                    }
                    Servers::Independent(_) => unreachable!("--on chooses another deployment"),
                }
            }
            Ok(())
        }
        .await;
        self.journal.lock().unwrap().missing.extend(outcome.err());
    }

    pub(super) fn injected(&self) -> u64 {
        self.journal.lock().unwrap().counts.values().sum()
    }

    /// An operator with new connections, like each call of the command line.
    pub(super) fn new_operator(&self) -> Cluster {
        Redlock::builder().node_urls(self.world.servers.urls()).cluster().unwrap()
    }

    /// Waits until all nodes vote. With `repairs`, the operator helps, as with `everlock cluster repair`.
    /// Otherwise only the clients rebuild nodes.
    pub(super) async fn until_all_vote(&self, repairs: bool) -> Step {
        let (operator, deadline) = (self.new_operator(), now() + micros(BACK_WITHIN));
        loop {
            let overview = if repairs {
                operator.repair(BACK_WITHIN).await
            } else {
                operator.overview().await
            };
            let why = match overview {
                Ok(overview) if overview.is_complete() => break,
                Ok(mut overview) => {
                    overview.nodes.retain(|node| node.recovery != Recovery::Votes);
                    format!("{:?}", overview.nodes)
                }
                Err(error) => error.to_string(),
            };
            if now() > deadline {
                let journal = self.journal.lock().unwrap();
                let last: Vec<_> = journal.entries.iter().rev().take(5).collect();
                return Err(format!("nodes do not vote again: {why} after {last:?}"));
            }
            sleep(POLL_EVERY).await;
        }
        self.note("all nodes vote".to_owned());
        Ok(())
    }

    /// Records the end of a fault, in which these nodes may have lost tickets since `from`.
    pub(super) fn record_losses(&self, nodes: impl IntoIterator<Item = usize>, from: u64) {
        self.healed(from);
        let until = now();
        let losses = nodes.into_iter().map(|node| Loss { node, from, until });
        self.journal.lock().unwrap().losses.extend(losses);
    }

    /// Sets whether late answers of this server are the effect of a fault.
    pub(super) fn set_faulty(&self, server: &RedisServer, is_faulty: bool) {
        let all = self.world.servers.all();
        let index = all.iter().position(|other| other.port() == server.port()).unwrap();
        self.probes.faulty.lock().unwrap()[index] = is_faulty;
    }
}

/// Runs a blocking action of the test kit on another thread. The kit panics if the servers don't follow.
pub(super) async fn blocking<D: Send + Sync + 'static, T: Send + 'static>(
    deployment: &Arc<D>,
    act: impl FnOnce(&D) -> T + Send + 'static,
) -> Step<T> {
    let deployment = Arc::clone(deployment);
    let acting = tokio::task::spawn_blocking(move || act(&deployment));
    acting.await.map_err(|error| format!("the servers did not carry out a fault: {error}"))
}

/// Cuts a replica off from its primary for `time` and during `promote`, so that it lacks the last writes.
pub(super) fn while_stale<T>(
    replica: &RedisServer,
    time: Duration,
    promote: impl FnOnce() -> T,
) -> T {
    let user = replica.command(&["CONFIG", "GET", "masteruser"]);
    let user = user.lines().last().unwrap();
    replica.command(&["CONFIG", "SET", "masteruser", "unknown"]);
    replica.command(&["CLIENT", "KILL", "TYPE", "master"]);
    std::thread::sleep(time);
    let promoted = promote();
    replica.command(&["CONFIG", "SET", "masteruser", user]);
    promoted
}
