//! Failovers of a single node under three Sentinels. Each causes a pause, which the holders must outlive.

use std::sync::Arc;
use std::time::Duration;

use everlock_testkit::{Dice, Sentinels};
use tokio::time::sleep;

use super::Nemesis;
use super::deployments::{Step, blocking};
use super::kinds::SentinelFault;
use super::sentinel::{replace_primary, revive};
use crate::{micros, now};

/// The time for new locks between a pause and the next fault.
const REST: Duration = Duration::from_secs(5);
/// By this time after a failover, the clients have recorded the last grants of the old primary.
const LAST_GRANT: Duration = Duration::from_secs(10);
/// The kinds take turns, since a run has time for few failovers.
const FAULTS: [SentinelFault; 4] = [
    SentinelFault::StaleFailover,
    SentinelFault::Kill,
    SentinelFault::Failover,
    SentinelFault::Stop,
];

impl Nemesis {
    /// Waits until the clients have initialised the server, and have got their locks.
    pub(super) async fn await_first_pause(&self) -> Step {
        let from = now();
        sleep(self.options.pause()).await;
        self.until_all_vote(false).await?;
        self.journal.lock().unwrap().without_locks.push(from..now());
        sleep(REST).await;
        Ok(())
    }

    pub(super) async fn fail_over_one_primary(&self, node: &Arc<Sentinels>, dice: &Dice) -> Step {
        let turn = self.seed.wrapping_add(self.injected()) % FAULTS.len() as u64;
        let fault = FAULTS[usize::try_from(turn).unwrap()];
        let old = blocking(node, Sentinels::primary_index).await?;
        let (server, from) = (&node.servers()[old], now());
        self.begin(fault.name(), format!("{}: {fault}", server.addr()));
        self.set_faulty(server, true);
        let stale_for = dice.millis(1_000, 4_000);
        blocking(node, move |node| replace_primary(node, old, fault, stale_for)).await?;
        self.note("the Sentinels name the other server".to_owned());
        let pause = self.options.pause();
        self.journal.lock().unwrap().without_locks.push(from..now() + micros(pause));
        self.journal.lock().unwrap().guarded.push(now() + micros(LAST_GRANT)..from + micros(pause));
        let pause = sleep(pause);

        blocking(node, move |node| revive(node, old, fault)).await?;
        // Meanwhile, the old primary accepts writes.
        sleep(dice.millis(0, 5_000)).await;
        blocking(node, Sentinels::settle).await?;
        self.set_faulty(server, false);
        // The operator looks only then, so that it is the clients who begin the pause.
        pause.await;
        self.until_all_vote(false).await?;
        self.record_losses([0], from);
        sleep(REST).await;
        Ok(())
    }
}
