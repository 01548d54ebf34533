//! The task of a lease, which makes its requests to the backend one at a time.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{LeaseCall, MAX_CALL, Shared, Term};
use crate::lease::LeaseError;
use crate::lease::backend::{AcquireResult, Backend};
use crate::protocol::validity::LossReason;
use crate::runtime::application::Application;
use crate::runtime::renewal::{Renewal, Renewed};
use crate::runtime::{Background, LONGEST_WAIT};

/// Runs the task on the library's thread. The application's shutdown ends it, and waits for the release of its term.
pub(super) fn spawn_for(
    application: &Arc<Application>,
    client: &Arc<Background>,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let (running, ended) = std::sync::mpsc::channel::<()>();
    // The fields of a tuple are dropped in their order, so the task has sent its release when `running` goes.
    let mut both = (Box::pin(task), running);
    let task = client.runtime().spawn(async move {
        both.0.as_mut().await;
        drop(both);
    });
    let client = Arc::clone(client);
    application.at_shutdown(move || {
        task.abort();
        let _ = ended.recv_timeout(LONGEST_WAIT);
        client.wait_for_nodes();
    });
}

/// The task of a lease. It renews the term between the requests.
pub(super) struct LeaseTask<B: Backend> {
    shared: Arc<Shared<B>>,
    /// The term that may exist at the backend.
    hold: Option<B::Hold>,
}

impl<B: Backend> LeaseTask<B> {
    pub(super) const fn new(shared: Arc<Shared<B>>) -> Self {
        Self { shared, hold: None }
    }

    /// Runs until the lease is dropped.
    pub(super) async fn run(mut self, mut requests: mpsc::UnboundedReceiver<LeaseCall>) {
        loop {
            let request = tokio::select! {
                biased;
                request = requests.recv() => request,
                () = self.keep() => requests.recv().await,
            };
            let Some(LeaseCall { acquire, reply }) = request else {
                break;
            };
            let result = match acquire {
                Some(ended) => self.acquire(&ended).await,
                None => self.release().await.map(|()| false),
            };
            let _ = reply.send(result);
        }
        let _ = self.release().await;
    }

    /// Renews the present term until it ends, and then releases it. The next request drops this
    /// future, and repeats a release that has not completed.
    async fn keep(&mut self) {
        while let Some((hold, term)) = self.present() {
            let renew = || async {
                let (application, ttl) =
                    (self.shared.runner.application(), self.shared.options.ttl());
                if application.is_some_and(|it| it.hangs(term.since, ttl)) {
                    self.limit_interval(&term.renewal);
                    return Renewed::Unknown;
                }
                self.renew(hold, &term).await.unwrap_or(Renewed::Unknown)
            };
            let renewing = term.renewal.until_lost(&*self.shared.clock, renew);
            if let Some(reason) = term.ended.run_until_cancelled(renewing).await {
                self.shared.lose(&term, reason);
            }
        }
        let _ = self.release().await;
    }

    /// The present term, also if its validity has just ended.
    fn present(&self) -> Option<(&B::Hold, Term)> {
        let state = self.shared.state.lock();
        let term = state.term.clone();
        let term = term.filter(|term| !term.ended.is_cancelled());
        self.hold.as_ref().zip(term)
    }

    async fn renew(&self, hold: &B::Hold, term: &Term) -> Result<Renewed, LeaseError> {
        self.limit_interval(&term.renewal);
        let valid_until = limited(self.shared.backend.renew(hold)).await??;
        Ok(valid_until.map_or(Renewed::Gone, Renewed::Until))
    }

    /// Makes the next renewal begin as soon as the backend needs it, counted from now.
    fn limit_interval(&self, renewal: &Renewal) {
        let within = self.shared.backend.renew_within();
        renewal.again_by(within.map(|within| self.shared.clock.now() + within));
    }

    /// Returns whether this owner holds the lease.
    async fn acquire(&mut self, ended: &CancellationToken) -> Result<bool, LeaseError> {
        if let Some((hold, term)) = self.present() {
            // This owner holds the lease already, unless the renewal shows that it was lost.
            let mut result = Ok(true);
            let renewing = async {
                self.renew(hold, &term).await.unwrap_or_else(|error| {
                    result = Err(error);
                    Renewed::Unknown
                })
            };
            let renewing = term.renewal.renew(&*self.shared.clock, renewing);
            match ended.run_until_cancelled(renewing).await {
                None => return Err(LeaseError::Superseded),
                Some(Renewed::Gone) => self.shared.lose(&term, LossReason::Gone),
                Some(_) if self.shared.valid_term().is_some() => return result,
                Some(_) => self.shared.lose(&term, LossReason::Expired),
            }
        }
        self.release().await?;
        let (options, defaults) = (&self.shared.options, self.shared.backend.defaults());
        let given = &options.0;
        let mut attempts = given.acquire_retries.unwrap_or(defaults.attempts);
        let delay = given.acquire_retry_delay.unwrap_or(defaults.retry_delay);
        while !ended.is_cancelled() {
            let result = limited(self.shared.backend.acquire()).await?;
            if matches!(result, AcquireResult::Held)
                && let Some(back_off) = self.shared.backend.undecided_for()
            {
                ended.run_until_cancelled(tokio::time::sleep(back_off)).await;
                continue;
            }
            attempts = attempts.saturating_sub(1);
            match result {
                AcquireResult::Won(won) => {
                    self.hold = Some(won.hold);
                    let renewal = Renewal::new(won.valid_until);
                    self.limit_interval(&renewal);
                    let term = Term {
                        token: won.token,
                        since: self.shared.clock.now(),
                        renewal: Arc::new(renewal.interval(options.interval(&defaults))),
                        ended: ended.clone(),
                    };
                    if self.shared.is_valid(&term) {
                        self.shared.begin(term);
                    }
                    return Ok(true);
                }
                AcquireResult::Unknown { error, maybe } => {
                    self.hold = maybe;
                    return Err(error);
                }
                AcquireResult::Held if attempts == 0 || !defaults.retry_while_held => {
                    self.shared.state.lock().lost = None;
                    return Ok(false);
                }
                AcquireResult::Raced if attempts == 0 => {
                    return Err(LeaseError::unavailable("other owners are acquiring it"));
                }
                AcquireResult::Held | AcquireResult::Raced => {}
            }
            let back_off = tokio::time::sleep(delay);
            ended.run_until_cancelled(back_off).await;
        }
        Err(LeaseError::Superseded)
    }

    /// Releases the term that may exist at the backend, unless it is the present one. The handlers of its loss come first.
    async fn release(&mut self) -> Result<(), LeaseError> {
        let handled = self.shared.state.lock().handled.clone();
        if let Some(handled) = handled {
            handled.cancelled().await;
        }
        if let Some(hold) = &self.hold
            && self.present().is_none()
        {
            limited(self.shared.backend.release(hold)).await??;
            self.hold = None;
        }
        Ok(())
    }
}

async fn limited<T>(call: impl Future<Output = T>) -> Result<T, LeaseError> {
    let response = tokio::time::timeout(MAX_CALL, call).await;
    response.map_err(|_| LeaseError::unavailable("the call timed out"))
}

impl<B: Backend> Drop for LeaseTask<B> {
    /// The runtime shuts down, or the lease was dropped while the backend was unavailable.
    fn drop(&mut self) {
        self.shared.state.lock().released.cancel();
        if let Some(hold) = &self.hold {
            self.shared.backend.abandon(hold);
        }
    }
}
