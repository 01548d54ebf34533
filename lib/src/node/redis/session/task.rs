//! The task that owns a node's connection.
//!
//! It connects, runs a session until the connection breaks, and connects again, until the node is dropped. Before
//! the first connection, commands wait, and also after the server has closed an idle one. After a failure they fail
//! at once, since a quorum must not wait for a node that is known to be down. An attempt that waits for slow
//! DNS counts as such a failure, too, but it runs on.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::{Notify, mpsc, watch};

use super::shared::NodeContext;
use super::writes::Queue;
use super::{End, Session, WakeFilter};
use crate::clock::Moment;
use crate::entropy::roll;
use crate::environment::Environment;
use crate::names::Resource;
use crate::node::Admission;
use crate::node::redis::check::first_questions;
use crate::node::redis::codec::Keys;
use crate::node::redis::connect::Connector;
use crate::node::redis::connect::connection::{Connection, FirstAnswers};
use crate::node::redis::connect::login::LoginRenewal;
use crate::node::redis::dns::DnsDelay;
use crate::node::redis::look_up::{Dns, Signals, until_moved};
use crate::observer::Event;
use crate::protocol::members::clock_monitor::ClockWatch;
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, FaultKind, is_slow_dns, slow_dns};

/// The back-off between two attempts to connect. It is short, so that a node that is back is used soon.
const SHORTEST_BACK_OFF: Duration = Duration::from_millis(25);
pub(crate) const LONGEST_BACK_OFF: Duration = Duration::from_millis(200);
/// With Sentinel, each attempt also asks all Sentinels, and their signal of a failover ends the back-off. A restart has
/// no signal, and holders must reclaim their locks soon after it.
pub(crate) const LONGEST_WATCHED_BACK_OFF: Duration = Duration::from_millis(400);

type Opened = (Connection, Option<FirstAnswers>);

/// The state of the task, which outlasts each connection.
pub(crate) struct NodeTask {
    pub(crate) connector: Connector,
    pub(crate) keys: Keys,
    pub(crate) longest_back_off: Duration,
    pub(crate) back_off: BackOff,
    pub(crate) clock_watch: ClockWatch,
    pub(crate) queue: Queue,
    /// The locks that a subscriber was added to or removed from.
    pub(crate) changed_locks: mpsc::UnboundedReceiver<Resource>,
    /// The number of checks that the node's users have requested.
    pub(crate) check_requests: watch::Receiver<u64>,
    pub(crate) node: NodeContext,
}

impl NodeTask {
    /// Runs until the node is dropped. If the future is dropped, it can be run again.
    pub(crate) async fn run(&mut self) {
        self.node.status.change(|status| status.connection = None);
        let (mut last_fault, mut dns) = (None, Dns::NotUsed);
        let (mut back_off, mut signals) = (Duration::ZERO, self.node.moves.watch());
        // The last connection, while it may still work.
        let mut earlier = None;
        loop {
            // The process may be paused after it has looked up the address.
            let started = self.node.now();
            let connected = self.connect(back_off, last_fault.take(), &mut dns, &mut signals);
            let Some(connected) = connected.await else { return };
            self.back_off.record_attempt(connected.as_ref().err(), self.node.environment());
            let ended = match connected {
                Ok((connection, first)) => {
                    self.node.data.count_session();
                    let connection = connection.for_client(self.node.environment());
                    let connection = self.node.history.watch_replication(connection);
                    let time = self.connector.timeout();
                    self.node
                        .history
                        .note_connection(&connection, started, earlier.take(), time)
                        .await;
                    let connected = Some(Ok(connection.clone()));
                    self.node.status.change(|status| status.connection = connected);
                    let began = (started, std::mem::take(&mut dns));
                    let ended = self.serve((connection.clone(), first), began, &mut signals).await;
                    self.node.history.keep_old_connection(&connection);
                    earlier = Some(connection).filter(|it| ended.is_err() && !it.has_failed());
                    // Otherwise the first check has failed, and will probably fail again.
                    if !matches!(self.node.status.read().admission, Some(Admission::Unreachable(_)))
                    {
                        back_off = Duration::ZERO;
                    }
                    ended
                }
                Err(fault) => Err(fault),
            };
            let fault = match ended {
                Ok(End::Dropped) => return,
                Ok(End::Closed) => {
                    // Only the next attempt to connect shows whether the server is down.
                    self.node.client.disconnected(self.node.index);
                    self.node.status.change(|status| status.connection = None);
                    continue;
                }
                Err(fault) => fault,
            };
            self.node.client.disconnected(self.node.index);
            if !is_slow_dns(&fault) {
                self.node.previous_answer.forget();
            }
            self.node.environment().event(&Event::NodeDown { node: &self.node.id, fault: &fault });
            fail(&self.node, &mut self.queue, &fault);
            last_fault = Some(fault);
            back_off = (back_off * 2).clamp(SHORTEST_BACK_OFF, self.longest_back_off);
        }
    }

