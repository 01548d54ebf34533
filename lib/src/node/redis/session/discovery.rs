//! Checks that a node's address still leads to the server of its connection.
//!
//! A DNS name, a load balancer or a Sentinel may move the address to a new server while the old one runs. An open
//! connection does not notice that. With a single node:
//!
//! 1. Client A is connected to the server S1. The address moves to S2.
//! 2. Client B connects, and reaches S2. That server may lack locks, so it waits before it votes.
//! 3. If A went on using S1, both servers would grant the same lock after that wait, however long it is.
//!
//! So A makes *look-ups*: it opens a new connection to the address, and compares the run ids. S1 counts only for the
//! *discovery time* after the start of a look-up that has found it. S2 waits for the discovery time, after which S1 grants
//! nothing, and then for the recovery wait, in which the leases on S1 end. The examples below use 2 s and 30 s.
//!
//! With several nodes, S2 may be rebuilt instead of waiting. Its generation is first announced on the other nodes, whose
//! replies then keep the votes of S1 from counting.
//!
//! Invariant: a command that can grant a lock is sent only within the discovery time after a look-up, or after all
//! other nodes have confirmed the server's generation. Its confirmation counts only if it arrives within such a time.
//! A renewal on a single node also counts if its lease ends before a successor could vote.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Fuse, FusedFuture, FutureExt};
use parking_lot::Mutex;

use super::hints::Hints;
use super::idle::IDLE_PAUSE;
use crate::clock::Moment;
use crate::core::members::settings::{SHORT_DISCOVERY, discovery_time};
use crate::core::op::Op;
use crate::core::vote::{Fault, FaultKind, Vote};
use crate::node::redis::connect::connector::LookUp;
use crate::node::redis::locate::moves::Signals;

/// A look-up that failed is repeated after this time.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A recovery wait from this time on is [long](Discovery::has_long_wait).
const LONG_WAIT: Duration = Duration::from_secs(20);
/// A connection with up to so many uses between two look-ups is [seldom used](Discovery::is_seldom_used).
const FEW_USES: u32 = 20;
/// Its look-up may take this much longer than the fastest one before commands have to wait for it.
const MARGIN: Duration = Duration::from_millis(130);
/// The least time between two look-ups that signals cause.
const SIGNAL_PAUSE: Duration = Duration::from_millis(50);
/// How often a look-up after a signal is tried. The new server may not take connections yet.
const SIGNAL_TRIES: u32 = 5;

/// Looks up the address after each signal. Returns when it leads to another server than this one.
pub(crate) async fn until_moved(look_up: LookUp, run_id: Arc<str>, signals: &mut Signals) -> Fault {
    loop {
        signals.next().await;
        for tried in 1..=SIGNAL_TRIES {
            match look_up.run_id().await {
                Ok(found) if found != run_id => return moved(),
                Ok(_) => break,
                Err(_) => tokio::time::sleep(SIGNAL_PAUSE * tried).await,
            }
        }
        tokio::time::sleep(SIGNAL_PAUSE).await;
    }
}

/// Ends a connection, since clients that connect later would count the other server as this node.
fn moved() -> Fault {
    Fault::maybe_executed(FaultKind::Disconnected, "its address leads to another server now")
}

/// The look-ups for one connection.
pub(crate) struct Discovery {
    look_up: LookUp,
    hints: Arc<Mutex<Hints>>,
    run_id: Arc<str>,
    /// The server counts for this long after a confirmation.
    pub(crate) time: Duration,
    /// A successor of a single node grants no lock for this long after that time. Zero for other nodes.
    pub(crate) recovery_wait: Duration,
    /// Whether the server has or had a replica, which may be promoted while it runs.
    pub(crate) replicates: bool,
    confirmed_at: Moment,
    started: Moment,
    /// How often votes have needed a recent look-up since the last one began.
    uses: u32,
    /// The shortest time that a look-up has taken.
    fastest: Duration,
    /// Why the last look-up failed.
    failure: Option<Fault>,
    pub(crate) running: Fuse<BoxFuture<'static, Result<Arc<str>, Fault>>>,
}

