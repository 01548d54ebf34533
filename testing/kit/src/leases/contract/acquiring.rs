//! Rules for acquiring a lease.

use std::time::Duration;

use everlock::LossReason;
use everlock::lease::LeaseError;
use futures_util::FutureExt as _;
use tokio::time::Instant;

use super::{Bench, SOON, Subject, Weather};

pub async fn a_second_owner_is_denied_while_the_first_renews(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let (first, second) = (bench.contender("first"), bench.contender("second"));
    assert!(first.acquire().await);
    for _ in 0..10 {
        tokio::time::sleep(bench.ttl / 4).await;
        assert!(!second.acquire().await);
        assert!(first.is_alive() && !second.is_alive());
    }
    assert_eq!(first.losses(), []);
}

pub async fn a_second_process_of_one_owner_is_denied_while_the_first_renews(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let (first, second) = (bench.contender("twin"), bench.contender("twin"));
    assert!(first.acquire().await);
    assert!(!second.acquire().await, "two processes have the lease");
    tokio::time::sleep(bench.ttl).await;
    assert!(first.is_alive() && !second.is_alive());
    first.release().await.unwrap();
    assert!(second.acquire().await);
}

pub async fn one_of_many_concurrent_acquires_succeeds(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let crowd: Vec<_> =
        (0..subject.crowd()).map(|number| bench.contender(&format!("owner-{number}"))).collect();
    for _ in 0..2 {
        let acquiring = crowd.iter().map(super::Contender::acquire);
        let won = futures_util::future::join_all(acquiring).await;
        assert_eq!(won.iter().filter(|won| **won).count(), 1);
        let winner = won.iter().position(|won| *won).unwrap();
        for (number, contender) in crowd.iter().enumerate() {
            assert_eq!(contender.is_alive(), number == winner);
        }
        crowd[winner].release().await.unwrap();
    }
}

pub async fn a_repeated_acquire_keeps_the_token(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let (holder, other) = (bench.contender("holder"), bench.contender("other"));
    assert!(holder.acquire().await);
    let token = holder.lease.token();
    for _ in 0..3 {
        tokio::time::sleep(bench.ttl / 7).await;
        assert!(holder.acquire().await);
        assert_eq!(holder.lease.token(), token);
        assert!(!other.acquire().await);
    }
    assert_eq!(holder.losses(), []);
    holder.release().await.unwrap();
    assert!(other.acquire().await, "one release ends several acquires");
}

pub async fn frequent_acquires_do_not_lose_the_lease(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender_with(bench.options("holder").renewal_interval(bench.ttl / 40));
    bench.weather("holder", Weather::Slow(Duration::from_millis(7)));
    let (one, other) = tokio::join!(holder.acquire(), holder.acquire());
    assert!(one && other);
    let token = holder.lease.token();
    let started = Instant::now();
    while started.elapsed() < bench.ttl * 3 / 2 {
        let (one, other) = tokio::join!(holder.acquire(), holder.acquire());
        assert!(one && other && holder.is_alive());
        assert_eq!(holder.lease.token(), token);
        tokio::time::sleep(Duration::from_millis(11)).await;
    }
    // A dropped acquire does not affect an earlier one.
    let mut dropped = holder.lease.acquire();
    assert!((&mut dropped).now_or_never().is_none());
    drop(dropped);
    tokio::time::sleep(bench.ttl / 5).await;
    assert!(holder.is_alive());
    assert_eq!(holder.losses(), []);
}

pub async fn a_lost_acquire_is_an_error(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    if !bench.weather("cut-off", Weather::Silent) {
        return;
    }
    let (cut_off, other) = (bench.contender("cut-off"), bench.contender("other"));
    assert!(cut_off.lease.acquire().await.is_err());
    assert!(!cut_off.is_alive() && cut_off.lease.token().is_none());
    assert!(other.acquire().await);
    // The error does not depend on whether another owner holds the lease.
    assert!(cut_off.lease.acquire().await.is_err());
    bench.weather("cut-off", Weather::Fine);
    assert!(!cut_off.acquire().await);
    assert_eq!(cut_off.losses(), []);
}

pub async fn an_acquire_can_be_repeated_after_a_lost_reply(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let (deaf, other) = (bench.contender("deaf"), bench.contender("other"));
    if !bench.weather("deaf", Weather::Deaf) {
        return;
    }
    assert!(deaf.lease.acquire().await.is_err());
    assert!(!deaf.is_alive());
    bench.weather("deaf", Weather::Fine);
    assert!(deaf.acquire().await, "the earlier acquire has the same owner");
    assert!(deaf.is_alive() && !other.acquire().await);
    deaf.release().await.unwrap();
    assert!(other.acquire().await);
}

pub async fn a_failed_repetition_keeps_the_lease(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let (holder, other) = (bench.contender("holder"), bench.contender("other"));
    assert!(holder.acquire().await);
    if !bench.weather("holder", Weather::Silent) {
        return;
    }
    let mut asking = holder.lease.acquire();
    assert!((&mut asking).now_or_never().is_none());
    assert!(holder.is_alive(), "the lease is still valid");
    // The acquire may fail, or it may end when the lease is lost.
    let result = asking.await;
    assert!(result.is_err() || !holder.is_alive(), "{result:?}");
    holder.is_lost_within(bench.ttl + SOON).await;
    assert_eq!(holder.losses(), [LossReason::Expired]);
    other.acquires_within(2 * bench.ttl + SOON).await;
}

pub async fn a_denied_repetition_ends_the_lease(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    // The next acquire must come before the first renewal.
    let holder = bench.contender_with(bench.options("holder").renewal_interval(bench.ttl / 2));
    let other = bench.contender("other");
    assert!(holder.acquire().await);
    if !bench.revoke().await {
        return;
    }
    assert!(other.acquire().await);
    assert!(!holder.acquire().await);
    assert!(!holder.is_alive() && holder.lease.token().is_none());
    assert_eq!(holder.losses(), [LossReason::Gone]);
    assert!(other.is_alive());
}

pub async fn a_release_ends_all_retries(subject: &dyn Subject) {
    let bench = Bench::of(subject);
    let holder = bench.contender("holder");
    let patient = bench
        .options("patient")
        .acquire_retries(everlock::testing::MAX_ATTEMPTS)
        .acquire_retry_delay(Duration::from_mins(1));
    let patient = bench.contender_with(patient);
    assert!(holder.acquire().await);
    let started = Instant::now();
    let (acquired, released) = tokio::join!(patient.lease.acquire(), async {
        tokio::time::sleep(bench.ttl / 4).await;
        patient.release().await
    });
    released.unwrap();
    // Some backends don't retry while another owner holds the lease.
    let answered = matches!(acquired, Ok(false) | Err(LeaseError::Superseded));
    assert!(answered, "{acquired:?}");
    assert!(started.elapsed() < SOON, "it does not wait for its delay");
    assert!(holder.is_alive() && !patient.is_alive());
}
