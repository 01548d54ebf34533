//! Look-ups check that a node's address still leads to the server of its connection.
//!
//! An [`endpoint`] has the way to that server: a fixed address, a pool, [`sentinel`]s or the [`slots`] of a Redis
//! Cluster. A [`LookUp`] goes that way once, and the [`LookUpSchedule`] decides when. Others can ask for an early
//! look-up: Sentinels and redirections through [`Moves`], and requests through [`Waking`].
//!
//! A DNS name, a load balancer or a Sentinel may move the address to a new server while the old one runs. An open
//! connection does not notice that. With a single node:
//!
//! 1. Client A is connected to the server S1. The address moves to S2.
//! 2. Client B connects, and reaches S2. That server may lack locks, so it waits before it votes.
//! 3. If A went on using S1, both servers would grant the same lock after that wait, however long it is.
//!
//! So A makes *look-ups*: it opens a new connection to the address, and compares the run ids. S1 counts for the
//! *discovery time* after the start of a look-up that has found it, such as 2 s. S2 waits for that time, and then for
//! the recovery wait, in which the leases on S1 end. `protocol/confirmation.rs` has the rule, and this file decides
//! when to look up.
//!
//! With several nodes, S2 may be rebuilt instead of waiting. Its generation is first announced on the other nodes,
//! whose replies then keep the votes of S1 from counting.
//!
//! A look-up that waits for slow DNS counts as failing after the time for a connection, so that no request waits
//! longer. But it runs on. If it finds the server after 5 s, a discovery time of 15 s has 10 s left.
//!
//! Invariant: that rule is checked both when a command that can grant a lock is sent, and when its reply arrives.

pub(crate) mod endpoint;
pub(crate) mod sentinel;
pub(crate) mod slots;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, Fuse, FusedFuture, FutureExt};
use parking_lot::Mutex;
use redis::Pipeline;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::connect::connection::{Connection, FoundServer};
use super::connect::{Connect, SharedRoute, connect_timeout};
use super::dns::timeout_beside_dns;
use crate::clock::Moment;
use crate::node::redis::dns::DnsDelay;
use crate::protocol::confirmation::{ServerConfirmation, SuccessorTerms};
use crate::protocol::members::settings::SHORT_DISCOVERY;
use crate::protocol::members::succession::Visit;
use crate::protocol::op::{NewLease, Op};
use crate::protocol::vote::{self, Fault, FaultKind, Vote, is_slow_dns, slow_dns};

/// An idle client stores a new baseline, and looks up the node's address, this often.
pub(crate) const IDLE_INTERVAL: Duration = Duration::from_mins(1);
/// A look-up that failed is repeated after this time.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A recovery wait from this time on is [long](LookUpSchedule::has_long_wait).
const LONG_WAIT: Duration = Duration::from_secs(20);
/// A connection with up to so many uses between two look-ups is [seldom used](LookUpSchedule::is_seldom_used).
const FEW_USES: u32 = 20;
/// Its look-up ends this long before the discovery time does, if it is as fast as the fastest one.
const MARGIN: Duration = TIME_FOR_REPLY.saturating_add(Duration::from_millis(30));
/// The system's resolver waits this long for a dead name server before it asks the next one.
const DEAD_NAME_SERVER: Duration = Duration::from_secs(5);
/// The time for the rest of such a look-up, and for the tick that begins it.
const AFTER_DNS: Duration = Duration::from_secs(1);
/// The least time between two look-ups that signals cause.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(50);
/// How often a look-up after a signal is tried. The new server may not take connections yet.
const SIGNAL_TRIES: u32 = 5;

/// The last look-up must count for this much longer, so that the request's reply arrives in time, too.
const TIME_FOR_REPLY: Duration = Duration::from_millis(100);

/// Finds the server that a node's address leads to, with a new connection.
#[derive(Clone)]
pub(crate) struct LookUp {
    connect: Connect,
    route: Option<Arc<dyn SharedRoute>>,
    timeout: Duration,
}

impl LookUp {
    /// With a `route`, [`LookUp::server`] asks that instead.
    pub(crate) fn new(
        connect: Connect,
        route: Option<Arc<dyn SharedRoute>>,
        node_timeout: Duration,
    ) -> Self {
        Self { connect, route, timeout: connect_timeout(node_timeout) }
    }

