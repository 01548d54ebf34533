//! Rules for the loss of a lease, and for its handlers.

use std::sync::Arc;
use std::time::Duration;

use everlock::LossReason;
use everlock::lease::{Lease, Subscription};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Bench, SOON, Subject, Weather};

/// The names of the called handlers, in order.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<&'static str>>>);

impl Calls {
    fn by(&self, lease: &dyn Lease, name: &'static str) -> Subscription {
        let calls = self.clone();
        lease.on_lost(Box::new(move |_| calls.0.lock().push(name)))
    }

    fn all(&self) -> Vec<&'static str> {
        self.0.lock().clone()
    }
}

pub async fn a_rejected_renewal_is_a_loss(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender("holder");
    assert!(holder.acquire().await);
    if !bench.revoke().await {
        return;
    }
    holder.is_lost_within(bench.ttl / 2 + SOON).await;
    assert_eq!(holder.losses(), [LossReason::Gone]);
    assert!(!holder.is_alive() && holder.lease.token().is_none());
    tokio::time::sleep(bench.ttl).await;
    assert_eq!(holder.losses(), [LossReason::Gone]);
    assert!(bench.contender("other").acquire().await);
}

pub async fn a_disconnected_lease_is_lost_at_its_deadline(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    for weather in [Weather::Silent, Weather::Deaf] {
        let holder = bench.contender("holder");
        assert!(holder.acquire().await);
        if !bench.weather("holder", weather) {
            return;
        }
        tokio::time::sleep(bench.ttl).await;
        assert!(!holder.is_alive(), "alive past its ttl");
        holder.is_lost_within(SOON).await;
        assert_eq!(holder.losses(), [LossReason::Expired]);
        bench.weather("holder", Weather::Fine);
        tokio::time::sleep(bench.ttl).await;
        assert!(!holder.is_alive(), "the lease stays lost");
        assert_eq!(holder.losses(), [LossReason::Expired]);
    }
}

/// The exact times of the rule above. They hold only in simulated time, since a busy machine may send the request late.
pub async fn the_deadline_counts_from_the_request_and_is_reported_at_once(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    for weather in [Weather::Silent, Weather::Deaf] {
        let holder = bench.contender("holder");
        let lag = bench.ttl / 20;
        if !bench.weather("holder", Weather::Lagging(lag)) {
            return;
        }
        assert!(holder.acquire().await);
        // A backend may read before it writes. Only its last request counts.
        let asked = Instant::now() - lag;
        bench.weather("holder", weather);
        tokio::time::sleep_until(asked + bench.ttl).await;
        assert!(!holder.is_alive(), "alive past its ttl");
        // The next failed renewal would be later.
        holder.is_lost_within(Duration::from_millis(400)).await;
        bench.weather("holder", Weather::Fine);
        tokio::time::sleep(bench.ttl).await;
    }
}

pub async fn a_short_failure_does_not_lose_the_lease(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender("holder");
    assert!(holder.acquire().await);
    for weather in [Weather::Silent, Weather::Deaf, Weather::Silent] {
        bench.weather("holder", weather);
        tokio::time::sleep(bench.ttl / 4).await;
        bench.weather("holder", Weather::Fine);
        tokio::time::sleep(bench.ttl).await;
        assert!(holder.is_alive());
    }
    assert_eq!(holder.losses(), []);
}

pub async fn each_loss_handler_runs_once_in_order(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender("holder");
    let calls = Calls::default();
    let _first = calls.by(&*holder.lease, "first");
    let _bad = holder.lease.on_lost(Box::new(|_| panic!("panic of a handler")));
    let removed = calls.by(&*holder.lease, "removed");
    calls.by(&*holder.lease, "second").detach();
    assert!(holder.acquire().await);
    drop(removed);
    // A handler that is added later is called last.
    let _third = calls.by(&*holder.lease, "third");
    if !bench.revoke().await {
        return;
    }
    super::until(SOON, || calls.all().len() >= 3).await;
    tokio::time::sleep(2 * bench.ttl).await;
    assert_eq!(calls.all(), ["first", "second", "third"]);
    // The lease can be acquired and lost again.
    assert!(holder.acquire().await);
    assert!(bench.revoke().await);
    super::until(SOON, || calls.all().len() >= 6).await;
}

