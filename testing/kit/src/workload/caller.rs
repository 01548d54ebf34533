//! Sends the requests of one turn: each to any proxy, and some only for a moment.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use super::{Proxies, Response, Turn};
use crate::Dice;
use crate::history::Event;

pub(super) const ACQUIRE: &str = "/lock/acquire";
pub(super) const EXTEND: &str = "/lock/extend";
pub(super) const RELEASE: &str = "/lock/release";
/// The name of an extension that is due, in counts.
pub(super) const RENEW: &str = "renew";

/// How much longer than its `wait` a request may take, in milliseconds.
const TIMEOUT: u64 = 10_000;
/// A request without a response is executed within this many milliseconds, or never.
const LATEST: u64 = 60_000;

/// Sleeps for this many microseconds.
pub(super) async fn sleep(micros: u64) {
    if micros > 0 {
        tokio::time::sleep(Duration::from_micros(micros)).await;
    }
}

/// A response that says what became of its request.
pub(super) struct Answer {
    pub(super) sent: u64,
    pub(super) ended: u64,
    pub(super) response: Response,
}

impl Answer {
    /// The end of the validity that it states.
    pub(super) fn valid_until(&self) -> u64 {
        let validity = self.response.body["validity"].as_u64().expect("a success has a validity");
        self.sent + (self.response.dur + validity) * 1_000
    }

    pub(super) fn step(&self) -> Option<String> {
        self.response.body["step"].as_str().map(str::to_owned)
    }

    /// Whether it says that the owner does not have the lock.
    pub(super) fn denies(&self) -> bool {
        matches!(self.response.code(), Some("not_held" | "held_by_another"))
    }
}

pub(super) struct Caller<'a, P> {
    pub(super) proxies: &'a P,
    pub(super) turn: &'a Turn,
    /// No request with this uuid has asked for a value that lasts beyond this time, however late it is executed.
    pub(super) asked_until: &'a AtomicU64,
}

impl<P: Proxies> Caller<'_, P> {
    pub(super) fn now(&self) -> u64 {
        self.proxies.now()
    }

    /// Records an event for each key. The closure gets the key and the owner.
    pub(super) fn record(&self, event: impl Fn(String, String) -> Event) {
        for key in &self.turn.keys {
            self.proxies.record(event(key.clone(), self.turn.owner.clone()));
        }
    }

    /// Records that the owner's value may exist for this many milliseconds.
    pub(super) fn may_stay(&self, millis: u64) {
        self.record_stay(millis, false);
    }

    /// Records that the owner has not released its lock for certain. The nodes keep it for as long as it has asked for, and
    /// for no longer than their maximum lease or its `minimum` hold.
    pub(super) fn may_stay_as_asked(&self, minimum: u64) {
        let asked = self.asked_until.load(Ordering::Relaxed).saturating_sub(self.now()) / 1_000;
        self.may_stay(asked.min(minimum.max(2 * self.proxies.max_lease())));
    }

    /// Notes that a request has just ended which asked for this many milliseconds. One that `adds` them has `extendBy`.
    fn note_asked(&self, millis: u64, adds: bool) {
        let (before, begins) =
            (self.asked_until.load(Ordering::Relaxed), self.now() + LATEST * 1_000);
        let until = if adds { begins.max(before) } else { begins } + millis * 1_000;
        self.asked_until.fetch_max(until, Ordering::Relaxed);
    }

    /// Whether the owner has asked for so much that these milliseconds, added at this time, may exceed the maximum lease.
    /// Only then is it right to refuse them.
    fn may_exceed_maximum(&self, at: u64, millis: u64) -> bool {
        let left = self.asked_until.load(Ordering::Relaxed).saturating_sub(at) / 1_000;
        left + millis > self.proxies.max_lease()
    }

    fn record_stay(&self, millis: u64, is_attempt: bool) {
        let until = self.now() + (millis + millis / 50) * 1_000;
        self.record(|key, owner| Event::MayStay { key, owner, until, is_attempt });
    }

    /// This lease, or the longest that the deployment allows.
    pub(super) fn lease(&self, millis: u64) -> Value {
        millis.min(self.proxies.max_lease()).into()
    }

    /// The proxy for the next request.
    pub(super) fn choose(&self, dice: &Dice) -> usize {
        self.turn.home.unwrap_or_else(|| dice.index(self.proxies.count()))
    }

    /// The fields that name the lock and its owner.
    pub(super) fn body(&self, dice: &Dice) -> Value {
        let Turn { keys, owner, .. } = self.turn;
        let mut body = json!({"key": keys[0], "uuid": format!("u#{owner}")});
        if keys.len() > 1 {
            body["also"] = json!(keys[1..]);
        }
        if dice.one_in(20) {
            body["softFail"] = true.into();
        }
        body
    }

    /// Sends a request, and may abort it. `None` if its result is unknown.
    pub(super) async fn call(
        &self,
        dice: &Dice,
        (what, path): (&str, &'static str),
        body: &Value,
    ) -> Option<Answer> {
        let wait = body["wait"].as_u64().unwrap_or(0);
        let early = dice.mostly_short(1, 50 + wait);
        let aborts = dice.below(100) < self.turn.aborts;
        let limit = if aborts { early } else { Duration::from_millis(wait + TIMEOUT) };
        self.call_within(limit, self.choose(dice), (what, path), body).await
    }

    /// Sends a request, and aborts it after this time.
    pub(super) async fn call_within(
        &self,
        limit: Duration,
        proxy: usize,
        (what, path): (&str, &'static str),
        body: &Value,
    ) -> Option<Answer> {
        let sent = self.now();
        let mut call =
            Call { caller: self, what, path, proxy, body, sent, ended: None, response: None };
        let response = tokio::time::timeout(limit, self.proxies.send(proxy, path, body)).await;
        let ended = self.now();
        (call.response, call.ended) = (response.ok().flatten(), Some(ended));
        call.response.clone().filter(Response::is_final).map(|response| Answer {
            sent,
            ended,
            response,
        })
    }
}

/// Records a request when it ends, also if it is dropped.
struct Call<'a, P: Proxies> {
    caller: &'a Caller<'a, P>,
    what: &'a str,
    path: &'static str,
    proxy: usize,
    body: &'a Value,
    sent: u64,
    ended: Option<u64>,
    response: Option<Response>,
}