    pub(crate) fn server(&self) -> BoxFuture<'static, Result<FoundServer, Fault>> {
        let look_up = self.clone();
        let own = || -> BoxFuture<'static, _> {
            Box::pin(async move { Ok(look_up.open().await?.server()) })
        };
        self.route.as_ref().map_or_else(own, |route| route.server())
    }

    /// A new connection that is not meant for locks.
    pub(crate) async fn open(&self) -> Result<Connection, Fault> {
        let opened = Connection::open(Arc::clone(&self.connect), self.timeout);
        timeout_beside_dns(self.timeout, opened).await?
    }

    /// The time for a look-up, apart from its waits for DNS.
    pub(crate) const fn timeout(&self) -> Duration {
        self.timeout
    }
}

/// Decides when to look up the address of one connection, and keeps the results.
pub(crate) struct LookUpSchedule {
    look_up: LookUp,
    /// The server of the connection, at the place where the last look-up has found it.
    server: FoundServer,
    confirmation: ServerConfirmation,
    waking: Arc<Waking>,
    started: Moment,
    /// How often votes have needed a recent look-up since the last one began.
    uses: u32,
    /// The shortest time that a look-up has taken.
    fastest: Duration,
    /// Why the last look-up failed, or that it was slow.
    failure: Option<Fault>,
    /// Whether a look-up has needed DNS.
    has_name: bool,
    pub(crate) running: Fuse<BoxFuture<'static, LookUpProgress>>,
}

impl LookUpSchedule {
    /// For a connection whose address was looked up after `started`.
    pub(crate) fn new(
        look_up: LookUp,
        waking: Arc<Waking>,
        server: FoundServer,
        (started, dns): (Moment, Dns),
    ) -> Self {
        let failure = (dns == Dns::Slow).then(slow_dns);
        Self {
            look_up,
            server,
            confirmation: ServerConfirmation {
                is_failing: failure.is_some(),
                ..ServerConfirmation::new(started)
            },
            waking,
            started,
            uses: 0,
            fastest: SHORT_DISCOVERY,
            failure,
            has_name: dns != Dns::NotUsed,
            running: Fuse::terminated(),
        }
    }

    fn begin(&mut self, now: Moment) {
        if self.running.is_terminated() {
            (self.started, self.uses) = (now, 0);
            self.running = run_look_up(&self.look_up).fuse();
        }
    }

    /// Begins a look-up if the last one began longer ago than this time. While DNS is slow, that keeps its previous
    /// answer young enough for the next request of an idle client.
    pub(crate) fn refresh_within(&mut self, time: Option<Duration>, now: Moment) {
        if time.is_some_and(|time| self.started + time.max(RETRY_AFTER) <= now) {
            self.begin(now);
        }
    }

    /// Begins a look-up if one is due. After a failure, it waits for the `back_off`, too. Returns the time until the
    /// next look-up, if that must begin on time.
    pub(crate) fn tick(
        &mut self,
        now: Moment,
        is_idle: bool,
        back_off: Duration,
    ) -> Option<Duration> {
        let SuccessorTerms { discovery_time, recovery_wait, has_reclaims, .. } =
            self.confirmation.terms;
        let interval = if self.failure.as_ref().is_some_and(is_slow_dns) {
            // An idle client stays confirmed, too, since its next request could not wait for a look-up.
            RETRY_AFTER.max(discovery_time / 3)
        } else if self.failure.is_some() {
            RETRY_AFTER + back_off
        } else if is_idle {
            // An idle client needs a confirmation only before its next vote.
            IDLE_INTERVAL
        } else if !has_reclaims {
            self.interval_with_spare_time()
        } else if self.uses == 0 {
            // A holder that only renews now and then would need too many look-ups to stay confirmed.
            (recovery_wait / 20).clamp(discovery_time * 2, IDLE_INTERVAL)
        } else if self.is_seldom_used() {
            discovery_time.saturating_sub(self.fastest + MARGIN).max(discovery_time / 2)
        } else {
            discovery_time / 2
        };
        if self.waking.has_moved.swap(false, Ordering::Relaxed) || self.started + interval <= now {
            self.begin(now);
        }
        let left = (self.started + interval).saturating_since(now);
        (self.is_seldom_used() && !left.is_zero()).then_some(left)
    }

