//! Failovers, failbacks and slot moves in a Redis Cluster, and the two ways to add a primary.
//!
//! Each primary has one node of each group. A slot that moves away breaks this, so it moves back before the
//! next fault.

use std::sync::Arc;
use std::time::Duration;

use everlock::internal::Placement;
use everlock::testing::SlotMove;
use everlock::testing::prelude::*;
use everlock_testkit::{ClusterMode, Dice, Failover, Migration};
use tokio::time::sleep;

use super::Nemesis;
use super::deployments::{Step, blocking, while_stale};
use super::kinds::ClusterFault;
use crate::now;
use crate::options::Resharding;
use crate::servers::FEW_NODES;

const FAILBACK: &str = "failback: CLUSTER FAILOVER, without a wait for the rebuild";
const RESHARD: &str = "new primary: redis-cli --cluster reshard from one primary";
const REBALANCE: &str = "new primary: redis-cli --cluster rebalance";

/// The highest number of slots in one move. They are nodes of different groups.
const MOVES_AT_ONCE: usize = 4;

/// The number of keys of a slot that move one by one.
const SINGLE_KEYS: usize = 4;

/// A quarter of the slots of one of three primaries.
const SLOTS_FROM_EACH: &str = "1365";

/// The clients run for this long after a new primary has its slots, so that they notice a lost lock.
const AFTERWARDS: Duration = Duration::from_secs(2);

impl Nemesis {
    pub(super) async fn inject_into_cluster(
        &self,
        cluster: &Arc<ClusterMode>,
        dice: &Dice,
    ) -> Step {
        let fault = ClusterFault::pick(dice);
        let primaries = blocking(cluster, ClusterMode::primaries).await?;
        let position = dice.index(primaries.len());
        let primary = primaries[position];
        let nodes = self.node_slots().await?;
        let slots = blocking(cluster, move |cluster| cluster.slots_of(primary)).await?;
        let mut nodes: Vec<_> = nodes.into_iter().filter(|slot| slots.contains(slot)).collect();
        let from = now();
        if matches!(fault, ClusterFault::Move | ClusterFault::SlowMove) {
            let count = 1 + dice.index(MOVES_AT_ONCE.min(nodes.len()));
            nodes = (0..count).map(|_| nodes.swap_remove(dice.index(nodes.len()))).collect();
            let others = primaries.len() - 1;
            let other = primaries[(position + 1 + dice.index(others)) % primaries.len()];
            for to in [other, primary] {
                let step = (fault == ClusterFault::SlowMove).then(|| dice.mostly_short(5, 200));
                self.move_slots(cluster, nodes.clone(), to, step).await?;
                self.until_all_vote(dice.one_in(2)).await?;
            }
        } else {
            self.replace_primary(cluster, primary, fault, dice).await?;
        }
        self.record_losses(nodes.into_iter().map(usize::from), from);
        Ok(())
    }

    async fn replace_primary(
        &self,
        cluster: &Arc<ClusterMode>,
        old: usize,
        fault: ClusterFault,
        dice: &Dice,
    ) -> Step {
        let server = cluster.server(old);
        self.begin(fault.name(), format!("{}: {fault}", server.addr()));
        self.set_faulty(&server, true);
        let stale_for = dice.mostly_short(50, 1_000);
        let new = blocking(cluster, move |cluster| promote(cluster, old, fault, stale_for)).await?;
        self.note(format!("{} is a primary", cluster.server(new).addr()));
        let fails_back = dice.one_in(4);
        if !server.is_running() && !fails_back && dice.one_in(2) {
            self.until_all_vote(dice.one_in(2)).await?;
        }
        match fault {
            ClusterFault::Kill => blocking(cluster, move |it| it.server(old).restart()).await?,
            ClusterFault::Stop => server.resume(),
            _ => {}
        }
        blocking(cluster, ClusterMode::settle).await?;
        self.set_faulty(&server, false);
        if fails_back {
            self.begin(FAILBACK, format!("{}: {FAILBACK}", server.addr()));
            blocking(cluster, move |cluster| cluster.fail_over(new)).await?;
        }
        self.until_all_vote(dice.one_in(2)).await
    }

    /// With a `step`, all slots migrate at once. Their first keys move one by one, after that time each.
    async fn move_slots(
        &self,
        cluster: &Arc<ClusterMode>,
        slots: Vec<u16>,
        to: usize,
        step: Option<Duration>,
    ) -> Step {
        let fault = if step.is_some() { ClusterFault::SlowMove } else { ClusterFault::Move };
        for slot in &slots {
            self.begin(
                fault.name(),
                format!("slot {slot} to {}: {fault}", cluster.server(to).addr()),
            );
        }
        blocking(cluster, move |cluster| {
            let Some(step) = step else {
                return slots.iter().for_each(|slot| cluster.move_slot(*slot, to));
            };
            let migrations: Vec<_> =
                slots.iter().map(|slot| cluster.begin_move(*slot, to)).collect();
            for _ in 0..SINGLE_KEYS {
                std::thread::sleep(step);
                for migration in &migrations {
                    migration.move_keys(1);
                }
            }
            migrations.into_iter().for_each(Migration::finish);
        })
        .await
    }

