//! Paces the attempts that take many permits. A node needs about 3 µs for each permit, and serves nobody else meanwhile.
//!
//! Invariants:
//! - The first attempts of one client ask a group of nodes for at most 10,000 of these permits at once.
//! - After a slow round for very many permits, no such attempt begins until the nodes have caught up, and have had a rest.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use crate::client::group::Group;
use crate::client::group::broadcast::Broadcast;
use crate::clock::Moment;
use crate::node::Purpose;
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::shared::{Access, MOST_PERMITS};
use crate::protocol::vote::Vote;

/// Requests for up to this many permits cost a node little more than any other.
const FEW: u16 = 10;
/// An attempt for all permits that has had to wait leaves the nodes this many times as long as the last one took. So
/// they have time for extensions, releases and other clients, and more of it when they are slow.
const BACK_OFF_FACTOR: u32 = 4;
const LONGEST_BACK_OFF: Duration = Duration::from_secs(1);
/// From this number of permits on, a request can itself be the reason why its round is slow.
const VERY_MANY: u16 = 1_000;
const LONGEST_REST: Duration = Duration::from_secs(5);

pub(crate) struct PermitPace {
    permits: Semaphore,
    /// How long the last attempt took.
    took: Mutex<Duration>,
    /// The last rest of the nodes. It is cancelled at its end.
    rest: Mutex<Option<CancellationToken>>,
}

impl Default for PermitPace {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(MOST_PERMITS.into()),
            took: Mutex::default(),
            rest: Mutex::default(),
        }
    }
}

impl PermitPace {
    /// Waits until an attempt may be sent. It counts until the result is dropped.
    pub(crate) async fn turn(&self, access: Option<Access>) -> Option<SemaphorePermit<'_>> {
        let count = u32::from(access.map(Access::count).filter(|count| *count > FEW)?);
        // The box keeps the future of each request small.
        Box::pin(async move {
            loop {
                let turn = self.permits_for(count).await;
                let Some(rest) = self.rest_before(access) else { return turn };
                drop(turn);
                rest.cancelled().await;
            }
        })
        .await
    }

    async fn permits_for(&self, count: u32) -> Option<SemaphorePermit<'_>> {
        if let Ok(turn) = self.permits.try_acquire_many(count) {
            return Some(turn);
        }
        let turn = self.permits.acquire_many(count).await.ok();
        let back_off = (*self.took.lock() * BACK_OFF_FACTOR).min(LONGEST_BACK_OFF);
        tokio::time::sleep(back_off * count / u32::from(MOST_PERMITS)).await;
        turn
    }

    /// The rest that an attempt must wait for, if there is one.
    pub(crate) fn rest_before(&self, access: Option<Access>) -> Option<CancellationToken> {
        takes_very_many(access).then(|| self.rest.lock().clone())?.filter(|it| !it.is_cancelled())
    }

    /// Ends a turn whose attempt took this long.
    pub(crate) fn end(&self, turn: SemaphorePermit<'_>, took: Duration) {
        *self.took.lock() = took;
        drop(turn);
    }
}

fn takes_very_many(access: Option<Access>) -> bool {
    access.is_some_and(|access| access.count() >= VERY_MANY)
}

impl PermitPace {
    /// Begins a rest if this round was slow, and has asked for very many permits.
    ///
    /// On a tenth of a core, Redis needs about 0.3 s for 10,000 permits, and as long for their undo. The caller times out
    /// sooner. If it asked again at once, the server's backlog would grow until no renewal got through.
    pub(crate) fn rest_if_slow(
        &self,
        group: &Arc<Group>,
        access: Option<Access>,
        started: Moment,
        now: Moment,
    ) {
        let is_slow = || now >= started + group.settings.node_timeout / 2;
        if !takes_very_many(access) || !is_slow() || self.rest_before(access).is_some() {
            return;
        }
        let rest = self.rest.lock().insert(CancellationToken::new()).clone();
        let (background, group) = (&group.background, Arc::clone(group));
        background.spawn(move || {
            let (group, resting) = (Arc::clone(&group), rest.clone().drop_guard());
            async move {
                until_quorum_has_caught_up(&group).await;
                let took = group.clock.now().saturating_since(started);
                drop(group);
                tokio::time::sleep((took * BACK_OFF_FACTOR).min(LONGEST_REST)).await;
                drop(resting);
            }
        });
    }
}

async fn until_quorum_has_caught_up(group: &Group) {
    let (now, nodes) = (group.clock.now(), group.nodes.len());
    let mut broadcast = Broadcast::new(now + LONGEST_REST).with_purpose(Purpose::Barrier);
    broadcast.send(&group.nodes, &Op::Ping);
    // A dead node fails at once, which says nothing about the backlog of the others.
    let has_quorum = |replies: &Replies| {
        let answers = replies.votes().flatten().filter(|vote| !matches!(vote, Vote::Failed(_)));
        (answers.count() >= group.quorum() || replies.pending() == 0).then_some(())
    };
    broadcast.outcome(&*group.clock, &mut Replies::new(nodes, now), has_quorum).await;
}
