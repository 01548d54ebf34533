//! Reads the holders of locks from the nodes that vote, for lists and revocations.
//!
//! Invariant: a node that does not vote is not read, since it may have lost locks.

use std::collections::HashSet;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use crate::error::{ConfigError, Error};
use crate::node::{RecoveryClient, serves};
use crate::protocol::inspect::survey::{Acquisition, Owner, Seen, leftovers, owners};
use crate::protocol::members::marker::NotVoting;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::names::{Resource, note};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote};
use crate::redlock::{Inner, quorum};

/// A value counts as a leftover if it is still there after this time. Attempts and releases that are under way take less.
pub(super) const SETTLE: Duration = Duration::from_millis(50);

impl FromStr for Acquisition {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let is_valid = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_digit());
        // The text is not shown, since it may be an owner id.
        let bounds = "the 16 digits that a list of locks shows";
        let error = || ConfigError::out_of_bounds("acquisition", &"malformed", bounds);
        text.parse().ok().filter(|_| is_valid).map(Self).ok_or_else(error)
    }
}

/// A holder of a lock in a [list](crate::Redlock::list).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedHolder {
    /// The acquisition; `None` if another Redlock client wrote the key.
    pub acquisition: Option<Acquisition>,
    /// The holder's [note](crate::OwnerId::with_note).
    pub note: Option<String>,
    /// The time since the acquisition, by the clocks of the nodes; `None` if another client wrote the key.
    pub held_for: Option<Duration>,
    /// The rest of its lease; `None` if it never expires.
    pub remaining: Option<Duration>,
    /// Whether the acquisition is [revoked](crate::Redlock::revoke).
    pub is_revoked: bool,
}

impl ListedHolder {
    /// `now` is the token clock.
    pub(crate) fn of(owner: &Owner<'_>, now: u64) -> Self {
        let acquired_at = owner.acquired_at().filter(|_| !owner.copies[0].is_placeholder());
        Self {
            acquisition: acquired_at.map(Acquisition),
            // Other clients may use `#` in secrets.
            note: acquired_at.and_then(|_| note(owner.id)).map(str::to_owned),
            held_for: acquired_at
                .map(|acquired_at| Duration::from_micros(now.saturating_sub(acquired_at))),
            remaining: owner.remaining(),
            is_revoked: owner.is_revoked(),
        }
    }
}

/// What some nodes have of a lock, although it is no holder's. Such a node grants the lock to nobody else until the
/// leftover expires, the next holder deletes it, or it is [released by force](crate::Redlock::force_release).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leftover {
    /// Whether a rebuild has stored it, because it found several owners. Otherwise it is the value of one owner, which
    /// too few nodes have.
    pub is_placeholder: bool,
    /// The number of nodes that have it.
    pub nodes: usize,
    /// The acquisition that has left it; `None` for placeholders, and if another Redlock client wrote the key.
    pub acquisition: Option<Acquisition>,
    /// The [note](crate::OwnerId::with_note) of its owner.
    pub note: Option<String>,
    /// The time until it has expired on all of these nodes; `None` if it never does.
    pub remaining: Option<Duration>,
}

impl Leftover {
    pub(crate) fn of(owner: &Owner<'_>) -> Self {
        let ListedHolder { acquisition, note, remaining, .. } = ListedHolder::of(owner, 0);
        let (is_placeholder, nodes) = (owner.copies[0].is_placeholder(), owner.copies.len());
        Self { is_placeholder, nodes, acquisition, note, remaining }
    }
}

/// One lock in the answers of all nodes.
pub(crate) fn of_lock(answers: &[Vec<Seen>], index: usize) -> Vec<&Seen> {
    answers.iter().map(|locks| &locks[index]).collect()
}

impl Inner {
    pub(crate) fn reader(&self, node: usize, timeout: Duration) -> RecoveryClient<'_> {
        RecoveryClient { node: &*self.nodes[node], timeout, run_id: None }
    }

    /// The marker of a node that votes, or else the reason why it does not.
    pub(crate) async fn voter(&self, node: usize, timeout: Duration) -> Result<Marked, Vote> {
        if !serves(&*self.nodes[node]) {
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
        let all = (0..self.nodes.len()).map(|node| self.voter(node, self.settings.node_timeout));
        let all = join_all(all).await;
        if all.iter().flatten().count() < self.quorum() {
            let failures = all.into_iter().enumerate();
            return Err(self.too_few(failures.filter_map(|(node, it)| Some((node, it.err()?)))));
        }
        Ok(all.into_iter().enumerate().filter_map(|(node, it)| Some((node, it.ok()?))).collect())
    }

    /// Adds the vote that each node's marker allows to the `replies`.
    pub(crate) async fn ask_markers(&self, replies: &mut Replies) {
        let all = (0..self.nodes.len()).map(|node| self.voter(node, self.settings.node_timeout));
        for (node, voter) in join_all(all).await.into_iter().enumerate() {
            let vote = voter.err().unwrap_or(Vote::Pong);
            replies.record(node, Reply::without_clock(vote), self.clock.now());
        }
    }

    /// The owners of a lock that are revoked, as far as the nodes that answer show it.
    pub(crate) async fn revoked_owners(&self, key: &Resource) -> HashSet<String> {
        let (nodes, keys): (Vec<_>, _) =
            ((0..self.nodes.len()).collect(), Arc::from([key.clone()]));
        let (answers, _) = self.survey(&nodes, &keys, self.settings.node_timeout).await;
        let all = owners(&answers.iter().flatten().collect::<Vec<_>>(), nodes.len());
        all.iter().filter(|owner| owner.is_revoked()).map(|owner| owner.id.to_owned()).collect()
    }

    /// The leftovers of each of these locks that are in the `answers` of these nodes, and in later ones.
    pub(crate) async fn lasting_leftovers(
        &self,
        nodes: &[usize],
        keys: &[Resource],
        answers: &[Vec<Seen>],
    ) -> Vec<Vec<Leftover>> {
        let of = |answers: &[Vec<Seen>], index| -> Vec<_> {
            leftovers(&of_lock(answers, index), self.nodes.len()).iter().map(Leftover::of).collect()
        };
        let mut all: Vec<_> = (0..keys.len()).map(|index| of(answers, index)).collect();
        let (keys, doubtful): (Vec<_>, Vec<_>) =
            keys.iter().cloned().zip(&mut all).filter(|(_, first)| !first.is_empty()).unzip();
        if !keys.is_empty() {
            tokio::time::sleep(SETTLE).await;
            let (later, _) = self.survey(nodes, &keys.into(), self.settings.node_timeout).await;
            let id = |one: &Leftover| (one.is_placeholder, one.acquisition);
            for (index, first) in doubtful.into_iter().enumerate() {
                let earlier: HashSet<_> = first.iter().map(id).collect();
                *first = of(&later, index);
                first.retain(|one| earlier.contains(&id(one)));
            }
        }
        all
    }

    /// The error if too few nodes are left after these failures.
    pub(crate) fn too_few(&self, failures: impl IntoIterator<Item = (usize, Vote)>) -> Error {
        let mut votes = vec![Vote::Pong; self.nodes.len()];
        for (node, vote) in failures {
            votes[node] = vote;
        }
        Error::unavailable(quorum::report(&self.nodes, votes.iter().map(Some)))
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
}