    /// The slots of all nodes, group by group.
    async fn node_slots(&self) -> Step<Vec<u16>> {
        let read = async || {
            let groups = self.placement().await?.groups;
            Ok(groups.iter().flatten().map(|node| node.slot).collect())
        };
        self.node_slots.get_or_try_init(read).await.cloned()
    }

    async fn placement(&self) -> Step<Placement> {
        let placement = self.new_operator().placement().await.map_err(|error| error.to_string())?;
        Ok(placement.expect("the servers are a Redis Cluster"))
    }

    pub(super) async fn add_primary(&self, cluster: &Arc<ClusterMode>, how: Resharding) -> Step {
        let (from, nodes) = (now(), self.node_slots().await?);
        let sources = blocking(cluster, ClusterMode::primaries).await?;
        let new = blocking(cluster, ClusterMode::add_primary).await?;
        match how {
            Resharding::Rebalance => self.rebalance(cluster).await?,
            Resharding::Reshard => {
                for source in sources {
                    self.reshard(cluster, source, new).await?;
                }
                self.spread_groups(cluster).await?;
            }
        }
        let slots = blocking(cluster, move |cluster| cluster.slots_of(new)).await?;
        let is_moved = |slot: &&u16| slots.contains(slot);
        let moved = nodes.iter().filter(is_moved).count();
        let doubled =
            nodes.chunks(FEW_NODES).filter(|group| group.iter().filter(is_moved).count() > 1);
        self.journal.lock().unwrap().findings.push(format!(
            "the new primary has {} slots, {moved} of {} nodes, and a majority of {} groups",
            slots.len(),
            nodes.len(),
            doubled.count()
        ));
        self.record_losses(nodes.into_iter().map(usize::from), from);
        sleep(AFTERWARDS).await;
        if moved == 0 { Err("no node has moved to the new primary".to_owned()) } else { Ok(()) }
    }

    async fn rebalance(&self, cluster: &Arc<ClusterMode>) -> Step {
        self.begin(REBALANCE, REBALANCE.to_owned());
        let began = now();
        let options = ["--cluster-use-empty-masters"];
        blocking(cluster, move |cluster| cluster.redis_cli("rebalance", &options)).await?;
        let ended = now();
        self.until_all_vote(false).await?;
        let (took, later) = ((ended - began) / 1_000, (now() - ended) / 1_000);
        let finding = format!("the rebalance took {took} ms, and all nodes voted {later} ms later");
        self.journal.lock().unwrap().findings.push(finding);
        Ok(())
    }

    async fn reshard(&self, cluster: &Arc<ClusterMode>, source: usize, new: usize) -> Step {
        self.begin(RESHARD, format!("{}: {RESHARD}", cluster.server(source).addr()));
        blocking(cluster, move |cluster| {
            let (from, to) = (cluster.id(source), cluster.id(new));
            let options =
                ["--cluster-from", &from, "--cluster-to", &to, "--cluster-slots", SLOTS_FROM_EACH];
            cluster.redis_cli("reshard", &options);
            cluster.settle();
        })
        .await?;
        self.until_all_vote(true).await
    }

    /// Makes the moves that `everlock cluster status` names, with a repair after each.
    async fn spread_groups(&self, cluster: &Arc<ClusterMode>) -> Step {
        for SlotMove { slot, to, .. } in self.placement().await?.moves {
            let servers = cluster.servers();
            let to = servers.iter().position(|server| server.addr().to_string() == to).unwrap();
            self.move_slots(cluster, vec![slot], to, None).await?;
            self.until_all_vote(true).await?;
        }
        let left = self.placement().await?.moves;
        if left.is_empty() { Ok(()) } else { Err(format!("further moves are named: {left:?}")) }
    }
}

/// Returns the index of the replica when it has replaced the primary `old`.
fn promote(cluster: &ClusterMode, old: usize, fault: ClusterFault, stale_for: Duration) -> usize {
    match fault {
        ClusterFault::Failover => return cluster.fail_over(old),
        ClusterFault::StaleFailover => {
            let replica = cluster.server(cluster.replicas_of(old)[0]);
            return while_stale(&replica, stale_for, || {
                cluster.fail_over_with(old, Failover::Takeover)
            });
        }
        ClusterFault::Kill => cluster.server(old).kill(),
        ClusterFault::Stop => cluster.server(old).pause(),
        ClusterFault::Move | ClusterFault::SlowMove => unreachable!("{fault} is no failover"),
    }
    cluster.wait_for_failover(old)
}
