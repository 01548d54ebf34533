//! The release of one lock or entry: sends it to all nodes, waits for a quorum, and repeats it on nodes that did not
//! answer.
//!
//! Invariant: when a release returns, a quorum has recorded the highest number that it has sent to any node. So its
//! commands that are still under way can't delete a later acquisition.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use smallvec::SmallVec;

use super::Ended;
use crate::clock::Moment;
use crate::core::holding::copies::{is_later, is_own};
use crate::core::holding::leftover::{Leftover, Undone, for_all_nodes};
use crate::core::holding::release::{Bounds, may_have_had_it, on_voters, slow_after};
use crate::core::holding::step::{Sighting, Step, UNKNOWN};
use crate::core::names::OwnerId;
use crate::core::op::Op;
use crate::core::quorum::hold_outcome::{Counts, HoldOutcome, unless_not_a_lock};
use crate::core::quorum::replies::Replies;
use crate::core::quorum::stragglers::Keep;
use crate::core::shared::Access;
use crate::core::stored::codes::Blocker;
use crate::core::stored::minimum::whole_millis;
use crate::core::vote::{Reply, Report, Vote};
use crate::error::Error;
use crate::observer::{Event, Trace};
use crate::redlock::background::cleanup::RETRY_FOR;
use crate::redlock::background::overdue::Unanswered;
use crate::redlock::quorum::{self, Driver};
use crate::redlock::waiting::{AfterRelease, with_queue};
use crate::redlock::{Inner, LockRef};

/// The most rounds of a release, if nodes report a newer lock of the owner each time.
const MAX_ROUNDS: u32 = 3;

/// The release of one lock, for all nodes.
struct Release {
    held: LockRef,
    /// Whether nodes publish the release. They don't if a waiter of this process is next.
    publish: bool,
    /// The token clock when it began.
    present: u64,
    bounds: Bounds,
    /// The number of the round whose replies are awaited. It stays if the future is dropped, and is zero otherwise.
    awaited: AtomicU64,
    /// The nodes that have deleted the lock in a round that has ended.
    deleted: SmallVec<[AtomicBool; 8]>,
    /// The `since` of the last value that a node has deleted, or zero.
    since: AtomicU64,
    /// The nodes that [may have had it](may_have_had_it).
    slow: SmallVec<[AtomicBool; 8]>,
    /// The nodes whose late replies have shown a value beyond the release, or entries instead of a whole lock.
    later: SmallVec<[AtomicBool; 8]>,
    /// Whether a node has not answered within the node timeout.
    is_overdue: AtomicBool,
    /// For an upgrade: the number up to which its read lock was released.
    reader_up_to: AtomicU64,
}

impl Unanswered for Release {
    fn overdue(&self, up_to: u64) -> Op {
        self.is_overdue.store(true, Ordering::Release);
        self.op(up_to)
    }
}

impl Release {
    fn op(&self, up_to: u64) -> Op {
        let mut hold = self.held.hold();
        if !hold.min_hold.is_zero() && self.held.validity.is_none() {
            // The nodes take the number for the present time when they compute the rest of the minimum.
            let age = Duration::from_micros(self.present.saturating_sub(up_to));
            hold.min_hold = whole_millis(hold.min_hold.saturating_sub(age));
        }
        hold.release(up_to, self.publish, true)
    }

    /// The replies to a round. A node that has deleted the lock in an earlier one counts as if it had now.
    fn counts(&self, replies: &Replies) -> Counts {
        const RELEASED: Vote = Vote::Released { since: None };
        Counts::of(replies.votes().zip(self.freed()).map(|(vote, is_freed)| match vote {
            Some(Vote::Absent | Vote::Held { .. }) if is_freed => Some(&RELEASED),
            vote => vote,
        }))
    }

    /// Whether each node has deleted the lock so far. Once one has, so may the slow ones.
    fn freed(&self) -> impl Iterator<Item = bool> {
        let has_any = self.deleted.iter().any(is_set);
        self.deleted
            .iter()
            .zip(&self.slow)
            .map(move |(deleted, slow)| is_set(deleted) || has_any && is_set(slow))
    }

