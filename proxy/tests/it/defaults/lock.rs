//! A lock that its owners ask for through proxies. A test fails as soon as two of them may rely on it.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::site::Site;
use crate::support::{Answer, Proxy, SOON};

pub(super) const HOLDER: &str = "holder";
pub(super) const RIVAL: &str = "rival";
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// The time between two requests of an owner.
pub(super) const INTERVAL: Duration = Duration::from_millis(200);
/// The maximum lease of tests that don't wait for the pause. Any pause then lasts longer than [`SOON`].
pub(super) const USUAL_LEASE: Duration = Duration::from_secs(30);

/// What an owner knows from its last grant or renewal.
struct Term {
    valid_until: Instant,
    receipt: Value,
    step: Value,
}

pub(super) struct Lock {
    key: String,
    terms: Mutex<HashMap<&'static str, Term>>,
}

impl Lock {
    pub(super) fn new(key: &str) -> Self {
        Self { key: key.to_owned(), terms: Mutex::default() }
    }

    /// A lock that [`HOLDER`] has taken through this proxy.
    pub(super) async fn held(key: &str, proxy: &Proxy, lease: Duration) -> Self {
        let lock = Self::new(key);
        until(proxy, SOON, async || lock.acquire(proxy, HOLDER, lease).await, is_granted).await;
        lock
    }

    pub(super) fn valid_until(&self, owner: &str) -> Option<Instant> {
        self.terms.lock().get(owner).map(|term| term.valid_until)
    }

    /// Makes one attempt. An owner that has the lock gets a new lease.
    pub(super) async fn acquire(
        &self,
        proxy: &Proxy,
        owner: &'static str,
        lease: Duration,
    ) -> Answer {
        let body = json!({"lease": lease.as_millis(), "retryAttempts": 0});
        self.post(proxy, "/lock/acquire", owner, body).await
    }

    /// Renews the lock of [`HOLDER`] with its receipt, so that the proxy can reclaim it.
    pub(super) async fn renew(&self, proxy: &Proxy, lease: Duration) -> Answer {
        let body = {
            let Term { valid_until, receipt, step } = &self.terms.lock()[HOLDER];
            let left = valid_until.saturating_duration_since(Instant::now()).as_millis();
            json!({"lease": lease.as_millis(), "receipt": receipt, "step": step, "validFor": left})
        };
        self.post(proxy, "/lock/extend", HOLDER, body).await
    }

    pub(super) async fn release(&self, proxy: &Proxy) {
        self.terms.lock().remove(HOLDER);
        let release = async || proxy.client().release(&self.key, HOLDER).await;
        until(proxy, SOON, release, |answer| answer.status != 503).await;
    }

    async fn post(
        &self,
        proxy: &Proxy,
        path: &str,
        owner: &'static str,
        mut body: Value,
    ) -> Answer {
        (body["key"], body["uuid"]) = (json!(self.key), json!(owner));
        let sent = Instant::now();
        let answer = proxy.client().post(path, body.to_string()).await;
        assert!([200, 404, 409, 503].contains(&answer.status), "{body}: {answer:?}");
        if is_granted(&answer) {
            let validity = Duration::from_millis(answer.json["validity"].as_u64().unwrap());
            let [receipt, step] =
                ["receipt", "step"].map(|it| answer.json.get(it).unwrap_or(&body[it]).clone());
            let (valid_until, mut terms) = (sent + validity, self.terms.lock());
            for (other, term) in terms.iter().filter(|(other, _)| **other != owner) {
                let both = term.valid_until.min(valid_until).duration_since(Instant::now());
                let log = proxy.process.output();
                assert!(both.is_zero(), "the {owner} and the {other} share {both:.1?}:\n{log}");
            }
            terms.insert(owner, Term { valid_until, receipt, step });
        }
        answer
    }

    /// Asks until [`RIVAL`] has the lock.
    pub(super) async fn until_rival_has_it(&self, proxy: &Proxy, lease: Duration) {
        until(proxy, 3 * SOON, async || self.acquire(proxy, RIVAL, lease).await, is_granted).await;
    }

    /// [`HOLDER`] takes new leases until this time.
    pub(super) async fn hold_until(&self, proxy: &Proxy, lease: Duration, end: Instant) {
        while Instant::now() < end {
            self.acquire(proxy, HOLDER, lease).await;
            sleep(INTERVAL).await;
        }
    }

