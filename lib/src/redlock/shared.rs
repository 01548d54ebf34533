//! Readers and permits, upgrades and downgrades, and writers that wait for all of them.
//!
//! Each holder has an entry on the nodes (`protocol/shared.rs`), and a writer is a plain lock.

pub(crate) mod freed_permits;
pub(crate) mod pace;

use std::sync::Arc;
use std::time::Duration;

use super::background::cleanup::RETRY_FOR;
use super::request::Names;
use super::spec::Spec;
use super::{Client, Grant, Inner, LockRef, Tentative};
use crate::error::Error;
use crate::protocol::op::{ANY_TIME, NewLease};
use crate::protocol::shared::Access;
use crate::protocol::want::Want;

impl Client {
    /// Acquires the entry of a reader, of permits or of a conversion.
    pub(super) async fn acquire_entry(&self, names: Names, spec: Spec) -> Result<Tentative, Error> {
        let group = self.group(&names.1);
        let (key, want) = (names.1.clone(), spec.want);
        let downgrade = match want {
            Want::Downgrade { follows } => spec.owner.clone().zip(follows),
            _ => None,
        };
        let acquired = match (self.acquire_key(names, spec).await, downgrade) {
            (Err(error @ Error::NotHeld { .. }), Some((owner, step))) => {
                return Err(group
                    .error_of_downgrade(&LockRef::by_key(key, owner), step, error)
                    .await);
            }
            (acquired, _) => acquired?,
        };
        let group = Arc::clone(group);
        Ok(Tentative::from(acquired).then(move |grant| match want {
            Want::Upgrade { replaces_reader: true, .. } => group.replace_reader(grant),
            Want::Downgrade { follows } => {
                let up_to = follows.map_or(grant.number, |step| step.min(grant.number));
                group.release_exclusive(&grant.whole(), Some(up_to));
            }
            _ => {}
        }))
    }
}

impl Inner {
    /// Lets the entry of an upgrade take over the owner's read lock. Each extension does that.
    fn replace_reader(&self, writer: &Grant) {
        let extend =
            writer.hold().extend(writer.number, ANY_TIME, NewLease::AtLeast(Duration::ZERO));
        for node in 0..self.nodes.len() {
            self.cleanup.send(node, extend.clone(), RETRY_FOR, None);
        }
    }

    /// Releases the exclusive lock of an owner up to this sequence number, also if that is an upgrade.
    pub(super) fn release_exclusive(&self, whole: &LockRef, up_to: Option<u64>) {
        self.release_in_background(&whole.clone().following(up_to));
        self.release_in_background(&whole.entry(Access::Upgrade).following(up_to));
    }
}
