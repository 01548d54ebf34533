//! Private methods of public types that only tests call, and those of `internal`.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::DuplexStream;

use crate::api::{Redlock, RedlockBuilder};
use crate::clock::Clock;
use crate::cluster::Cluster;
use crate::entropy::Entropy;
use crate::internal::prelude::methods;
pub use crate::internal::prelude::*;
use crate::names::NodeId;
use crate::node::Node;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Vote;

methods! {
    ClusterTesting for Cluster;
    fn of(nodes: Vec<Arc<dyn Node>>, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Self;
}

methods! {
    FencingTokenTesting for FencingToken;
    fn next(self: Self) -> Self;
    fn plus(self: Self, count: u32) -> Self;
}

methods! {
    RedlockTesting for Redlock;
    fn check_nodes_soon(self: &Self);
    fn drift_of(self: &Self, lease: Duration) -> Duration;
}

methods! {
    RedlockBuilderTesting for RedlockBuilder;
    fn nodes(self: Self, nodes: impl IntoIterator<Item = Arc<dyn Node>>) -> Self;
    fn entropy(self: Self, value: Arc<dyn Entropy>) -> Self;
    fn simulated_network[F: Future<Output = std::io::Result<(DuplexStream, std::net::SocketAddr)>> + Send + 'static](
        self: Self,
        open: impl Fn(&NodeId) -> F + Send + Sync + 'static,
    ) -> Self;
}

methods! {
    VoteTesting for Vote;
    fn may_be_taken(self: &Self) -> bool;
}
