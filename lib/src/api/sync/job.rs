//! A scheduled job, which one of several machines runs in each period.

use std::ops::Deref;

use super::handle::{self, Handle, job_setters};
use crate::client::guard::{Guard, Held};
use crate::error::Error;
use crate::protocol::job::RunOutcome;
use crate::protocol::want::Want;

/// A scheduled job, from [`Redlock::job`](crate::Redlock::job). Your scheduler starts it on each machine, and one of them
/// runs it.
///
/// A start is skipped if a run began less than half a period ago, or is still going. So the starts may differ by a third of
/// the period. A start outlasts an outage or the pause for an eighth of the period, and for ten minutes at most.
/// [`Redlock::status`](crate::Redlock::status) shows the [last run](crate::operator::LastRun).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), everlock::Error> {
/// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
/// # async fn report() -> Result<u32, std::io::Error> { Ok(7) }
/// let job = redlock.job("nightly-report", std::time::Duration::from_hours(24));
/// assert!(matches!(job.run(async |_held| report().await).await?, Some(Ok(7))));
/// assert!(job.run(async |_held| report().await).await?.is_none());
///
/// let last = redlock.status("nightly-report").await?.last_run.expect("it has run");
/// assert_eq!(last.outcome, everlock::RunOutcome::Succeeded);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a handle does not run its job by itself"]
pub struct Job {
    pub(crate) handle: Handle,
}

impl Job {
    job_setters!();

    /// Runs `work` and records its result as the outcome, unless the job is skipped, which returns `None`.
    ///
    /// If the lock was lost before the work ended, the error is [`Error::Lost`], and the run counts as stopped. The work is
    /// not interrupted: use [`Held::lost`] to stop early.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, so is the work, and the [`Run`] with it.
    pub async fn run<T, E>(
        &self,
        work: impl AsyncFnOnce(Held) -> Result<T, E>,
    ) -> Result<Option<Result<T, E>>, Error> {
        let Some(run) = self.start().await? else { return Ok(None) };
        let result = work(run.held()).await;
        let finished = run.finish(handle::outcome_of(&result)).await;
        handle::unless_lost(Some(result), &finished)
    }

    /// Begins a run. `None` if the job is skipped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, nothing stays held.
    pub async fn start(&self) -> Result<Option<Run>, Error> {
        Ok(self.handle.try_lock(Want::Whole).await?.map(Run))
    }
}

/// A run of a [`Job`], whose lock is renewed in the background.
///
/// Dropping it releases the lock in the background. The run then counts as cancelled, or as failed in a panic.
#[derive(Debug)]
#[must_use = "a run that is dropped counts as cancelled"]
pub struct Run(Guard);

impl Run {
    /// The held lock, for tasks that need it.
    pub fn held(&self) -> Held {
        self.0.held()
    }

    /// Records the outcome, and releases the lock. The errors are those of [`MutexGuard::release`](super::MutexGuard::release).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, both happen in the background. With [`retries`](Job::retries), another machine may then
    /// repeat a success.
    pub async fn finish(mut self, outcome: RunOutcome) -> Result<(), Error> {
        self.0.set_outcome(outcome);
        handle::release(self.0).await
    }
}

impl Deref for Run {
    type Target = Held;

    fn deref(&self) -> &Held {
        &self.0
    }
}