    fn deletions(&self) -> usize {
        self.freed().filter(|is_freed| *is_freed).count()
    }

    fn outcome(&self, replies: &Replies) -> Option<HoldOutcome> {
        unless_not_a_lock(self.counts(replies).release()?, replies)
    }
}

fn is_set(flag: &AtomicBool) -> bool {
    flag.load(Ordering::Acquire)
}

/// The highest number of the owner's values that a round has left.
fn newer(replies: &Replies) -> Option<u64> {
    let numbers = replies.votes().filter_map(|vote| match vote {
        Some(Vote::Newer { number }) => Some(*number),
        _ => None,
    });
    numbers.max()
}

impl Inner {
    /// Releases a lock on all nodes in the background.
    pub(in crate::redlock) fn release_in_background(&self, held: LockRef) {
        let present = self.number();
        let bounds = held.bounds(self.clock.now(), present);
        let up_to = bounds.at_once;
        if let Some((release, after_release)) = self.begin_release(held, (up_to, bounds), present) {
            for node in 0..self.nodes.len() {
                self.cleanup.send(node, release.op(up_to), RETRY_FOR, None);
            }
            after_release();
        }
    }

    /// Ends the validity, and looks for the next waiter of this process. `None` if another section of the process
    /// has the lock, with the same owner id on the nodes.
    fn begin_release(
        &self,
        held: LockRef,
        (up_to, bounds): (u64, Bounds),
        present: u64,
    ) -> Option<(Release, AfterRelease)> {
        // Another client may acquire the lock as soon as the release is sent.
        if !held.end(up_to) {
            return None;
        }
        self.freed_slots.record(held.hold());
        self.copies.cancel(held.hold(), held.follows);
        let none = || self.nodes.iter().map(|_| AtomicBool::new(false)).collect();
        let (publish, awaited) = (up_to != UNKNOWN, AtomicU64::new(0));
        let mut release = Release {
            held,
            publish,
            present,
            bounds,
            awaited,
            deleted: none(),
            since: 0.into(),
            slow: none(),
            later: none(),
            is_overdue: false.into(),
            reader_up_to: 0.into(),
        };
        let mut after_release: AfterRelease = Box::new(|| ());
        if let Some(queue) = self.waiting.queue(&release.held.resource).filter(|_| publish) {
            (release.publish, after_release) = queue.before_release(up_to, release.op(up_to));
        }
        Some((release, after_release))
    }