impl Discovery {
    /// For a connection whose address was looked up after `started`.
    pub(crate) fn new(
        look_up: LookUp,
        hints: Arc<Mutex<Hints>>,
        run_id: Arc<str>,
        started: Moment,
    ) -> Self {
        Self {
            look_up,
            hints,
            run_id,
            time: discovery_time(Duration::MAX),
            recovery_wait: Duration::ZERO,
            replicates: false,
            confirmed_at: started,
            started,
            uses: 0,
            fastest: SHORT_DISCOVERY,
            failure: None,
            running: Fuse::terminated(),
        }
    }

    fn begin(&mut self, now: Moment) {
        if self.running.is_terminated() {
            (self.started, self.uses) = (now, 0);
            self.running = self.look_up.run_id().fuse();
        }
    }

    /// Begins a look-up if one is due. After a failure, it waits for the `back_off`, too. Returns the time until the next
    /// look-up, if that must begin on time.
    pub(crate) fn tick(
        &mut self,
        now: Moment,
        is_idle: bool,
        back_off: Duration,
    ) -> Option<Duration> {
        let pause = match self.time {
            _ if self.failure.is_some() => RETRY_AFTER + back_off,
            // An idle client needs a confirmation only before its next vote.
            _ if is_idle => IDLE_PAUSE,
            // A holder that only renews now and then would need too many look-ups to stay confirmed.
            SHORT_DISCOVERY if self.uses == 0 => {
                (self.recovery_wait / 20).clamp(SHORT_DISCOVERY * 2, IDLE_PAUSE)
            }
            SHORT_DISCOVERY if self.is_seldom_used() => {
                SHORT_DISCOVERY.saturating_sub(self.fastest + MARGIN).max(SHORT_DISCOVERY / 2)
            }
            SHORT_DISCOVERY => SHORT_DISCOVERY / 2,
            time => time * 2 / 3,
        };
        if std::mem::take(&mut self.hints.lock().has_moved) || self.started + pause <= now {
            self.begin(now);
        }
        let left = (self.started + pause).saturating_since(now);
        (self.is_seldom_used() && !left.is_zero()).then_some(left)
    }

    /// Whether this is a single node whose recovery wait is so long that it [covers](Self::covers) most renewals.
    pub(crate) fn has_long_wait(&self) -> bool {
        self.time == SHORT_DISCOVERY && self.recovery_wait >= LONG_WAIT
    }

    /// Whether look-ups would cost the server more than the client's locks do. They then begin as late as they can.
    fn is_seldom_used(&self) -> bool {
        (1..=FEW_USES).contains(&self.uses) && self.has_long_wait()
    }

    /// Handles the result of a look-up. An error means that the connection must end.
    pub(crate) fn ended(
        &mut self,
        run_id: Result<Arc<str>, Fault>,
        now: Moment,
    ) -> Result<(), Fault> {
        self.failure = run_id.as_ref().err().cloned();
        match run_id {
            Ok(run_id) if run_id != self.run_id => return Err(moved()),
            // The start counts, not the end. A look-up reaches S1 at 0 s, the address moves at 0.1 s, and the reply
            // arrives at 1.5 s. S2 relies on S1 granting nothing after 2.1 s. Counted from the reply, S1 would go on
            // granting locks until 3.5 s.
            Ok(_) => self.confirmed_at = self.confirmed_at.max(self.started),
            Err(_) => return Ok(()),
        }
        self.fastest = self.fastest.min(now.saturating_since(self.started));
        Ok(())
    }

    /// Whether the server counts at this moment, which may be in the past.
    pub(crate) fn is_confirmed(&mut self, now: Moment) -> bool {
        if now >= self.confirmed_at + self.time
            && let Some((run_id, at)) = &self.hints.lock().confirmed
            && *run_id == self.run_id
        {
            self.confirmed_at = self.confirmed_at.max(*at);
        }
        now < self.confirmed_at + self.time
    }

