//! The workload lets a lock that it has not released stay only for as long as it has asked for.

use everlock_testkit::history::{Event, Kind, Response};
use everlock_testkit::workload::{Action, Client, Proxies, Turn, Verb, Wish};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;

const HOUR: u64 = 3_600_000;

/// One proxy that grants each lock, and answers no release.
struct Granting {
    origin: Instant,
    events: Mutex<Vec<Event>>,
}

impl Proxies for Granting {
    fn count(&self) -> usize {
        1
    }

    fn max_lease(&self) -> u64 {
        HOUR
    }

    fn now(&self) -> u64 {
        self.origin.elapsed().as_micros().try_into().unwrap_or(u64::MAX)
    }

    #[allow(
        clippy::unused_async_trait_impl,
        reason = "a call must have no effect until it is polled"
    )]
    async fn send(&self, _: usize, path: &'static str, body: &Value) -> Option<Response> {
        let body = json!({"fencingToken": 1, "validity": body["lease"]});
        (path != "/lock/release").then_some(Response { status: 200, body, dur: 0 })
    }

    fn record(&self, event: Event) {
        self.events.lock().push(event);
    }
}

/// Takes one turn for each owner and lease. Returns the minute in which the value of the last one must end.
async fn last_minute(turns: &[(&str, u64)], verb: Verb) -> Option<u64> {
    let proxies = Granting { origin: Instant::now(), events: Mutex::default() };
    let mut client = Client::default();
    for &(owner, lease) in turns {
        let turn = Turn {
            owner: owner.into(),
            is_single_use: false,
            names_steps: true,
            home: None,
            keys: vec!["k".into()],
            wish: Some(Wish { kind: Kind::Write, lease, wait: 0, fifo: false, min_hold: 0 }),
            actions: vec![Action { verb, seed: 1 }],
            aborts: 0,
            seed: 2,
        };
        client.take(&proxies, &turn).await;
    }
    proxies.events.into_inner().iter().rev().find_map(|event| match event {
        Event::MayStay { until, .. } => Some(until / 60_000_000),
        _ => None,
    })
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_not_released_may_stay_for_the_longest_lease_of_its_uuid() {
    for verb in [Verb::Abandon, Verb::Work(1)] {
        assert_eq!(last_minute(&[("job", 1_000)], verb).await, Some(1));
        assert_eq!(last_minute(&[("other", HOUR), ("job", 1_000)], verb).await, Some(1));
        assert_eq!(last_minute(&[("job", HOUR), ("job", 1_000)], verb).await, Some(62));
    }
}