    pub(super) async fn release_key(
        self: &Arc<Self>,
        held: LockRef,
        age: Option<Duration>,
    ) -> Result<Ended, Error> {
        let (started, present, trace) = (self.clock.now(), self.number(), self.follow());
        let bounds = held.bounds(started, present);
        let Some((release, after_release)) =
            self.begin_release(held, (bounds.first, bounds), present)
        else {
            return Err(Error::NotHeld { report: Report::default() });
        };
        let (release, mut up_to) = (Arc::new(release), bounds.first);
        let driver = self.send_release(&release, up_to, started, trace.as_ref());
        after_release();
        let mut replies = self.await_release(&release, driver, up_to, started).await;
        let mut since = first_since(&replies);
        for _ in 1..MAX_ROUNDS {
            let Some(number) = bounds.next(up_to, newer(&replies)) else { break };
            // All nodes get the higher number. Those that had no key may get a late acquire or copy.
            let now = self.clock.now();
            self.tokens.lock().pass(now, number);
            up_to = number;
            let driver = self.send_release(&release, up_to, now, trace.as_ref());
            replies = Box::pin(self.await_release(&release, driver, up_to, now)).await;
            since = since.into_iter().chain(first_since(&replies)).min();
        }
        if let Some(number) = newer(&replies) {
            let leftover = Leftover::of(release.held.hold());
            self.delete_leftover(leftover, &Vote::Newer { number });
        } else if !release.held.min_hold.is_zero() {
            self.delete_if_raised(release.held.hold(), &replies);
        }
        // The handlers of missing replies have the other references.
        if Arc::strong_count(&release) > 1 {
            let due = started + self.settings.node_timeout;
            self.bury_if_overdue(due, Arc::<Release>::downgrade(&release), up_to);
        }
        let ended = match release.held.follows.filter(|_| newer(&replies).is_some()) {
            Some(step) => Box::pin(self.find_later_step(&release, &replies, step)).await?,
            None if newer(&replies).is_some() => {
                (release.outcome(&replies).unwrap_or(HoldOutcome::Unavailable), None)
            }
            // If a late deletion has opened a denial again, the pings below decide.
            None => (release.outcome(&replies).unwrap_or(HoldOutcome::NotHeld), None),
        };
        let (mut outcome, rest) = ended;
        let counts = release.counts(&replies);
        if outcome == HoldOutcome::NotHeld && counts.unknown >= self.quorum() {
            // The repetitions of the release may have deleted the lock before the inspection.
            outcome = HoldOutcome::Unavailable;
        }
        let is_denied = matches!(outcome, HoldOutcome::NotHeld | HoldOutcome::HeldByAnother);
        if is_denied && newer(&replies).is_none() {
            outcome = Box::pin(self.outcome_on_voters(&release, &replies, up_to))
                .await
                .unwrap_or(outcome);
        }
        let held_for = since.map(|since| age.unwrap_or_else(|| self.age(since)));
        let took = self.clock.now().saturating_since(started);
        self.event(&Event::Released { outcome: Some(outcome), held: held_for, took });
        if outcome != HoldOutcome::Done {
            return Err(self.hold_error("release", outcome, &replies));
        }
        self.release_reader(&release, up_to);
        let has_met_shares = release.held.share.is_none()
            && replies.votes().filter(|it| matches!(it, Some(Vote::Released { .. }))).count()
                < self.quorum()
            && replies.votes().flatten().any(|vote| vote.blocker() == Some(Blocker::Shares));
        Ok(Ended { held_for, rest, has_met_shares })
    }

    /// Ends the read lock before an upgrade. Nodes that have missed the upgrade still have it.
    fn release_reader(&self, release: &Release, up_to: u64) {
        if release.held.share.as_ref().is_some_and(|slots| slots.is_exclusive())
            && release.reader_up_to.fetch_max(up_to, Ordering::AcqRel) < up_to
        {
            self.release_in_background(release.held.entry(Access::Read).following(Some(up_to)));
        }
    }

    /// Notes that a node has deleted the lock, which was first taken there at `since`.
    fn note_deleted(&self, release: &Release, node: usize, since: Option<u64>, up_to: u64) {
        release.deleted[node].store(true, Ordering::Release);
        // A node that had an earlier call of the owner has left no tombstone, although a copy may be under way to it.
        if since
            .is_some_and(|since| ![0, since].contains(&release.since.swap(since, Ordering::AcqRel)))
        {
            self.cleanup.bury(&release.op(up_to));
        }
        // The request may be dropped before it has its outcome. With a step, one node shows that the upgrade was granted.
        if release.held.share.is_some()
            && (release.held.follows.is_some() || release.deletions() >= self.quorum())
        {
            self.release_reader(release, up_to);
        }
    }

