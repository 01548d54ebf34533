//! Takes a round back from the nodes, or has its lock copied to those that lack it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::request::Request;
use crate::client::grant::Grant;
use crate::client::group::gate::DetachedPass;
use crate::client::heal::cleanup::RETRY_FOR;
use crate::client::heal::copies::{Gap, HeldLock, Lacking};
use crate::clock::Moment;
use crate::protocol::heal::leftover::{Undone, may_be_copied};
use crate::protocol::op::Hold;
use crate::protocol::quorum::replies::Confirmed;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::entry::Call;
use crate::protocol::vote::Vote;

/// Undoes one round, or has its lock copied. It exists longer than the round, to handle late replies.
pub(crate) struct Undo {
    pub(super) request: Arc<Request>,
    pub(crate) round_id: Call,
    started: Moment,
    /// The owner's entry, if the round has asked for one.
    pub(super) share: Option<Arc<PermitNumbers>>,
    /// Set if the round has acquired the lock.
    pub(super) won: OnceLock<Confirmed>,
    lacking: Lacking,
}

impl Undo {
    /// For the round with this id, which asks for a `share` of the lock or for all of it.
    pub(super) fn new(
        request: &Arc<Request>,
        round_id: Call,
        started: Moment,
        share: Option<Arc<PermitNumbers>>,
    ) -> Arc<Self> {
        let (request, won, lacking) = (Arc::clone(request), OnceLock::new(), Lacking::default());
        Arc::new(Self { request, round_id, started, share, won, lacking })
    }

    /// Handles a reply to a round that acquired the lock. Nodes that granted it keep it. Others that have
    /// taken it are sent an undo: if the token was too low there, another client may have released the lock
    /// since. They get a copy later.
    pub(super) fn after_win(&self, node: usize, vote: &Vote) {
        // `Absent` means that the lock was released before the deferred request was sent.
        if matches!(vote, Vote::Granted | Vote::Absent) {
            return;
        }
        self.request.group().maintenance.note(vote);
        if matches!(vote, Vote::Guarded { remaining: None, .. }) {
            self.request.group().maintenance_due.notify_one();
        }
        if vote.may_be_taken() {
            let is_expected = !matches!(vote, Vote::Failed(_));
            self.send(node, Undone { is_expected, given_up: None }, false, None);
        }
        let gap = Gap::after(node, vote);
        if let Some(lock) = self.lacking.add(gap) {
            self.request.healer().copy_later(lock, gap);
        }
    }

    /// Begins to copy the lock, since the caller has taken it. No undo would delete the copies.
    pub(crate) fn taken(&self, grant: &Grant) {
        if self
            .won
            .get()
            .is_some_and(|confirmed| confirmed.are_all(self.request.group().nodes.len()))
        {
            return;
        }
        let lock = HeldLock {
            key: grant.key.clone(),
            owner: grant.owner.clone(),
            share: grant.share.clone(),
            min_hold: grant.min_hold,
            acquired_at: self.round_id.number(),
            number: self.round_id.number(),
            valid_until: grant.valid_until(),
            validity: Some(grant.validity.clone()),
            confirmed: self.won.get().map_or(0, |confirmed| confirmed.nodes),
            has_all_permits: self.won.get().is_some_and(|confirmed| confirmed.has_all_permits),
            token: grant.share.is_none().then_some(grant.token),
        };
        for (gap, lock) in self.lacking.held(lock) {
            self.request.healer().copy_later(lock, gap);
        }
    }

    /// Undoes a round that acquired the lock, since the caller does not take it. A release would also end the
    /// lock of other requests with the same owner id.
    pub(crate) fn send_all(&self, publish: bool) {
        let group = self.request.group();
        let is_late = may_be_copied(self.started, group.clock.now());
        for node in 0..group.nodes.len() {
            self.give_up(node, is_late, publish, None);
        }
    }

    /// Undoes a round on which nothing relies. Its value `is_expected` there, unless a rebuild has replaced it.
    pub(super) fn give_up(
        &self,
        node: usize,
        is_expected: bool,
        publish: bool,
        pass: Option<Arc<DetachedPass>>,
    ) {
        self.send(node, Undone { is_expected, given_up: Some(self.started) }, publish, pass);
    }

    pub(super) fn hold(&self) -> Hold<'_> {
        let (lock, owner) = (&self.request.key, &self.request.owner);
        Hold { lock, owner, share: self.share.as_ref(), min_hold: Duration::ZERO }
    }

    fn send(&self, node: usize, undone: Undone, publish: bool, pass: Option<Arc<DetachedPass>>) {
        let (request, op) = (&self.request, self.hold().undo(self.round_id, publish));
        let retry_for = RETRY_FOR + request.spec.lease.max(request.min_hold());
        request.healer().cleanup.undo((node, undone), op, retry_for, request.trace.as_ref(), pass);
    }
}