    /// Runs until the connection breaks, the address leads to another server, or the node was dropped.
    async fn serve(
        &mut self,
        (connection, first): Opened,
        began: (Moment, Dns),
        signals: &mut Signals,
    ) -> Result<End, Fault> {
        let moved = until_moved(self.node.look_up.clone(), Arc::clone(&connection.run_id), signals);
        let (mut moved, mut on_move) = (std::pin::pin!(moved), WakeFilter::new());
        let renewal = connection.renewal.clone().map(LoginRenewal::run);
        let session = Session::new(self, connection, began, first).run();
        tokio::select! {
            biased;
            ended = along_with(session, renewal) => ended,
            fault = on_move.next(|it| moved.poll_unpin(it)) => Err(fault),
        }
    }

    /// Connects after a back-off, or at once after a signal. After a failure, it answers requests meanwhile. Returns
    /// `None` once the node was dropped. `dns` says how the last attempt has used DNS, and is updated for this one.
    async fn connect(
        &mut self,
        back_off: Duration,
        mut last_fault: Option<Fault>,
        dns: &mut Dns,
        signals: &mut Signals,
    ) -> Option<Result<Opened, Fault>> {
        let (tls_back_off, is_urgent) = (self.back_off.time(), Notify::new());
        let (delay, time) = (DnsDelay::default(), self.connector.timeout());
        let questions =
            last_fault.is_none().then(|| first_questions(&self.keys, self.node.client.sign()));
        let connecting = async {
            let questions = questions.as_ref().map(|it| (it, &*self.node.environment().clock));
            let attempt = async {
                tokio::time::sleep(back_off).await;
                if !tls_back_off.is_zero() {
                    _ = tokio::time::timeout(tls_back_off, is_urgent.notified()).await;
                }
                self.connector.connect_asking(questions).await
            };
            let connected = tokio::select! {
                biased;
                connected = attempt => connected,
                // The attempt may hang at the earlier server. Further signals must not keep the next one from ending.
                () = signals.next() => self.connector.connect_asking(None).await,
            };
            connected.map(|(connection, first)| (connection.with_keys(&self.keys), first))
        };
        let (connecting, slow) = (delay.measure(connecting), delay.until_slow(time));
        tokio::pin!(connecting, slow);
        let was_slow = std::mem::take(dns) == Dns::Slow;
        loop {
            tokio::select! {
                biased;
                connected = &mut connecting => {
                    *dns = Dns::of(&delay).max(*dns);
                    return Some(connected);
                }
                () = &mut slow, if *dns != Dns::Slow => {
                    *dns = Dns::Slow;
                    // Otherwise, the last attempt's own result says more, such as that the server is down.
                    if !was_slow {
                        let (node, fault) = (&self.node.id, &*last_fault.insert(slow_dns()));
                        self.node.environment().event(&Event::NodeDown { node, fault });
                        fail(&self.node, &mut self.queue, fault);
                    }
                }
                // The next session subscribes to all locks.
                Some(_) = self.changed_locks.recv() => {}
                request = self.queue.recv(), if last_fault.is_some() => {
                    let (request, fault) = (request?, last_fault.clone()?);
                    self.back_off.note_refused(&request.op, request.sender.is_awaited());
                    if self.back_off.time().is_zero() {
                        is_urgent.notify_one();
                    }
                    request.sender.fail(Fault { maybe_done: false, ..fault });
                }
            }
        }
    }
}

/// Records that the node has no connection, and answers the requests that wait for one.
fn fail(node: &NodeContext, queue: &mut Queue, fault: &Fault) {
    node.status.change(|status| {
        status.connection = Some(Err(fault.clone()));
        status.admission = Some(Admission::Unreachable(fault.clone()));
    });
    queue.fail_waiting(fault);
}

