//! Readers and permits, upgrades and downgrades, and writers that wait for all of them.
//!
//! Each holder has an entry on the nodes (`protocol/shared.rs`), and a writer is a plain lock.

use super::Acquirer;
use super::tentative::Tentative;
use crate::client::attempt::request::Names;
use crate::client::grant::lock_ref::LockRef;
use crate::client::spec::{AcquireState, Spec};
use crate::error::Error;
use crate::protocol::want::Want;

impl Acquirer {
    /// Acquires the entry of a reader, of permits or of a conversion.
    pub(super) async fn acquire_entry(
        &self,
        names: Names,
        spec: Box<Spec>,
        state: AcquireState,
    ) -> Result<Tentative, Error> {
        let (key, want) = (names.1.clone(), spec.want);
        let downgrade = match want {
            Want::Downgrade { follows } => spec.owner.clone().zip(follows),
            _ => None,
        };
        let acquired = match (self.acquire_key(names, spec, state).await, downgrade) {
            (Err(error @ Error::NotHeld { .. }), Some((owner, step))) => {
                return Err(self
                    .releaser
                    .error_of_downgrade(&LockRef::by_key(key, owner), step, error)
                    .await);
            }
            (acquired, _) => acquired?,
        };
        let releaser = self.releaser.clone();
        Ok(Tentative::from(acquired).then(move |grant| match want {
            Want::Upgrade { replaces_reader: true, .. } => releaser.replace_reader(grant),
            Want::Downgrade { follows } => {
                let up_to = follows.map_or(grant.number, |step| step.min(grant.number));
                releaser.release_exclusive(&grant.whole(), Some(up_to));
            }
            _ => {}
        }))
    }
}
