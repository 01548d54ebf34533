//! Ends the minimum hold of a holder that was revoked after its last renewal.
//!
//! Nodes refuse the extensions of a revoked owner. So the holder finds out by sending an extension that adds no time.
//!
//! Invariant: the release that follows has a sequence number from the time of that extension, so it can't end a later
//! acquisition of the owner.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;

use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::client::grant::validity::Validity;
use crate::client::group::Group;
use crate::client::group::broadcast::Broadcast;
use crate::client::hold::release::Releaser;
use crate::protocol::op::{ANY_TIME, NewLease};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::vote::blocker::Blocker;
use crate::protocol::vote::{Reply, Vote};

/// A check whose extensions were sent. If it is dropped, a late refusal still releases the locks in the background.
pub(crate) struct RevocationCheck<'a> {
    releaser: &'a Releaser,
    asked: Vec<(&'a Group, Broadcast)>,
    /// The locks to release after a refusal, without their minimum.
    unreleased: Arc<Mutex<Vec<LockRef>>>,
}

impl<'a> RevocationCheck<'a> {
    /// Checks a grant that gets no release, because only its lease covers its minimum hold.
    pub(crate) fn of(releaser: &'a Releaser, grant: &Grant) -> Self {
        Self::before(releaser, &LockRef::from(grant).take_apart(), || ())
    }

    /// Checks these locks, and then calls `finish`. So each node answers the check before it executes what `finish`
    /// sends.
    pub(super) fn before(releaser: &'a Releaser, locks: &[LockRef], finish: impl FnOnce()) -> Self {
        let unreleased = Arc::new(Mutex::new(Vec::<LockRef>::new()));
        let ask = |held: &LockRef| {
            let (late_releaser, unreleased) = (releaser.clone(), Arc::clone(&unreleased));
            let on_late = move |_, reply: Reply| {
                if is_refusal(&reply.vote) {
                    let locks = std::mem::take(&mut *unreleased.lock());
                    for held in locks {
                        late_releaser.release_key_in_background(&held);
                    }
                }
            };
            let group = releaser.resolver.group(&held.resource);
            let broadcast =
                Broadcast::with_late(group.now() + group.env.settings.node_timeout, on_late);
            // With a higher sequence number, the lock would outlast a release that names its step.
            let number = held.validity().map_or(0, Validity::number);
            broadcast.send(
                &group.nodes,
                &held.hold().extend(number, ANY_TIME, NewLease::AtLeast(Duration::ZERO)),
            );
            (group, broadcast)
        };
        let asked: Vec<_> = locks.iter().map(ask).collect();
        finish();
        let bounded = locks.iter().zip(&asked).map(|(held, (group, _))| {
            let number = held.bounds(group.now(), group.number()).at_once;
            LockRef { min_hold: Duration::ZERO, ..held.clone().up_to(number) }
        });
        *unreleased.lock() = bounded.collect();
        Self { releaser, asked, unreleased }
    }

    /// Waits for the answers of a quorum, and for the release if one is a refusal.
    pub(crate) async fn release_if_revoked(mut self) {
        for (group, broadcast) in &mut self.asked {
            let verdict = |replies: &Replies| {
                let answers =
                    || replies.votes().flatten().filter(|it| !matches!(it, Vote::Failed(_)));
                let is_revoked = answers().any(is_refusal);
                let is_decided = answers().count() >= group.quorum() || replies.pending() == 0;
                (is_revoked || is_decided).then_some(is_revoked)
            };
            let mut replies = Replies::new(group.nodes.len(), group.now());
            if broadcast.outcome(&*group.env.clock, &mut replies, verdict).await == Some(true) {
                let locks = std::mem::take(&mut *self.unreleased.lock());
                // A release that fails is repeated in the background.
                join_all(locks.into_iter().map(|held| self.releaser.release_with_age(held, None)))
                    .await;
                return;
            }
        }
    }
}

fn is_refusal(vote: &Vote) -> bool {
    vote.blocker() == Some(Blocker::Revocation)
}
