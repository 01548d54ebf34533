//! Sends a release to all nodes, waits for a quorum, and repeats it on nodes that did not answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use smallvec::{SmallVec, smallvec};

use super::cleanup::RETRY_FOR;
use super::quorum::Driver;
use super::waiting::{AfterRelease, with_queue};
use super::{Grant, Inner, LockRef, Redlock, quorum};
use crate::core::command::Command;
use crate::core::hold_outcome::{Counts, HoldOutcome, unless_not_a_lock};
use crate::core::replies::Replies;
use crate::core::revocation::is_refused;
use crate::core::vote::{Reply, Report, Vote};
use crate::error::Error;
use crate::observer::Event;

/// A node is sent the release at most this often if it reports a newer lock of the owner each time.
const MAX_ASKS: u32 = 3;

impl Redlock {
    /// Releases the lock of a grant, or the lock with this name and owner id.
    ///
    /// After `Ok`, this owner no longer holds the lock. [`Error::NotHeld`] and [`Error::HeldByAnother`] mean
    /// that there was nothing to release. After [`Error::Unavailable`], the lock may be held until its lease
    /// ends. With a grant, it is safe to retry.
    ///
    /// The release is repeated in the background on nodes that don't respond, also if the future is dropped.
    ///
    /// The grant and its clones are no longer valid as soon as the release is sent, even if it fails: another
    /// client may have acquired the lock.
    pub async fn release(&self, held: impl Into<LockRef>) -> Result<Released, Error> {
        self.release_with_age(held.into(), None).await
    }

    /// Releases a lock in the background.
    pub(crate) fn release_in_background(&self, grant: &Grant) {
        for held in LockRef::from(grant).take_apart() {
            self.group(&held.resource).release_in_background(held);
        }
    }

    /// Releases a lock that was held for `age`. If that is `None`, the time is computed from the nodes'
    /// responses.
    pub(super) async fn release_with_age(
        &self,
        held: LockRef,
        age: Option<Duration>,
    ) -> Result<Released, Error> {
        let named = held.named.then(|| held.clone());
        let found = self.find(held, true).await?;
        let named = named.map(|named| (named, found.clone()));
        let released = self.release_found(found, age).await;
        if let (Err(error), Some((named, found))) = (&released, named)
            && let Some(other) = Box::pin(self.find_elsewhere((named, &found), error, true)).await
        {
            return match Box::pin(self.release_found(other, age)).await {
                Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => released,
                other => other,
            };
        }
        released
    }

    async fn release_found(&self, held: LockRef, age: Option<Duration>) -> Result<Released, Error> {
        if held.parts.is_empty() {
            return self.group(&held.resource).release_key(held, age).await;
        }
        let parts = held.take_apart().into_iter();
        let all = parts.map(|part| Box::pin(self.release_with_age(part, age)));
        // All are sent, also if one fails.
        let released = join_all(all).await.into_iter();
        if held.permits.is_some()
            && let Some(Ok(released)) = released.clone().find(Result::is_ok)
        {
            // The owner held one of these permits.
            return Ok(released);
        }
        let released: Result<Vec<_>, _> = released.collect();
        let held_for = released?.iter().filter_map(|one| one.held_for).max();
        Ok(Released { held_for })
    }
}

/// A lock that was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Released {
    /// How long the lock was held, from the acquire to the release, also if different clients made them.
    /// `None` if another Redlock library wrote the lock's key.
    ///
    /// This is measured by the nodes' clocks, to a few milliseconds. Use it for statistics only.
    pub held_for: Option<Duration>,
}

/// The release of one lock, for all nodes.
struct Release {
    held: LockRef,
    /// Whether nodes publish the release. They don't if a waiter of this process is next.
    publish: bool,
    /// It is raised if a node reports a newer lock of the owner.
    up_to: AtomicU64,
}

impl Release {
    fn command(&self) -> Command {
        Command::Release {
            resource: self.held.resource.clone(),
            owner: self.held.owner.clone(),
            up_to: self.up_to.load(Ordering::Acquire),
            publish: self.publish,
        }
    }
}

/// The next step of a release after a reply.
enum Step {
    /// Repeats the release on a node that has a newer lock of the owner.
    AskAgain {
        node: usize,
        number: u64,
    },
    End,
}

impl Inner {
    /// Releases a lock on all nodes in the background.
    pub(super) fn release_in_background(&self, held: LockRef) {
        if let Some((release, after_release)) = self.begin_release(held) {
            for node in 0..self.nodes.len() {
                self.cleanup.send(node, release.command(), RETRY_FOR, None);
            }
            after_release();
        }
    }

    /// Ends the validity, and looks for the next waiter of this process. `None` if another section of the process
    /// has the lock, with the same owner id on the nodes.
    fn begin_release(&self, mut held: LockRef) -> Option<(Release, AfterRelease)> {
        let up_to = held.release_number(self.clock.now(), self.number());
        // Another client may acquire the lock as soon as the release is sent.
        if !held.end(up_to) {
            return None;
        }
        self.freed_slots.record(&held.resource);
        self.copies.cancel(&held.resource, &held.owner);
        if self.knows_format_3() {
            held.owner = held.owner.clone().with_tombstone();
        }
        let mut release = Release { held, publish: true, up_to: AtomicU64::new(up_to) };
        let mut after_release: AfterRelease = Box::new(|| ());
        if let Some(queue) = self.waiting.queue(&release.held.resource) {
            (release.publish, after_release) = queue.before_release(up_to, release.command());
        }
        Some((release, after_release))
    }