impl<P: Proxies> Drop for Call<'_, P> {
    fn drop(&mut self) {
        let Self { caller, path, proxy: chosen, body, sent, .. } = *self;
        let is_answered = self.response.as_ref().is_some_and(Response::is_final);
        // Repetitions and conversions change the value of a grant.
        let is_attempt = self.what.starts_with("acquire");
        let millis = body["lease"].as_u64().or(body["extendBy"].as_u64()).unwrap_or(0);
        let (lease, minimum) = (millis * 1_000, body["minHold"].as_u64().unwrap_or(0));
        let may_be_too_long =
            !body["extendBy"].is_null() && caller.may_exceed_maximum(sent, millis);
        caller.note_asked(millis.max(minimum), !body["extendBy"].is_null());
        if !is_answered {
            let downgrade = body["downgrade"] == true;
            if (path == RELEASE || downgrade) && body["step"].is_null() {
                caller.record(|key, owner| Event::Unanswered { key, owner, at: sent, downgrade });
            }
            if path == EXTEND && body["step"].is_null() {
                caller.record(|key, owner| Event::UnansweredExtension {
                    key,
                    owner,
                    at: sent,
                    lease,
                });
            }
            if path == ACQUIRE {
                caller.record_stay((LATEST + millis).max(minimum), is_attempt);
            }
        }
        if path == RELEASE && ["shared", "permits"].iter().all(|it| body[it].is_null()) {
            let keeps = minimum * 1_000;
            caller.record(|key, owner| Event::MinimumEnded { key, owner, at: sent, keeps });
        }
        if body["downgrade"] == true {
            caller.record(|key, owner| Event::MinimumEnded { key, owner, at: sent, keeps: 0 });
        }
        let (from, until) = (sent, self.ended.unwrap_or_else(|| caller.now()));
        let proxy = caller.proxies.served_by(chosen, self.response.as_ref());
        let is_success = self.response.as_ref().is_some_and(Response::is_success);
        if self.what == RENEW {
            caller.record(|key, owner| Event::Renewing { key, owner, from, until, is_success });
        }
        match (path, is_success) {
            (RELEASE, _) => {
                caller.record(|key, owner| Event::Releasing { key, owner, proxy, from, until });
            }
            (ACQUIRE | EXTEND, true) => {
                caller.record(|key, owner| Event::Succeeded { key, owner, proxy, sent, at: until });
            }
            (ACQUIRE | EXTEND, false) => {
                caller.record(|key, owner| Event::Failed { key, owner, proxy, from, until });
            }
            _ => {}
        }
        if is_attempt {
            caller.record(|key, owner| Event::Acquiring {
                key,
                owner,
                from,
                until,
                lease,
                minimum: minimum * 1_000,
                is_answered,
            });
        }
        if path == ACQUIRE && caller.turn.keys.len() > 1 {
            caller.record(|key, _| Event::Gathering { key, from, until });
        }
        if body["upgrade"] == true || body["downgrade"] == true {
            caller.record(|key, owner| Event::Converting { key, owner, from, until });
        }
        if let Some(code) = self.response.as_ref().and_then(Response::code)
            && caller.turn.wish.is_some()
            && !(may_be_too_long && code == "invalid_request")
        {
            caller.record(|key, owner| Event::Refused {
                key,
                owner,
                code: code.into(),
                from,
                until,
            });
        }
        caller.proxies.record(Event::Call {
            owner: caller.turn.owner.clone(),
            proxy: proxy.unwrap_or(chosen),
            path: path.to_owned(),
            request: body.clone(),
            response: self.response.take(),
            sent,
            ended: until,
            what: self.what.to_owned(),
        });
    }
}