    /// If the discovery time is long enough, even the first look-up after the death of a name server ends within it.
    fn interval_with_spare_time(&self) -> Duration {
        let discovery_time = self.confirmation.terms.discovery_time;
        let early = discovery_time.saturating_sub(DEAD_NAME_SERVER + AFTER_DNS);
        let usual = discovery_time * 2 / 3;
        if self.has_name && early >= DEAD_NAME_SERVER { usual.min(early) } else { usual }
    }

    /// Whether this is a single node whose recovery wait is so long that it [covers](Self::covers) most renewals.
    pub(crate) fn has_long_wait(&self) -> bool {
        self.has_reclaims() && self.confirmation.terms.recovery_wait >= LONG_WAIT
    }

    /// Whether look-ups would cost the server more than the client's locks do. They then begin as late as they can.
    fn is_seldom_used(&self) -> bool {
        (1..=FEW_USES).contains(&self.uses) && self.has_long_wait()
    }

    /// Lets a look-up count as failing while the `rest` of it runs.
    pub(crate) fn run_on(&mut self, rest: BoxFuture<'static, LookUpProgress>) {
        self.running = rest.fuse();
        self.failure.get_or_insert_with(slow_dns);
        self.confirmation.is_failing = true;
        self.waking.publish(Some(self.confirmation));
    }

    /// Handles the result of a look-up. An error means that the connection must end.
    pub(crate) fn ended(
        &mut self,
        found: Result<FoundServer, Fault>,
        dns: Dns,
        now: Moment,
    ) -> Result<(), Fault> {
        // After a slow look-up, the next one will be slow, too. So requests don't wait for it.
        self.failure = found.as_ref().err().cloned().or_else(|| (dns == Dns::Slow).then(slow_dns));
        self.confirmation.is_failing = self.failure.is_some();
        self.has_name |= dns != Dns::NotUsed;
        if let Ok(found) = found {
            if found.run_id != self.server.run_id {
                return Err(moved());
            }
            self.server = found;
            // The start counts, not the end. A look-up reaches S1 at 0 s, the address moves at 0.1 s, and the reply
            // arrives at 1.5 s. S2 relies on S1 granting nothing after 2.1 s. Counted from the reply, S1 would go on
            // granting locks until 3.5 s.
            self.confirmation.found_at = self.confirmation.found_at.max(self.started);
            self.fastest = self.fastest.min(now.saturating_since(self.started));
        }
        self.waking.publish(Some(self.confirmation));
        Ok(())
    }

    /// Follows the server's marker, and whether the server has or had a replica.
    pub(crate) fn follow(&mut self, terms: SuccessorTerms, replicates: bool) {
        (self.confirmation.terms, self.confirmation.replicates) = (terms, replicates);
        self.waking.publish(Some(self.confirmation));
    }

    /// What the look-ups have shown of the server, whose marker was last read at `read_at`.
    pub(crate) fn visit(&self, read_at: Moment) -> Visit {
        let FoundServer { run_id, place } = self.server.clone();
        Visit { run_id, place, found_at: self.confirmation.found_at, read_at }
    }

    pub(crate) const fn has_reclaims(&self) -> bool {
        self.confirmation.terms.has_reclaims
    }

    /// Whether each vote counts at this moment, which may be in the past.
    pub(crate) fn is_confirmed(&self, now: Moment) -> bool {
        self.confirmation.is_recent(now)
    }

    /// Whether a successor may have granted locks by now, of which this server knows nothing.
    pub(crate) fn may_lack_locks(&self, now: Moment) -> bool {
        self.confirmation.successor_votes_at() <= now
    }

    /// The confirmation with the latest word of the other nodes.
    fn with_peers(&self) -> ServerConfirmation {
        let agreed = self.failure.as_ref().and_then(|_| self.waking.peers_agreed.lock().clone());
        let peers_agreed_at = agreed.filter(|(id, _)| *id == self.server.run_id).map(|(_, at)| at);
        ServerConfirmation { peers_agreed_at, ..self.confirmation }
    }

    /// Whether the vote on this operation needs no recent look-up.
    pub(crate) fn covers(&self, op: &Op, now: Moment) -> bool {
        self.with_peers().covers(op, now)
    }

