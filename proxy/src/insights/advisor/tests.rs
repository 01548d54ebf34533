//! Tests the advice on simulated clients, and on implausible samples.

use proptest::prelude::*;

use super::simulation::simulate;
use super::*;

/// With this pause, the lock is held about 65 % of the time.
const BUSY: f64 = 6_700.0;

const fn setting(delay_ms: u64, jitter_ms: u64, retries: u64) -> Setting {
    Setting { lease_ms: 10_000, delay_ms, jitter_ms, retries, fifo: false }
}

fn advice(samples: &Samples) -> Advice {
    advise(samples, &Goals::default())
}

fn advised(samples: &Samples) -> Setting {
    advice(samples).polling.unwrap().advised
}

fn holding(holds: &[(u64, u64)]) -> Samples {
    let holds = holds.to_vec().into();
    Samples {
        holds,
        drift_ppm: 10_000,
        drift_margin_ms: 2,
        round_trip_p99_ms: 8,
        ..Samples::default()
    }
}

#[test]
fn clients_that_poll_too_often_need_fewer_attempts_and_fail_less_with_the_advice() {
    for pause in [BUSY, 20_000.0] {
        for bad in [setting(100, 0, 50), setting(100, 0, 10), setting(20, 5, 100)] {
            let before = simulate(bad, pause);
            let after = simulate(advised(&before), pause);
            let (before, after) = (cost(&before), cost(&after));
            assert!(after.attempts_per_acquire < before.attempts_per_acquire, "{bad:?}");
            assert!(after.failure_share <= before.failure_share.max(0.001), "{bad:?}: {after:?}");
        }
    }
}

#[test]
fn clients_that_poll_too_rarely_wait_less_with_the_advice() {
    for bad in [setting(3_000, 3_000, 5), setting(5_000, 0, 3)] {
        let before = simulate(bad, BUSY);
        let after = simulate(advised(&before), BUSY);
        assert!(after.waits.mean(|wait| wait) < before.waits.mean(|wait| wait) / 1.5, "{bad:?}");
        assert!(after.contended <= before.contended, "{bad:?}");
    }
}

#[test]
fn advice_stays_the_same_after_it_was_followed() {
    for bad in [setting(500, 0, 10), setting(20, 0, 500), setting(5_000, 0, 3)] {
        let first = advised(&simulate(bad, BUSY));
        assert_eq!(advised(&simulate(first, BUSY)).pause(), first.pause(), "{bad:?}");
    }
}

#[test]
fn a_saturated_lock_gets_a_warning_instead_of_a_delay() {
    let advice = advice(&simulate(setting(100, 0, 50), 500.0));
    assert!(advice.polling.is_none());
    let first = &advice.findings[0];
    assert_eq!((first.weight, first.about), (Weight::Warning, Topic::Utilisation));
}

#[test]
fn the_lease_covers_the_holds_the_drift_and_a_round_trip() {
    let lease = advice(&holding(&[(50, 999), (60, 1_000)])).lease.unwrap();
    // (60 × 1.5 + 2 + 8) / 0.99, rounded up to two digits.
    assert_eq!((lease.p999_ms, lease.advised_ms, lease.provisional), (60, 110, false));
    assert!(lease.renewal.is_none());
    assert!(advice(&holding(&[(50, 99)])).lease.is_none());

    let skewed = advice(&holding(&[(50, 9_900), (600_000, 100)])).lease.unwrap();
    assert!(skewed.advised_ms > 600_000 && skewed.renewal.unwrap().lease_ms < 4_000);

    let settings = vec![Used { setting: setting(100, 100, 10), count: 1 }];
    let lease = advice(&Samples { lapsed: 40, settings, ..holding(&[(50, 2_000)]) }).lease.unwrap();
    assert!(lease.advised_ms >= 20_000 && lease.provisional);
}

fn implausible() -> impl Strategy<Value = Samples> {
    let number = || prop_oneof![Just(0), 0..5_000_u64, any::<u64>(), Just(u64::MAX)];
    let histogram = prop::collection::vec((number(), number()), 0..8).prop_map(Histogram::from);
    let parts = (prop::array::uniform16(number()), prop::array::uniform4(histogram));
    parts.prop_map(|(n, [holds, waits, gave_up, time_to_free])| Samples {
        window_ms: n[0],
        held_ms: n[1],
        busiest_held_ms: n[2],
        lapsed: n[3],
        acquired: n[4],
        contended: n[5],
        unavailable: n[6],
        attempts: n[7],
        most_waiters: n[8],
        round_trip_p99_ms: n[9],
        drift_ppm: n[10],
        settings: vec![Used {
            setting: Setting { lease_ms: n[11], ..setting(n[12], n[13], n[14]) },
            count: n[15],
        }],
        holds,
        waits,
        gave_up,
        time_to_free,
        ..Samples::default()
    })
}

proptest! {
    #[test]
    fn all_numbers_are_finite_for_any_samples(samples in implausible(), failure in any::<f64>()) {
        let advice = advise(&samples, &Goals { failure, timeout_ms: None });
        let text = format!("{advice:?}");
        prop_assert!(!text.contains("NaN") && !text.contains(" inf"), "{text}");
        prop_assert!(advice.lease.is_none_or(|lease| lease.advised_ms >= lease.p999_ms));
        if let Some(polling) = advice.polling {
            let advised = polling.curve.iter().filter(|point| point.advised).count();
            prop_assert_eq!(advised, usize::from(polling.expected.is_some()));
        }
    }
}
