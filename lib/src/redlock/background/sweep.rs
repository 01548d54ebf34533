//! Looks once through all held locks for [leftovers](super::leftovers).
//!
//! A process that is killed takes the undos and releases with it that a node has not executed. Its successor finds
//! their values before a rebuild spreads them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::try_join_all;

use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::vote::Fault;
use crate::redlock::{Client, Inner};

/// A page needs all nodes. The sweep is given up after so many failures, with this back-off after each.
const MAX_FAILURES: u32 = 120;
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The back-off after a page, as a multiple of its time.
const REST: u32 = 3;

impl Client {
    /// Begins a sweep of the locks whose keys begin with `prefix`, in each group.
    pub(in crate::redlock) fn begin_sweep(&self, prefix: &str) {
        // With fewer nodes, a quorum is all of them.
        for group in self.groups.iter().filter(|it| it.nodes.len() >= 3) {
            let (client, prefix, before) =
                (Arc::downgrade(group), prefix.to_owned(), group.number());
            group.background.spawn(move || run(Weak::clone(&client), prefix.clone(), before));
        }
    }
}

impl Inner {
    /// Looks at one page of a node's locks. Returns the next cursor, unless it was the last page.
    async fn sweep_page(
        self: &Arc<Self>,
        (node, cursor): (usize, u64),
        prefix: &str,
        before: u64,
    ) -> Result<Option<u64>, Fault> {
        let reader = |node| self.reader(node, self.settings.node_timeout);
        let (keys, next) = reader(node).find(prefix, cursor).await?;
        let keys: Arc<[_]> = keys.into_iter().filter(|key| !key.is_reserved()).collect();
        if keys.is_empty() {
            return Ok(next);
        }
        let all = try_join_all((0..self.nodes.len()).map(|node| reader(node).read(&keys))).await?;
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
async fn run(client: Weak<Inner>, prefix: String, before: u64) {
    let (mut node, mut cursor, mut failures) = (0, 0, 0);
    while let Some(inner) =
        client.upgrade().filter(|it| node < it.nodes.len() && failures < MAX_FAILURES)
    {
        let started = inner.clock.now();
        let back_off = if let Ok(next) = inner.sweep_page((node, cursor), &prefix, before).await {
            (node, cursor) = next.map_or((node + 1, 0), |next| (node, next));
            inner.clock.now().saturating_since(started) * REST
        } else {
            failures += 1;
            RETRY_AFTER
        };
        drop(inner);
        tokio::time::sleep(back_off).await;
    }
}