pub async fn a_loss_handler_can_change_the_handlers(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender("holder");
    let calls = Calls::default();
    let kept: Arc<Mutex<Vec<Subscription>>> = Arc::default();
    let (own, inner) = (Arc::clone(&kept), calls.clone());
    let lease = Arc::downgrade(&holder.lease);
    let remover = holder.lease.on_lost(Box::new(move |_| {
        // This handler ends its own subscription and the next one, and adds another handler.
        let gone = std::mem::take(&mut *own.lock());
        drop(gone);
        inner.0.lock().push("remover");
        if let Some(lease) = lease.upgrade() {
            inner.by(&*lease, "added").detach();
        }
    }));
    let next = calls.by(&*holder.lease, "next");
    kept.lock().extend([remover, next]);
    let _last = calls.by(&*holder.lease, "last");
    assert!(holder.acquire().await);
    if !bench.revoke().await {
        return;
    }
    super::until(SOON, || calls.all().len() >= 3).await;
    tokio::time::sleep(bench.ttl / 2).await;
    assert_eq!(calls.all(), ["remover", "added", "last"]);
}

pub async fn a_late_loss_handler_is_called_immediately(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender("holder");
    assert!(holder.acquire().await);
    if !bench.revoke().await {
        return;
    }
    holder.is_lost_within(SOON).await;
    let calls = Calls::default();
    let _late = calls.by(&*holder.lease, "late");
    assert_eq!(calls.all(), ["late"], "the call is made within `on_lost`");
    let _later = calls.by(&*holder.lease, "later");
    assert_eq!(calls.all(), ["late", "later"]);
    let _bad = holder.lease.on_lost(Box::new(|_| panic!("panic of a handler")));
    tokio::time::sleep(bench.ttl).await;
    assert_eq!(calls.all(), ["late", "later"], "once");
}

pub async fn a_later_call_clears_the_loss(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let (holder, other) = (bench.contender("holder"), bench.contender("other"));
    for follows in ["acquire", "denial", "release"] {
        assert!(holder.acquire().await);
        let lost = holder.losses().len();
        if !bench.revoke().await {
            return;
        }
        super::until(SOON, || holder.losses().len() > lost).await;
        match follows {
            "acquire" => assert!(holder.acquire().await),
            "denial" => assert!(other.acquire().await && !holder.acquire().await),
            _ => holder.release().await.unwrap(),
        }
        let calls = Calls::default();
        let subscription = calls.by(&*holder.lease, "late");
        assert!(calls.all().is_empty(), "{follows}");
        drop(subscription);
        holder.release().await.unwrap();
        other.release().await.unwrap();
    }
}

pub async fn a_pause_beyond_the_ttl_ends_the_lease(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender("holder");
    assert!(holder.acquire().await);
    if !bench.suspend("holder", bench.ttl) {
        return;
    }
    assert!(!holder.is_alive(), "before any timer has run");
    assert!(holder.lease.token().is_none());
    holder.is_lost_within(SOON).await;
    assert_eq!(holder.losses(), [LossReason::Expired]);
    assert!(!holder.is_alive(), "no renewal brings it back");
    // The time of the pause passes for the backend, too.
    tokio::time::sleep(bench.ttl).await;
    assert!(holder.acquire().await, "a new acquire succeeds");
}

pub async fn a_short_pause_keeps_the_lease(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender("holder");
    assert!(holder.acquire().await);
    for _ in 0..5 {
        tokio::time::sleep(bench.ttl).await;
        if !bench.suspend("holder", bench.ttl / 3) {
            return;
        }
        assert!(holder.is_alive());
    }
    tokio::time::sleep(bench.ttl).await;
    assert!(holder.is_alive() && holder.losses().is_empty());
}

pub async fn a_late_renewal_does_not_restore_the_lease(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    for weather in [Weather::Slow, Weather::Lagging] {
        let holder = bench.contender("holder");
        assert!(holder.acquire().await);
        if !bench.weather("holder", weather(bench.ttl * 2)) {
            return;
        }
        holder.is_lost_within(bench.ttl + SOON).await;
        let started = Instant::now();
        // By the end of this loop, the delayed renewal has a reply.
        while started.elapsed() < bench.ttl * 7 / 4 {
            assert!(!holder.is_alive());
            tokio::time::sleep(bench.ttl / 20).await;
        }
        assert_eq!(holder.losses(), [LossReason::Expired]);
        bench.weather("holder", Weather::Fine);
    }
}

pub async fn a_late_acquire_is_an_error(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let (late, other) = (bench.contender("late"), bench.contender("other"));
    if !bench.weather("late", Weather::Lagging(bench.ttl * 2)) {
        return;
    }
    let result = late.lease.acquire().await;
    assert!(result.is_err(), "{result:?}");
    assert!(!late.is_alive() && late.losses().is_empty());
    bench.weather("late", Weather::Fine);
    other.acquires_within(4 * bench.ttl + SOON).await;
    assert!(!late.is_alive());
}
