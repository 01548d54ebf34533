//! Looks once through all held locks for [leftovers](super::leftovers).
//!
//! A process that is killed takes the undos and releases with it that a node has not executed. Its successor finds
//! their values before a rebuild spreads them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::try_join_all;

use super::Healer;
use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::vote::Fault;

/// A page needs all nodes. The sweep is given up after so many failures, with this back-off after each.
const MAX_FAILURES: u32 = 120;
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The back-off after a page, as a multiple of its time.
const REST: u32 = 3;

impl Healer {
    /// Begins a sweep of the locks whose keys begin with `prefix`.
    pub(crate) fn sweep(self: &Arc<Self>, prefix: &str) {
        // With fewer nodes, a quorum is all of them.
        if self.group.nodes.len() >= 3 {
            let (healer, prefix, before) =
                (Arc::downgrade(self), prefix.to_owned(), self.group.number());
            self.group.background.spawn(move || run(Weak::clone(&healer), prefix.clone(), before));
        }
    }

    /// Looks at one page of a node's locks. Returns the next cursor, unless it was the last page.
    async fn sweep_page(
        self: &Arc<Self>,
        (node, cursor): (usize, u64),
        prefix: &str,
        before: u64,
    ) -> Result<Option<u64>, Fault> {
        let reader = |node| self.group.reader(node, self.group.settings.node_timeout);
        let (keys, next) = reader(node).find(prefix, cursor).await?;
        let keys: Arc<[_]> = keys.into_iter().filter(|key| !key.is_reserved()).collect();
        if keys.is_empty() {
            return Ok(next);
        }
        let all =
            try_join_all((0..self.group.nodes.len()).map(|node| reader(node).read(&keys))).await?;
        for (index, key) in keys.iter().enumerate() {
            let values: Vec<_> = all.iter().map(|locks| locks[index].as_ref()).collect();
            for leftover in SuspectedLeftover::among(key, &values, before) {
                self.delete_leftover(leftover, Suspicion::Unexplained);
            }
        }
        Ok(next)
    }
}

/// While this waits, it does not keep the client alive.
async fn run(client: Weak<Healer>, prefix: String, before: u64) {
    let (mut node, mut cursor, mut failures) = (0, 0, 0);
    while let Some(healer) =
        client.upgrade().filter(|it| node < it.group.nodes.len() && failures < MAX_FAILURES)
    {
        let started = healer.group.clock.now();
        let back_off = if let Ok(next) = healer.sweep_page((node, cursor), &prefix, before).await {
            (node, cursor) = next.map_or((node + 1, 0), |next| (node, next));
            healer.group.clock.now().saturating_since(started) * REST
        } else {
            failures += 1;
            RETRY_AFTER
        };
        drop(healer);
        tokio::time::sleep(back_off).await;
    }
}
