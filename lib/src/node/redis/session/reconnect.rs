//! The loop of the task that owns a node's connection.
//!
//! It connects, serves the connection until it breaks, and connects again, until the node is dropped. Before
//! the first connection, commands wait, and also after the server has closed an idle one. After a failure they fail
//! at once, since a quorum must not wait for a node that is known to be down. An attempt that waits for slow
//! DNS counts as such a failure, too, but it runs on.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::Notify;

use super::status::StatusWriter;
use super::task::{NodeTask, QueuedOp};
use super::wake_filter::WakeFilter;
use super::{End, Session};
use crate::clock::Moment;
use crate::node::Admission;
use crate::node::redis::connect::connection::{Connection, FirstAnswers};
use crate::node::redis::connect::login::LoginRenewal;
use crate::node::redis::dns::delay::DnsDelay;
use crate::node::redis::inspect::first;
use crate::node::redis::look_up::moves::Signals;
use crate::node::redis::look_up::schedule::{Dns, until_moved};
use crate::observer::Event;
use crate::protocol::vote::Fault;
use crate::protocol::vote::look_up_faults::{is_slow_dns, slow_dns};

/// The back-off between two attempts to connect. It is short, so that a node that is back is used soon.
const SHORTEST_BACK_OFF: Duration = Duration::from_millis(25);
pub(crate) const LONGEST_BACK_OFF: Duration = Duration::from_millis(200);
/// With Sentinel, each attempt also asks all Sentinels, and their signal of a failover ends the back-off. A restart has
/// no signal, and holders must reclaim their locks soon after it.
pub(crate) const LONGEST_WATCHED_BACK_OFF: Duration = Duration::from_millis(400);

type Opened = (Connection, Option<FirstAnswers>);

/// Runs until the node is dropped. If the future is dropped, it can be run again.
pub(crate) async fn run(task: &mut NodeTask) {
    task.status.change(|status| status.connection = None);
    let (mut last_fault, mut dns) = (None, Dns::NotUsed);
    let (mut back_off, mut signals) = (Duration::ZERO, task.moves.watch());
    // The last connection, while it may still work.
    let mut earlier = None;
    loop {
        // The process may be paused after it has looked up the address.
        let started = task.context.environment.clock.now();
        let connected = connect(task, back_off, last_fault.take(), &mut dns, &mut signals);
        let Some(connected) = connected.await else { return };
        task.record_connect(connected.as_ref().err());
        let ended = match connected {
            Ok((connection, first)) => {
                task.data.count_session();
                let connection = connection.for_client(&task.context.environment);
                let connection = task.lineage.watching(connection);
                let time = task.connector.timeout();
                task.lineage.arrive(&connection, started, earlier.take(), time).await;
                let connected = Some(Ok(connection.clone()));
                task.status.change(|status| status.connection = connected);
                let began = (started, std::mem::take(&mut dns));
                let ended = serve(task, (connection.clone(), first), began, &mut signals).await;
                task.lineage.keep(&connection);
                earlier = Some(connection).filter(|it| ended.is_err() && !it.has_failed());
                // Otherwise the first check has failed, and will probably fail again.
                if !matches!(task.status.read().admission, Some(Admission::Unreachable(_))) {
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
                task.context.disconnected(task.index);
                task.status.change(|status| status.connection = None);
                continue;
            }
            Err(fault) => fault,
        };
        task.context.disconnected(task.index);
        if !is_slow_dns(&fault) {
            task.previous_answer.forget();
        }
        task.context.environment.event(&Event::NodeDown { node: &task.id, fault: &fault });
        fail(&task.status, &mut task.waiting, &fault);
        last_fault = Some(fault);
        back_off = (back_off * 2).clamp(SHORTEST_BACK_OFF, task.longest_back_off);
    }
}

/// Runs until the connection breaks, the address leads to another server, or the node was dropped.
async fn serve(
    task: &mut NodeTask,
    (connection, first): Opened,
    began: (Moment, Dns),
    signals: &mut Signals,
) -> Result<End, Fault> {
    let moved = until_moved(task.look_up.clone(), Arc::clone(&connection.run_id), signals);
    let (mut moved, mut on_move) = (std::pin::pin!(moved), WakeFilter::new());
    let renewal = connection.renewal.clone().map(LoginRenewal::run);
    let session = Session::new(task, connection, began, first).run();
    tokio::select! {
        biased;
        ended = along_with(session, renewal) => ended,
        fault = on_move.next(|it| moved.poll_unpin(it)) => Err(fault),
    }
}

/// Connects after a back-off, or at once after a signal. After a failure, it answers requests meanwhile. `None` once
/// the node was dropped. `dns` describes the last attempt, and then this one.
async fn connect(
    task: &mut NodeTask,
    back_off: Duration,
    mut last_fault: Option<Fault>,
    dns: &mut Dns,
    signals: &mut Signals,
) -> Option<Result<Opened, Fault>> {
    let (tls_back_off, is_urgent) = (task.back_off.time(), Notify::new());
    let (delay, time) = (DnsDelay::default(), task.connector.timeout());
    let questions = last_fault.is_none().then(|| first::questions(&task.keys, task.context.sign()));
    let connecting = async {
        let questions = questions.as_ref().map(|it| (it, &*task.context.environment.clock));
        let attempt = async {
            tokio::time::sleep(back_off).await;
            if !tls_back_off.is_zero() {
                _ = tokio::time::timeout(tls_back_off, is_urgent.notified()).await;
            }
            task.connector.connect_asking(questions).await
        };
        let connected = tokio::select! {
            biased;
            connected = attempt => connected,
            // The attempt may hang at the earlier server. Further signals must not keep the next one from ending.
            () = signals.next() => task.connector.connect_asking(None).await,
        };
        connected.map(|(connection, first)| (connection.with_keys(&task.keys), first))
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
                    let (node, fault) = (&task.id, &*last_fault.insert(slow_dns()));
                    task.context.environment.event(&Event::NodeDown { node, fault });
                    fail(&task.status, &mut task.waiting, fault);
                }
            }
            // The next session subscribes to all locks.
            Some(_) = task.changed.recv() => {}
            request = task.requests.recv(), if last_fault.is_some() => {
                let (request, fault) = (request?, last_fault.clone()?);
                task.back_off.note_refused(&request.op, request.sender.is_awaited());
                if task.back_off.time().is_zero() {
                    is_urgent.notify_one();
                }
                request.sender.fail(Fault { maybe_done: false, ..fault });
            }
        }
    }
}

/// Records that the node has no connection, and answers the requests that wait for one.
fn fail(status: &StatusWriter, waiting: &mut Vec<QueuedOp>, fault: &Fault) {
    status.change(|status| {
        status.connection = Some(Err(fault.clone()));
        status.admission = Some(Admission::Unreachable(fault.clone()));
    });
    for request in waiting.drain(..) {
        request.sender.fail(fault.clone());
    }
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
