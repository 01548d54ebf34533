//! Repeats a release while its response has a later step, on the nodes or through a proxy.

use super::Result;

/// How often a release is repeated with the step of its response.
const MAX_LATER_STEPS: usize = 4;

/// `release` gets the step of its last response, and returns its outcome and the step to follow. The first success
/// stands, since the repetitions after it only end what a minority of nodes has kept.
pub(super) async fn follow_steps<S>(
    mut release: impl AsyncFnMut(Option<S>) -> (Result<()>, Option<S>),
) -> Result<()> {
    let (mut outcome, mut step) = release(None).await;
    for _ in 0..MAX_LATER_STEPS {
        let Some(later) = step else { break };
        let (again, next) = release(Some(later)).await;
        (outcome, step) = (outcome.or(again), next);
    }
    outcome
}
