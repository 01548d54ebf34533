//! Decides which requests make up one acquire, and when the command gives up. It has no I/O and no clock: each `now`
//! is the time since the acquire began.
//!
//! Load balancers end long requests, so a wait on proxies is cut into slices. For example, `--wait 60s` has slices of
//! 25, 25 and 10 s. If a proxy crashes after 20 s, the next request waits for the other 5 s of that slice. A slice ends
//! when the proxy reports a busy lock, or when requests have failed for the time of `--patience`.
//!
//! [`Policy`] makes the decisions, and [`Place`] keeps a waiter's place from one request to the next.
//!
//! Invariant: once a request may have acquired the lock, [`Policy::may_hold`] stays true.

use std::time::Duration;

use everlock::internal::SHORTEST_DELAY;
use serde_json::{Value, json};

use super::{ATTEMPTS, Failure, Options, RetryArgs};

/// The pause before a retry, unless `Retry-After` is longer.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The pause between two attempts while no quorum of nodes answers.
const OUTAGE_BACK_OFF: Duration = Duration::from_millis(200);

/// The next request for the lock.
pub(super) struct NextRequest {
    pub(super) wait: Duration,
    /// The length of the whole slice, from which the timeout follows.
    pub(super) slice: Duration,
    /// `None` for the proxy's default.
    pub(super) lease: Option<Duration>,
    /// Whether the slice covers the rest of `--wait`.
    pub(super) is_last: bool,
    sent_at: Duration,
}

/// How a request for the lock has failed.
pub(super) enum Failed {
    /// The library has returned an error, and has undone the attempt.
    OnNodes(Failure),
    /// A proxy has not granted the lock. It `was_healthy` if it has passed a health check during the request.
    Refused { refused: Refused, was_healthy: bool },
    /// The lock may be held, but the only proxy has hung for the whole patience, or its grant is of no use.
    Unusable(Failure),
}

/// A request that a proxy has not served.
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Refused {
    pub(super) failure: Failure,
    /// The pause before a retry. `None` if a retry can't succeed.
    pub(super) retry_after: Option<Duration>,
    /// Whether the request may have been executed.
    pub(super) is_unclear: bool,
    /// Whether another proxy may serve the request at once.
    pub(super) is_of_proxy: bool,
    /// Whether it is the API's own response.
    pub(super) is_answer: bool,
    /// Whether a gateway has reported its timeout.
    pub(super) is_timeout: bool,
}

impl Refused {
    /// A grant has expired on its way, or can't be renewed.
    pub(super) const fn of_grant(failure: Failure) -> Self {
        Self {
            failure,
            retry_after: Some(RETRY_AFTER),
            is_unclear: true,
            is_of_proxy: false,
            is_answer: true,
            is_timeout: false,
        }
    }

    /// Counts the failures of proxies. Returns whether another proxy gets the request without a pause, which is so
    /// until each has had its turn.
    pub(super) fn has_next_proxy(&self, failures: &mut usize, proxies: usize) -> bool {
        *failures += usize::from(self.is_of_proxy);
        self.is_of_proxy && !failures.is_multiple_of(proxies)
    }
}

/// What follows a failed request. Each duration is the pause before the next request.
#[derive(Debug)]
pub(super) enum Next {
    Retry(Duration),
    /// An outage has outlasted the default patience, and `--wait` has time left.
    WarnAndRetry(Failure, Duration),
    GiveUp(Failure),
}

/// A part of the wait. It takes one request, unless that fails.
#[derive(Default)]
struct Slice {
    length: Duration,
    ends_at: Duration,
    /// The rest of `--wait` when the slice began.
    whole_wait: Duration,
    is_lease_refused: bool,
    proxy_failures: usize,
    outage_since: Option<Duration>,
}

/// The state of one acquire.
pub(super) struct Policy<'a> {
    options: &'a Options,
    /// Zero if the command uses the nodes.
    proxies: usize,
    place: Place,
    slice: Slice,
    is_slice_over: bool,
    attempts: u64,
    may_hold: bool,
    has_warned: bool,
}

impl<'a> Policy<'a> {
    pub(super) fn on_nodes(options: &'a Options) -> Self {
        Self::on_proxies(options, 0)
    }

    pub(super) fn on_proxies(options: &'a Options, proxies: usize) -> Self {
        Self {
            options,
            proxies,
            place: Place::default(),
            slice: Slice::default(),
            is_slice_over: true,
            attempts: 0,
            may_hold: false,
            has_warned: false,
        }
    }

    pub(super) const fn place(&self) -> &Place {
        &self.place
    }

    /// The attempts that the failed requests have reported.
    pub(super) const fn attempts(&self) -> u64 {
        self.attempts
    }

    /// Whether a request may have acquired the lock in spite of its error.
    pub(super) const fn may_hold(&self) -> bool {
        self.may_hold
    }

    pub(super) fn next_request(&mut self, now: Duration) -> NextRequest {
        if std::mem::take(&mut self.is_slice_over) {
            let whole_wait = self.options.wait.saturating_sub(now);
            let length = match self.proxies {
                0 => whole_wait,
                _ => whole_wait.min(self.place.longest_wait(&self.options.retry)),
            };
            self.slice = Slice { length, ends_at: now + length, whole_wait, ..Slice::default() };
        }
        let slice = &self.slice;
        NextRequest {
            wait: slice.length.min(slice.ends_at.saturating_sub(now)),
            slice: slice.length,
            lease: (!slice.is_lease_refused).then_some(self.options.lease),
            is_last: slice.length == slice.whole_wait,
            sent_at: now,
        }
    }

