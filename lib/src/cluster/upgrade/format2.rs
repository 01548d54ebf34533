//! The step from format 2 to format 3, which running clients follow.
//!
//! Each marker changes in one write, and the node keeps voting. After that, the names of all held locks are added
//! to the index. Until then, no other node is rebuilt from this one.
//!
//! Invariant: a node keeps its votes only at a position that no other node can have.

use futures_util::future::join_all;

use crate::cluster::Cluster;
use crate::core::marker::change::Change;
use crate::core::marker::stored::Marked;
use crate::core::recovery::Markers;
use crate::core::settings::ClusterSettings;
use crate::core::vote::{Fault, FaultKind};

impl Cluster {
    /// Upgrades the `chosen` nodes. Returns the number of held locks on each of them.
    pub(super) async fn upgrade_format_2(&self, chosen: &[usize]) -> Vec<Result<u64, Fault>> {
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
        if let Some(settings) = settings {
            let is_old = |node: &usize| {
                markers[*node].as_ref().is_some_and(|it| it.recovery().is_none())
                    && !all.is_outdated(*node)
            };
            let old: Vec<_> = chosen.iter().copied().filter(is_old).collect();
            let listed = |node| {
                settings.addresses.iter().position(|it| *it == self.maintenance.address(node))
            };
            let positions = all.positions(&old, |node| [listed(node), None, None], false);
            let upgrade = |_: Markers<'_>, node: usize| {
                let (_, position) = *positions.iter().find(|(of, _)| *of == node)?;
                Some(Change::Upgrade { position, settings: settings.clone() })
            };
            self.maintenance.change(&mut markers, upgrade).await;
        }
        join_all(chosen.iter().map(|node| self.index(*node, markers[*node].as_ref()))).await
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
