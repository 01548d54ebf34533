//! Hazard: spans are lost, and no metric shows it.

use everlock_testkit::eventually;

use super::PROMPT;
use super::collector::{Collector, Manner};
use crate::admin::exposition::Exposition;
use crate::admin::{ADMIN, dev};
use crate::support::SOON;

#[tokio::test]
async fn spans_are_counted_by_outcome() {
    let collector = Collector::start(Manner::Takes).await;
    let endpoint = collector.endpoint();
    let env = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "64"),
        PROMPT,
    ];
    let (proxy, admin) = dev(&ADMIN, &env).await;
    let client = proxy.client();
    let count = async |outcome| {
        Exposition::of(&admin).await.sum("everlock_trace_spans_total", &[("outcome", outcome)])
    };
    let text = Exposition::of(&admin).await.text;
    for (manner, outcome) in [
        (Manner::Takes, "sent"),
        (Manner::RejectsOne, "rejected"),
        (Manner::Refuses(400), "failed"),
        (Manner::NeverAnswers, "queue_full"),
    ] {
        let zero = format!("everlock_trace_spans_total{{outcome=\"{outcome}\"}} 0");
        assert!(text.contains(&zero), "{text}");
        collector.set(manner);
        let counted = eventually(SOON, || async {
            assert_eq!(client.try_acquire("k", "u").await.status, 200);
            count(outcome).await > 0.0
        });
        assert!(counted.await, "{outcome}");
    }
}
