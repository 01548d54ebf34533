//! Failovers and failbacks under Sentinel. Each node has two servers, so every other failover is a failback.

use std::sync::Arc;
use std::time::Duration;

use everlock_testkit::{Dice, Sentinels};
use tokio::time::sleep;

use super::Nemesis;
use super::deployments::{Step, blocking, while_stale};
use super::kinds::SentinelFault;
use crate::now;

const FAILBACK: &str = "failback: SENTINEL FAILOVER, without a wait for the rebuild";

impl Nemesis {
    pub(super) async fn inject_into_sentinel(&self, nodes: &[Arc<Sentinels>], dice: &Dice) -> Step {
        let (node, fault) = (dice.index(nodes.len()), SentinelFault::pick(dice));
        let deployment = &nodes[node];
        let old = blocking(deployment, Sentinels::primary_index).await?;
        let server = &deployment.servers()[old];
        let from = now();
        self.begin(fault.name(), format!("node {node}, {}: {fault}", server.addr()));
        self.set_faulty(server, true);
        let stale_for = dice.mostly_short(50, 1_000);
        blocking(deployment, move |deployment| replace_primary(deployment, old, fault, stale_for))
            .await?;
        self.note(format!("node {node}: Sentinel names the other server"));
        // Until the deployment is settled, an old primary that runs still accepts writes.
        let fails_back = dice.one_in(4);
        if !fails_back && dice.one_in(2) {
            self.until_all_vote(dice.one_in(2)).await?;
        }
        blocking(deployment, move |deployment| revive(deployment, old, fault)).await?;
        sleep(dice.mostly_short(1, 1_000)).await;
        blocking(deployment, Sentinels::settle).await?;
        self.set_faulty(server, false);
        if fails_back {
            self.begin(FAILBACK, format!("node {node}: {FAILBACK}"));
            blocking(deployment, Sentinels::fail_over).await?;
        }
        self.until_all_vote(dice.one_in(2)).await?;
        self.record_losses([node], from);
        Ok(())
    }
}

/// Lets the old primary run again.
pub(super) fn revive(deployment: &Sentinels, old: usize, fault: SentinelFault) {
    match fault {
        SentinelFault::Kill => deployment.servers()[old].restart(),
        SentinelFault::Stop => deployment.servers()[old].resume(),
        SentinelFault::Failover | SentinelFault::StaleFailover => {}
    }
}

/// Returns when Sentinel names the replica as the primary.
pub(super) fn replace_primary(
    deployment: &Sentinels,
    old: usize,
    fault: SentinelFault,
    stale_for: Duration,
) {
    let (primary, replica) = (&deployment.servers()[old], &deployment.servers()[1 - old]);
    match fault {
        SentinelFault::Failover => {
            deployment.promote();
        }
        SentinelFault::StaleFailover => {
            while_stale(replica, stale_for, || deployment.promote());
            // Sentinel has saved the configuration with the wrong user.
            replica.command(&["CONFIG", "REWRITE"]);
        }
        SentinelFault::Kill => primary.kill(),
        SentinelFault::Stop => primary.pause(),
    }
    deployment.wait_for_failover(old);
}
