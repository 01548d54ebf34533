//! Initialises and upgrades the nodes of a cluster, and reports their status.

mod admissions;
mod initialising;
mod status;
mod upgrade;

use std::sync::Arc;
use std::time::Duration;

pub(crate) use admissions::Admissions;
pub use initialising::Initialised;
pub(crate) use initialising::agree_on_lease;
pub use status::{NodeStatus, is_ready};
pub use upgrade::{FORMAT, NodeUpgrade, Upgrade};

use crate::clock::Clock;
use crate::core::clock_monitor::ClockSample;
use crate::core::marker::MarkerCommand;
use crate::core::names::NodeId;
use crate::core::vote::{Fault, FaultKind};
use crate::entropy::Entropy;
use crate::node::Node;

/// The time for each answer of a node.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The nodes of a cluster, for its operator.
#[derive(derive_more::Debug)]
#[debug("Cluster({nodes:?})")]
pub struct Cluster {
    nodes: Vec<Arc<dyn Node>>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl Cluster {
    /// The cluster of these nodes.
    pub fn of(nodes: Vec<Arc<dyn Node>>, clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Self {
        Self { nodes, clock, entropy }
    }

    /// The nodes.
    pub fn nodes(&self) -> &[Arc<dyn Node>] {
        &self.nodes
    }
}

/// Reads the clocks and markers of some nodes concurrently. `time` is the timeout of each response.
pub(crate) async fn sample_clocks(
    nodes: &[Arc<dyn Node>],
    some: &[NodeId],
    clock: &dyn Clock,
    time: Duration,
) -> Vec<Option<ClockSample>> {
    let samples = nodes.iter().map(async |node| {
        if !some.contains(node.id()) {
            return None;
        }
        sample_clock(&**node, clock, time).await.ok()
    });
    futures_util::future::join_all(samples).await
}

async fn sample_clock(
    node: &dyn Node,
    clock: &dyn Clock,
    time: Duration,
) -> Result<ClockSample, Fault> {
    let sent = clock.now();
    let state = within(time, node.mark(MarkerCommand::Read)).await?;
    Ok(ClockSample::new(state, sent, clock.now()))
}

/// Waits for a node's response. After this time, the result is a timeout of the node.
pub(crate) async fn within<T>(
    time: Duration,
    step: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    let done = tokio::time::timeout(time, step).await;
    done.unwrap_or_else(|_| Err(Fault::maybe_executed(FaultKind::Timeout, "")))
}