    /// [`HOLDER`] uses the old servers for the whole stale time. [`RIVAL`] must get the lock on the new ones, but only
    /// after the last of those leases.
    pub(super) async fn assert_outwaited(
        &self,
        [on_old, on_new]: [&Proxy; 2],
        lease: Duration,
        stale_until: Instant,
    ) {
        tokio::join!(
            self.hold_until(on_old, lease, stale_until),
            self.until_rival_has_it(on_new, lease)
        );
        let held_until = self.valid_until(HOLDER).unwrap();
        assert!(held_until + lease > stale_until, "the holder has left the old servers early");
    }

    /// Asserts that [`HOLDER`] can renew the lock.
    pub(super) async fn assert_renewed(&self, proxy: &Proxy, lease: Duration) {
        until(proxy, SOON, async || self.renew(proxy, lease).await, is_granted).await;
    }

    /// Asserts that the servers vote soon, and refuse [`RIVAL`] because of the holder.
    pub(super) async fn assert_contended(&self, proxy: &Proxy) {
        let ask = async || self.acquire(proxy, RIVAL, USUAL_LEASE).await;
        until(proxy, SOON, ask, |answer| answer.code() == "contended").await;
    }

    /// Asserts that this proxy grants new locks soon, and that [`HOLDER`] still has this one.
    pub(super) async fn assert_kept_without_pause(&self, proxy: &Proxy) {
        assert_grants_locks(proxy).await;
        self.assert_contended(proxy).await;
        self.assert_renewed(proxy, USUAL_LEASE).await;
    }

    /// Asserts that a single server has the short pause, and that [`HOLDER`] still has the lock after it.
    pub(super) async fn assert_kept_through_short_pause(&self, site: &Site, proxy: &Proxy) {
        assert_short_pause(site, proxy).await;
        self.assert_renewed(proxy, USUAL_LEASE).await;
        assert_short_pause(site, proxy).await;
        site.operate("resume").await;
        self.assert_kept_without_pause(proxy).await;
    }
}

pub(super) fn is_granted(answer: &Answer) -> bool {
    answer.status == 200
}

/// Repeats a request until its answer is the expected one.
pub(super) async fn until(
    proxy: &Proxy,
    timeout: Duration,
    request: impl AsyncFn() -> Answer,
    is_expected: impl Fn(&Answer) -> bool,
) -> Answer {
    let deadline = Instant::now() + timeout;
    loop {
        let answer = request().await;
        if is_expected(&answer) {
            return answer;
        }
        assert!(Instant::now() < deadline, "{}\n{}", answer.text, proxy.process.output());
        sleep(INTERVAL).await;
    }
}

/// A request for a lock that only this proxy is asked for.
fn own_lock(proxy: &Proxy) -> Value {
    json!({"key": proxy.addr.to_string(), "uuid": HOLDER, "lease": 2_000, "retryAttempts": 0})
}

pub(super) async fn assert_grants_locks(proxy: &Proxy) {
    until(proxy, SOON, async || proxy.client().acquire(own_lock(proxy)).await, is_granted).await;
}

/// Keeps the proxy from being idle, until the result is dropped.
pub(super) fn keep_busy(proxy: &Proxy) -> JoinSet<()> {
    let (mut task, client, body) = (JoinSet::new(), proxy.client(), own_lock(proxy).to_string());
    task.spawn(async move {
        loop {
            let json = [("content-type", "application/json")];
            client.try_send("POST", "/lock/acquire", &json, body.clone()).await;
            sleep(INTERVAL).await;
        }
    });
    task
}

/// The rest of the pause, if that is why a request has failed.
pub(super) fn pause_in(answer: &Answer) -> Option<Duration> {
    let (_, rest) = answer.message().split_once("paused for ")?;
    Some(Duration::from_secs(rest.split(' ').next()?.parse().ok()?))
}

/// Waits until this proxy reports a pause, and returns its rest. Unlike a new client, it can't begin one by asking.
pub(super) async fn pause_at(proxy: &Proxy) -> Duration {
    let ask = async || proxy.client().acquire(own_lock(proxy)).await;
    pause_in(&until(proxy, SOON, ask, |answer| pause_in(answer).is_some()).await).unwrap()
}

/// The pause with [`USUAL_LEASE`] and without the stale time, rounded up.
pub(super) fn short_pause(site: &Site) -> Duration {
    Duration::from_secs(if site.urls.len() == 1 { 33 } else { 39 })
}

pub(super) async fn assert_short_pause(site: &Site, proxy: &Proxy) {
    let pause = pause_at(proxy).await;
    assert!(pause <= short_pause(site), "the pause lasts {pause:?}:\n{}", proxy.process.output());
}
