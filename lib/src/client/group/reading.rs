//! Reads markers and locks from the nodes of a group. Only `record_step` changes anything.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::Group;
use crate::error::Error;
use crate::names::Resource;
use crate::node::RecoveryClient;
use crate::protocol::inspect::share_state;
use crate::protocol::inspect::share_state::ShareHolder;
use crate::protocol::inspect::survey::Seen;
use crate::protocol::members::marker::NotVoting;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::step::{Sighting, Step, is_recorded};
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote};

impl Group {
    pub(crate) fn reader(&self, node: usize, timeout: Duration) -> RecoveryClient<'_> {
        RecoveryClient { node: &*self.nodes[node], timeout, run_id: None }
    }

    /// The marker of a node that votes, or else the reason why it does not.
    pub(crate) async fn voter(&self, node: usize, timeout: Duration) -> Result<Marked, Vote> {
        if !self.nodes[node].serves() {
            return Err(Vote::Failed(Fault::unsent(FaultKind::Unreachable, "not in use")));
        }
        let read =
            async || self.reader(node, timeout).mark(Change::READ).await.map_err(Vote::Failed);
        let mut marked = read().await?;
        if !matches!(marked.not_voting(), None | Some(NotVoting::Guarded(_))) {
            // No client has noticed the loss of data. The check begins the wait, so that its end is known.
            let _ = tokio::time::timeout(timeout, self.nodes[node].check()).await;
            marked = read().await?;
        }
        match marked.not_voting() {
            None => Ok(marked),
            Some(NotVoting::Guarded(left)) => {
                Err(Vote::Guarded { remaining: Some(left), taken: false })
            }
            Some(_) => Err(Vote::Guarded { remaining: None, taken: false }),
        }
    }

    /// The nodes that vote, with their markers. Fails unless they are a quorum.
    pub(crate) async fn voters(&self) -> Result<Vec<(usize, Marked)>, Error> {
        let all =
            (0..self.nodes.len()).map(|node| self.voter(node, self.env.settings.node_timeout));
        let all = join_all(all).await;
        if all.iter().flatten().count() < self.quorum() {
            let failures = all.into_iter().enumerate();
            return Err(self.too_few(failures.filter_map(|(node, it)| Some((node, it.err()?)))));
        }
        Ok(all.into_iter().enumerate().filter_map(|(node, it)| Some((node, it.ok()?))).collect())
    }

    /// Adds the vote that each node's marker allows to the `replies`.
    pub(crate) async fn ask_markers(&self, replies: &mut Replies) {
        let all =
            (0..self.nodes.len()).map(|node| self.voter(node, self.env.settings.node_timeout));
        for (node, voter) in join_all(all).await.into_iter().enumerate() {
            let vote = voter.err().unwrap_or(Vote::Pong);
            replies.record(node, Reply::without_clock(vote), self.now());
        }
    }

    /// The error if too few nodes are left after these failures.
    pub(crate) fn too_few(&self, failures: impl IntoIterator<Item = (usize, Vote)>) -> Error {
        let mut votes = vec![Vote::Pong; self.nodes.len()];
        for (node, vote) in failures {
            votes[node] = vote;
        }
        self.unavailable(votes.iter().map(Some))
    }

    /// Reads locks on these nodes. Returns the answers of those that gave one, and the failures of the others.
    pub(crate) async fn survey(
        &self,
        nodes: &[usize],
        keys: &Arc<[Resource]>,
        timeout: Duration,
    ) -> (Vec<Vec<Seen>>, Vec<(usize, Vote)>) {
        let all = join_all(nodes.iter().map(|node| self.reader(*node, timeout).survey(keys))).await;
        let (mut answers, mut failures) = (Vec::new(), Vec::new());
        for (node, answer) in nodes.iter().zip(all) {
            match answer {
                Ok(seen) => answers.push(seen),
                Err(fault) => failures.push((*node, Vote::Failed(fault))),
            }
        }
        (answers, failures)
    }

    /// The owners whose entries are on a quorum of nodes. Fails unless a quorum answers.
    pub(crate) async fn share_holders(&self, key: &Resource) -> Result<Vec<ShareHolder>, Error> {
        let (names, timeout) = (std::slice::from_ref(key), self.env.settings.node_timeout);
        let read = (0..self.nodes.len()).map(async |node| {
            let locks = self.reader(node, timeout).read(names).await;
            let mut locks = locks.map_err(|fault| (node, Vote::Failed(fault)))?;
            Ok(locks.pop().flatten().and_then(|lock| lock.shares).unwrap_or_default())
        });
        let nodes: Vec<Result<_, _>> = join_all(read).await;
        if nodes.iter().flatten().count() < self.quorum() {
            return Err(self.too_few(nodes.into_iter().filter_map(Result::err)));
        }
        Ok(share_state::holders(nodes.iter().flatten().map(Vec::as_slice), self.quorum()))
    }

    /// Inspects the owner's lock or entry on all nodes, until the replies are `enough`.
    pub(crate) async fn look(
        &self,
        hold: Hold<'_>,
        step: u64,
        enough: impl Fn(&Sighting) -> bool,
    ) -> (Sighting, Replies) {
        let seen = |replies: &Replies| Sighting::of(replies, hold.owner, step);
        let replies = self.ask_for(&hold.inspect(), |replies| enough(&seen(replies))).await;
        (seen(&replies), replies)
    }

    /// The step for a sequence number that nodes have shown. Only one of them may know it, so a quorum records it first.
    pub(crate) async fn record_step(&self, key: &Resource, number: u64) -> Result<Step, Error> {
        let replies =
            self.ask_for(&Op::RecordStep { lock: key.clone(), number }, is_recorded).await;
        if !is_recorded(&replies) {
            return Err(self.unavailable(replies.votes()));
        }
        Ok(Step::one(number))
    }
}