/// Runs `work`, and until it ends also `helper`.
pub(crate) async fn along_with<T>(
    work: impl Future<Output = T>,
    helper: Option<impl Future<Output = ()>>,
) -> T {
    let helping = async {
        if let Some(helper) = helper {
            helper.await;
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        result = work => result,
        never = helping => never,
    }
}

/// The longest [`BackOff`] after the first timeouts in a row, in seconds.
const STEPS: [u64; 3] = [1, 3, 7];
/// So few clients can't overload a server with handshakes. Its timeouts have another cause.
const FEW_CLIENTS: u64 = 100;
/// The back-off is at most so many milliseconds for each further client.
const PER_CLIENT: u64 = 8;

/// Spreads the TLS handshakes of a fleet, once the server answers them too late.
///
/// Say that a handshake costs a server 1.4 ms, and that 1,000 clients connect again after a stall. The server needs 1.4 s
/// for them, but each client gives up after 1 s and starts another handshake. So the server never catches up. Therefore
/// a client waits for a random time after each timeout: up to 1 s, then 3 s, and then 7 s.
///
/// Invariant: only new locks wait for that. Once a holder or a health check has needed the node, the client does not
/// back off for the rest of the outage.
#[derive(Debug, Default)]
pub(crate) struct BackOff {
    has_tls: bool,
    /// The most connections that the server has reported. `None` before the first connection.
    clients: Option<u64>,
    /// The number of new connections in a row that have timed out.
    timeouts: usize,
    time: Duration,
    is_urgent: bool,
}

impl BackOff {
    pub(crate) fn new(has_tls: bool) -> Self {
        Self { has_tls, ..Self::default() }
    }

    /// How much longer than usual the next new connection waits.
    pub(super) const fn time(&self) -> Duration {
        if self.is_urgent { Duration::ZERO } else { self.time }
    }

    pub(super) fn note_clients(&mut self, clients: u64) {
        self.clients = self.clients.max(Some(clients));
    }

    /// Records the result of an attempt to connect, which may be a look-up.
    pub(super) fn record_attempt(&mut self, fault: Option<&Fault>, environment: &Environment) {
        // Slow DNS says nothing about the server's load.
        let kind = fault.filter(|it| !is_slow_dns(it)).map(|it| it.kind);
        self.record(kind, || roll(&*environment.entropy));
    }

    /// Updates the back-off for the result of a new connection. `roll` gives a random number in `0.0..1.0`.
    fn record(&mut self, fault: Option<FaultKind>, roll: impl FnOnce() -> f64) {
        self.is_urgent &= fault.is_some();
        if !self.has_tls || fault != Some(FaultKind::Timeout) {
            (self.timeouts, self.time) = (0, Duration::ZERO);
            return;
        }
        let others = self.clients.unwrap_or(u64::MAX).saturating_sub(FEW_CLIENTS);
        let longest = Duration::from_millis(others.saturating_mul(PER_CLIENT));
        self.time = longest.min(Duration::from_secs(STEPS[self.timeouts])).mul_f64(roll());
        self.timeouts = (self.timeouts + 1).min(STEPS.len() - 1);
    }

    /// Notes an operation that could not be sent, and whether a caller `is_waiting` for its reply.
    pub(super) fn note_refused(&mut self, op: &Op, is_waiting: bool) {
        self.is_urgent |= match op {
            // A load balancer sends holders only to a proxy whose pings succeed. A new client pings to learn the time.
            Op::Ping => self.clients.is_some() && is_waiting,
            op => matches!(op, Op::Reclaim { .. }) || op.renews_for().is_some(),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::OwnerId;
    use crate::protocol::op::NewLease;

    /// The back-off after another timeout, in milliseconds.
    fn time_out(back_off: &mut BackOff) -> u128 {
        back_off.record(Some(FaultKind::Timeout), || 0.5);
        back_off.time().as_millis()
    }

    #[test]
    fn only_a_fleet_with_tls_backs_off() {
        for (has_tls, clients, expected) in [
            (true, Some(2_000), [500, 1_500, 3_500, 3_500]),
            (true, None, [500, 1_500, 3_500, 3_500]),
            (true, Some(350), [500, 1_000, 1_000, 1_000]),
            (true, Some(100), [0; 4]),
            (false, Some(2_000), [0; 4]),
        ] {
            let mut back_off = BackOff { clients, ..BackOff::new(has_tls) };
            assert_eq!([(); 4].map(|()| time_out(&mut back_off)), expected);
            back_off.record(Some(FaultKind::Refused), || 0.5);
            assert_eq!(back_off.time(), Duration::ZERO);
        }
    }

    #[test]
    fn a_renewal_or_a_health_check_ends_it_until_the_next_outage() {
        let (lock, owner) = (Resource::new("r").unwrap(), OwnerId::new("me").unwrap());
        let lease = NewLease::AtLeast(Duration::from_secs(1));
        let renewal = Op::Extend { lock: lock.clone(), owner, number: 1, began_by: 1, lease };
        for (op, expected) in [(renewal, 0), (Op::Ping, 0), (Op::Inspect { lock }, 1_500)] {
            let mut back_off = BackOff::new(true);
            back_off.note_clients(2_000);
            time_out(&mut back_off);
            back_off.note_refused(&op, true);
            assert_eq!(time_out(&mut back_off), expected);
            back_off.record(None, || 0.5);
            assert_eq!(time_out(&mut back_off), 500);
        }
    }
}
