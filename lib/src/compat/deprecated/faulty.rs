//! A node whose messages are lost, late or refused, for the tests of applications.
//!
//! Invariant: the inner node gets the commands in the order in which they were sent, like a server. The
//! protocol relies on that, so commands after a delayed command wait for it.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::clock::Moment;
use crate::entropy::{Entropy, SeededEntropy, roll};
use crate::node::{
    Admission, Node, NodeFuture, OnRelease, ReplyReceiver, ReplySender, Subscription,
};
use crate::protocol::{Command, MarkerCommand, MarkerState, ServerFacts};
use crate::{Fault, FaultKind, NodeId, Resource};

/// After this time, a message without a reply fails.
pub const DEFAULT_SILENCE: Duration = Duration::from_secs(2);
const DETAIL: &str = "injected";
/// A delayed request is sent however late it is.
const ALWAYS: Moment = Moment::from_origin(Duration::MAX);

/// The fault of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// It fails before it is sent.
    Refused(FaultKind),
    /// The node responds with an error, and does nothing.
    Error(FaultKind),
    /// The node executes it, and the sender gets an error at once.
    Cut(FaultKind),
    /// It never arrives.
    RequestLost,
    /// The node executes it, and the reply never arrives.
    ReplyLost,
    /// It arrives this much later.
    RequestDelayed(Duration),
    /// The node executes it, and the reply arrives this much later.
    ReplyDelayed(Duration),
    /// It arrives when the node is healed or gets other faults, as at a server that was stopped.
    Stopped,
}

/// Chooses the fault of each command.
pub type Plan = Box<dyn FnMut(&Command) -> Option<Mishap> + Send>;

/// The number of each fault in a thousand messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Odds {
    /// [`Mishap::Refused`].
    pub refused: u16,
    /// [`Mishap::Error`].
    pub error: u16,
    /// [`Mishap::Cut`].
    pub cut: u16,
    /// [`Mishap::RequestLost`].
    pub request_lost: u16,
    /// [`Mishap::ReplyLost`].
    pub reply_lost: u16,
    /// [`Mishap::RequestDelayed`].
    pub request_delayed: u16,
    /// [`Mishap::ReplyDelayed`].
    pub reply_delayed: u16,
    /// The longest delay.
    pub longest_delay: Duration,
}

impl Odds {
    fn draw(&self, entropy: &dyn Entropy) -> Option<Mishap> {
        let (drawn, delay) = (entropy.bits() % 1_000, self.longest_delay.mul_f64(roll(entropy)));
        let mut total = 0;
        let all = [
            (self.refused, Mishap::Refused(FaultKind::Refused)),
            (self.error, Mishap::Error(FaultKind::Loading)),
            (self.cut, Mishap::Cut(FaultKind::Disconnected)),
            (self.request_lost, Mishap::RequestLost),
            (self.reply_lost, Mishap::ReplyLost),
            (self.request_delayed, Mishap::RequestDelayed(delay)),
            (self.reply_delayed, Mishap::ReplyDelayed(delay)),
        ];
        all.into_iter().find_map(|(share, mishap)| {
            total += u64::from(share);
            (drawn < total).then_some(mishap)
        })
    }
}

/// A node with faults. It must be used within a tokio runtime.
#[derive(derive_more::Debug)]
#[debug("FaultyNode({inner:?})")]
pub struct FaultyNode {
    inner: Arc<dyn Node>,
    silence: Duration,
    state: Arc<Mutex<State>>,
    /// Notified when stopped messages continue.
    resumed: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    always: Option<Mishap>,
    is_hushed: bool,
    plan: Option<Plan>,
    /// Ends when the last delayed command has reached the inner node.
    delayed: Option<oneshot::Receiver<()>>,
    commands: u64,
    mishaps: u64,
}

impl FaultyNode {
    /// This node, without faults so far.
    pub fn new(inner: Arc<dyn Node>) -> Self {
        let resumed = watch::Sender::new(());
        Self { inner, silence: DEFAULT_SILENCE, state: Arc::default(), resumed }
    }

    /// The time after which a message without a reply fails.
    #[must_use]
    pub const fn silence(mut self, silence: Duration) -> Self {
        self.silence = silence;
        self
    }

    /// From now on, every message has this fault.
    pub fn always(&self, mishap: Mishap) {
        self.change(|state| state.always = Some(mishap));
    }

    /// From now on, published releases are lost.
    pub fn hush(&self) {
        self.change(|state| state.is_hushed = true);
    }

    /// From now on, this function chooses the fault of each command.
    pub fn plan(&self, plan: impl FnMut(&Command) -> Option<Mishap> + Send + 'static) {
        let plan: Plan = Box::new(plan);
        self.change(|state| (state.always, state.plan) = (None, Some(plan)));
    }

    /// The next commands have these faults, and later ones none.
    pub fn script(&self, mishaps: impl IntoIterator<Item = Option<Mishap>>) {
        let mut mishaps: VecDeque<_> = mishaps.into_iter().collect();
        self.plan(move |_| mishaps.pop_front().flatten());
    }

    /// From now on, commands have random faults, which the seed determines.
    pub fn seeded(&self, seed: u64, odds: Odds) {
        let entropy = SeededEntropy::new(seed);
        self.plan(move |_| odds.draw(&entropy));
    }

    /// Ends all faults. Stopped messages arrive, in order.
    pub fn heal(&self) {
        self.change(|state| (state.always, state.plan) = (None, None));
    }

    /// The number of commands so far.
    pub fn commands(&self) -> u64 {
        self.state.lock().commands
    }

