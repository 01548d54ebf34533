//! Turns the guard of a reader into that of a writer, and back.
//!
//! Invariant: the owner has one of the two locks on a quorum at all times, so no other writer gets in between.

use std::fmt;
use std::time::Duration;

use super::Guard;
use super::held::Loss;
use crate::client::acquire::Tentative;
use crate::client::spec::{AcquireState, Locks, Spec, Wait};
use crate::clock::Moment;
use crate::error::{ConfigError, Error};
use crate::protocol::want::Want;
use crate::runtime::renewal::sleep_until;

/// An upgrade that has failed, with the guard of its reader.
///
/// The reader still has its lock, unless the cause is [`Error::Lost`] or [`Error::Revoked`]. `?` turns this into its
/// cause, and releases the lock.
pub struct UpgradeError<G>(Box<(G, Error)>);

impl<G> UpgradeError<G> {
    /// Why the upgrade has failed: [`Error::Contended`] if other readers have stayed.
    pub fn cause(&self) -> &Error {
        &self.0.1
    }

    /// The guard of the reader, which may upgrade again.
    pub fn into_reader(self) -> G {
        self.0.0
    }

    pub(crate) fn new(reader: G, cause: Error) -> Self {
        Self(Box::new((reader, cause)))
    }

    pub(crate) fn map<H>(self, wrap: impl FnOnce(G) -> H) -> UpgradeError<H> {
        let (reader, cause) = *self.0;
        UpgradeError::new(wrap(reader), cause)
    }
}

impl<G> fmt::Debug for UpgradeError<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.cause(), f)
    }
}

impl<G> fmt::Display for UpgradeError<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.cause(), f)
    }
}

impl<G> std::error::Error for UpgradeError<G> {}

impl<G> From<UpgradeError<G>> for Error {
    fn from(error: UpgradeError<G>) -> Self {
        error.0.1
    }
}

impl Guard {
    /// Waits until the other readers have left, and makes this [upgradable](crate::AcquireOptions::upgradable) reader the
    /// writer. New readers wait meanwhile, and no other writer gets the lock in between. The wait has no limit.
    ///
    /// The new guard has a higher token. The signals of a loss, the time limit, `min_hold` and `max_hold` stay those
    /// of the acquisition.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the lock is released.
    pub async fn upgrade(self) -> Result<Self, Error> {
        Ok(self.upgrade_within(Duration::MAX).await?)
    }

    /// Like [`upgrade`](Self::upgrade), but waits for `max_wait` at most. With zero, it makes one attempt. The error
    /// has this guard.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released.
    pub async fn upgrade_within(mut self, max_wait: Duration) -> Result<Self, UpgradeError<Self>> {
        match self.become_writer(max_wait).await {
            Ok(()) => Ok(self),
            Err(cause) => Err(UpgradeError::new(self, cause)),
        }
    }

    /// Makes this writer a reader. No other writer gets the lock in between.
    ///
    /// The new guard has a higher token. The signals of a loss, the time limit, `min_hold` and `max_hold` stay those
    /// of the acquisition.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped or fails, the lock is released.
    pub async fn downgrade(mut self) -> Result<Self, Error> {
        if self.permit().is_some() || self.tokens().len() > 1 {
            let (field, bounds) = ("the lock to downgrade", "one exclusive lock");
            return Err(ConfigError::out_of_bounds(field, &"another kind", bounds).into());
        }
        let (hold, group) = (&self.hold, &self.hold.renewer.group);
        let writer = hold.term().ok_or(Error::Lost)?;
        hold.begin_conversion(&writer)?;
        // The lock's sequence number may be ahead of the token clock. If the downgrade fails, the releases take their
        // numbers from that clock, so it must move beyond the lock's number.
        group.tokens.lock().pass(group.now(), writer.grant.validity.number());
        let valid_until = writer.grant.valid_until();
        // Readers may get the lock as soon as the request is sent.
        writer.grant.expire();
        let granted = tokio::select! {
            biased;
            () = sleep_until(&*group.env.clock, valid_until) => None,
            granted = self.request(Want::Downgrade { follows: None }, Wait::DEFAULT, valid_until) => Some(granted),
        };
        // After the validity, the nodes may have converted keys that were left of a lock that has expired.
        let (error, loss) = match granted.filter(|_| !group.remaining(valid_until).is_zero()) {
            Some(Ok(reader)) => {
                self.held = hold.finish_conversion(&writer, valid_until, reader.take())?;
                return Ok(self);
            }
            Some(Err(error)) => with_loss(error)?,
            None => (Error::Lost, Loss::EXPIRED),
        };
        hold.fail_conversion(&writer, loss);
        Err(error)
    }

    /// The longest wait of the request that has acquired the lock.
    pub(crate) fn max_wait(&self) -> Duration {
        self.hold.options.max_wait
    }

    /// Upgrades this reader. Its lock is renewed until the nodes have granted the upgrade. It stays a reader if they
    /// refuse, or if the future is dropped.
    pub(crate) async fn become_writer(&mut self, max_wait: Duration) -> Result<(), Error> {
        if !self.may_upgrade {
            let bounds = "true for a guard that upgrades";
            return Err(ConfigError::out_of_bounds("upgradable", &false, bounds).into());
        }
        let hold = &self.hold;
        let reader = hold.term().ok_or(Error::Lost)?;
        // Only the reader's lease covers a minimum hold, so the writer must take that lease over.
        let takes_over = hold.is_within_minimum();
        let want = Want::Upgrade { follows: None, replaces_reader: takes_over };
        let granted = tokio::select! {
            biased;
            _ = self.lost() => return Err(Error::Lost),
            granted = self.request(want, Wait::up_to(max_wait), reader.grant.valid_until()) => granted,
        };
        let writer = match granted {
            Ok(writer) => writer,
            Err(error) => {
                let (error, loss) = with_loss(error)?;
                hold.lose(&reader, loss);
                return Err(error);
            }
        };
        hold.begin_conversion(&reader)?;
        let converted = hold.finish_conversion(&reader, reader.grant.valid_until(), writer.take());
        self.may_upgrade = false;
        if takes_over {
            reader.grant.expire();
        } else {
            hold.renewer.releaser.release_in_background(&reader.grant);
        }
        self.held = converted?;
        Ok(())
    }

    /// Asks the nodes to convert this guard's lock, whose present validity ends at `valid_until`.
    async fn request(
        &self,
        want: Want,
        limits: Wait,
        valid_until: Moment,
    ) -> Result<Tentative, Error> {
        let renewer = &self.hold.renewer;
        let spec = Spec { owner: Some(self.owner().clone()), wait: limits, ..Spec::new(want) };
        // The maximum lease may have been lowered since the acquisition.
        let spec = spec.with_lease(Some(self.lease())).checked(renewer.group.max_lease())?;
        let state =
            AcquireState { cut: self.hold.limit.cut(valid_until), ..AcquireState::default() };
        renewer.acquirer.enter(Locks::One(self.resource().clone()), spec, state).await
    }
}

/// If the error of a conversion shows that the lock is lost, returns the error for the caller and that loss. Any other
/// error is returned as `Err`.
fn with_loss(error: Error) -> Result<(Error, Loss), Error> {
    match error {
        Error::NotHeld { .. } => Ok((Error::Lost, Loss::GONE)),
        Error::Revoked { .. } => Ok((error, Loss::REVOKED)),
        error => Err(error),
    }
}