    /// The time until a successor could grant a lock.
    ///
    /// A look-up at 0 s has found S1. The wait of S2 begins later, so S2 grants nothing before 32 s.
    ///
    /// After a failover, that may be wrong. The replica S2 is promoted and begins its wait at 0 s, but A's DNS cache
    /// leads to S1 until 10 s. Then A's look-ups fail. With the whole wait, A would rely on S1 until 42 s, while B gets
    /// the lock from S2 at 32 s. So if the server `replicates`, only half of the wait counts: renewals after 12 s end
    /// by 27 s. This does not limit a lease that was granted before 12 s; `long_leases.rs` warns if one exceeds half of the
    /// wait. Nor does it cover a cache that is stale for longer than the other half.
    fn protected_for(&self, now: Moment) -> Duration {
        let wait = if self.replicates { self.recovery_wait / 2 } else { self.recovery_wait };
        (self.confirmed_at + self.time + wait).saturating_since(now)
    }

    /// Whether this is a renewal that needs no recent look-up.
    ///
    /// S1 reaches `maxclients`, so all look-ups after the one at 0 s fail. Acquires stop at 2 s. But a renewal at 10 s
    /// for a lease of 15 s ends before a successor could vote, so it is safe. Without this rule, the holder would lose
    /// its lock on a healthy server.
    pub(crate) fn covers(&self, op: &Op, now: Moment) -> bool {
        op.renews_for().is_some_and(|lease| lease <= self.protected_for(now))
    }

    /// Limits the lease of such a renewal, since its key may last longer than it has asked for.
    ///
    /// In the example of [`Self::covers`], a key has 20 s left at 10 s, and `extend_by` adds 15 s. Only these 15 s were
    /// checked. The node reports 35 s, but S2 may grant the lock in 22 s.
    pub(crate) fn limit(&self, vote: &mut Vote, now: Moment) {
        if let Vote::Extended { remaining, .. } = vote {
            *remaining = self.protected_for(now).min(*remaining);
        }
    }

    /// Whether commands must wait for a look-up, which begins now. That happens after the process was idle or
    /// suspended.
    pub(crate) fn must_wait(&mut self, now: Moment) -> bool {
        let must_wait = !self.is_confirmed(now) && self.failure.is_none();
        if must_wait {
            self.begin(now);
        }
        must_wait
    }

    /// Notes a request for a vote.
    pub(crate) const fn used(&mut self) {
        self.uses = self.uses.saturating_add(1);
    }

    /// Why the server's votes don't count; `None` if they do.
    pub(crate) fn refusal(&mut self, now: Moment) -> Option<Fault> {
        let problem = (!self.is_confirmed(now)).then(|| self.warning())?;
        let renews = !self.protected_for(now).is_zero();
        let kind = if renews { FaultKind::Unconfirmed } else { FaultKind::Unreachable };
        Some(Fault::unsent(kind, problem.unwrap_or_default()))
    }

    /// Like [`Discovery::refusal`], for a ping. It waits for no look-up, since it grants nothing.
    pub(crate) fn refusal_of_ping(&mut self, now: Moment) -> Option<Fault> {
        if self.must_wait(now) { None } else { self.refusal(now) }
    }

    /// The problem, while look-ups fail.
    pub(crate) fn warning(&self) -> Option<String> {
        let fault = self.failure.as_ref()?;
        Some(format!(
            "new connections fail, so its address may lead to another server: check its name and \
             password, and maxclients ({fault})"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::redis::connect::connector::Connector;

    #[test]
    fn a_look_up_begins_late_only_for_few_votes_and_a_long_wait() {
        let at = |millis| Moment::from_origin(Duration::from_millis(millis));
        for (wait, uses, took, expected) in [
            (30, 2, 20, 1_850),
            (30, 2, 900, 1_000),
            (30, 500, 20, 1_000),
            (3, 2, 20, 1_000),
            (30, 0, 20, 4_000),
            (300, 0, 20, 15_000),
        ] {
            let connector =
                Connector::new(Arc::new(|| std::future::pending().boxed()), RETRY_AFTER);
            let mut it = Discovery::new(connector.look_up(), Arc::default(), "S1".into(), at(0));
            (it.time, it.recovery_wait, it.uses) =
                (SHORT_DISCOVERY, Duration::from_secs(wait), uses);
            it.ended(Ok("S1".into()), at(took)).unwrap();
            let begins = (took..20_000).find(|millis| {
                it.tick(at(*millis), false, Duration::ZERO);
                !it.running.is_terminated()
            });
            assert_eq!(begins, Some(expected));
        }
    }
}
