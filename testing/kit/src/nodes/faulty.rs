//! A node with faults in its messages. The faults come from a fixed setting or a function.
//!
//! It wraps another node and only affects the messages, never the state of the node. Delays use the timers of
//! tokio. So with a paused clock they take no real time, and a seed always gives the same history.
//!
//! Invariant: the node executes the commands of one connection in the order in which they were sent, like a
//! server. Commands after a delayed command wait for it.

use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::Dice;
use everlock::clock::Moment;
use everlock::internal::ServerFacts;
use everlock::lease::Subscription;
use everlock::protocol::{Fault, FaultKind};
use everlock::testing::prelude::*;
use everlock::testing::{
    Admission, MarkerCommand, MarkerState, Node, NodeFuture, OnRelease, Op, RecoveryReply,
    RecoveryRequest, Reply, ReplyReceiver, ReplySender,
};
use everlock::{NodeId, Resource};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// The default timeout for a missing reply, as for Redis nodes.
const DEFAULT_SILENCE: Duration = Duration::from_secs(2);
const DETAIL: &str = "injected";
/// A delayed request has no deadline.
const ALWAYS: Moment = Moment::from_origin(Duration::MAX);

/// The fault of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// The request is not sent. The sender gets an error immediately.
    Refused(FaultKind),
    /// The node replies with an error and does not execute the command. The sender does not know whether it
    /// was executed.
    Error(FaultKind),
    /// The node executes the command, but the sender immediately gets an error.
    Cut(FaultKind),
    /// The request is lost. The sender gets a timeout.
    RequestLost,
    /// The node executes the command, but the reply is lost. The sender gets a timeout.
    ReplyLost,
    /// The request arrives after this delay.
    RequestDelayed(Duration),
    /// The node executes the command immediately, but the reply arrives after this delay.
    ReplyDelayed(Duration),
    /// The request is kept and arrives when the setting of the node changes, as for a stopped server. The
    /// sender may get a timeout before that.
    Stopped,
}

/// Returns the fault of each command.
pub type Plan = Box<dyn FnMut(&Op) -> Option<Mishap> + Send>;

