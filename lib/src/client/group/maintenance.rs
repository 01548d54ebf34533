//! The task that looks after the nodes for as long as the client exists.
//!
//! It makes a round of `cluster/maintenance.rs` every few seconds, and soon after a vote that did not count. While
//! a node waits, the rounds are more frequent. A rebuild runs beside them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{Fuse, FusedFuture, FutureExt};

use super::Group;
use crate::cluster::rebuild_nodes;
use crate::protocol::members::recovery::Markers;

/// The shortest time between two rounds.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(200);
/// The additional interval while nothing gives a reason to check.
const LONGEST_INTERVAL: Duration = Duration::from_millis(4_800);
/// The additional interval while a node waits. Its peers may return, or its rebuilder may die.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(300);
/// The back-off after a rebuild that failed. It doubles with each failure, since the cause may be a permission.
const SHORTEST_BACK_OFF: Duration = Duration::from_millis(100);
const LONGEST_BACK_OFF: Duration = Duration::from_secs(10);

pub(crate) async fn run(group: Weak<Group>) {
    let mut rebuild = Box::pin(Fuse::terminated());
    let (mut interval, mut backoff) = (LONGEST_INTERVAL, SHORTEST_BACK_OFF);
    // While the task sleeps, it must not keep the client or its nodes alive.
    while let Some(due) = group.upgrade().map(|group| Arc::clone(&group.env.maintenance_due)) {
        let (group, longest) = (&group, interval);
        let mut round = std::pin::pin!(async move {
            tokio::time::sleep(SHORTEST_INTERVAL).await;
            let _ = tokio::time::timeout(longest, due.notified()).await;
            let maintenance = Arc::clone(&group.upgrade()?.maintenance);
            Some((maintenance.round().await, maintenance))
        });
        let round = loop {
            tokio::select! {
                biased;
                has_failed = &mut rebuild => {
                    backoff = if has_failed { LONGEST_BACK_OFF.min(backoff * 2) } else { SHORTEST_BACK_OFF };
                }
                round = &mut round => break round,
            }
        };
        let Some((markers, maintenance)) = round else { return };
        let all = Markers(&markers);
        if let Some(group) = group.upgrade() {
            group.catch_up_with(all);
        }
        interval = if all.is_recovering() { RECOVERY_INTERVAL } else { LONGEST_INTERVAL };
        if rebuild.is_terminated() && (0..markers.len()).any(|node| all.can_rebuild(node)) {
            let rebuilding = async move {
                let has_failed = !rebuild_nodes(&maintenance, markers).await.is_empty();
                drop(maintenance);
                if has_failed {
                    tokio::time::sleep(backoff).await;
                }
                has_failed
            };
            rebuild.set(rebuilding.fuse());
        }
    }
}