    async fn release_key(
        self: &Arc<Self>,
        held: LockRef,
        age: Option<Duration>,
    ) -> Result<Released, Error> {
        let (started, trace) = (self.clock.now(), self.follow());
        let Some((release, after_release)) = self.begin_release(held) else {
            let report = Report::default();
            return Err(Error::NotHeld { report });
        };
        let release = Arc::new(release);
        let mut queue = self.waiting.queue(&release.held.resource);
        let (late, inner) = (Arc::clone(&release), Arc::clone(self));
        let on_late = move |node, reply: Reply| match reply.vote {
            Vote::Failed(_) => inner.cleanup.send_again(node, late.command(), RETRY_FOR),
            // Another node has reported this number or a higher one since the release was sent to this node.
            Vote::Newer { number } if number <= late.up_to.load(Ordering::Acquire) => {
                inner.cleanup.send(node, late.command(), RETRY_FOR, None);
            }
            _ => {}
        };
        let not_after = started + self.settings.node_timeout;
        let mut driver = Driver::with_late(not_after, on_late).traced(trace.as_ref());
        driver.send(&self.nodes, &release.command());
        after_release();
        let mut replies = Replies::new(self.nodes.len(), started);
        let outcome =
            |replies: &Replies| unless_not_a_lock(Counts::of(replies.votes()).release()?, replies);
        let mut asked: SmallVec<[u32; 7]> = smallvec![1; self.nodes.len()];
        loop {
            let verdict = |replies: &mut Replies, node: usize, _| {
                let reply = replies.of(node)?;
                if let Some(subscribers @ 1..) = reply.subscribers {
                    // Other processes wait for the lock. The queue remembers it.
                    let open = || with_queue(self, &release.held.resource, Arc::clone);
                    queue.get_or_insert_with(open).published_to(node, subscribers);
                }
                match reply.vote {
                    // Another process with this owner id, whose clock is ahead, has acquired or extended the
                    // lock. If the release is for a grant, that lock stays.
                    Vote::Newer { number }
                        if release.held.validity.is_none() && asked[node] < MAX_ASKS =>
                    {
                        return Some(Step::AskAgain { node, number });
                    }
                    Vote::Failed(_) => self.cleanup.send_again(node, release.command(), RETRY_FOR),
                    _ => {}
                }
                outcome(replies).map(|_| Step::End)
            };
            match driver.decide(&*self.clock, &mut replies, verdict).await {
                Some(Step::AskAgain { node, number }) => {
                    asked[node] += 1;
                    replies.forget(node);
                    self.raise_release(&release, number, &replies);
                    driver.send_to(&*self.nodes[node], node, release.command());
                }
                Some(Step::End) => break,
                None => break replies.time_out(),
            }
        }
        let outcome = outcome(&replies).unwrap_or(HoldOutcome::Unavailable);
        let since = replies.votes().filter_map(|vote| match vote {
            Some(Vote::Released { since }) => *since,
            _ => None,
        });
        let since = since.min();
        let held_for = since.map(|since| age.unwrap_or_else(|| self.age(since)));
        self.event(&Event::Released {
            outcome: Some(outcome),
            held: held_for,
            took: self.clock.now().saturating_since(started),
        });
        if outcome == HoldOutcome::Done {
            Ok(Released { held_for })
        } else {
            Err(self.hold_error("release", outcome, &replies))
        }
    }

    /// Raises the number of a release, also for the nodes that have failed so far.
    fn raise_release(&self, release: &Release, number: u64, replies: &Replies) {
        self.tokens.lock().pass(self.clock.now(), number);
        if release.up_to.fetch_max(number, Ordering::AcqRel) >= number {
            return;
        }
        for (node, vote) in replies.votes().enumerate() {
            if let Some(Vote::Failed(_)) = vote {
                self.cleanup.send(node, release.command(), RETRY_FOR, None);
            }
        }
    }

    /// The error of an extension or a release with this outcome.
    pub(super) fn hold_error(
        &self,
        operation: &'static str,
        outcome: HoldOutcome,
        replies: &Replies,
    ) -> Error {
        let attempts = 0;
        let report = quorum::report(&self.nodes, replies.counted());
        let usable = replies.votes().filter(|vote| *vote != Some(&Vote::NotALock)).count();
        match outcome {
            HoldOutcome::HeldByAnother | HoldOutcome::NotHeld if is_refused(replies.votes()) => {
                Error::Revoked { report }
            }
            HoldOutcome::HeldByAnother => {
                Error::HeldByAnother { retry_after: replies.free_in(), report }
            }
            HoldOutcome::NotHeld if usable < self.quorum() => Error::NotALock { attempts, report },
            HoldOutcome::NotHeld => Error::NotHeld { report },
            HoldOutcome::Done | HoldOutcome::Unavailable => {
                self.event(&crate::deprecated::events::unavailable(operation, &report));
                Error::unavailable(report)
            }
        }
    }
}