    fn send_release(
        self: &Arc<Self>,
        release: &Arc<Release>,
        up_to: u64,
        now: Moment,
        trace: Option<&Arc<dyn Trace>>,
    ) -> Driver {
        let (late, inner) = (Arc::clone(release), Arc::clone(self));
        let on_late = move |node: usize, reply: Reply| {
            let is_dropped = late.awaited.load(Ordering::Acquire) == up_to;
            let highest = if is_dropped { up_to.max(late.bounds.at_once) } else { up_to };
            let doubt = || inner.delete_leftover(Leftover::of(late.held.hold()), &reply.vote);
            match reply.vote {
                Vote::Released { since } => {
                    inner.note_deleted(&late, node, since, up_to);
                    if late.is_overdue.load(Ordering::Acquire) {
                        if let Some(again) = for_all_nodes(&late.op(up_to), Undone::default()) {
                            inner.cleanup.send_to_all(&again);
                        }
                        doubt();
                    }
                }
                Vote::Failed(_) => {
                    inner.cleanup.send_again(node, late.op(highest), RETRY_FOR);
                }
                Vote::Newer { number } if number <= highest => {
                    inner.cleanup.send(node, late.op(highest), RETRY_FOR, None);
                }
                Vote::Newer { .. } => {
                    late.later[node].store(true, Ordering::Release);
                    doubt();
                }
                // The owner may have upgraded there, which the caller would have found out from this reply.
                ref vote if vote.blocker() == Some(Blocker::Shares) => {
                    late.later[node].store(true, Ordering::Release);
                    let upgrade = late.held.entry(Access::Upgrade);
                    inner.delete_leftover(Leftover::of(upgrade.hold()), vote);
                }
                _ => {}
            }
        };
        release.awaited.store(up_to, Ordering::Release);
        let driver = Driver::with_late(now + self.settings.node_timeout, on_late).traced(trace);
        driver.send(&self.nodes, &release.op(up_to));
        driver
    }

    /// Counts the replies to one round until they decide it, or call for another one.
    async fn await_release(
        self: &Arc<Self>,
        release: &Release,
        mut driver: Driver,
        up_to: u64,
        sent: Moment,
    ) -> Replies {
        let mut queue = self.waiting.queue(&release.held.resource);
        let mut replies = Replies::new(self.nodes.len(), sent);
        let slow_from = sent + slow_after(self.settings.node_timeout);
        let awaits_all = release.held.follows.is_some() && self.maintenance.awaits_rebuild();
        let mut verdict = |replies: &mut Replies, node: usize, now: Moment| {
            let reply = replies.of(node)?;
            if let Some(subscribers @ 1..) = reply.subscribers {
                // Other processes wait for the lock. The queue remembers it.
                let open = || with_queue(self, &release.held.resource, Arc::clone);
                queue.get_or_insert_with(open).published_to(node, subscribers);
            }
            match reply.vote {
                Vote::Released { since } => self.note_deleted(release, node, since, up_to),
                ref vote if now > slow_from && may_have_had_it(vote, release.present) => {
                    release.slow[node].store(true, Ordering::Release);
                }
                Vote::Failed(_) => self.cleanup.send_again(node, release.op(up_to), RETRY_FOR),
                Vote::Newer { number } if release.bounds.next(up_to, Some(number)).is_some() => {
                    return Some(());
                }
                _ => {}
            }
            release.outcome(replies).filter(|_| !awaits_all || replies.pending() == 0).map(drop)
        };
        if driver.decide(&*self.clock, &mut replies, &mut verdict).await.is_none() {
            replies.time_out();
        }
        // Later values on a minority can't be deleted while a node is rebuilt. Only the caller can end them, so it should
        // learn of them.
        if release.held.follows.is_some() && replies.pending() > 0 && newer(&replies).is_none() {
            let now = self.clock.now();
            driver
                .shorten(now + Keep::Briefly.time(now.saturating_since(sent)).unwrap_or_default());
            let all = |replies: &mut Replies, node, now| {
                verdict(replies, node, now).filter(|()| replies.pending() == 0)
            };
            driver.decide(&*self.clock, &mut replies, all).await;
        }
        release.awaited.store(0, Ordering::Release);
        replies
    }