    /// Whether an extension has added its time to so long a lease that it needs a look-up after all.
    ///
    /// A key has 20 s left, and `extend_by` adds 15 s. Only these 15 s were checked. The node reports 35 s, but S2 may
    /// grant the lock in 22 s. A shorter validity would not help a caller that counts on its added time.
    pub(crate) fn is_outlasted(&self, op: &Op, vote: &Vote, now: Moment) -> bool {
        let adds_time = matches!(
            op,
            Op::Extend { lease: NewLease::LongerBy(_), .. }
                | Op::ExtendShare { lease: NewLease::LongerBy(_), .. }
        );
        let longest = self.with_peers().longest_lease(now);
        adds_time && matches!(vote, Vote::Extended { remaining, .. } if *remaining > longest)
    }

    /// Limits the lease of a renewal that is [covered](Self::covers), since its key may last longer than it has asked
    /// for.
    pub(crate) fn limit(&self, vote: &mut Vote, now: Moment) {
        if let Vote::Extended { remaining, .. } = vote {
            *remaining = self.with_peers().longest_lease(now).min(*remaining);
        }
    }

    /// Begins the look-up that a request has [asked for](Waking::look_up), if it is still needed.
    pub(crate) fn wake(&mut self, now: Moment) {
        if self.waking.is_due(now, None) {
            self.begin(now);
        }
    }

    /// Whether commands must wait for a look-up, which begins now. That happens after the process was idle or
    /// suspended.
    pub(crate) fn must_wait(&mut self, now: Moment) -> bool {
        let must_wait = self.confirmation.needs_look_up(now);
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
    pub(crate) fn refusal(&self, now: Moment) -> Option<Fault> {
        (!self.is_confirmed(now)).then(|| {
            vote::look_up_refusal(self.failure.as_ref(), self.with_peers().longest_lease(now))
        })
    }

    /// Like [`LookUpSchedule::refusal`], for a ping. It waits for no look-up, since it grants nothing.
    pub(crate) fn refusal_of_ping(&mut self, now: Moment) -> Option<Fault> {
        if self.must_wait(now) { None } else { self.refusal(now) }
    }

    /// The problem, while look-ups fail.
    pub(crate) fn warning(&self) -> Option<String> {
        self.failure.as_ref().map(vote::look_up_warning)
    }
}

impl Drop for LookUpSchedule {
    fn drop(&mut self) {
        self.waking.publish(None);
    }
}

/// What a look-up reports.
pub(crate) enum LookUpProgress {
    /// It has waited for DNS for too long. This is the rest of it.
    Slow(BoxFuture<'static, Self>),
    Ended(Result<FoundServer, Fault>, Dns),
}

fn run_look_up(look_up: &LookUp) -> BoxFuture<'static, LookUpProgress> {
    let (delay, found, time) = (DnsDelay::default(), look_up.server(), look_up.timeout());
    let measured = delay.clone();
    let mut found = async move { measured.measure(found).await }.boxed();
    let first_part = async move {
        tokio::select! {
            biased;
            found = &mut found => LookUpProgress::Ended(found, Dns::of(&delay)),
            () = delay.until_slow(time) => {
                LookUpProgress::Slow(found.map(|found| LookUpProgress::Ended(found, Dns::Slow)).boxed())
            }
        }
    };
    first_part.boxed()
}

/// How an attempt to connect has found the server's IP address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dns {
    #[default]
    NotUsed,
    InTime,
    Slow,
}

impl Dns {
    pub(crate) fn of(delay: &DnsDelay) -> Self {
        if delay.has_run() { Self::InTime } else { Self::NotUsed }
    }
}

/// Looks up the address after each signal. Returns when it leads to another server than this one.
pub(crate) async fn until_moved(look_up: LookUp, run_id: Arc<str>, signals: &mut Signals) -> Fault {
    loop {
        signals.next().await;
        for tried in 1..=SIGNAL_TRIES {
            match look_up.server().await {
                Ok(found) if found.run_id != run_id => return moved(),
                Ok(_) => break,
                Err(_) => tokio::time::sleep(SIGNAL_INTERVAL * tried).await,
            }
        }
        tokio::time::sleep(SIGNAL_INTERVAL).await;
    }
}