    pub(super) fn after(&mut self, request: &NextRequest, failed: Failed, now: Duration) -> Next {
        let failure = match failed {
            Failed::OnNodes(failure) => failure,
            Failed::Unusable(failure) => {
                self.may_hold = true;
                failure
            }
            Failed::Refused { mut refused, was_healthy } => {
                self.may_hold |= refused.is_unclear;
                self.place.take_from(&mut refused.failure);
                self.note_cut(request, &refused, now);
                if was_healthy {
                    // The time without a proxy begins again. For example, proxies are restarted in turn.
                    self.slice.outage_since = None;
                }
                if let Some(back_off) = self.back_off_within_slice(&refused, now) {
                    return Next::Retry(back_off);
                }
                refused.failure
            }
        };
        self.end_slice(failure, now)
    }

    /// Shortens the requests if a gateway ends them before their wait is over.
    fn note_cut(&mut self, request: &NextRequest, refused: &Refused, now: Duration) {
        let took = now.saturating_sub(request.sent_at);
        if refused.is_of_proxy
            && !refused.is_answer
            && (SHORTEST_WAIT..request.wait).contains(&took)
            && let Some(shorter) = self.place.note_cut(took, refused.is_timeout)
        {
            self.slice.length = shorter;
        }
    }

    /// The pause before another request in this slice; `None` if the slice ends.
    fn back_off_within_slice(&mut self, refused: &Refused, now: Duration) -> Option<Duration> {
        if refused.has_next_proxy(&mut self.slice.proxy_failures, self.proxies) {
            return Some(Duration::ZERO);
        }
        let Some(back_off) = refused.retry_after else {
            return self.adapt_to_limits(&refused.failure).then_some(Duration::ZERO);
        };
        let Options { wait, retry, .. } = self.options;
        let mut deadline = *self.slice.outage_since.get_or_insert(now) + retry.patience();
        if retry.patience.is_none() {
            // Without --patience, an outage does not prolong a wait beyond the default patience in all.
            deadline = deadline.min(retry.patience().max(*wait));
        }
        (now < deadline).then(|| back_off.min(deadline.saturating_sub(now)))
    }

    /// Asks for less if the proxy has a lower `--max-wait` or maximum lease. Returns whether the request has changed.
    fn adapt_to_limits(&mut self, failure: &Failure) -> bool {
        if failure.code() != "invalid_request" {
            return false;
        }
        let slice = &mut self.slice;
        let max_wait = failure.0["maxWait"].as_u64().map(Duration::from_millis);
        match max_wait {
            Some(most) if (SHORTEST_WAIT / 2..slice.length).contains(&most) => {
                slice.length = self.place.limit(most);
            }
            None if self.options.is_default_lease && !slice.is_lease_refused => {
                slice.is_lease_refused = true;
            }
            _ => return false,
        }
        true
    }

    /// Decides whether another slice follows. A slice may end early, for example if the queue is full.
    fn end_slice(&mut self, failure: Failure, now: Duration) -> Next {
        let (retry, left) = (&self.options.retry, self.options.wait.saturating_sub(now));
        self.is_slice_over = true;
        self.attempts += failure.0[ATTEMPTS].as_u64().unwrap_or(0);
        if self.proxies == 0 && failure.is_outage() && now < retry.patience() {
            // The library's patience ends with the wait.
            return Next::Retry(OUTAGE_BACK_OFF);
        }
        let outlasts_outage = failure.is_outage() && retry.patience.is_none();
        if !(failure.is_contended() || outlasts_outage) || left.is_zero() {
            return Next::GiveUp(failure);
        }
        // The nodes keep a place for seconds only.
        let has_place = failure.code() == "contended" && self.place.is_kept();
        let delay = if has_place { Duration::ZERO } else { retry.retry_delay };
        let back_off = delay.max(SHORTEST_DELAY).min(left);
        let had_warned = std::mem::replace(&mut self.has_warned, outlasts_outage);
        if outlasts_outage && !had_warned {
            Next::WarnAndRetry(failure, back_off)
        } else {
            Next::Retry(back_off)
        }
    }
}

/// The longest wait of one request. Many load balancers have a timeout of a minute.
const LONGEST_WAIT: Duration = Duration::from_secs(25);
/// The wait of the first request with `--fifo`, which returns the place. After that, a proxy may fail.
const FIRST_QUEUED_WAIT: Duration = Duration::from_secs(1);
/// If a gateway ends a wait, it is halved, down to this.
pub(super) const SHORTEST_WAIT: Duration = Duration::from_secs(1);

/// A waiter's record of its place among the others. It splits a wait into requests to a proxy, each of which continues
/// in the place of the last one.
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
    fn note_cut(&mut self, took: Duration, is_timeout: bool) -> Option<Duration> {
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
    fn take_from(&mut self, failure: &mut Failure) {
        self.has_waited |= failure.code() == "contended";
        if let Some(answer) = failure.0.as_object_mut() {
            self.kept =
                answer.remove("place").or_else(|| answer.remove("precedence")).or(self.kept.take());
        }
    }
}

#[cfg(test)]
mod tests;
