//! Finds the key and the entry that an extension or a release is for.
//!
//! A grant has both. A name does not show how the nodes store the lock, so the request first goes to the likely form.
//! If that fails, it goes to at most one other form:
//!
//! | the caller names | first | then |
//! |---|---|---|
//! | a plain lock | the whole lock | the entry of an upgrade, if the nodes show a shared lock |
//! | a permit or a read lock | the owner's entry | |
//! | a read lock, to extend it | the reader's entry | the entry of an upgrade, if the owner has one |

use std::time::Duration;

use super::Resolver;
use crate::client::grant::lock_ref::{LockRef, Stated};
use crate::client::group::Group;
use crate::config::check_want;
use crate::error::Error;
use crate::protocol::inspect::lock_state::LockState;
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::shared::Access;
use crate::protocol::step::{Sighting, UNKNOWN};
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Vote;
use crate::protocol::want::Want;

/// The request that a lock is resolved for.
#[derive(Clone, Copy)]
pub(super) enum HoldPurpose {
    Extend,
    Release,
}

impl HoldPurpose {
    pub(super) const fn is_release(self) -> bool {
        matches!(self, Self::Release)
    }
}

/// Chooses the result of a request that went to two forms of a lock. The second result counts, unless it says that the
/// owner does not hold that form.
pub(super) fn second_if_held<T>(
    first: Result<T, Error>,
    second: Result<T, Error>,
) -> Result<T, Error> {
    match second {
        Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => first,
        second => second,
    }
}

impl Resolver {
    /// Replaces a name by the key, and a number of permits by the owner's permit. Each of several locks is resolved by
    /// its own request.
    pub(super) async fn resolve(
        &self,
        held: LockRef,
        purpose: HoldPurpose,
    ) -> Result<LockRef, Error> {
        let (token, follows) = (held.token.filter(|_| held.is_named()), held.follows);
        let mut held = held.with_key(&self.first().namespace)?;
        let group = self.group(&held.resource);
        group.learn_time().await?;
        if let Some(want) = held.permits {
            check_want(want)?;
            let stated = std::mem::take(&mut held.stated);
            held = held.entry(Access::Read);
            held.stated = stated;
        }
        if let (Some(token), HoldPurpose::Extend) = (token, purpose) {
            Box::pin(self.check_token(&held, token, purpose)).await?;
        }
        Ok(held.following(follows))
    }

    /// Sends the `request` for a `named` lock to its other form, after the form that was `tried` has given this error.
    ///
    /// The other form keeps the caller's validity, but not the receipt. For example, a reader has upgraded, has lost the
    /// response, and extends with the reader's receipt. A reclaim with that receipt would store the writer's entry with
    /// the token and the single permit of a reader.
    pub(super) async fn retry_elsewhere<T, F: Future<Output = Result<T, Error>>>(
        &self,
        named: LockRef,
        tried: &LockRef,
        error: Error,
        purpose: HoldPurpose,
        request: impl FnOnce(LockRef) -> F,
    ) -> Result<T, Error> {
        let Some(other) = self.find_elsewhere(named.clone(), tried, &error, purpose).await? else {
            return Err(self.error_of_permit(named, error).await);
        };
        let stated = Stated { valid_until: named.stated.valid_until, receipt: None };
        second_if_held(Err(error), request(LockRef { stated, ..other }).await)
    }

    /// Returns the other form in which the owner may hold a lock that was given by its name, after the form that was
    /// `tried` has failed. The owner may have upgraded the lock.
    pub(super) async fn find_elsewhere(
        &self,
        named: LockRef,
        tried: &LockRef,
        error: &Error,
        purpose: HoldPurpose,
    ) -> Result<Option<LockRef>, Error> {
        let (token, follows) = (named.token, named.follows);
        let held = named.with_key(&self.first().namespace)?;
        let key = &held.resource;
        let (group, writer) = (self.group(key), held.entry(Access::Upgrade));
        let may_be_upgraded = held.permits == Some(Want::Read) && tried.share.is_some();
        if !purpose.is_release()
            && may_be_upgraded
            && token.is_none()
            && has_upgraded(group, &writer, error).await
        {
            // The response to the upgrade may have been lost. The write lock began after the reader's step.
            return Ok(Some(writer));
        }
        if !matches!(error, Error::NotHeld { .. } | Error::HeldByAnother { .. }) {
            return Ok(None);
        }
        let other = (held.permits.is_none() && error.shows_shared_lock()).then_some(writer);
        if let (Some(other), Some(token)) = (&other, token)
            && self.check_token(other, token, purpose).await.is_err()
        {
            return Ok(None);
        }
        Ok(other.map(|other| other.following(follows)))
    }

