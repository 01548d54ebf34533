//! Looks once through all held locks for [leftovers](super::leftovers).
//!
//! When a process is killed, nobody repeats the undos and releases that a node has not executed. The process that
//! replaces it finds their values with a sweep, before a rebuild spreads them.

use std::time::Duration;

use futures_util::future::try_join_all;

use super::leftovers::Leftovers;
use crate::client::group::Group;
use crate::protocol::heal::leftover::{SuspectedLeftover, Suspicion};
use crate::protocol::vote::Fault;

/// Each page is read from all nodes. After a failure, the sweep waits for the back-off, and after this many failures it
/// gives up.
const MAX_FAILURES: u32 = 120;
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// After each page, the sweep rests this many times as long as the page took.
const REST: u32 = 3;

/// How far a sweep has come.
#[derive(Clone)]
pub(super) struct Sweep {
    prefix: String,
    /// The token clock when the sweep began. Later values may belong to requests that are still under way.
    before: u64,
    node: usize,
    cursor: u64,
    failures: u32,
}

impl Sweep {
    /// A sweep of the locks whose keys begin with `prefix`. `None` if the group has too few nodes for leftovers.
    pub(super) fn new(group: &Group, prefix: &str) -> Option<Self> {
        // With fewer nodes, a quorum is all of them.
        (group.nodes.len() >= 3).then(|| {
            let (prefix, before) = (prefix.to_owned(), group.number());
            Self { prefix, before, node: 0, cursor: 0, failures: 0 }
        })
    }

    /// Looks at the next page. Returns the back-off before the one after it, unless the sweep is over.
    pub(super) async fn advance(
        &mut self,
        group: &Group,
        leftovers: &Leftovers,
    ) -> Option<Duration> {
        let started = group.now();
        let Ok(next) = self.search_page(group, leftovers).await else {
            self.failures += 1;
            return (self.failures < MAX_FAILURES).then_some(RETRY_AFTER);
        };
        (self.node, self.cursor) = next.map_or((self.node + 1, 0), |next| (self.node, next));
        let back_off = group.now().saturating_since(started) * REST;
        (self.node < group.nodes.len()).then_some(back_off)
    }

    /// Looks at one page of a node's locks. Returns the next cursor, unless it was the last page.
    async fn search_page(
        &self,
        group: &Group,
        leftovers: &Leftovers,
    ) -> Result<Option<u64>, Fault> {
        let reader = |node| group.reader(node, group.env.settings.node_timeout);
        let (keys, next) = reader(self.node).find(&self.prefix, self.cursor).await?;
        let keys: Vec<_> = keys.into_iter().filter(|key| !key.is_reserved()).collect();
        if keys.is_empty() {
            return Ok(next);
        }
        let all = try_join_all((0..group.nodes.len()).map(|node| reader(node).read(&keys))).await?;
        for (index, key) in keys.iter().enumerate() {
            let values: Vec<_> = all.iter().map(|locks| locks[index].as_ref()).collect();
            for leftover in SuspectedLeftover::among(key, &values, self.before) {
                leftovers.delete(leftover, Suspicion::Unexplained);
            }
        }
        Ok(next)
    }
}
