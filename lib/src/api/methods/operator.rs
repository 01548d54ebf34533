//! The methods that show who holds a lock, and that end a stuck one.

use super::name_of;
use crate::api::Redlock;
use crate::client::inspect::force::{Occupants, occupants_of, release_by_force};
use crate::client::inspect::list::{LockPage, page};
use crate::client::inspect::revoke::{Revocation, revoke_names};
use crate::client::inspect::status::{LockStatus, count_tickets, status_of, votes_on};
use crate::error::Error;
use crate::names::{NodeId, Resource};
use crate::protocol::inspect::survey::Acquisition;
use crate::protocol::vote::Vote;

/// # Inspecting and freeing locks
///
/// These methods are for operators and dashboards. None of them acquires a lock.
impl Redlock {
    /// Returns the state of a lock. It changes nothing, and the future can be dropped at any time.
    ///
    /// The lock may change before the response arrives, so use this for people and dashboards, and not to
    /// decide whether a lock can be acquired. In the [pause](LockStatus::paused_for), a held lock may look free.
    /// Fails with [`Error::Unavailable`] if too few nodes respond to know the state.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// use everlock::{AcquireOptions, OwnerId};
    ///
    /// let owner = OwnerId::fresh().with_note("web-1, nightly import")?;
    /// let _guard = redlock.lock("import", AcquireOptions::new().owner(owner)).await?;
    /// let holder = redlock.status("import").await?.holder.expect("it is held");
    /// assert_eq!(holder.note.as_deref(), Some("web-1, nightly import"));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn status<R>(&self, resource: R) -> Result<LockStatus, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        let name = name_of(resource)?;
        self.client.group().repeat(|| Box::pin(status_of(&self.client.groups, name.clone()))).await
    }

    /// Returns a page of the held locks whose names begin with `prefix`. For the next page, pass the same prefix and
    /// the page's cursor, within ten minutes. It changes nothing, and the future can be dropped at any time.
    ///
    /// The pages are no snapshot: a lock that is acquired, released or copied to a node meanwhile may be missing, or
    /// appear twice. Fails with [`Error::Unavailable`] if no quorum of nodes votes, and with
    /// [`ConfigError::BadCursor`](crate::ConfigError::BadCursor) if the list must begin again.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// let _guard = redlock.mutex("jobs:import").note("web-1").lock().await?;
    /// let mut page = redlock.list("jobs:", None).await?;
    /// let mut locks = page.locks;
    /// while let Some(cursor) = page.cursor {
    ///     page = redlock.list("jobs:", Some(&cursor)).await?;
    ///     locks.extend(page.locks);
    /// }
    /// assert_eq!(locks[0].holders[0].note.as_deref(), Some("web-1"));
    /// # Ok(())
    /// # }
    /// ```
    pub async fn list(&self, prefix: &str, cursor: Option<&str>) -> Result<LockPage, Error> {
        page(&self.client.groups, prefix, cursor, false).await
    }

    /// Like [`Redlock::list`], with the [leftovers](crate::operator::Leftover) of each lock. Names that have only these are listed, too,
    /// without holders. It reads all nodes instead of a quorum.
    pub async fn list_with_leftovers(
        &self,
        prefix: &str,
        cursor: Option<&str>,
    ) -> Result<LockPage, Error> {
        page(&self.client.groups, prefix, cursor, true).await
    }

    /// The number of requests that wait for the lock with [`fifo`](crate::AcquireOptions::fifo). It includes
    /// waiters that died within the last three seconds.
    ///
    /// This is the highest number that any node reports. If no quorum responds, the error is
    /// [`Error::Unavailable`]. The queue is not changed, and the future may be dropped at any time.
    pub async fn queue_length<R>(&self, resource: R) -> Result<u32, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        count_tickets(&self.client.groups, &name_of(resource)?).await
    }

    /// Asks each node for the holder of the lock. Changes nothing.
    ///
    /// Fails only for an invalid name. A node that does not respond has the vote [`Vote::Failed`].
    pub(crate) async fn inspect<R>(&self, resource: R) -> Result<Vec<(NodeId, Vote)>, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        votes_on(&self.client.groups, &name_of(resource)?).await
    }

    /// Revokes a lock whose holder is stuck: its extensions and repeated acquires fail with [`Error::Revoked`]. The lock
    /// stays held until the holder releases it or its lease ends, so no other owner gets it while the holder may rely
    /// on it. A guard [reports the loss](crate::Held::is_revoked) at its next renewal.
    ///
    /// It also ends a [minimum hold](crate::AcquireOptions::min_hold). If the job has finished, the lock is free at once.
    ///
    /// With an `acquisition` from [`Redlock::list`], only that one is revoked, and never a later holder. Without one, all
    /// present holders are.
    ///
    /// [`Error::NotHeld`] means that the lock is free, and [`Error::HeldByAnother`] that this acquisition has ended or
    /// was converted. No present holder was revoked then. After [`Error::Unavailable`], or if the future is dropped, the
    /// revocation may be in effect. It is safe to repeat it with the same `acquisition`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// # let _guard = redlock.mutex("import").lock().await?;
    /// let stuck = redlock.list("import", None).await?.locks.remove(0);
    /// let revoked = redlock.revoke(&stuck.name, stuck.holders[0].acquisition).await?;
    /// println!("free in {:?} at the latest", revoked.holders[0].remaining);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn revoke<R>(
        &self,
        resource: R,
        acquisition: Option<Acquisition>,
    ) -> Result<Revocation, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        revoke_names(
            &self.client.groups,
            &self.client.releaser,
            &name_of(resource)?,
            None,
            acquisition,
        )
        .await
    }

    /// Returns what [`Redlock::force_release`] would end, and changes nothing. Fails with [`Error::NotHeld`] if the
    /// nodes have nothing of the lock.
    pub async fn occupants<R>(&self, resource: R) -> Result<Occupants, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        occupants_of(&self.client.groups, &name_of(resource)?).await
    }

    /// Frees a name at once, whatever is on it: a lock, a minimum hold, readers, permits, placeholders or
    /// [leftovers](crate::operator::Leftover). Returns what it has ended. The nodes log it.
    ///
    /// **A holder that is alive works on until its next renewal, and overlaps with the next one.** Only storage that
    /// checks fencing tokens is safe from it. [`Redlock::revoke`] has no overlap.
    ///
    /// With the `latest` acquisition of [`Redlock::occupants`], it fails with [`Error::HeldByAnother`] if an owner has
    /// acquired the lock since. [`Error::NotHeld`] means that the name is free. Nothing was changed in these cases.
    /// After [`Error::Unavailable`], or if the future is dropped, the lock may be released in whole or in part. It is
    /// safe to repeat the call with the same `latest`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), everlock::Error> {
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// # let _guard = redlock.mutex("deploy").lock().await?;
    /// let seen = redlock.occupants("deploy").await?;
    /// println!("make sure that {:?} has stopped", seen.holders[0].note);
    /// redlock.force_release("deploy", Some(seen.latest)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn force_release<R>(
        &self,
        resource: R,
        latest: Option<Acquisition>,
    ) -> Result<Occupants, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        release_by_force(&self.client.groups, &self.client.releaser, &name_of(resource)?, latest)
            .await
    }
}
