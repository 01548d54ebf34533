//! Throttles the attempts that take many permits. A node needs about 3 µs for each permit, and serves nobody else meanwhile.
//!
//! Invariants:
//! - The first attempts of one client ask a group of nodes for at most 10,000 of these permits at once.
//! - After a slow round for very many permits, no such attempt begins until the nodes have caught up, and a cooldown is over.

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
/// If an attempt for all permits has had to wait, it waits further for this many times as long as the last one took. So
/// the nodes have time for extensions, releases and other clients, and more of it when they are slow.
const BACK_OFF_FACTOR: u32 = 4;
const LONGEST_BACK_OFF: Duration = Duration::from_secs(1);
/// From this number of permits on, a request can itself be the reason why its round is slow.
const VERY_MANY: u16 = 1_000;
const LONGEST_COOLDOWN: Duration = Duration::from_secs(5);

pub(crate) struct PermitThrottle {
    permits: Semaphore,
    /// How long the last attempt took.
    took: Mutex<Duration>,
    /// The last cooldown. Its token is cancelled when it ends.
    cooldown: Mutex<Option<CancellationToken>>,
}

impl Default for PermitThrottle {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(MOST_PERMITS.into()),
            took: Mutex::default(),
            cooldown: Mutex::default(),
        }
    }
}

impl PermitThrottle {
    /// Waits until an attempt may be sent. Its permits count until the result is dropped. `None` if it asks for only a few.
    pub(crate) async fn reserve(&self, access: Option<Access>) -> Option<SemaphorePermit<'_>> {
        let count = u32::from(access.map(Access::count).filter(|count| *count > FEW)?);
        // The box keeps the future of each request small.
        Box::pin(async move {
            loop {
                let reserved = self.permits_for(count).await;
                let Some(cooldown) = self.cooldown_before(access) else { return reserved };
                drop(reserved);
                cooldown.cancelled().await;
            }
        })
        .await
    }

    async fn permits_for(&self, count: u32) -> Option<SemaphorePermit<'_>> {
        if let Ok(reserved) = self.permits.try_acquire_many(count) {
            return Some(reserved);
        }
        let reserved = self.permits.acquire_many(count).await.ok();
        let back_off = (*self.took.lock() * BACK_OFF_FACTOR).min(LONGEST_BACK_OFF);
        tokio::time::sleep(back_off * count / u32::from(MOST_PERMITS)).await;
        reserved
    }

    /// The cooldown that an attempt must wait for, if there is one.
    pub(crate) fn cooldown_before(&self, access: Option<Access>) -> Option<CancellationToken> {
        takes_very_many(access)
            .then(|| self.cooldown.lock().clone())?
            .filter(|it| !it.is_cancelled())
    }

    /// Frees what an attempt has `reserved`, and notes how long it took.
    pub(crate) fn release(&self, reserved: SemaphorePermit<'_>, took: Duration) {
        *self.took.lock() = took;
        drop(reserved);
    }

    /// Begins a cooldown if this round was slow, and has asked for very many permits.
    ///
    /// On a tenth of a core, Redis needs about 0.3 s for 10,000 permits, and as long for their undo. The caller times out
    /// sooner. If it asked again at once, the server's backlog would grow until no renewal got through.
    pub(crate) fn cool_down_if_slow(
        &self,
        group: &Arc<Group>,
        access: Option<Access>,
        started: Moment,
        now: Moment,
    ) {
        let is_slow = || now >= started + group.env.settings.node_timeout / 2;
        if !takes_very_many(access) || !is_slow() || self.cooldown_before(access).is_some() {
            return;
        }
        let cooldown = self.cooldown.lock().insert(CancellationToken::new()).clone();
        let (background, group) = (&group.env.background, Arc::clone(group));
        background.spawn(move || {
            let (group, until_end) = (Arc::clone(&group), cooldown.clone().drop_guard());
            async move {
                until_quorum_has_caught_up(&group).await;
                let took = group.now().saturating_since(started);
                drop(group);
                tokio::time::sleep((took * BACK_OFF_FACTOR).min(LONGEST_COOLDOWN)).await;
                drop(until_end);
            }
        });
    }
}

fn takes_very_many(access: Option<Access>) -> bool {
    access.is_some_and(|access| access.count() >= VERY_MANY)
}

async fn until_quorum_has_caught_up(group: &Group) {
    let (now, nodes) = (group.now(), group.nodes.len());
    let mut broadcast = Broadcast::new(now + LONGEST_COOLDOWN).with_purpose(Purpose::Barrier);
    broadcast.send(&group.nodes, &Op::Ping);
    // A dead node fails at once, which says nothing about the backlog of the others.
    let has_quorum = |replies: &Replies| {
        let answers = replies.votes().flatten().filter(|vote| !matches!(vote, Vote::Failed(_)));
        (answers.count() >= group.quorum() || replies.pending() == 0).then_some(())
    };
    broadcast.outcome(&*group.env.clock, &mut Replies::new(nodes, now), has_quorum).await;
}
