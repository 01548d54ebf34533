//! Ends the lock that an upgrade or a downgrade has replaced, and explains a downgrade that has found none.

use std::time::Duration;

use super::release::Releaser;
use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::client::heal::cleanup::RETRY_FOR;
use crate::error::Error;
use crate::protocol::op::{ANY_TIME, NewLease};
use crate::protocol::shared::Access;
use crate::protocol::step::Sighting;
use crate::protocol::vote::Vote;

impl Releaser {
    /// Explains why a downgrade that follows this `step` has found no lock. The owner may still have the lock with a
    /// later step, so this inspects the nodes before it returns `not_held`.
    pub(crate) async fn error_of_downgrade(
        &self,
        whole: &LockRef,
        step: u64,
        not_held: Error,
    ) -> Error {
        let group = self.resolver.group(&whole.resource);
        let votes = not_held.report().into_iter().flat_map(|report| &report.nodes);
        let converted =
            votes.filter(|(_, vote)| vote.as_ref().is_some_and(Vote::may_be_taken)).count();
        let mut error = not_held;
        for held in [whole, &whole.entry(Access::Upgrade)] {
            let (seen, replies) = group.look(held.hold(), step, Sighting::shows_enough).await;
            if seen.is_unclear() {
                return group.unavailable(replies.votes());
            }
            if seen.highest > step && seen.is_replaced() != Some(true) {
                return match group.record_step(&held.resource, seen.highest).await {
                    Ok(step) => Error::StepOutdated { step },
                    Err(error) => error,
                };
            }
            if seen.may_be_hidden(converted) {
                error = group.unavailable(replies.votes());
            }
        }
        error
    }

    /// Makes the nodes replace the owner's read lock by the entry of its upgrade. Any extension of that entry does so,
    /// so this sends one that adds no time.
    pub(crate) fn replace_reader(&self, writer: &Grant) {
        let context = self.resolver.context(&writer.key);
        let extend =
            writer.hold().extend(writer.number, ANY_TIME, NewLease::AtLeast(Duration::ZERO));
        for node in 0..context.group.nodes.len() {
            context.healer.cleanup.send(node, extend.clone(), RETRY_FOR, None);
        }
    }

    /// Releases the exclusive lock of an owner up to this sequence number, also if that is an upgrade.
    pub(crate) fn release_exclusive(&self, whole: &LockRef, up_to: Option<u64>) {
        self.release_key_in_background(&whole.clone().following(up_to));
        self.release_key_in_background(&whole.entry(Access::Upgrade).following(up_to));
    }
}