/// Ends a connection, since clients that connect later would count the other server as this node.
fn moved() -> Fault {
    Fault::maybe_executed(FaultKind::Disconnected, "its address leads to another server now")
}

/// Tells a node's task that its address may lead to another server now. Clones share their signals.
#[derive(Clone, Default)]
pub(crate) struct Moves(Arc<watch::Sender<()>>);

impl Moves {
    /// Makes the task look at once where the address leads. A wrong signal costs a look-up, and nothing else.
    pub(crate) fn signal(&self) {
        self.0.send_replace(());
    }

    /// Receives the later signals.
    pub(crate) fn watch(&self) -> Signals {
        Signals(self.0.subscribe())
    }
}

pub(crate) struct Signals(watch::Receiver<()>);

impl Signals {
    /// Waits for a signal, unless there was one since the last call.
    pub(crate) async fn next(&mut self) {
        if self.0.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// What a node and its task tell each other about look-ups.
///
/// It lets requests see that a session needs a look-up, ask for it, and wait for its end.
#[derive(Default)]
pub(crate) struct Waking {
    /// That of the present session. `None` between sessions.
    confirmation: Mutex<Option<ServerConfirmation>>,
    /// A `watch` channel would wake the requests in a random order, so a simulation could not be replayed.
    changed: Notify,
    pub(crate) asked: Notify,
    /// Whether a look-up of the maintenance has found another server.
    pub(crate) has_moved: AtomicBool,
    /// The run id that all other nodes have confirmed last, and when.
    pub(crate) peers_agreed: Mutex<Option<(Arc<str>, Moment)>>,
}

impl Waking {
    fn publish(&self, confirmation: Option<ServerConfirmation>) {
        *self.confirmation.lock() = confirmation;
        self.changed.notify_waiters();
    }

    /// Whether an acquire needs a look-up now, or a renewal for this lease.
    pub(crate) fn is_due(&self, now: Moment, renews_for: Option<Duration>) -> bool {
        let then = now + TIME_FOR_REPLY;
        self.confirmation.lock().as_ref().is_some_and(|it| {
            it.needs_look_up(then) && renews_for.is_none_or(|lease| lease >= it.longest_lease(then))
        })
    }

    /// Waits until a look-up has ended, with any result. If that takes long, the server must answer on the present
    /// `connection` within the node timeout. So a dead server does not get the whole time for a new connection.
    pub(crate) async fn look_up(
        &self,
        mut connection: Connection,
        node_timeout: Duration,
    ) -> Result<(), Fault> {
        let began = connection.clock.now();
        let ended = async {
            // A look-up from before a freeze of the process is too old, so another one may follow.
            loop {
                let changed = self.changed.notified();
                if !self.is_due(began, None) {
                    return;
                }
                self.asked.notify_one();
                changed.await;
            }
        };
        let given_up = async {
            sleep(node_timeout / 3).await;
            let mut probe = Pipeline::new();
            if let Ok(Ok(_)) =
                timeout(node_timeout * 2 / 3, connection.send(probe.cmd("TIME"))).await
            {
                sleep(connect_timeout(node_timeout)).await;
            }
        };
        tokio::select! {
            biased;
            () = ended => Ok(()),
            () = given_up => Err(Fault::unsent(FaultKind::Timeout, "")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let look_up =
                LookUp::new(Arc::new(|| std::future::pending().boxed()), None, RETRY_AFTER);
            let server = FoundServer { run_id: "S1".into(), ..FoundServer::default() };
            let began = (at(0), Dns::NotUsed);
            let mut it = LookUpSchedule::new(look_up, Arc::default(), server.clone(), began);
            let (discovery_time, recovery_wait) = (SHORT_DISCOVERY, Duration::from_secs(wait));
            it.follow(
                SuccessorTerms {
                    discovery_time,
                    recovery_wait,
                    has_peers: false,
                    has_reclaims: true,
                },
                false,
            );
            it.uses = uses;
            it.ended(Ok(server), Dns::NotUsed, at(took)).unwrap();
            let begins = (took..20_000).find(|millis| {
                it.tick(at(*millis), false, Duration::ZERO);
                !it.running.is_terminated()
            });
            assert_eq!(begins, Some(expected));
        }
    }
}
