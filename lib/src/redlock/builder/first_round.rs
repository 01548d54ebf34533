//! The first look of a new client at the clocks and the markers of its nodes.
//!
//! It aligns the token clock before the first token is proposed, since the clock of this machine may be wrong. The
//! replies also show how far away the nodes are.

use std::time::Duration;

use crate::clock::Moment;
use crate::error::Error;
use crate::node::Checked;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::op::Op;
use crate::protocol::time::{WallTime, median};
use crate::protocol::vote::{Reply, Vote};
use crate::redlock::{Inner, quorum};

impl Inner {
    /// Returns the markers. If all nodes vote, it uses the answers to their checks.
    pub(super) async fn first_round(&self) -> Vec<Option<Marked>> {
        let (now, timeout) = (self.clock.now(), self.settings.node_timeout);
        let is_usable = |it: &Checked| it.marked.not_voting().is_none() && now < it.sent + timeout;
        let checked = self.nodes.iter().map(|node| node.take_checked().filter(is_usable));
        let Some(checked) = checked.collect::<Option<Vec<_>>>() else {
            return tokio::join!(self.ping(), self.maintenance.round()).1;
        };
        let distance = checked.iter().map(Checked::round_trip).max();
        let times = checked.iter().map(|it| it.marked.time.plus(now.saturating_since(it.received)));
        self.learn(now - distance.unwrap_or_default(), distance, times.collect());
        self.maintenance.round_after(Some(checked)).await
    }

    /// Whether the token clock follows the nodes. It does not if none has answered since the client began.
    pub(in crate::redlock) fn knows_time(&self) -> bool {
        self.tokens.lock().nodes_time(self.clock.now()).is_some()
    }

    /// Aligns the token clock after a first round without replies. Fails if there are none again.
    ///
    /// This must come before each request with a sequence number. One from a wrong clock would shorten a minimum hold,
    /// or block the name.
    pub(in crate::redlock) async fn learn_time(&self) -> Result<(), Error> {
        if self.knows_time() {
            return Ok(());
        }
        let replies = Box::pin(self.ping()).await;
        if !self.knows_time() && replies.iter().all(|reply| matches!(reply.vote, Vote::Failed(_))) {
            let votes = replies.iter().map(|reply| Some(&reply.vote));
            return Err(Error::unavailable(quorum::report(&self.nodes, votes)));
        }
        Ok(())
    }

    async fn ping(&self) -> Vec<Reply> {
        let started = self.clock.now();
        let replies = self.ask(&Op::Ping).await;
        let is_complete = !replies.iter().any(|reply| reply.vote.is_timeout());
        let distance = is_complete.then(|| self.clock.now().saturating_since(started));
        let times = replies.iter().filter_map(|reply| Some(reply.clock?.time));
        self.learn(started, distance, times.collect());
        replies
    }

    fn learn(&self, started: Moment, distance: Option<Duration>, times: Vec<WallTime>) {
        if let Some(distance) = distance {
            for gate in [
                &self.attempts,
                &self.reminders,
                &self.extensions,
                &self.releases,
                &self.grant_releases,
            ] {
                gate.start_at(distance);
            }
        }
        if let Some(median) = median(times) {
            self.align(started, median);
        }
    }
}
