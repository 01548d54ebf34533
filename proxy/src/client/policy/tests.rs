//! Plays whole acquires against scripted responses. Times are in milliseconds.

use std::time::Duration;

use everlock_http_api::millis;

use super::{ATTEMPTS, Failed, Failure, Next, NextRequest, Options, Policy, Refused};
use crate::client::RetryArgs;

fn options(wait: u64, patience: Option<u64>) -> Options {
    Options {
        lease: Duration::from_secs(30),
        is_default_lease: true,
        is_renewed: true,
        min_hold: Duration::ZERO,
        job: None,
        wait: Duration::from_millis(wait),
        retry: RetryArgs {
            fifo: false,
            exclusive: false,
            take: None,
            conversion: None,
            retry_delay: Duration::from_millis(500),
            retry_jitter: Duration::ZERO,
            patience: patience.map(Duration::from_millis),
        },
    }
}

/// The time that a request takes, and its result.
type ScriptedResponse = (u64, Failed);

fn after(took: u64, refused: Refused) -> ScriptedResponse {
    (took, Failed::Refused { refused, was_healthy: false })
}

fn answer(failure: Failure) -> Refused {
    Refused {
        failure,
        retry_after: None,
        is_unclear: false,
        is_of_proxy: false,
        is_answer: true,
        is_timeout: false,
    }
}

fn down() -> Refused {
    let retry_after = Some(Duration::from_millis(200));
    Refused {
        retry_after,
        is_of_proxy: true,
        is_answer: false,
        ..answer(Failure::new("unavailable", "down"))
    }
}

fn busy(request: &NextRequest) -> ScriptedResponse {
    let failure = Failure::new("contended", "busy").with(ATTEMPTS, 2).with("precedence", "p");
    after(millis(request.wait), answer(failure))
}

#[derive(Default)]
struct Played {
    waits: Vec<u64>,
    warned_at: Vec<u64>,
    ended_at: u64,
    code: String,
}

fn play(policy: &mut Policy<'_>, respond: impl Fn(&NextRequest) -> ScriptedResponse) -> Played {
    let (mut played, mut now) = (Played::default(), Duration::ZERO);
    for _ in 0..1_000 {
        let request = policy.next_request(now);
        played.waits.push(millis(request.wait));
        let (took, failed) = respond(&request);
        now += Duration::from_millis(took);
        match policy.after(&request, failed, now) {
            Next::Retry(back_off) => now += back_off,
            Next::WarnAndRetry(_, back_off) => {
                played.warned_at.push(millis(now));
                now += back_off;
            }
            Next::GiveUp(failure) => {
                return Played { ended_at: millis(now), code: failure.code().to_owned(), ..played };
            }
        }
    }
    panic!("the acquire does not end");
}

#[test]
fn a_long_wait_is_sliced_and_only_the_last_request_gives_up_its_place() {
    let options = options(60_000, None);
    let mut policy = Policy::on_proxies(&options, 1);
    let played = play(&mut policy, |request| {
        assert_eq!(request.is_last, millis(request.sent_at) > 50_000);
        busy(request)
    });
    assert_eq!(played.waits, [25_000, 25_000, 9_998]);
    assert_eq!((played.ended_at, policy.attempts(), policy.may_hold()), (60_000, 6, false));
}

#[test]
fn the_nodes_get_an_endless_wait_in_one_request() {
    let options = Options { wait: Duration::MAX, ..options(0, None) };
    let now = Duration::from_secs(1);
    assert_eq!(Policy::on_nodes(&options).next_request(now).wait + now, Duration::MAX);
}

#[test]
fn an_outage_lasts_for_the_patience_or_else_for_the_wait_with_one_warning() {
    for (wait, patience, ended_at, warned_at) in [
        (0, None, 5_000, vec![]),
        (0, Some(0), 0, vec![]),
        (0, Some(8_000), 8_000, vec![]),
        (20_000, Some(1_000), 1_000, vec![]),
        (20_000, None, 20_000, vec![5_000]),
    ] {
        let options = options(wait, patience);
        let on_nodes =
            play(&mut Policy::on_nodes(&options), |_| (0, Failed::OnNodes(down().failure)));
        let on_proxies = play(&mut Policy::on_proxies(&options, 2), |_| after(0, down()));
        for played in [on_nodes, on_proxies] {
            assert_eq!(
                (played.ended_at, &played.warned_at),
                (ended_at, &warned_at),
                "{wait} {patience:?}"
            );
        }
    }
}

#[test]
fn each_proxy_gets_a_request_even_without_patience() {
    let played = play(&mut Policy::on_proxies(&options(0, Some(0)), 3), |_| after(0, down()));
    assert_eq!((played.waits.len(), played.ended_at), (3, 0));
}

#[test]
fn a_health_check_restarts_the_patience() {
    let played = play(&mut Policy::on_proxies(&options(20_000, Some(1_000)), 1), |request| {
        match millis(request.sent_at) {
            200 => (3_000, Failed::Refused { refused: down(), was_healthy: true }),
            _ => after(0, down()),
        }
    });
    assert_eq!(played.ended_at, 4_200);
}

#[test]
fn a_crash_continues_the_slice_and_a_gateways_timeout_shortens_it() {
    for (is_timeout, next_wait) in [(false, 15_000), (true, 5_000)] {
        let options = options(60_000, None);
        let mut policy = Policy::on_proxies(&options, 2);
        let played = play(&mut policy, |request| match millis(request.sent_at) {
            0 => after(10_000, Refused { is_timeout, is_unclear: true, ..down() }),
            _ => busy(request),
        });
        assert_eq!((played.waits[1], policy.may_hold()), (next_wait, true));
    }
}

#[test]
fn an_unusable_grant_ends_the_wait_and_may_be_held() {
    let options = options(60_000, None);
    let mut policy = Policy::on_proxies(&options, 2);
    let played =
        play(&mut policy, |_| (0, Failed::Unusable(Failure::new("revoked", "it has ended"))));
    assert_eq!((played.waits.len(), policy.may_hold()), (1, true));
}

#[test]
fn only_a_default_lease_is_left_to_the_proxy() {
    for (is_default_lease, code) in [(true, "contended"), (false, "invalid_request")] {
        let options = Options { is_default_lease, ..options(0, None) };
        let played = play(&mut Policy::on_proxies(&options, 1), |request| match request.lease {
            Some(_) => after(0, answer(Failure::new("invalid_request", "lease is 30000"))),
            None => busy(request),
        });
        assert_eq!(played.code, code);
    }
}

#[test]
fn a_refused_wait_becomes_max_wait() {
    for (max_wait, message, waits) in [
        (Some(3_000), "too long", vec![4_000, 3_000, 999]),
        (Some(0), "wait is 4000", vec![4_000]),
        (Some(4_000), "too long", vec![4_000]),
    ] {
        let refusal = Failure::new("invalid_request", message).with("maxWait", max_wait);
        let played = play(&mut Policy::on_proxies(&options(4_000, None), 1), |request| {
            assert!(request.lease.is_some());
            if millis(request.wait) > 3_000 {
                after(0, answer(refusal.clone()))
            } else {
                busy(request)
            }
        });
        assert_eq!(played.waits, waits);
    }
}
