//! The task that looks after the nodes for as long as the client exists.
//!
//! It makes a round of `cluster/maintenance.rs` every few seconds, and soon after a vote that did not count. While
//! a node waits, the rounds are more frequent. A rebuild runs beside them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{Fuse, FusedFuture, FutureExt};

use crate::protocol::clocks::SHIFT_ALLOWANCE;
use crate::protocol::members::recovery::Markers;
use crate::protocol::time::median;
use crate::redlock::Inner;

/// The shortest time between two rounds.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(200);
/// The additional interval while nothing gives a reason to check.
const LONGEST_INTERVAL: Duration = Duration::from_millis(4_800);
/// The additional interval while a node waits. Its peers may return, or its rebuilder may die.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(300);
/// The back-off after a rebuild that failed. It doubles with each failure, since the cause may be a permission.
const SHORTEST_BACK_OFF: Duration = Duration::from_millis(100);
const LONGEST_BACK_OFF: Duration = Duration::from_secs(10);

impl Inner {
    /// Sets the token clock forward if it is behind the times in these answers.
    ///
    /// Acquires align that clock, but an idle client makes none. If its own clock is 0.5 % slow, its first lock after ten
    /// minutes would be dated 3 s too early, and a minimum hold would end that much too soon.
    fn catch_up_with(&self, all: Markers<'_>) {
        let voting = all.0.iter().enumerate().filter(|(node, _)| all.votes(*node));
        let times: Vec<_> = voting.filter_map(|(_, it)| Some(it.as_ref()?.time)).collect();
        let (mut tokens, now) = (self.tokens.lock(), self.clock.now());
        if times.len() >= self.quorum()
            && let Some(median) = median(times)
            && tokens.nodes_time(now).is_some_and(|own| own.plus(SHIFT_ALLOWANCE) < median)
        {
            tokens.align(now, median);
        }
    }
}

pub(crate) async fn run(client: Weak<Inner>) {
    let mut rebuild = Box::pin(Fuse::terminated());
    let (mut interval, mut backoff) = (LONGEST_INTERVAL, SHORTEST_BACK_OFF);
    // While the task sleeps, it must not keep the client or its nodes alive.
    while let Some(due) = client.upgrade().map(|inner| Arc::clone(&inner.maintenance_due)) {
        let (client, longest) = (&client, interval);
        let mut round = std::pin::pin!(async move {
            tokio::time::sleep(SHORTEST_INTERVAL).await;
            let _ = tokio::time::timeout(longest, due.notified()).await;
            let maintenance = Arc::clone(&client.upgrade()?.maintenance);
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
        if let Some(inner) = client.upgrade() {
            inner.catch_up_with(all);
        }
        interval = if all.is_recovering() { RECOVERY_INTERVAL } else { LONGEST_INTERVAL };
        if rebuild.is_terminated() && (0..markers.len()).any(|node| all.can_rebuild(node)) {
            let rebuilding = async move {
                let has_failed = !maintenance.rebuild(markers).await.is_empty();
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