/// A kind of fault: its name, and the fault with a given delay.
pub type Kind = (&'static str, fn(Duration) -> Mishap);

/// The faults of random schedules.
pub const KINDS: [Kind; 7] = [
    ("message refused", |_| Mishap::Refused(FaultKind::Refused)),
    ("answered with an error", |_| Mishap::Error(FaultKind::Loading)),
    ("connection cut", |_| Mishap::Cut(FaultKind::Disconnected)),
    ("request lost", |_| Mishap::RequestLost),
    ("reply lost", |_| Mishap::ReplyLost),
    ("request delayed", Mishap::RequestDelayed),
    ("reply delayed", Mishap::ReplyDelayed),
];

/// Draws one of [`KINDS`]. `odds` has the frequency of each, per thousand messages. The other messages have no
/// fault.
pub fn draw(odds: [u64; 7], dice: &Dice) -> Option<Kind> {
    let mut at = dice.below(1_000);
    let mut kinds = KINDS.into_iter().zip(odds);
    let drawn = kinds.find(|(_, share)| {
        let is_drawn = at < *share;
        at = at.saturating_sub(*share);
        is_drawn
    });
    drawn.map(|(kind, _)| kind)
}

/// The connection of one client to a node with faults. Must be used within a tokio runtime.
pub struct FaultyNode {
    inner: Arc<dyn Node>,
    silence: Duration,
    state: Arc<Mutex<State>>,
    connection: Arc<Mutex<Connection>>,
}

#[derive(Default)]
struct State {
    /// The fault of every message. It has priority over the plan.
    always: Option<Mishap>,
    /// Whether published releases are lost.
    drops_notifications: bool,
    plan: Option<Plan>,
    /// The faults of requests that are not commands.
    marks: Option<Box<dyn FnMut() -> Mishap + Send>>,
    /// Connections with commands that wait until the node continues, each with its destination.
    stopped: Vec<(Arc<dyn Node>, SharedConnection)>,
    commands: u64,
}

type SharedConnection = Arc<Mutex<Connection>>;

/// Commands that were sent but not executed yet, oldest first.
#[derive(Default)]
struct Connection {
    waiting: VecDeque<Waiting>,
    /// Whether a task is waiting to execute them.
    runs: bool,
}

struct Waiting {
    command: Op,
    mishap: Option<Mishap>,
    /// When it arrives. `None`: when the node continues.
    at: Option<Instant>,
    sender: SharedSlot,
}

/// The first reply or timeout takes the sender.
type SharedSlot = Arc<Mutex<Option<ReplySender>>>;

fn take(sender: &SharedSlot) -> Option<ReplySender> {
    sender.lock().take()
}

impl FaultyNode {
    /// Wraps a node, without faults.
    pub fn new(inner: Arc<dyn Node>) -> Self {
        Self { inner, silence: DEFAULT_SILENCE, state: Arc::default(), connection: Arc::default() }
    }

    /// Another client's connection to the same node, with the same faults.
    #[must_use]
    pub fn connect(&self) -> Self {
        self.connect_to(Arc::clone(&self.inner))
    }

    /// A connection with the same faults, whose messages arrive at `inner`.
    #[must_use]
    pub fn connect_to(&self, inner: Arc<dyn Node>) -> Self {
        Self {
            inner,
            silence: self.silence,
            state: Arc::clone(&self.state),
            connection: Arc::default(),
        }
    }

    /// Sets the timeout for a missing reply.
    #[must_use]
    pub const fn silence(mut self, silence: Duration) -> Self {
        self.silence = silence;
        self
    }

    /// Applies this fault to every further message.
    pub fn always(&self, mishap: Mishap) {
        self.switch(|state| state.always = Some(mishap));
    }

    /// From now on, published releases of this node are lost.
    pub fn drop_notifications(&self) {
        self.switch(|state| state.drops_notifications = true);
    }

    /// From now on, this function determines the fault of each command.
    pub fn plan(&self, plan: impl FnMut(&Op) -> Option<Mishap> + Send + 'static) {
        self.switch(|state| {
            state.always = None;
            state.plan = Some(Box::new(plan));
        });
    }

    /// From now on, this function determines the fault of each request that is not a [`Op`].
    pub fn plan_marks(&self, plan: impl FnMut() -> Mishap + Send + 'static) {
        self.switch(|state| state.marks = Some(Box::new(plan)));
    }

    /// Refuses the next command.
    pub fn refuse_once(&self) {
        let mut refused = Some(Mishap::Refused(FaultKind::Refused));
        self.plan(move |_| refused.take());
    }

    /// Ends all faults. Commands that were kept arrive now, in order.
    pub fn heal(&self) {
        self.switch(|state| {
            state.always = None;
            state.plan = None;
            state.marks = None;
        });
    }

    /// The number of submitted commands.
    pub fn commands(&self) -> u64 {
        self.lock().commands
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn switch(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        if state.always == Some(Mishap::Stopped) {
            return;
        }
        let stopped = std::mem::take(&mut state.stopped);
        drop(state);
        for (inner, connection) in stopped {
            for waiting in &mut lock(&connection).waiting {
                waiting.at.get_or_insert_with(Instant::now);
            }
            run(&inner, self.silence, &connection);
        }
    }

    fn draw(&self, command: &Op) -> Option<Mishap> {
        let mut state = self.lock();
        state.commands += 1;
        let always = state.always;
        always.or_else(|| state.plan.as_mut()?(command))
    }

    /// Applies faults to a request that is not a [`Op`]. Only the faults of [`FaultyNode::always`] and
    /// [`FaultyNode::plan_marks`] apply.
    async fn meddle<T>(&self, question: NodeFuture<'_, T>) -> Result<T, Fault> {
        let mishap = {
            let mut state = self.lock();
            state.always.or_else(|| Some(state.marks.as_mut()?()))
        };
        match mishap {
            None => question.await,
            Some(Mishap::Refused(kind)) => Err(Fault::unsent(kind, DETAIL)),
            Some(Mishap::Error(kind)) => Err(Fault::maybe_executed(kind, DETAIL)),
            Some(Mishap::Cut(kind)) => {
                question.await?;
                Err(Fault::maybe_executed(kind, DETAIL))
            }
            Some(Mishap::RequestDelayed(late)) => {
                tokio::time::sleep(late).await;
                question.await
            }
            Some(Mishap::ReplyDelayed(late)) => {
                let answer = question.await;
                tokio::time::sleep(late).await;
                answer
            }
            Some(Mishap::ReplyLost) => {
                question.await?;
                tokio::time::sleep(self.silence).await;
                Err(Fault::maybe_executed(FaultKind::Timeout, DETAIL))
            }
            Some(Mishap::RequestLost | Mishap::Stopped) => {
                tokio::time::sleep(self.silence).await;
                Err(Fault::maybe_executed(FaultKind::Timeout, DETAIL))
            }
        }
    }

    /// Why the node is unreachable, if [`FaultyNode::always`] has set such a fault.
    fn away(&self) -> Option<Admission> {
        match self.lock().always? {
            Mishap::RequestDelayed(_) | Mishap::ReplyDelayed(_) => None,
            Mishap::Refused(kind) | Mishap::Error(kind) | Mishap::Cut(kind) => {
                Some(Admission::Unreachable(Fault::unsent(kind, DETAIL)))
            }
            Mishap::RequestLost | Mishap::ReplyLost | Mishap::Stopped => {
                Some(Admission::Unreachable(Fault::maybe_executed(FaultKind::Timeout, DETAIL)))
            }
        }
    }
}

fn lock(connection: &Mutex<Connection>) -> MutexGuard<'_, Connection> {
    connection.lock()
}

/// Executes the waiting commands when they arrive.
fn run(node: &Arc<dyn Node>, silence: Duration, connection: &Arc<Mutex<Connection>>) {
    loop {
        let mut state = lock(connection);
        if state.runs {
            return;
        }
        let Some(at) = state.waiting.front().and_then(|first| first.at) else {
            return;
        };
        if at > Instant::now() {
            state.runs = true;
            drop(state);
            let (node, connection) = (Arc::clone(node), Arc::clone(connection));
            tokio::spawn(async move {
                tokio::time::sleep_until(at).await;
                lock(&connection).runs = false;
                run(&node, silence, &connection);
            });
            return;
        }
        let first = state.waiting.pop_front();
        drop(state);
        if let Some(first) = first {
            execute(node, silence, first);
        }
    }
}

fn execute(node: &Arc<dyn Node>, silence: Duration, sent: Waiting) {
    let Waiting { command, mishap, sender, .. } = sent;
    match mishap {
        Some(Mishap::Refused(_) | Mishap::Error(_) | Mishap::RequestLost) => {}
        Some(Mishap::Cut(kind)) => {
            let cut = intercept(move |_| {
                if let Some(sender) = take(&sender) {
                    sender.fail(Fault::maybe_executed(kind, DETAIL));
                }
            });
            node.submit(command, ALWAYS, cut);
        }
        Some(Mishap::ReplyLost) => {
            node.submit(command, ALWAYS, ReplyReceiver::new().sender(0));
            fail_later(sender, silence);
        }
        Some(Mishap::ReplyDelayed(late)) => {
            let runtime = tokio::runtime::Handle::current();
            let delayed = ReplySender::relay(move |reply, pass_on| {
                runtime.spawn(async move {
                    tokio::time::sleep(late).await;
                    if let Some(sender) = take(&sender) {
                        pass_on(sender, reply);
                    }
                });
            });
            node.submit(command, ALWAYS, delayed);
        }
        None | Some(Mishap::RequestDelayed(_) | Mishap::Stopped) => {
            let sender = take(&sender).unwrap_or_else(|| ReplyReceiver::new().sender(0));
            node.submit(command, ALWAYS, sender);
        }
    }
}

/// Fails with a timeout after this time.
fn fail_later(sender: SharedSlot, silence: Duration) {
    tokio::spawn(async move {
        tokio::time::sleep(silence).await;
        if let Some(sender) = take(&sender) {
            sender.fail(Fault::maybe_executed(FaultKind::Timeout, DETAIL));
        }
    });
}

/// A sender that passes the reply to `then`.
pub fn intercept(then: impl FnOnce(Reply) + Send + 'static) -> ReplySender {
    let then = Mutex::new(Some(then));
    let reader = ReplyReceiver::with_late(move |_, reply| {
        let then = then.lock().take();
        if let Some(then) = then {
            then(reply);
        }
    });
    // The receiver is dropped here, so every reply is a late one.
    reader.sender(0)
}

impl Node for FaultyNode {
    fn id(&self) -> &NodeId {
        self.inner.id()
    }

    fn submit(&self, command: Op, not_after: Moment, sender: ReplySender) {
        let mishap = self.draw(&command);
        let mut connection = lock(&self.connection);
        if mishap.is_none() && connection.waiting.is_empty() {
            drop(connection);
            self.inner.submit(command, not_after, sender);
            return;
        }
        let sender = Arc::new(Mutex::new(Some(sender)));
        let fail = |fault| {
            if let Some(sender) = take(&sender) {
                sender.fail(fault);
            }
        };
        let at = match mishap {
            Some(Mishap::Refused(kind)) => {
                drop(connection);
                fail(Fault::unsent(kind, DETAIL));
                return;
            }
            Some(Mishap::Error(kind)) => {
                drop(connection);
                fail(Fault::maybe_executed(kind, DETAIL));
                return;
            }
            Some(Mishap::RequestLost) => {
                fail_later(sender, self.silence);
                return;
            }
            Some(Mishap::RequestDelayed(late)) => Some(Instant::now() + late),
            Some(Mishap::Stopped) => {
                fail_later(Arc::clone(&sender), self.silence);
                None
            }
            _ => Some(Instant::now()),
        };
        let is_first = connection.waiting.is_empty();
        connection.waiting.push_back(Waiting { command, mishap, at, sender });
        drop(connection);
        if at.is_none() {
            self.lock().stopped.push((Arc::clone(&self.inner), Arc::clone(&self.connection)));
        }
        // Other commands are executed later by their task. Executing them in this call could call the
        // caller's release handler.
        if is_first {
            run(&self.inner, self.silence, &self.connection);
        }
    }

    fn subscribe(&self, resource: &Resource, on_release: OnRelease) -> Subscription {
        let state = Arc::clone(&self.state);
        // Published releases are lost while every message has a fault.
        let through = move |release| {
            let state = state.lock();
            let lost = state.drops_notifications || state.always.is_some();
            drop(state);
            if !lost {
                on_release(release);
            }
        };
        self.inner.subscribe(resource, Arc::new(through))
    }

    fn mark(&self, command: MarkerCommand) -> NodeFuture<'_, MarkerState> {
        Box::pin(self.meddle(self.inner.mark(command)))
    }

    fn recover(&self, request: RecoveryRequest) -> NodeFuture<'_, RecoveryReply> {
        Box::pin(self.meddle(self.inner.recover(request)))
    }

    fn facts(&self) -> NodeFuture<'_, ServerFacts> {
        Box::pin(self.meddle(self.inner.facts()))
    }

    fn admission(&self) -> Option<Admission> {
        self.away().or_else(|| self.inner.admission())
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Admission> + Send + '_>> {
        match self.away() {
            Some(away) => Box::pin(std::future::ready(away)),
            None => self.inner.check(),
        }
    }
}

impl fmt::Debug for FaultyNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyNode")
            .field("inner", &self.inner)
            .field("always", &self.lock().always)
            .finish_non_exhaustive()
    }
}
