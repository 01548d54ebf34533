//! Rules for fencing tokens: each acquisition has a higher token than all earlier ones.

use super::{Bench, SOON, Subject, Weather};

pub async fn the_token_belongs_to_the_present_lease(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender("holder");
    assert_eq!(holder.lease.token(), None);
    if !holder.lease.supports_tokens() {
        assert!(holder.lease.acquire_with_token().await.is_err());
        return;
    }
    let token = holder.token().await;
    assert_eq!(holder.lease.token(), Some(token.clone()));
    assert_eq!(holder.token().await, token, "the lease was not lost");
    let other = bench.contender("other");
    assert_eq!(other.lease.acquire_with_token().await.unwrap(), None);
    assert_eq!(other.lease.token(), None);
    holder.release().await.unwrap();
    assert_eq!(holder.lease.token(), None);
}

pub async fn tokens_increase_after_each_release(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let contenders = ["a", "b"].map(|owner| bench.contender(owner));
    if !contenders[0].lease.supports_tokens() {
        return;
    }
    let mut last = None;
    // With more than ten tokens, text without padding would be out of order.
    for round in 0..12 {
        let contender = &contenders[usize::from(round % 3 == 0)];
        let token = contender.token().await;
        assert!(last < Some(token.clone()), "{last:?} {token:?}");
        let text = last.as_ref().map(ToString::to_string);
        assert!(text < Some(token.to_string()), "also as text");
        last = Some(token);
        contender.release().await.unwrap();
    }
}

pub async fn tokens_increase_after_an_expiry(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let (first, second) = (bench.contender("first"), bench.contender("second"));
    if !first.lease.supports_tokens() {
        return;
    }
    let earlier = first.token().await;
    if !bench.weather("first", Weather::Silent) {
        return;
    }
    second.acquires_within(2 * bench.ttl + SOON).await;
    let later = second.lease.token().unwrap();
    assert!(earlier < later);
    bench.weather("first", Weather::Fine);
    second.release().await.unwrap();
    assert!(later < first.token().await);
}

pub async fn a_restarted_owner_gets_a_higher_token(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let before = bench.contender("restarted");
    if !before.lease.supports_tokens() {
        return;
    }
    let earlier = before.token().await;
    // This simulates the end of the process: its term is neither renewed nor released.
    if !bench.weather("restarted", Weather::Silent) {
        return;
    }
    assert!(before.release().await.is_err());
    tokio::time::sleep(bench.ttl / 4).await;
    let after = bench.contender("restarted");
    bench.weather("restarted", Weather::Fine);
    let later = after.token().await;
    assert!(earlier < later, "{earlier:?} {later:?}");
    // If the old process still runs, it does not affect the new one.
    assert!(!before.is_alive() && after.is_alive());
    before.release().await.unwrap();
    tokio::time::sleep(bench.ttl).await;
    assert!(after.is_alive() && after.lease.token() == Some(later));
    assert!(!bench.contender("other").acquire().await);
}
