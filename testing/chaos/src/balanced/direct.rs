//! The clients that choose their proxies themselves: long holders, and bursts.
//!
//! The load balancer sends all requests to a proxy that is ready. So only these holders use a new primary in its pause
//! while their rivals use the old one.

use everlock_testkit::history::{Event, Response, Stopped};
use everlock_testkit::workload::{self, Client, Planner, Proxies, Verb};
use serde_json::Value;

use super::Run;
use super::deployment::PROXIES;
use super::recorder::FAULTS;
use crate::now;

/// The number of long holders, and of their keys. Each key has one for each proxy, and one that knows all proxies.
pub(super) const HOLDERS: u64 = KEYS * (PROXIES as u64 + 1);
const KEYS: u64 = 4;
/// The most acquires in a burst.
const BURST: u64 = 600;

/// The proxies of a run, or the `only` one that a client knows.
struct Direct<'a> {
    run: &'a Run,
    only: Option<usize>,
}

impl Run {
    pub(super) async fn run_long_holder(&self, number: u64) {
        let (dice, key) = (self.dice(600 + number), format!("long{}", number % KEYS));
        let only = usize::try_from(number / KEYS).ok().filter(|proxy| *proxy < PROXIES);
        let name = match only {
            Some(proxy) => format!("only-proxy{proxy}-{number}-"),
            None => format!("direct{number}-"),
        };
        for proxy in (0..PROXIES).filter(|proxy| only.is_some_and(|only| only != *proxy)) {
            let of = Stopped::ClientLink { client: name.clone(), proxy };
            self.recorder.add(Event::Pause { of, from: 0, until: u64::MAX });
        }
        let mut planner = Planner::new(&name, dice.below(u64::MAX));
        while self.rest(dice.millis(0, 500)).await {
            let mut turn = planner.long_turn(&key, dice.index(PROXIES));
            if let Verb::Work(millis) = &mut turn.actions[0].verb {
                *millis = (self.until.saturating_sub(now()) / 1_000).min(*millis);
            }
            Client::default().take(&Direct { run: self, only }, &turn).await;
        }
    }

    pub(super) async fn send_bursts(&self) {
        let (dice, kind) = (self.dice(700), "proxy: burst of acquires");
        while self.rest(dice.millis(5_000, 30_000)).await {
            let proxy = dice.index(PROXIES);
            self.recorder.fault(kind, &format!("proxy {proxy}"));
            let grants =
                workload::burst(&Direct { run: self, only: None }, proxy, BURST >> dice.below(3))
                    .await;
            self.recorder.count(FAULTS, kind, "grants", grants as u64);
        }
    }
}

impl Proxies for Direct<'_> {
    fn count(&self) -> usize {
        PROXIES
    }

    fn max_lease(&self) -> u64 {
        self.run.recorder.max_lease()
    }

    fn now(&self) -> u64 {
        now()
    }

    async fn send(&self, proxy: usize, path: &'static str, body: &Value) -> Option<Response> {
        let proxy = &self.run.deployment.proxies[self.only.unwrap_or(proxy)];
        self.run.recorder.post(&proxy.address(), path, body).await
    }

    fn served_by(&self, chosen: usize, _: Option<&Response>) -> Option<usize> {
        self.only.or(Some(chosen))
    }

    fn record(&self, event: Event) {
        self.run.recorder.record(event);
    }
}
