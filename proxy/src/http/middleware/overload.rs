//! Refuses or delays requests while too many are in progress.

use std::time::Duration;

use everlock::internal::prelude::*;
use everlock_http_api::Code;
use tokio::sync::Semaphore;

use super::super::connections::ConnectionPermit;
use crate::app::App;
use crate::problem::{Answer, Problem};
use crate::routes::Operation;

// These functions refuse or delay requests while too many are in progress, so that those take neither connections nor
// CPU from holders.

/// The time in `Retry-After`.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A connection that has ignored it within [`REMEMBERED`] waits this long for each refusal.
const DELAY: Duration = Duration::from_secs(2);
const REMEMBERED: Duration = Duration::from_secs(10);

/// Connections beyond the limit serve only holders and health checks.
pub(super) fn check_connection(
    app: &App,
    operation: Operation,
    connection: &ConnectionPermit,
) -> Result<(), Problem> {
    if operation.is_of_holder() || operation.is_probe() || connection.is_within_limit() {
        return Ok(());
    }
    let message = "overloaded: too many connections to this proxy are open: --max-connections";
    if matches!(operation, Operation::Acquire) {
        app.note_overload(message);
    }
    Err(Problem::new(Code::TooManyRequests, message))
}

/// Notes an acquire. Returns whether its connection has ignored `Retry-After` lately.
pub(super) fn is_impatient(app: &App, connection: &ConnectionPermit) -> bool {
    let mut refusals = connection.refusals.lock();
    let Some(last) = refusals.last else { return false };
    let now = app.redlock.now();
    if now < last + RETRY_AFTER {
        refusals.ignored_at = Some(now);
    }
    refusals.ignored_at.is_some_and(|at| now < at + REMEMBERED)
}

/// Records an acquire that a limit on waiters has refused, and returns its response.
pub(super) fn over_limit(app: &App, problem: &Problem) -> Answer {
    app.insights.refused(problem.code);
    problem.answer(Operation::Acquire.outcome_field())
}

pub(super) async fn refuse(
    app: &App,
    connection: &ConnectionPermit,
    is_impatient: bool,
    answer: Answer,
) -> Answer {
    let close = connection.are_scarce();
    if is_impatient && !close {
        tokio::time::sleep(DELAY).await;
    }
    connection.refusals.lock().last = Some(app.redlock.now());
    Answer { close, ..answer }
}

/// Runs a handler once it has one of these turns.
pub(super) async fn in_turn<T>(turns: &Semaphore, handler: impl Future<Output = T>) -> T {
    let _turn = turns.acquire().await;
    handler.await
}
