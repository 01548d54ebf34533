//! Splits a wait into requests to a proxy. With `--fifo`, each continues in the place of the last one.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Failure, RetryArgs};

/// The longest wait of one request. Many load balancers have a timeout of a minute.
const LONGEST_WAIT: Duration = Duration::from_secs(25);
/// The wait of the first request with `--fifo`, which returns the place. After that, a proxy may fail.
const FIRST_QUEUED_WAIT: Duration = Duration::from_secs(1);
/// The longest wait if each request starts at the end of the queue: with proxies of earlier releases, and for writers.
const LONGEST_QUEUED_WAIT: Duration = Duration::from_mins(5);

/// A waiter's record of its place in the queue.
#[derive(Default)]
pub(super) enum Place {
    #[default]
    NotAsked,
    /// A request has waited, and its response had no place.
    NotKept,
    Kept(Value),
}

impl Place {
    pub(super) const fn is_kept(&self) -> bool {
        matches!(self, Self::Kept(_))
    }

    /// The longest wait of the next request.
    pub(super) const fn longest_wait(&self, retry: &RetryArgs) -> Duration {
        match self {
            _ if retry.exclusive => LONGEST_QUEUED_WAIT,
            Self::NotAsked if retry.fifo => FIRST_QUEUED_WAIT,
            Self::NotKept if retry.fifo => LONGEST_QUEUED_WAIT,
            _ => LONGEST_WAIT,
        }
    }

    /// Adds the place to a request with `fifo`. After the last one, the waiter leaves the queue.
    pub(super) fn add_to(&self, body: &mut Value, is_last: bool) {
        body["keepPlace"] = json!(!is_last);
        if let Self::Kept(place) = self {
            body["place"] = place.clone();
        }
    }

    /// Takes the place from the response to a request that failed.
    pub(super) fn take_from(&mut self, failure: &mut Failure) {
        match failure.0.as_object_mut().and_then(|answer| answer.remove("place")) {
            Some(place) => *self = Self::Kept(place),
            None if failure.code() == "contended" && !self.is_kept() => *self = Self::NotKept,
            None => {}
        }
    }
}
