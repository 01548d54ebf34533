//! Rules for initializing a new cluster, and for never initializing a node twice.

use everlock::protocol::{ClusterInfo, Vote};
use everlock::testing::{DataLoss, Marker, MarkerCommand, Op};

use super::{Bench, MAX_LEASE, Make, cluster};

fn named(id: &str) -> ClusterInfo {
    ClusterInfo { id: id.to_owned(), ..cluster(MAX_LEASE) }
}

impl Bench {
    /// Prepares the node for a cluster. Replaces an earlier preparation.
    async fn prepare(&self, id: &str, nonce: &str) -> Marker {
        let seen = self.mark(MarkerCommand::Read).await.marker;
        let over = seen.and_then(|marker| marker.nonce);
        self.prepare_over(over.as_deref(), id, nonce).await
    }

    async fn prepare_over(&self, seen: Option<&str>, id: &str, nonce: &str) -> Marker {
        let command = MarkerCommand::Prepare {
            cluster: named(id),
            nonce: nonce.to_owned(),
            over: seen.map(ToOwned::to_owned),
        };
        let state = self.mark(command).await;
        state.marker.expect("the node has a marker")
    }

    async fn activate(&self, nonce: &str) -> Option<Marker> {
        let nonce = nonce.to_owned();
        self.mark(MarkerCommand::Activate { nonce }).await.marker
    }
}

fn nonce(of: &Marker) -> &str {
    of.nonce.as_ref().expect("the node is not active")
}

pub async fn the_lowest_cluster_id_wins_in_any_order(make: Make<'_>) {
    let bench = Bench::unmarked(make, false).await;
    bench.prepare("b", "1").await;
    let higher = bench.prepare("c", "2").await;
    assert_eq!((higher.cluster.id.as_str(), nonce(&higher)), ("b", "1"));
    let same = bench.prepare("b", "3").await;
    assert_eq!(nonce(&same), "1", "the nonce only changes with the cluster");
    let lower = bench.prepare("a", "4").await;
    assert_eq!((lower.cluster.id.as_str(), nonce(&lower)), ("a", "4"));
}

pub async fn a_preparation_must_name_its_predecessor(make: Make<'_>) {
    let bench = Bench::unmarked(make, false).await;
    bench.prepare("b", "1").await;
    let late = bench.prepare_over(None, "a", "2").await;
    assert_eq!((late.cluster.id.as_str(), nonce(&late)), ("b", "1"));
    let later = bench.prepare_over(Some("1"), "a", "3").await;
    assert_eq!((later.cluster.id.as_str(), nonce(&later)), ("a", "3"));
    let stale = bench.prepare_over(Some("1"), "Z", "4").await;
    assert_eq!((stale.cluster.id.as_str(), nonce(&stale)), ("a", "3"));
}

pub async fn only_the_present_nonce_activates_a_node(make: Make<'_>) {
    let bench = Bench::unmarked(make, false).await;
    assert_eq!(bench.activate("1").await, None, "the node has no marker");
    bench.prepare("b", "1").await;
    bench.prepare("a", "2").await;
    let prepared = bench.activate("1").await.expect("it was prepared");
    assert_eq!(nonce(&prepared), "2");
    assert!(matches!(bench.ask(Op::Ping).await, Vote::Guarded { .. }));
    let open = bench.activate("2").await.expect("it was prepared");
    assert_eq!(open.nonce, None, "the node is active");
    assert_eq!(bench.ask(Op::Ping).await, Vote::Pong);
    assert_eq!(bench.set("a", 1, 1).await, Vote::Granted);
}

pub async fn an_active_node_is_never_prepared_again(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let before = bench.mark(MarkerCommand::Read).await.marker;
    let after = bench.prepare("a lower id", "9").await;
    assert_eq!(Some(after), before);
    assert_eq!(bench.activate("9").await, before);
}

pub async fn a_preparation_of_another_run_is_replaced(make: Make<'_>) {
    let bench = Bench::unmarked(make, false).await;
    bench.prepare("a", "1").await;
    bench.subject.restart();
    let not_opened = bench.activate("1").await.expect("the data was kept");
    assert_eq!(nonce(&not_opened), "1", "prepared in another run");
    let fresh = bench.prepare("b", "2").await;
    assert_eq!((fresh.cluster.id.as_str(), nonce(&fresh)), ("b", "2"));
    let open = bench.activate("2").await.expect("it was prepared");
    assert_eq!(open.nonce, None, "the node is active");
}

pub async fn a_guard_keeps_the_cluster(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.subject.restart();
    let other = MarkerCommand::Guard(DataLoss {
        cluster: ClusterInfo { max_lease: MAX_LEASE / 2, ..named("another") },
        started: None,
        durable: false,
        nodes_time: None,
    });
    let marker = bench.mark(other).await.marker.expect("it has one");
    assert_eq!(marker.cluster, cluster(MAX_LEASE));
}
