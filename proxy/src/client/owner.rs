//! The owner of a lock, and the step of its acquisition that requests name.
//!
//! Invariant: a command ends more than the user has named only if it has generated the uuid. With a uuid of the
//! user, an acquire may be a repetition or a conversion, or be followed by one.

use std::cell::{Cell, RefCell};

use everlock::OwnerId;
use everlock::internal::prelude::*;
use everlock::protocol::Step;

use super::Failure;

#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) uuid: OwnerId,
    /// Whether this process has generated the uuid, for one acquisition.
    pub(crate) is_own: bool,
    /// The step that the user or the latest response has given.
    step: RefCell<Option<String>>,
    /// The receipt of the acquisition, if its response had one.
    pub(super) receipt: RefCell<Option<String>>,
    /// Whether the end of the job has found its lock gone, so that nothing keeps its minimum hold.
    pub(crate) has_lost_minimum: Cell<bool>,
    /// Whether it has found a run of its job going, and may only repeat that.
    pub(super) is_standby: Cell<bool>,
}

impl Owner {
    /// An owner with a uuid that this process has generated.
    pub(crate) const fn own(uuid: OwnerId) -> Self {
        Self {
            uuid,
            is_own: true,
            step: RefCell::new(None),
            receipt: RefCell::new(None),
            has_lost_minimum: Cell::new(false),
            is_standby: Cell::new(false),
        }
    }

    /// An owner that the user has named.
    pub(crate) const fn given(uuid: OwnerId, step: Option<String>) -> Self {
        Self {
            uuid,
            is_own: false,
            step: RefCell::new(step),
            receipt: RefCell::new(None),
            has_lost_minimum: Cell::new(false),
            is_standby: Cell::new(false),
        }
    }

    pub(crate) fn step(&self) -> Option<String> {
        self.step.borrow().clone()
    }

    pub(super) fn set_step(&self, step: Option<String>) {
        self.step.replace(step);
    }
}

/// The step in an error.
pub(super) fn step_of(failure: &Failure) -> Option<String> {
    failure.0["step"].as_str().map(str::to_owned)
}

/// Checks `--step`.
pub(crate) fn step(text: &str) -> Result<String, &'static str> {
    let problem = "it takes the step that `acquire --json` or `extend --json` has printed";
    Step::parse(text).map(|_| text.to_owned()).ok_or(problem)
}

/// Names the remedy if `--step` is outdated.
pub(crate) fn explain_step(failure: Failure) -> Failure {
    let Some(step) = step_of(&failure).filter(|_| failure.code() == "step_outdated") else {
        return failure;
    };
    let message = format!(
        "the lock was extended or acquired again after --step, and is still held: unless another \
         job uses it now, repeat the command with --step {step}"
    );
    failure.with("message", message)
}
