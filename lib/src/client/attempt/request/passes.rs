//! How a request passes the client's [gates](crate::client::group::gate).

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::timeout;

use super::Request;
use crate::client::group::broadcast::Broadcast;
use crate::client::group::gate::{InLine, Pass, Rank};
use crate::protocol::acquire::MAX_ROUNDS;
use crate::protocol::op::Op;

/// Each attempt may wait this long for its turn, or as long as its rounds could take. So a short burst refuses nobody,
/// and callers that repeat a refused request at once can't keep the process busy.
const SHORTEST_WAIT: Duration = Duration::from_secs(1);

impl Request {
    /// The pass for an attempt, or else a place in the line.
    pub(crate) fn enter(&self) -> Result<Pass, InLine> {
        let (gate, spec) = (&self.group().gates.attempts, &self.spec);
        if self.goal.is_downgrade() {
            // Its holder would lose the lock by a refusal.
            return Ok(gate.force());
        }
        let is_urgent = spec.holds_something()
            || spec.fifo
                && self
                    .state
                    .place
                    .as_ref()
                    .is_some_and(|it| it.turn().is_some() && self.attempts() == 0);
        let rank = if is_urgent { Rank::Urgent } else { Rank::Ordinary };
        gate.enter(rank, spec.fifo.then_some(&self.goal.key))
    }

    /// Waits for the pass of an attempt. `None` if the request must [give up](Self::give_up).
    pub(crate) async fn await_pass(&self, place: InLine) -> Option<Pass> {
        let group = self.group();
        let shortest = SHORTEST_WAIT.max(group.settings.node_timeout * MAX_ROUNDS);
        let pass = timeout(group.remaining(self.end()).max(shortest), place.pass()).await;
        let pass = pass.ok().flatten();
        self.has_missed_turn.store(pass.is_none(), Ordering::Relaxed);
        pass
    }

    /// Waits until the waiter may renew its ticket or its reservation. `None` if it has something else to do first.
    pub(crate) async fn pass_to_remind(&self) -> Option<Pass> {
        let place = match self.group().gates.reminders.enter(Rank::Ordinary, None) {
            Ok(pass) => return Some(pass),
            Err(place) => place,
        };
        // The box keeps the future of each waiter small.
        Box::pin(async {
            tokio::select! {
                biased;
                pass = timeout(self.group().remaining(self.end()), place.pass()) => pass.ok().flatten(),
                () = self.changed.notified() => {
                    self.changed.notify_one();
                    None
                }
            }
        })
        .await
    }

    /// Sends the renewal of a ticket or a reservation to all nodes. Its pass ends with the replies of a quorum.
    pub(crate) fn remind(&self, op: &Op, pass: Pass) {
        let group = self.group();
        let sent = group.clock.now();
        let pass = pass.detach(sent, group.quorum());
        let broadcast =
            Broadcast::with_late(sent + group.settings.node_timeout, move |_, reply| {
                pass.count(&reply.vote);
            });
        broadcast.traced(self.trace.as_ref()).send(&group.nodes, op);
    }
}
