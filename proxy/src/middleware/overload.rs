//! Refuses an acquire while too many are in progress, so that its client takes neither connections nor CPU from holders.

use std::time::Duration;

use crate::app::App;
use crate::connections::ConnectionPermit;
use crate::problem::Answer;

/// The time in `Retry-After`.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A connection that has ignored it within [`REMEMBERED`] waits this long for each refusal.
const DELAY: Duration = Duration::from_secs(2);
const REMEMBERED: Duration = Duration::from_secs(10);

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
