//! Injects one fault at a time, so that each lock that is lost or left fails the run.
//!
//! The kinds of faults have a fixed order. The seed chooses their targets and their lengths.

use std::time::Duration;

use everlock_testkit::Dice;
use everlock_testkit::history::Schedule;
use everlock_testkit::workload::single::Incident;
use tokio::time::sleep;

use super::Run;
use super::deployment::PROXIES;
use super::faults::LONGEST;

#[derive(Clone, Copy)]
enum Kind {
    CutLink,
    StopProxy,
    KillProxy,
    Node,
}

const ORDER: [Kind; 4] = [Kind::CutLink, Kind::StopProxy, Kind::KillProxy, Kind::Node];
/// The clients have locks by then.
const FIRST_AFTER: Duration = Duration::from_secs(3);
/// In milliseconds. Requests time out in a fault of this length.
const SHORTEST: u64 = 500;

impl Run {
    pub(super) async fn inject_one_at_a_time(&self) {
        let (dice, mut injected) = (self.dice(800), 0);
        while self.rest(if injected == 0 { FIRST_AFTER } else { Schedule::REST }).await {
            self.inject(ORDER[injected % ORDER.len()], injected / ORDER.len(), &dice).await;
            self.until_ready().await;
            injected += 1;
        }
        if self.options.nodes == 1 {
            self.end_old_primary().await;
        }
        if injected < ORDER.len() {
            self.recorder.fail(format!("only {injected} kinds of faults fit: make the run longer"));
        }
    }

    /// Returns when the fault has healed, and the proxies have had the time to notice that.
    async fn inject(&self, kind: Kind, round: usize, dice: &Dice) {
        let (proxy, node) = (dice.index(PROXIES), dice.index(self.options.nodes));
        let length = dice.millis(SHORTEST, LONGEST);
        match kind {
            Kind::CutLink => sleep(self.cut((proxy, node), length, dice).await).await,
            Kind::StopProxy => self.stop_proxy(proxy, length).await,
            Kind::KillProxy => self.kill_proxy(proxy).await,
            Kind::Node if self.options.nodes == 1 => {
                Box::pin(self.suffer(Incident::ALL[round % Incident::ALL.len()], dice)).await;
                // Until a proxy has noticed a promotion, the old primary grants its locks.
                sleep(Schedule::REST).await;
            }
            Kind::Node => _ = self.restart_node(node).await,
        }
    }
}