    /// The number of commands with a fault.
    pub fn mishaps(&self) -> u64 {
        self.state.lock().mishaps
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        if state.always != Some(Mishap::Stopped) {
            self.resumed.send_replace(());
        }
    }

    fn draw(&self, command: &Command) -> Option<Mishap> {
        let mut state = self.state.lock();
        let mishap = state.always.or_else(|| state.plan.as_mut()?(command));
        state.commands += 1;
        state.mishaps += u64::from(mishap.is_some());
        mishap
    }

    /// Passes a command to the inner node, after its own delay and after all earlier commands.
    fn send(&self, mishap: Option<Mishap>, command: Command, limit: Moment, sender: ReplySender) {
        let mut state = self.state.lock();
        let is_waiting = |earlier: &mut oneshot::Receiver<()>| {
            earlier.try_recv() == Err(oneshot::error::TryRecvError::Empty)
        };
        let earlier = state.delayed.take().and_then(|mut it| is_waiting(&mut it).then_some(it));
        if earlier.is_none() && !matches!(mishap, Some(Mishap::RequestDelayed(_) | Mishap::Stopped))
        {
            drop(state);
            return self.inner.submit(command, limit, sender);
        }
        let (sent, delayed) = oneshot::channel();
        state.delayed = Some(delayed);
        let (inner, mut resumed) = (Arc::clone(&self.inner), self.resumed.subscribe());
        drop(state);
        tokio::spawn(async move {
            match mishap {
                Some(Mishap::RequestDelayed(delay)) => sleep(delay).await,
                Some(Mishap::Stopped) => drop(resumed.changed().await),
                _ => {}
            }
            if let Some(earlier) = earlier {
                let _ = earlier.await;
            }
            inner.submit(command, ALWAYS, sender);
            drop(sent);
        });
    }

    /// Only a fault of all messages affects requests that are not commands.
    async fn ask<T>(&self, request: NodeFuture<'_, T>) -> Result<T, Fault> {
        let always = self.state.lock().always;
        let Some(mishap) = always else { return request.await };
        let Some(fault) = mishap.fault() else {
            if let Mishap::RequestDelayed(delay) | Mishap::ReplyDelayed(delay) = mishap {
                sleep(delay).await;
            }
            return request.await;
        };
        if let Mishap::Cut(_) | Mishap::ReplyLost = mishap {
            request.await?;
        }
        if let Mishap::RequestLost | Mishap::ReplyLost | Mishap::Stopped = mishap {
            sleep(self.silence).await;
        }
        Err(fault)
    }

    fn unreachable(&self) -> Option<Admission> {
        self.state.lock().always?.fault().map(Admission::Unreachable)
    }
}

impl Mishap {
    /// The error that the sender gets, unless the message is only delayed.
    fn fault(self) -> Option<Fault> {
        match self {
            Self::Refused(kind) => Some(Fault::unsent(kind, DETAIL)),
            Self::Error(kind) | Self::Cut(kind) => Some(Fault::maybe_executed(kind, DETAIL)),
            Self::RequestLost | Self::ReplyLost | Self::Stopped => Some(timed_out()),
            Self::RequestDelayed(_) | Self::ReplyDelayed(_) => None,
        }
    }
}

fn timed_out() -> Fault {
    Fault::maybe_executed(FaultKind::Timeout, DETAIL)
}

impl Node for FaultyNode {
    fn id(&self) -> &NodeId {
        self.inner.id()
    }

    fn submit(&self, command: Command, not_after: Moment, sender: ReplySender) {
        let mishap = match self.draw(&command) {
            mishap @ (None | Some(Mishap::RequestDelayed(_))) => {
                return self.send(mishap, command, not_after, sender);
            }
            Some(mishap) => mishap,
        };
        let (mut receiver, silence) = (ReplyReceiver::new(), self.silence);
        if !matches!(mishap, Mishap::Refused(_) | Mishap::Error(_) | Mishap::RequestLost) {
            self.send(Some(mishap), command, not_after, receiver.sender(0));
        }
        if let (Mishap::Refused(_) | Mishap::Error(_) | Mishap::Cut(_), Some(fault)) =
            (mishap, mishap.fault())
        {
            return sender.fail(fault);
        }
        tokio::spawn(async move {
            let reply = match mishap {
                Mishap::ReplyDelayed(delay) => Some(tokio::join!(receiver.next(), sleep(delay)).0),
                Mishap::Stopped => timeout(silence, receiver.next()).await.ok(),
                _ => {
                    sleep(silence).await;
                    None
                }
            };
            match reply {
                Some((_, reply)) => sender.reply(reply),
                None => sender.fail(timed_out()),
            }
        });
    }

    fn subscribe(&self, resource: &Resource, on_release: OnRelease) -> Subscription {
        let state = Arc::clone(&self.state);
        let unless_lost = move |release| {
            let state = state.lock();
            let is_lost = state.is_hushed || state.always.is_some();
            drop(state);
            if !is_lost {
                on_release(release);
            }
        };
        self.inner.subscribe(resource, Arc::new(unless_lost))
    }

    fn mark(&self, command: MarkerCommand) -> NodeFuture<'_, MarkerState> {
        Box::pin(self.ask(self.inner.mark(command)))
    }

    fn facts(&self) -> NodeFuture<'_, ServerFacts> {
        Box::pin(self.ask(self.inner.facts()))
    }

    fn admission(&self) -> Option<Admission> {
        self.unreachable().or_else(|| self.inner.admission())
    }

    fn check(&self) -> Pin<Box<dyn Future<Output = Admission> + Send + '_>> {
        match self.unreachable() {
            Some(admission) => Box::pin(std::future::ready(admission)),
            None => self.inner.check(),
        }
    }
}