    /// Judges a release again that a quorum has found nothing for. One of them may have just lost its data, and the
    /// reply to a release does not show that. `None` if the lock was not held.
    async fn outcome_on_voters(
        &self,
        release: &Release,
        replies: &Replies,
        up_to: u64,
    ) -> Option<HoldOutcome> {
        // If the reply to a deletion was lost, the next holder may have deleted the lock on the slow nodes.
        let is_reply_lost = replies.votes().flatten().any(Vote::is_cut_short);
        let is_open = |(later, slow)| is_set(later) || is_reply_lost && is_set(slow);
        let found = || release.freed().zip(release.later.iter().zip(&release.slow).map(is_open));
        let counts = release.counts(replies);
        if counts.done + counts.unknown + counts.pending == 0 {
            // No other owner gets a lock that these nodes have forgotten, so it may have been valid until now.
            let is_lock = !replies.votes().any(|vote| vote == Some(&Vote::NotALock));
            return (is_lock && self.is_paused().await).then_some(HoldOutcome::Done);
        }
        let (mut pings, mut driver) =
            (Replies::new(self.nodes.len(), self.clock.now()), self.driver());
        // A node answers the release first.
        driver.send(&self.nodes, &Op::Ping);
        let verdict = |pings: &Replies| on_voters((replies, up_to), found(), pings);
        let outcome = driver.outcome(&*self.clock, &mut pings, verdict).await;
        outcome.filter(|outcome| *outcome != HoldOutcome::NotHeld)
    }

    /// The number of nodes that lack the acquisition of a `step` by an `inspection`, and have lost data.
    async fn count_emptied(&self, owner: &OwnerId, step: u64, inspection: &Replies) -> usize {
        let pings = self.ask(&Op::Ping).await;
        let is_emptied = |(vote, ping): &(Option<&Vote>, Reply)| {
            (lacks(*vote, owner) || vote.is_some_and(|vote| is_later(vote, owner, step)))
                && matches!(ping.vote, Vote::Guarded { .. })
        };
        inspection.votes().zip(pings).filter(is_emptied).count()
    }

    /// The outcome of a release after this step if nodes have kept later values, and the step that ends these.
    ///
    /// Only the caller knows whether it has acquired the lock again. So the release never goes on by itself.
    async fn find_later_step(
        &self,
        release: &Release,
        replies: &Replies,
        step: u64,
    ) -> Result<(HoldOutcome, Option<Step>), Error> {
        // Finished jobs on the other nodes are a quorum, too, but don't show the later value.
        let enough =
            |seen: &Sighting| seen.shows_enough() && (seen.highest > step || seen.later > 0);
        let (seen, inspection) = self.look(release.held.hold(), step, enough).await;
        if seen.is_unclear() {
            return Err(Error::unavailable(quorum::report(&self.nodes, inspection.votes())));
        }
        // The next holder may have deleted a later value since.
        let is_gone = |(before, now): &(Option<&Vote>, Option<&Vote>)| {
            matches!(before, Some(Vote::Newer { .. })) && lacks(*now, &release.held.owner)
        };
        let gone = replies.votes().zip(inspection.votes()).filter(is_gone).count();
        let deleted = release.deletions();
        let mut emptied = 0;
        if seen.may_be_held(0) == Some(false) {
            emptied = self.count_emptied(&release.held.owner, step, &inspection).await;
        }
        // The response to an earlier release may have been lost, and with it the step of these values.
        let has_rest = seen.highest > step && seen.later == 0;
        if seen.may_be_held(deleted + gone + emptied) == Some(false) && !has_rest {
            return Ok((HoldOutcome::NotHeld, None));
        }
        if seen.highest <= step {
            let outcome = match deleted {
                0 if seen.may_be_hidden(gone + emptied) => HoldOutcome::Unavailable,
                0 => HoldOutcome::NotHeld,
                _ => HoldOutcome::Done,
            };
            return Ok((outcome, None));
        }
        let step = self.record_step(&release.held.resource, seen.highest).await?;
        if seen.may_be_held(emptied) == Some(true) {
            return Err(Error::StepOutdated { step });
        }
        Ok((HoldOutcome::Done, Some(step)))
    }
}

/// Whether a node has answered an inspection without this owner's lock.
fn lacks(vote: Option<&Vote>, owner: &OwnerId) -> bool {
    vote.is_some_and(|vote| !is_own(vote, owner) && !matches!(vote, Vote::Failed(_)))
}

/// When the deleted lock was first taken.
fn first_since(replies: &Replies) -> Option<u64> {
    let all = replies.votes().filter_map(|vote| match vote {
        Some(Vote::Released { since }) => *since,
        _ => None,
    });
    all.min()
}