    /// Fails if the owner has acquired the lock again since the grant with this token. The name in `held` must have
    /// been resolved.
    pub(super) async fn check_token(
        &self,
        held: &LockRef,
        token: FencingToken,
        purpose: HoldPurpose,
    ) -> Result<(), Error> {
        // Several locks have a token each.
        if !held.is_one() {
            return Ok(());
        }
        let group = self.group(&held.resource);
        let replies = group.ask(&held.hold().inspect()).await;
        let votes = || replies.iter().map(|reply| &reply.vote);
        let report = group.report(votes().map(Some));
        match LockState::of(votes()) {
            LockState::Unknown => Err(Error::unavailable(report)),
            LockState::Held { owner, since: acquired_at, remaining }
                if *owner == *held.owner.as_str()
                    && acquired_at > Some(token.last_of_grant().as_u64()) =>
            {
                Err(if purpose.is_release() {
                    Error::NotHeld { report }
                } else {
                    Error::HeldByAnother { retry_after: remaining, report }
                })
            }
            _ => Ok(()),
        }
    }

    /// The error for a permit that was given by its name. Nodes only report that the owner has no entry. If others have
    /// permits, the error is that of a plain lock with another holder.
    async fn error_of_permit(&self, named: LockRef, error: Error) -> Error {
        let is_semaphore = matches!(named.permits, Some(Want::Permits { .. }));
        let held = named.with_key(&self.first().namespace).ok().filter(|_| is_semaphore);
        let (Some(held), Error::NotHeld { report }) = (held, &error) else { return error };
        let (group, lock) = (self.group(&held.resource), held.resource.clone());
        let (shared, own) = tokio::join!(
            lease_on_quorum(group, Op::Inspect { lock: lock.clone() }, StoredOwner::is_shares),
            // The owner may have a later acquisition than the one that it has named.
            lease_on_quorum(
                group,
                Op::InspectShare { lock, owner: held.owner.clone(), is_upgrade: false },
                |_| true
            ),
        );
        match shared.filter(|_| own.is_none()) {
            None => error,
            retry_after => Error::HeldByAnother { retry_after, report: report.clone() },
        }
    }
}

/// The shortest lease that an inspection shows for a holder that `counts`, if a quorum of nodes has one.
async fn lease_on_quorum(group: &Group, op: Op, counts: fn(&str) -> bool) -> Option<Duration> {
    let leases = |replies: &Replies| -> Vec<_> {
        let of_node = |vote: &Vote| match vote {
            Vote::Holder { owner, remaining, .. } if counts(owner) => *remaining,
            _ => None,
        };
        replies.votes().flatten().filter_map(of_node).collect()
    };
    let is_decided = |replies: &Replies| {
        let found = leases(replies).len();
        found >= group.quorum() || found + replies.pending() < group.quorum()
    };
    let leases = leases(&group.ask_for(&op, is_decided).await);
    leases.iter().copied().min().filter(|_| leases.len() >= group.quorum())
}

/// Whether the extension of a reader has failed with this error because its owner has the entry of a `writer`.
async fn has_upgraded(group: &Group, writer: &LockRef, error: &Error) -> bool {
    let votes = || error.report().into_iter().flat_map(|report| &report.nodes);
    // Nodes have no read entry after an upgrade, or don't extend it.
    let lacks_it =
        |vote: &Vote| matches!(vote, Vote::Absent | Vote::Guarded { remaining: Some(_), .. });
    if !votes().any(|(_, vote)| vote.as_ref().is_some_and(lacks_it)) {
        return false;
    }
    // If a node has failed or lost its data, a single entry can decide whether the lock may still be held.
    let is_guarded = votes().any(|(_, vote)| matches!(vote, Some(Vote::Guarded { .. })));
    let enough =
        |seen: &Sighting| seen.is_held().is_some() && seen.may_be_held(is_guarded.into()).is_some();
    let (seen, _) = group.look(writer.hold(), UNKNOWN, enough).await;
    // An entry on fewer nodes than a quorum may belong to an attempt that is failing. An extension would pin it, so
    // that it could no longer be undone.
    let may_have_it = seen.same > 0 || seen.may_be_held(0) == Some(true);
    seen.is_held() == Some(true) || may_have_it && matches!(error, Error::NotHeld { .. })
}
