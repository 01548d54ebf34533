//! Ends the minimum hold of a revoked lock, whose key may otherwise last for a month.
//!
//! Invariant: only the key of a finished job is deleted. Any other lasts for as long as its holder may rely on it.

use std::time::Duration;

use futures_util::future::join_all;

use super::{OnVotingNodes, RevokedHolder};
use crate::client::grant::lock_ref::LockRef;
use crate::client::hold::Releaser;
use crate::error::Error;
use crate::protocol::inspect::survey::ListedKind;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::vote::{Fault, FaultKind, Vote};

/// The longest time for which a holder may rely on a lock from now on.
pub(super) fn longest_validity(markers: &[Marked]) -> Option<Duration> {
    let of =
        |marked: &Marked| Some(marked.stored.as_ref()?.settings()?.longest_validity(marked.time));
    markers.iter().filter_map(of).max()
}

impl OnVotingNodes<'_> {
    pub(super) async fn end_minimum(
        &self,
        releaser: &Releaser,
        target: &mut RevokedHolder<'_>,
    ) -> Result<(), Error> {
        let Some(most) = self.longest_validity else { return Ok(()) };
        match target.kind {
            ListedKind::Finished => {
                target.remaining = Duration::ZERO;
                // The nodes log it.
                self.group.ask(&target.op(&self.key)).await;
                self.delete_finished(releaser, target).await
            }
            // The job may have finished just before the revocation.
            ListedKind::Exclusive if target.remaining.is_zero() => {
                self.delete_finished(releaser, target).await
            }
            // A downgrade passes the minimum on to the reader.
            _ if target.remaining > most => self.shorten(target, most).await,
            _ => Ok(()),
        }
    }

    /// A release under the owner of the finished entry can't delete the lock of a job that runs. It names the
    /// revoked acquisition, since the owner's next job may have finished by now.
    async fn delete_finished(
        &self,
        releaser: &Releaser,
        target: &RevokedHolder<'_>,
    ) -> Result<(), Error> {
        let owner = match StoredOwner::of(target.owner) {
            finished @ StoredOwner::Finished(_) => finished.id(),
            _ => StoredOwner::Finished(target.owner).id(),
        };
        let finished = LockRef::by_key(self.key.clone(), owner);
        let named = finished.clone().following(Some(target.number));
        let outcome = match releaser.release_with_age(named, None).await.map(|ended| ended.rest) {
            Ok(Some(step)) | Err(Error::StepOutdated { step }) => {
                releaser.release_with_age(finished.after(&step), None).await.map(drop)
            }
            outcome => outcome.map(drop),
        };
        match outcome {
            Ok(()) | Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => Ok(()),
            Err(Error::StepOutdated { .. }) => Err(Error::lost_early()),
            Err(error) => Err(error),
        }
    }

    async fn shorten(&self, target: &mut RevokedHolder<'_>, most: Duration) -> Result<(), Error> {
        let (group, owner) = (self.group, target.owner);
        let reader = |node: &usize| group.reader(*node, group.env.settings.node_timeout);
        let all = self.voters.iter().map(|node| reader(node).shorten(&self.key, owner, most));
        let done = join_all(all).await;
        if done.iter().filter(|is_done| **is_done).count() < group.quorum() {
            let fault = Fault::maybe_executed(FaultKind::Unexpected, "the minimum hold stays");
            let failed = self.voters.iter().zip(done).filter(|(_, is_done)| !is_done);
            return Err(group.too_few(failed.map(|(node, _)| (*node, Vote::Failed(fault.clone())))));
        }
        target.remaining = most;
        Ok(())
    }
}
