//! Clients that use the whole HTTP API through several proxies, and record what they see for the
//! [specification](crate::history::check). The simulation and the tests on real servers share them.
//!
//! Each request goes to any proxy, at once or later, and may be aborted or repeated.
//!
//! Invariant: a client does only what `docs/reference/http-api.md` allows, and relies on all that it promises.

mod burst;
mod caller;
mod holder;
mod holding;
mod operator;
mod plan;
pub mod single;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;

use serde_json::{Value, json};

pub use burst::burst;
pub use plan::{Action, Mix, Planner, Turn, Verb, Wish};

use crate::Dice;
use crate::history::Event;
pub use crate::history::Response;
use caller::{Caller, sleep};

/// The contended keys change after this many microseconds, since a lease of an hour may block one.
const PERIOD: u64 = 10_000_000;

/// A deployment.
pub trait Proxies: Sync {
    /// The number of proxies.
    fn count(&self) -> usize;

    /// The longest lease that clients ask for and rely on, in milliseconds. The nodes allow up to twice as much.
    fn max_lease(&self) -> u64;

    /// The true time in microseconds. It passes like tokio's time.
    fn now(&self) -> u64;

    /// Posts a request. `None` if there is no response. Dropping the future aborts the request.
    fn send(
        &self,
        proxy: usize,
        path: &'static str,
        body: &Value,
    ) -> impl Future<Output = Option<Response>> + Send;

    /// The proxy that got a request which was sent to the `chosen` one, if that is known.
    fn served_by(&self, chosen: usize, _response: Option<&Response>) -> Option<usize> {
        Some(chosen)
    }

    /// Adds an event to the history.
    fn record(&self, event: Event);
}

/// The contended keys at this time.
pub fn keys_at(now: u64) -> [String; 3] {
    ["a", "b", "c"].map(|name| format!("{name}{}", now / PERIOD))
}

/// One client, which takes turns until this time. Each client needs a name and a seed of its own.
pub async fn work(proxies: &impl Proxies, name: &str, seed: u64, until: u64) {
    let (mut planner, mut client) = (Planner::new(name, seed), Client::default());
    let dice = Dice::stream(seed, 1);
    while proxies.now() < until {
        // All clients have the same mix at a time.
        let mix = Mix::draw(&Dice::new(proxies.now() / PERIOD));
        client.take(proxies, &planner.turn(&mix, &keys_at(proxies.now()))).await;
        sleep(dice.below(20_000)).await;
    }
}

/// A client, which takes one turn after the other.
#[derive(Debug, Default)]
pub struct Client {
    /// Its last uuid, and when it first used that.
    last: Option<(String, u64)>,
    /// Until when the values that it has asked for with this uuid may last.
    asked_until: AtomicU64,
}

impl Client {
    /// Takes one turn.
    pub async fn take(&mut self, proxies: &impl Proxies, turn: &Turn) {
        let last = self.last.take().filter(|(owner, _)| *owner == turn.owner);
        if last.is_none() {
            self.asked_until = AtomicU64::new(0);
        }
        let first_use = self.last.insert(last.unwrap_or((turn.owner.clone(), proxies.now()))).1;
        let caller = Caller { proxies, turn, asked_until: &self.asked_until };
        match &turn.wish {
            Some(wish) => holder::hold(caller, wish, first_use).await,
            None => operator::operate(caller).await,
        }
    }
}

/// All keys in a history.
pub fn keys_of(events: &[Event]) -> BTreeSet<String> {
    events.iter().filter_map(Event::key).map(str::to_owned).collect()
}

/// Records whether these keys are free, once all faults have healed. Call it again after a node has `restarted` and
/// was rebuilt. The first call only reads, since an acquire would delete stale keys.
pub async fn probe(proxies: &impl Proxies, keys: &BTreeSet<String>, restarted: bool) {
    for (index, key) in keys.iter().enumerate() {
        let proxy = index % proxies.count();
        let (at, mut has_leftovers) = (proxies.now(), false);
        let free = if restarted {
            let body = json!({"key": key, "uuid": "probe", "lease": 1_000, "wait": 100});
            let response = proxies.send(proxy, caller::ACQUIRE, &body).await;
            response.is_some_and(|response| response.is_success())
        } else {
            let response = proxies.send(proxy, "/lock/status", &json!({"key": key})).await;
            has_leftovers = response.as_ref().is_some_and(|it| it.body["leftovers"][0].is_object());
            response.is_some_and(|it| it.body["locked"] == false && it.body["permitsHeld"] == 0)
        };
        proxies.record(Event::Probed { key: key.clone(), at, free, restarted });
        if !free || has_leftovers {
            record_values(proxies, proxy, key).await;
        }
    }
}

/// Records the holders and the leftovers of a lock.
async fn record_values(proxies: &impl Proxies, proxy: usize, key: &str) {
    let (mut body, asked) = (json!({"prefix": key, "leftovers": true}), proxies.now());
    while let Some(list) = proxies.send(proxy, "/lock/list", &body).await {
        let locks = list.body["locks"].as_array().into_iter().flatten();
        let values =
            locks.filter(|it| it["key"] == key).flat_map(|it| [&it["holders"], &it["leftovers"]]);
        for value in values.filter_map(Value::as_array).flatten() {
            proxies.record(Event::Listed {
                key: key.to_owned(),
                owner: value["note"].as_str().unwrap_or_default().to_owned(),
                acquisition: value["acquisition"].as_str().and_then(|it| it.parse().ok()),
                until: value["remaining"].as_u64().map_or(u64::MAX, |left| asked + left * 1_000),
            });
        }
        body["cursor"] = list.body["cursor"].clone();
        if body["cursor"].is_null() {
            return;
        }
    }
}
