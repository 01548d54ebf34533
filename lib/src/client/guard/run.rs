//! The guard of a scheduled job, which reports how its run has ended.
//!
//! Invariant: if the lock is lost, the run is recorded as stopped, whatever outcome the job has set.

use std::time::Duration;

use super::{Guard, LossCause};
use crate::client::job::End;
use crate::error::Error;
use crate::observer::Event;
use crate::protocol::job::{RunOutcome, Schedule, StopReason};

/// How long the guard of a successful run waits at most for the nodes to confirm that they keep its lock.
const KEEP_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct Run {
    job: Schedule,
    /// The outcome that the job has set, if any.
    outcome: Option<RunOutcome>,
}

impl Run {
    pub(super) const fn new(job: Schedule) -> Self {
        Self { job, outcome: None }
    }
}

impl Guard {
    /// Like [`Self::release`]. The run of a job gets this outcome.
    pub(crate) async fn finish(mut self, outcome: RunOutcome) -> Result<(), Error> {
        self.set_outcome(outcome);
        self.release().await
    }

    /// Sets the outcome for the release or the drop.
    pub(crate) fn set_outcome(&mut self, outcome: RunOutcome) {
        if let Some(run) = &mut self.run {
            run.outcome = Some(outcome);
        }
    }

    fn outcome(&self, said: RunOutcome) -> RunOutcome {
        self.held.loss().map_or(said, |cause| {
            RunOutcome::Stopped(match cause {
                LossCause::Expired | LossCause::Gone => StopReason::Lost,
                LossCause::Revoked => StopReason::Revoked,
                LossCause::TimeLimit | LossCause::MaxHold => StopReason::HeldTooLong,
            })
        })
    }

    /// Records the end of the run while the lock is still renewed. If the lock stays after this outcome, returns its
    /// minimum hold.
    pub(super) async fn end_run(&mut self) -> Option<Duration> {
        let run = self.run.as_ref()?;
        let (job, outcome) = (run.job, self.outcome(run.outcome.unwrap_or(RunOutcome::Ended)));
        self.set_outcome(outcome);
        let (renewer, grant) = (&self.hold.renewer, &self.held.grant);
        let end = End { lock: &grant.key, owner: &grant.owner, job, outcome, grant: Some(grant) };
        if !matches!(renewer.jobs.end(end, KEEP_WITHIN.min(grant.remaining())).await, Ok(true)) {
            renewer.group.env.event(&Event::MinHoldLost);
        }
        self.run = None;
        job.keeps_lock_after(outcome).then(|| job.min_hold_after(outcome))
    }

    /// Records the end of a run whose guard is dropped.
    pub(super) fn end_run_in_background(&mut self) {
        let Some(run) = self.run.take() else { return };
        let unsaid = RunOutcome::of_drop(std::thread::panicking());
        let (job, outcome) = (run.job, self.outcome(run.outcome.unwrap_or(unsaid)));
        let (renewer, grant) = (&self.hold.renewer, &self.held.grant);
        let (jobs, lock, owner) = (renewer.jobs.clone(), grant.key.clone(), grant.owner.clone());
        renewer.group.env.background.spawn(move || {
            let (jobs, lock, owner) = (jobs.clone(), lock.clone(), owner.clone());
            async move {
                // If this fails, the run counts as abandoned.
                let _ = jobs
                    .record_end(End { lock: &lock, owner: &owner, job, outcome, grant: None })
                    .await;
            }
        });
    }
}
