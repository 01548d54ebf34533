//! Finds out what has become of the acquisition that a request [names](crate::protocol::step).

use crate::error::Error;
use crate::protocol::names::Resource;
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::shared::Access;
use crate::protocol::step::{Sighting, Step, is_recorded};
use crate::protocol::vote::Vote;
use crate::redlock::{Grant, Inner, LockRef, quorum};

impl Grant {
    /// The step of this grant. This is for the proxy.
    pub(crate) fn step(&self) -> Step {
        if self.parts.is_empty() {
            return Step::one(self.number);
        }
        let locks = self.parts.iter();
        Step::of_all(locks.map(|part| (&part.held.resource, part.number)))
    }
}

impl LockRef {
    /// Names the step that an extension or a release follows. It must come after [`LockRef::also`]. This is for the
    /// proxy.
    #[must_use]
    pub(crate) fn after(self, step: &Step) -> Self {
        if self.is_one() {
            return self.following(Some(step.only_number()));
        }
        let count = self.parts().len();
        self.map_in_order(|lock, index| lock.following(Some(step.number(index, count))))
    }

    /// Gives the lock and all of its parts the sequence number of this step.
    pub(crate) fn following(self, follows: Option<u64>) -> Self {
        if follows.is_none() {
            return self;
        }
        Self { follows, ..self }.map_parts(|part| part.following(follows))
    }
}

impl Inner {
    /// Inspects the owner's lock or entry on all nodes, until the replies are `enough`.
    pub(crate) async fn look(
        &self,
        hold: Hold<'_>,
        step: u64,
        enough: impl Fn(&Sighting) -> bool,
    ) -> (Sighting, Replies) {
        let (mut replies, mut driver) =
            (Replies::new(self.nodes.len(), self.clock.now()), self.driver());
        driver.send(&self.nodes, &hold.inspect());
        let is_done = |replies: &Replies| {
            (replies.pending() == 0 || enough(&Sighting::of(replies, hold.owner, step)))
                .then_some(())
        };
        driver.outcome(&*self.clock, &mut replies, is_done).await;
        (Sighting::of(&replies, hold.owner, step), replies)
    }

    /// The step for a sequence number that nodes have shown. Only one of them may know it, so a quorum records it first.
    pub(crate) async fn record_step(&self, key: &Resource, number: u64) -> Result<Step, Error> {
        let (mut replies, mut driver) =
            (Replies::new(self.nodes.len(), self.clock.now()), self.driver());
        driver.send(&self.nodes, &Op::RecordStep { lock: key.clone(), number });
        let is_done =
            |replies: &Replies| (is_recorded(replies) || replies.pending() == 0).then_some(());
        driver.outcome(&*self.clock, &mut replies, is_done).await;
        if !is_recorded(&replies) {
            return Err(Error::unavailable(quorum::report(&self.nodes, replies.votes())));
        }
        Ok(Step::one(number))
    }

    /// The error of a downgrade after this step that found no lock. The owner may have it with a later step.
    pub(crate) async fn error_of_downgrade(
        &self,
        whole: &LockRef,
        step: u64,
        not_held: Error,
    ) -> Error {
        let votes = not_held.report().into_iter().flat_map(|report| &report.nodes);
        let converted =
            votes.filter(|(_, vote)| vote.as_ref().is_some_and(Vote::may_be_taken)).count();
        let mut error = not_held;
        for held in [whole, &whole.entry(Access::Upgrade)] {
            let (seen, replies) = self.look(held.hold(), step, Sighting::shows_enough).await;
            if seen.is_unclear() {
                return Error::unavailable(quorum::report(&self.nodes, replies.votes()));
            }
            if seen.highest > step && seen.is_replaced() != Some(true) {
                return match self.record_step(&held.resource, seen.highest).await {
                    Ok(step) => Error::StepOutdated { step },
                    Err(error) => error,
                };
            }
            if seen.may_be_hidden(converted) {
                error = Error::unavailable(quorum::report(&self.nodes, replies.votes()));
            }
        }
        error
    }
}
