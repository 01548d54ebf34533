//! Hazard: a metric does not reach the application's recorder.

use std::collections::BTreeMap;

use everlock::metrics::MetricsObserver;
use everlock::testing::NAMES;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use crate::support::prelude::*;

/// A value for each name, which all labels share.
#[derive(Default)]
struct Values(Mutex<BTreeMap<String, Arc<AtomicU64>>>);

impl Values {
    fn of(&self, name: &str) -> Arc<AtomicU64> {
        Arc::clone(self.0.lock().unwrap().entry(name.to_owned()).or_default())
    }
}

impl Recorder for Values {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.of(key.name()))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.of(key.name()))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        self.of(key.name());
        Histogram::noop()
    }
}

#[tokio::test]
async fn a_recorder_gets_all_names_and_their_values() {
    let values = Arc::new(Values::default());
    let observer = Arc::new(MetricsObserver::with_recorder(values.clone()));
    let client = bare().memory_nodes(3).observer(observer.clone()).connect().await.unwrap();
    let _grant = client.acquire("r", once()).await.unwrap();
    let mut names: Vec<_> = NAMES.iter().map(|(name, ..)| *name).collect();
    names.sort_unstable();
    assert_eq!(values.0.lock().unwrap().keys().collect::<Vec<_>>(), names);
    assert_eq!(values.of("everlock_lock_acquires_total").load(Ordering::Relaxed), 1);

    for disagree in [true, false] {
        observer.event(&Event::ClocksSeen { offsets: &[], disagree });
        let gauge = values.of("everlock_clocks_disagree").load(Ordering::Relaxed);
        assert_eq!(gauge, f64::from(disagree).to_bits());
    }
}

#[tokio::test]
async fn a_recorder_of_one_thread_gets_the_metrics_of_the_nodes() {
    let ((cluster, _), values) = (real_for_a_crowd(1).await, Values::default());
    let _installed = metrics::set_default_local_recorder(&values);
    let builder = builder(&cluster).node_timeout(SLOW_STEP);
    let client = builder.observer(Arc::new(MetricsObserver::new())).connect().await.unwrap();
    full_turn(&client, "r").await;
    let names: Vec<_> = values.0.lock().unwrap().keys().cloned().collect();
    for end in ["node_up", "node_request_duration_seconds"] {
        assert!(names.iter().any(|name| name.ends_with(end)), "{end} is not in {names:?}");
    }
}
