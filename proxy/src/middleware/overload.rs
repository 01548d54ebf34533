//! Refuses an acquire while too many are in progress, so that its client takes neither connections nor CPU from holders.

use std::time::Duration;

use crate::app::App;
use crate::connections::ConnectionPermit;
use crate::problem::{Answer, Problem};
use crate::routes::Operation;

/// The time in `Retry-After`.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A connection that has ignored it waits this long for its next refusal.
const DELAY: Duration = Duration::from_millis(500);

pub(super) async fn refuse(app: &App, connection: &ConnectionPermit, problem: Problem) -> Answer {
    let (now, close) = (app.redlock.now(), connection.are_scarce());
    let last = connection.refused_at.lock().replace(now);
    if !close && last.is_some_and(|last| now < last + RETRY_AFTER) {
        tokio::time::sleep(DELAY).await;
    }
    Answer { close, ..problem.answer(Operation::Acquire.outcome_field()) }
}
