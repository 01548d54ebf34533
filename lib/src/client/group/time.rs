//! Keeps the token clock of a group on the time of its nodes.
//!
//! A new client aligns it before it proposes the first token, since the clock of this machine may be wrong. The replies
//! of that first round also show how far away the nodes are.

use std::time::Duration;

use super::Group;
use crate::clock::Moment;
use crate::error::Error;
use crate::node::Checked;
use crate::protocol::clocks::SHIFT_ALLOWANCE;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::members::recovery::Markers;
use crate::protocol::op::Op;
use crate::protocol::vote::{Reply, Vote};
use crate::time::{WallTime, median};

impl Group {
    /// The next sequence number of the token clock, for a round, a release or an extension.
    pub(crate) fn number(&self) -> u64 {
        self.tokens.lock().number(self.now())
    }

    /// The time since a lock was acquired with this sequence number.
    pub(crate) fn age(&self, acquired_at: u64) -> Duration {
        Duration::from_micros(self.number().saturating_sub(acquired_at))
    }

    /// Aligns the token clock with the replies to a command that was sent at `started`.
    fn align(&self, started: Moment, median: WallTime) {
        let (mut tokens, now) = (self.tokens.lock(), self.now());
        tokens.align_after(now.saturating_since(started), now, median);
    }

    /// Sets the token clock forward if it is behind the times in these answers.
    ///
    /// Acquires align that clock, but an idle client makes none. If its own clock is 0.5 % slow, its first lock after ten
    /// minutes would be dated 3 s too early, and a minimum hold would end that much too soon.
    pub(super) fn catch_up_with(&self, all: Markers<'_>) {
        let voting = all.0.iter().enumerate().filter(|(node, _)| all.votes(*node));
        let times: Vec<_> = voting.filter_map(|(_, it)| Some(it.as_ref()?.time)).collect();
        let (mut tokens, now) = (self.tokens.lock(), self.now());
        if times.len() >= self.quorum()
            && let Some(median) = median(times)
            && tokens.nodes_time(now).is_some_and(|own| own.plus(SHIFT_ALLOWANCE) < median)
        {
            tokens.align(now, median);
        }
    }

    /// Returns the markers. If all nodes vote, it uses the answers to their checks.
    pub(super) async fn first_round(&self) -> Vec<Option<Marked>> {
        let (now, timeout) = (self.now(), self.env.settings.node_timeout);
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
    pub(crate) fn knows_time(&self) -> bool {
        self.tokens.lock().is_aligned()
    }

    /// Aligns the token clock after a first round without replies. Fails if there are none again.
    ///
    /// This must come before each request with a sequence number. One from a wrong clock would shorten a minimum hold,
    /// or block the name.
    pub(crate) async fn learn_time(&self) -> Result<(), Error> {
        if self.knows_time() {
            return Ok(());
        }
        let replies = Box::pin(self.ping()).await;
        if !self.knows_time() && replies.iter().all(|reply| matches!(reply.vote, Vote::Failed(_))) {
            let votes = replies.iter().map(|reply| Some(&reply.vote));
            return Err(self.unavailable(votes));
        }
        Ok(())
    }

    async fn ping(&self) -> Vec<Reply> {
        let started = self.now();
        let replies = self.ask(&Op::Ping).await;
        let is_complete = !replies.iter().any(|reply| reply.vote.is_timeout());
        let distance = is_complete.then(|| self.now().saturating_since(started));
        let times = replies.iter().filter_map(|reply| Some(reply.clock?.time));
        self.learn(started, distance, times.collect());
        replies
    }

    fn learn(&self, started: Moment, distance: Option<Duration>, times: Vec<WallTime>) {
        if let Some(distance) = distance {
            self.concurrency.start_at(distance);
        }
        if let Some(median) = median(times) {
            self.align(started, median);
        }
    }
}
