//! Splits a wait into requests to a proxy. Each continues in the place of the last one.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Failure, RetryArgs};

/// The longest wait of one request. Many load balancers have a timeout of a minute.
const LONGEST_WAIT: Duration = Duration::from_secs(25);
/// The wait of the first request with `--fifo`, which returns the place. After that, a proxy may fail.
const FIRST_QUEUED_WAIT: Duration = Duration::from_secs(1);
/// If a gateway ends a wait, it is halved, down to this.
pub(super) const SHORTEST_WAIT: Duration = Duration::from_secs(1);

/// A waiter's record of its place among the others.
#[derive(Default)]
pub(super) struct Place {
    /// The latest `place` or `precedence`.
    kept: Option<Value>,
    has_waited: bool,
    /// After how long a request has last ended without an answer.
    last_cut: Duration,
    /// Longer waits have failed.
    allowed: Option<Duration>,
}

impl Place {
    pub(super) const fn is_kept(&self) -> bool {
        self.kept.is_some()
    }

    /// The longest wait of the next request.
    pub(super) fn longest_wait(&self, retry: &RetryArgs) -> Duration {
        let needs_place = retry.fifo && self.kept.is_none() && !self.has_waited;
        let longest = if needs_place { FIRST_QUEUED_WAIT } else { LONGEST_WAIT };
        longest.min(self.allowed.unwrap_or(longest))
    }

    /// Notes the longest wait that a proxy or a gateway allows. Returns the wait of the next request.
    pub(super) fn limit(&mut self, max_wait: Duration) -> Duration {
        *self.allowed.insert(max_wait)
    }

    /// Shortens the wait after a request that has ended without an answer. One broken connection may be the crash of a
    /// proxy, so it takes a timeout, or two of the same length.
    pub(super) fn note_cut(&mut self, took: Duration, is_timeout: bool) -> Option<Duration> {
        let is_same = std::mem::replace(&mut self.last_cut, took).abs_diff(took) < SHORTEST_WAIT;
        (is_timeout || is_same).then(|| self.limit(took.max(SHORTEST_WAIT) / 2))
    }

    /// Adds the place to a request. After the last one, the waiter gives it up.
    pub(super) fn add_to(&self, body: &mut Value, retry: &RetryArgs, is_last: bool) {
        let (keep, field) =
            if retry.fifo { ("keepPlace", "place") } else { ("keepPrecedence", "precedence") };
        if !is_last {
            body[keep] = json!(true);
        }
        if let Some(kept) = &self.kept {
            body[field] = kept.clone();
        }
    }

    /// Takes the place from the response to a request that failed.
    pub(super) fn take_from(&mut self, failure: &mut Failure) {
        self.has_waited |= failure.code() == "contended";
        if let Some(answer) = failure.0.as_object_mut() {
            self.kept =
                answer.remove("place").or_else(|| answer.remove("precedence")).or(self.kept.take());
        }
    }
}
