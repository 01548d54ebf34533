//! Lets a `Held` act on its acquisition: it can move the time limit, extend the lease, or give the lock up as lost.
//!
//! Invariant: these methods change no alarm. A guard's alarm rings after each third of its validity, and the renewal
//! then reads the limit. So the renewals go on towards a new limit even if the caller's future is dropped.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::{Holding, State};
use crate::client::guard::held::{Control, Loss};
use crate::client::guard::renewal::loss_of;
use crate::client::guard::tenure::check_time_limit;
use crate::error::Error;
use crate::protocol::hold::schedule::SHORTEST_INTERVAL;
use crate::protocol::hold::time_limit::{Limit, TimeLimit};

impl Control for Holding {
    fn move_limit(&self, time: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let minimum = self.options.min_hold.saturating_sub(self.age(self.since));
            check_time_limit(time, minimum, self.options.max_hold)?;
            // A lock that has just reached its limit keeps that as the reason of its loss.
            if let Some(term) = self.term().filter(|term| !term.grant.is_valid()) {
                self.lose(&term, Loss::EXPIRED);
            }
            self.limit.set(Limit::Time(TimeLimit(self.renewer.group.now() + time)));
            self.renew_now(None).await
        })
    }

    fn rest(&self) -> Option<Duration> {
        Some(self.limit.time()?.0.saturating_since(self.renewer.group.now()))
    }

    fn extend(&self, lease: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.renew_now(Some(lease)))
    }

    fn expiry(&self) -> Option<Loss> {
        // Another thread may have signalled the loss since the caller has looked at the signal.
        let Some(term) = self.term() else { return self.signal.loss() };
        if term.grant.is_valid() {
            return None;
        }
        let ended = term.renewals.end(&term.grant, self.renewer.group.now());
        let loss = ended.err().map_or(Loss::EXPIRED, |reason| Loss { reason, is_revoked: false });
        // A release or a conversion also ends the validity, but ends the term first. So this is an expiry only if the
        // term is still the present one.
        let is_present = self.state.lock().holds(&term);
        if is_present { Some(self.explain(&term, loss)) } else { self.signal.loss() }
    }

    fn disown(&self) {
        self.leave_to_successor();
        *self.state.lock() = State::Ended;
    }
}

impl Holding {
    /// Renews the present term, and the next one if a conversion has ended it meanwhile. The holder may have chosen a `lease`.
    async fn renew_now(&self, lease: Option<Duration>) -> Result<(), Error> {
        loop {
            let Some(term) = self.term() else {
                if !matches!(*self.state.lock(), State::Converting(_)) {
                    return Err(Error::Lost);
                }
                tokio::time::sleep(SHORTEST_INTERVAL).await;
                continue;
            };
            self.limit.apply_to(&term.grant);
            let (renewer, renewals, grant) = (&*self.renewer, &term.renewals, &term.grant);
            let extended = match lease {
                Some(lease) => renewals.extend_to(renewer, grant, self.limit.time(), lease).await,
                None => renewals.extend(renewer, grant, self.limit.get()).await,
            };
            if self.term().is_none_or(|present| !Arc::ptr_eq(&present, &term)) {
                continue;
            }
            return match extended {
                Ok(_) => Ok(()),
                Err(error) => match loss_of(&error, &term.grant) {
                    Some(loss) => {
                        self.lose(&term, loss);
                        Err(Error::Lost)
                    }
                    // The reply took longer than the short lease that the nodes have confirmed. The earlier validity
                    // still holds.
                    None if matches!(error, Error::Lost) && term.grant.is_valid() => Ok(()),
                    None => Err(error),
                },
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Redlock;
    use crate::protocol::validity::LossReason;

    /// `Held::loss` first finds no signal, and then asks for an expiry. The loss may be signalled between the two.
    #[tokio::test(start_paused = true)]
    async fn an_expiry_is_also_found_after_its_signal() {
        let redlock = Redlock::builder().memory_nodes(1).connect().await.unwrap();
        let guard = redlock.mutex("a").time_limit(Duration::from_secs(1)).lock().await.unwrap();
        let held = guard.held();
        let hold = held.hold.upgrade().unwrap();
        assert!(hold.expiry().is_none());
        held.lost().await;
        assert_eq!(hold.expiry().map(|loss| loss.reason), Some(LossReason::HeldTooLong));
    }
}
