//! The blocking handle of a scheduled job.

use std::ops::Deref;

use super::guard::BlockingGuard;
use crate::api::sync::handle::{self, Handle, job_setters};
use crate::client::guard::Held;
use crate::error::Error;
use crate::protocol::job::RunOutcome;
use crate::protocol::want::Want;
use crate::runtime::executor::block_on;

/// A scheduled job, like [`crate::Job`].
///
/// ```
/// # fn main() -> Result<(), everlock::Error> {
/// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect_blocking()?;
/// let job = redlock.job("nightly-report", std::time::Duration::from_hours(24));
/// assert_eq!(job.run(|_held| "7".parse::<u32>())?, Some(Ok(7)));
/// assert_eq!(job.run(|_held| "7".parse::<u32>())?, None);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a handle does not run its job by itself"]
pub struct Job {
    pub(super) handle: Handle,
}

impl Job {
    job_setters!();

    /// Runs `work` and records its result, unless the job is skipped. A loss is an error, as for [`crate::Job::run`].
    pub fn run<T, E>(
        &self,
        work: impl FnOnce(Held) -> Result<T, E>,
    ) -> Result<Option<Result<T, E>>, Error> {
        let Some(run) = self.start()? else { return Ok(None) };
        let result = work(run.held());
        let finished = run.finish(handle::outcome_of(&result));
        handle::unless_lost(Some(result), &finished)
    }

    /// Begins a run. `None` if the job is skipped.
    pub fn start(&self) -> Result<Option<Run>, Error> {
        let guard = block_on(self.handle.try_lock(Want::Whole))??;
        Ok(guard.map(|guard| Run(BlockingGuard::new(guard))))
    }
}

/// A run of a [`Job`], whose lock is renewed in the background.
///
/// Dropping it releases the lock, and waits for the nodes. The run then counts as cancelled, or as failed in a panic.
#[derive(Debug)]
#[must_use = "a run that is dropped counts as cancelled"]
pub struct Run(BlockingGuard);

impl Run {
    /// The held lock, for threads that need it.
    pub fn held(&self) -> Held {
        self.0.held.clone()
    }

    /// Records the outcome, and releases the lock, like [`crate::sync::Run::finish`].
    pub fn finish(mut self, outcome: RunOutcome) -> Result<(), Error> {
        self.0.set_outcome(outcome);
        self.0.release()
    }
}

impl Deref for Run {
    type Target = Held;

    fn deref(&self) -> &Held {
        &self.0.held
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.0.set_outcome(RunOutcome::of_drop(std::thread::panicking()));
    }
}
