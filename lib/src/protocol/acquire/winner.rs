//! A round that a quorum has granted. It lasts until all nodes have replied, and the caller has taken the lock or not.
//!
//! Invariant: no copy is planned before the caller has taken the lock, since no undo would delete it.

use super::Granted;
use super::round::Round;
use super::view::{AttemptView, Effect};
use crate::protocol::heal::copies::Confirmation;
use crate::protocol::heal::leftover::{Undone, may_be_copied};
use crate::protocol::quorum::replies::{Confirmed, Details, Replies};
use crate::protocol::stored::entry::RoundId;
use crate::protocol::vote::Vote;
use crate::time::Moment;

#[derive(Clone, Debug)]
pub(super) struct Winner {
    id: RoundId,
    started: Moment,
    lock: Confirmation,
    confirmed: Confirmed,
    /// The nodes that lack the lock, with their votes. `None` once the caller has taken it.
    lacking: Option<Vec<(usize, Vote)>>,
}

impl Winner {
    /// Plans the undos and the copies for the nodes that have replied so far, and have not granted the lock.
    pub(super) fn new(
        client: &impl AttemptView,
        round: &Round,
        granted: &Granted,
        replies: &Replies,
        effects: &mut Vec<Effect>,
    ) -> Self {
        let (confirmed, number) = (Confirmed::by(replies), round.id.number());
        let lock = Confirmation {
            share: granted.permits.clone(),
            acquired_at: number,
            number,
            valid_until: granted.valid_until,
            nodes: confirmed.nodes,
            has_all_permits: confirmed.has_all_permits,
            token: granted.permits.is_none().then_some(granted.token),
        };
        let mut winner = Self {
            id: round.id,
            started: round.started,
            lock,
            confirmed,
            lacking: Some(Vec::new()),
        };
        for (node, vote) in replies.votes_by_permits().enumerate() {
            if let Some(vote) = vote {
                winner.handle_vote(client, node, vote, effects);
            }
        }
        winner
    }

    /// The sequence number of its round.
    pub(super) const fn number(&self) -> u64 {
        self.id.number()
    }

    /// The nodes of its quorum, a bit each.
    pub(super) const fn nodes(&self) -> u64 {
        self.confirmed.nodes
    }

    pub(super) fn late_reply(
        &mut self,
        client: &impl AttemptView,
        (node, vote, details): (usize, &Vote, &Details),
        effects: &mut Vec<Effect>,
    ) {
        self.handle_vote(client, node, self.confirmed.judge(vote, details), effects);
    }

    /// A node that has granted the lock keeps it. Another one that may have taken it gets an undo: if the token was too low
    /// there, another client may have released the lock since. It gets a copy later.
    fn handle_vote(
        &mut self,
        client: &impl AttemptView,
        node: usize,
        vote: &Vote,
        effects: &mut Vec<Effect>,
    ) {
        // `Absent` means that the lock was released before the deferred command was sent.
        if matches!(vote, Vote::Granted | Vote::Absent) {
            return;
        }
        if let Vote::Guarded { remaining, .. } = vote {
            effects.push(Effect::NoteGuard(vote.clone()));
            effects.extend(remaining.is_none().then_some(Effect::CheckNodes));
        }
        if vote.may_be_taken() {
            // The round is not given up, so the copies that rebuilds have made of it stay.
            let undone = Undone { is_expected: !matches!(vote, Vote::Failed(_)), given_up: None };
            let op = client.goal().hold().undo(self.id, false);
            effects.push(Effect::Undo { op, nodes: vec![(node, undone)], last: None });
        }
        match &mut self.lacking {
            Some(lacking) => lacking.push((node, vote.clone())),
            None => effects.push(Effect::CopyLater {
                lock: self.lock.clone(),
                node,
                vote: vote.clone(),
            }),
        }
    }

    pub(super) fn take(&mut self, effects: &mut Vec<Effect>) {
        for (node, vote) in self.lacking.take().unwrap_or_default() {
            effects.push(Effect::CopyLater { lock: self.lock.clone(), node, vote });
        }
    }

    /// The undo on all nodes, for a lock that the caller has not taken.
    pub(super) fn undo(&self, client: &impl AttemptView, publish: bool, now: Moment) -> Effect {
        let undone =
            Undone { is_expected: may_be_copied(self.started, now), given_up: Some(self.started) };
        let nodes = (0..client.nodes()).map(|node| (node, undone)).collect();
        Effect::Undo { op: client.goal().hold().undo(self.id, publish), nodes, last: None }
    }
}
