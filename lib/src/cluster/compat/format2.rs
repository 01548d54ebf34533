//! The step from format 2 to format 3, which running clients follow.
//!
//! Each marker changes in one write, and the node keeps voting. After that, the names of all held locks are added
//! to the index. Until then, no other node is rebuilt from this one.
//!
//! Invariant: a node keeps its votes only at a position that no other node can have.

use std::time::Duration;

use futures_util::future::join_all;

use crate::cluster::Cluster;
use crate::core::members::marker::change::Change;
use crate::core::members::marker::stored::Marked;
use crate::core::members::recovery::Markers;
use crate::core::members::settings::{ClusterSettings, TOKEN_LEAD};
use crate::core::time::WallTime;
use crate::core::vote::{Fault, FaultKind};

impl Cluster {
    /// Upgrades the `chosen` nodes. Returns the number of held locks on each of them.
    pub(in crate::cluster) async fn upgrade_format_2(
        &self,
        chosen: &[usize],
    ) -> Vec<Result<u64, Fault>> {
        self.members().await;
        let mut markers = self.maintenance.round().await;
        let all = Markers(&markers);
        let settings = all.settings().cloned().or_else(|| {
            let max_lease = markers.iter().flatten().find_map(Marked::marker)?.cluster.max_lease;
            // Operators who upgrade at once may list the nodes in different orders.
            let mut addresses: Vec<_> =
                (0..markers.len()).map(|it| self.maintenance.address(it)).collect();
            addresses.sort_unstable();
            Some(ClusterSettings::new(max_lease, max_lease, addresses))
        });
        if all.settings().is_none()
            && let Some(left) = self.tokens_ahead(&markers).await
        {
            let seconds = left.as_secs() + 1;
            let why = format!("a fencing token is ahead of the clocks: try again in {seconds} s");
            return vec![Err(Fault::unsent(FaultKind::Unsuitable, why)); chosen.len()];
        }
        if let Some(settings) = settings {
            self.maintenance.upgrade(&mut markers, chosen.iter().copied(), &settings).await;
        }
        join_all(chosen.iter().map(|node| self.index(*node, markers[*node].as_ref()))).await
    }

    /// The time until the clocks have reached all tokens that may have counted. Format 3 allows a shorter lead,
    /// and would lower them.
    async fn tokens_ahead(&self, markers: &[Option<Marked>]) -> Option<Duration> {
        let allowed = markers.iter().flatten().map(|marked| marked.time).max()?.plus(TOKEN_LEAD);
        let ahead = markers.iter().enumerate().map(async |(node, marked)| {
            let marked = marked.as_ref()?;
            let highest = marked.stored.as_ref()?.highest_token(marked.time);
            let token = self.maintenance.client_of(node, marked).highest_token(highest).await;
            let token = WallTime::from_micros(token.unwrap_or(highest).as_u64());
            Some(token.saturating_since(allowed))
        });
        join_all(ahead).await.into_iter().flatten().max().filter(|left| !left.is_zero())
    }

    async fn index(&self, node: usize, marked: Option<&Marked>) -> Result<u64, Fault> {
        let failed = |why: &str| Fault::maybe_executed(FaultKind::Unsuitable, why);
        let marked =
            marked.ok_or_else(|| failed("it has stopped answering, or clients can't use it"))?;
        if marked.recovery().is_none() {
            return Err(failed(
                "its position is not known: use the addresses of the first upgrade",
            ));
        }
        let client = self.maintenance.client_of(node, marked);
        let locks = client.index().await?;
        let marked = client.mark(Change::Indexed(marked.run.clone())).await?;
        let is_done = marked.recovery().is_some_and(|recovery| recovery.is_indexed);
        is_done.then_some(locks).ok_or_else(|| failed("it has lost data meanwhile"))
    }
}
