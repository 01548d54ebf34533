//! Events for the application's metrics, logs and traces.
//!
//! The library logs nothing by itself. Observers are called on the hot path and must not block.

pub(crate) mod health;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;

use crate::names::NodeId;
use crate::protocol::locks::inspect::Acquisition;
use crate::protocol::members::marker::Cause;
use crate::protocol::quorum::HoldOutcome;
use crate::protocol::validity::LossReason;
use crate::protocol::vote::{Fault, Vote};
use crate::runtime::Scope;
use crate::runtime::application::Application;
use crate::runtime::thread::is_own_thread;

/// An event of a client or of one of its nodes.
#[derive(Debug)]
#[non_exhaustive]
pub enum Event<'a> {
    /// A client was created and starts to connect to these nodes. This is its first event.
    Opened {
        /// The nodes.
        nodes: &'a [&'a NodeId],
        /// The size of a quorum.
        quorum: usize,
    },
    /// The nodes of [`Opened`](Self::Opened) form several groups, in their order. A lock needs a quorum of one group.
    /// This is the second event of a client of a Redis Cluster.
    #[non_exhaustive]
    Grouped {
        /// The number of nodes in each group.
        size: usize,
    },
    /// One round of requests to all nodes ended. An attempt to acquire a lock has one to five rounds.
    Attempted {
        /// How it ended.
        outcome: AttemptOutcome,
        /// How long it took.
        took: Duration,
    },
    /// An acquire starts to wait for the lock. At most one event for each acquire.
    Waiting,
    /// An acquire with [`fifo`](crate::AcquireOptions::fifo) has its place in the queue on a quorum of
    /// nodes: later acquires are behind it. At most one event for each acquire, and none if it gets
    /// the lock at once.
    Queued {
        /// The time since the acquire started.
        took: Duration,
    },
    /// An acquire ended.
    Acquired {
        /// How it ended.
        outcome: AcquireOutcome,
        /// The number of its attempts.
        attempts: u32,
        /// Whether there was an [`Event::Waiting`] for it.
        waited: bool,
        /// Its duration, including the time of waiting.
        took: Duration,
    },
    /// A release ended, or a guard was dropped and releases its lock in the background.
    Released {
        /// How it ended; `None` for a guard that was dropped.
        outcome: Option<HoldOutcome>,
        /// How long the lock was held; without a guard, by the clocks of the nodes. `None` if no lock
        /// was released.
        held: Option<Duration>,
        /// How long it took.
        took: Duration,
    },
    /// An extension ended.
    Extended {
        /// How it ended.
        outcome: HoldOutcome,
        /// How long it took.
        took: Duration,
    },
    /// A guard or a [lease](crate::Redlock::lease) has lost its lock. [`Event::LockLost`] follows with the name.
    Lost {
        /// The reason.
        reason: LossReason,
        /// How long the guard held the lock.
        held: Duration,
    },
    /// This client is about to [revoke](crate::Redlock::revoke) an acquisition.
    #[non_exhaustive]
    Revoking {
        /// The acquisition.
        acquisition: Acquisition,
        /// How long it has held the lock.
        held: Duration,
    },
    /// This client is about to [release a lock by force](crate::Redlock::force_release).
    #[non_exhaustive]
    ForceReleasing {
        /// The earliest acquisition that it ends. `None` for placeholders, and for the key of another Redlock client.
        acquisition: Option<Acquisition>,
    },
    /// A node responded to a clean-up command, or the command was given up. These are undos, repeated
    /// releases, and removals from the queue.
    CleanedUp {
        /// The node.
        node: &'a NodeId,
        /// The name of the command.
        operation: &'static str,
        /// The response; a fault if the command was given up.
        vote: &'a Vote,
    },
    /// A node became usable.
    NodeUp {
        /// The node.
        node: &'a NodeId,
        /// The server's version.
        version: &'a str,
        /// Problems of its configuration.
        warnings: &'a [String],
    },
    /// A lock was released within its minimum hold, but the nodes had lost it with their data.
    MinHoldLost,
    /// This client has initialised an empty server, since its URL has `init`.
    #[non_exhaustive]
    Initialised {
        /// The node.
        node: &'a NodeId,
        /// What that means for locks, for the log.
        notice: &'a str,
    },
    /// A node became unusable, or another attempt to connect to it failed.
    NodeDown {
        /// The node.
        node: &'a NodeId,
        /// The reason.
        fault: &'a Fault,
    },
    /// A node may have lost locks, or released them early. It waits before it votes again.
    NodeGuarded {
        /// The node.
        node: &'a NodeId,
        /// The remaining time, if it is known.
        remaining: Option<Duration>,
        /// The reason, if it is known.
        cause: Option<Cause>,
    },
    /// This client rebuilds a node that has lost data. One event at the beginning, and about two each second.
    #[non_exhaustive]
    Rebuilding {
        /// The node.
        node: &'a NodeId,
        /// The number of locks that were copied so far.
        copied: u64,
    },
    /// This client has rebuilt a node, which votes again.
    #[non_exhaustive]
    Rebuilt {
        /// The node.
        node: &'a NodeId,
        /// The number of locks that were copied.
        locks: u64,
        /// How long it took.
        took: Duration,
    },
    /// A rebuild by this client has failed. It is tried again for as long as the node waits.
    #[non_exhaustive]
    RebuildFailed {
        /// The node.
        node: &'a NodeId,
        /// The reason.
        fault: &'a Fault,
    },
    /// A node responded to a command, or failed to. One event for each command.
    Answered {
        /// The node.
        node: &'a NodeId,
        /// The name of the command.
        operation: &'static str,
        /// The response.
        vote: &'a Vote,
        /// The response time, including the time until the command was sent.
        took: Duration,
    },
    /// The clocks of the nodes were compared, which happens every few seconds.
    ClocksSeen {
        /// How far each node's clock is ahead of the median, in microseconds; `None` if the node did
        /// not respond.
        offsets: &'a [(&'a NodeId, Option<i64>)],
        /// Whether too many clocks jumped, so that no lock can be acquired for a while.
        disagree: bool,
    },
    /// An acquire is refused, since the client [is overloaded](crate::Error::is_overloaded).
    Overloaded,
    /// A lock of this client could get a second holder in a failover, since its URL has `pause` or
    /// `replica=unchecked`, and the node has a replica. A client reports each problem once.
    #[non_exhaustive]
    UnsafeSetting {
        /// The node.
        node: &'a NodeId,
        /// The problem and its remedy, for the log.
        notice: &'a str,
    },
    /// The clock of the only node has jumped ahead of this client's, so the client takes no new locks for a while.
    #[non_exhaustive]
    ClockJumped {
        /// The node.
        node: &'a NodeId,
        /// The effect and its remedy, for the log.
        notice: &'a str,
    },
    /// The servers have shown that the old primary of the only node has stopped, so its pause ends sooner than
    /// reported.
    #[non_exhaustive]
    PauseShortened {
        /// The node.
        node: &'a NodeId,
        /// The effect and the evidence, for the log.
        notice: &'a str,
    },
    /// Follows each [`Event::Lost`], and names the lock.
    #[non_exhaustive]
    LockLost {
        /// The name of the lock, or one of the names that were locked together. It may be personal data.
        name: &'a str,
        /// The reason.
        reason: LossReason,
        /// How long the lock was held.
        held: Duration,
        /// Whether a guard's lock could not be renewed, because the only node has failed over.
        is_in_failover: bool,
    },
    /// A renewal of certificates has gone wrong. Either a file can't be used, so that its last good content stays in
    /// use, or the certificate of a server is not accepted any more. A client reports a problem once while it lasts.
    #[non_exhaustive]
    CertificateProblem {
        /// The problem and its remedy, for the log.
        notice: &'a str,
    },
}

impl Event<'_> {
    /// The node that the event concerns, if it concerns a single one.
    pub const fn node(&self) -> Option<&NodeId> {
        match self {
            Self::CleanedUp { node, .. }
            | Self::NodeUp { node, .. }
            | Self::Initialised { node, .. }
            | Self::UnsafeSetting { node, .. }
            | Self::ClockJumped { node, .. }
            | Self::PauseShortened { node, .. }
            | Self::NodeDown { node, .. }
            | Self::NodeGuarded { node, .. }
            | Self::Rebuilding { node, .. }
            | Self::Rebuilt { node, .. }
            | Self::RebuildFailed { node, .. }
            | Self::Answered { node, .. } => Some(node),
            _ => None,
        }
    }
}

/// How one round of an attempt ended. Metrics use the names in `snake_case`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum AttemptOutcome {
    /// The lock was acquired.
    Won,
    /// Another owner holds the lock, or tried to acquire it at the same time.
    Contended,
    /// The lock's key holds another Redis type.
    NotALock,
    /// No quorum of nodes responded and may vote.
    Unavailable,
    /// A quorum granted the lock, but too little of its validity was left.
    Late,
    /// The next round follows at once: the lock's key existed, the token was too low, or the round was undone
    /// before slow nodes granted it.
    AskedAgain,
    /// The caller dropped the future.
    Cancelled,
}

/// How an acquire ended. Metrics use the names in `snake_case`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum AcquireOutcome {
    /// The lock was acquired.
    Acquired,
    /// Others held the lock during all attempts.
    Contended,
    /// The lock's key holds another Redis type.
    NotALock,
    /// No quorum of nodes responded in time.
    Unavailable,
    /// The caller dropped the future.
    Cancelled,
}

/// Receives events. The default ignores them.
pub trait Observer: Send + Sync {
    /// Called with each event, on the task that caused it. That may run on
    /// [the library's thread](crate#runtimes-and-blocking-work), which renews all locks. Must not block. A panic is
    /// caught.
    fn event(&self, event: &Event<'_>) {
        let _ = event;
    }

    /// Called on the caller's task when an acquire, an extension or a release begins. The trace that
    /// is returned follows each command that is sent to a node for this operation, also by other
    /// tasks and later. With `None`, the operation is not traced.
    fn follow(&self) -> Option<Arc<dyn Trace>> {
        None
    }
}

/// Traces one operation.
pub trait Trace: Send + Sync + fmt::Debug {
    /// Called when a command for this operation is passed to a node, possibly on the task of another
    /// caller. With `None`, the command is not traced. For clean-up commands that are repeated, this
    /// is called once.
    fn command(&self, node: &NodeId, operation: &'static str) -> Option<Box<dyn CommandTrace>>;
}

/// Traces one command. It is dropped without a response if its node is dropped.
pub trait CommandTrace: Send {
    /// Called when the command is sent, with the number of commands in the same pipeline. Called again
    /// if it is sent again. Nodes in memory don't call this.
    fn sent(&mut self, together: usize) {
        let _ = together;
    }

    /// Called once, with the response or the failure.
    fn answered(self: Box<Self>, vote: &Vote);
}

// The rest of this file calls the application's observer and its traces.
//
// Invariants:
// - Their panics end nothing. The panic hook reports them.
// - On the library's threads, they have the application's runtime and subscriber.

/// The observer that a client calls in place of this one. `scope` is that of the thread that has called `connect`.
pub(crate) fn contained(
    observer: Arc<dyn Observer>,
    application: Option<Arc<Application>>,
    scope: Scope,
) -> Arc<dyn Observer> {
    Arc::new(Contained { observer, application, scope })
}

struct Contained {
    observer: Arc<dyn Observer>,
    application: Option<Arc<Application>>,
    scope: Scope,
}

impl Contained {
    fn call<T>(&self, call: impl FnOnce() -> T) -> Option<T> {
        if !is_own_thread() {
            return caught(call);
        }
        let runtime = self.application.as_ref().map(|it| it.runtime());
        let _entered = runtime.as_ref().map(Handle::enter);
        self.scope.run_by_default(|| caught(call))
    }
}

impl Observer for Contained {
    fn event(&self, event: &Event<'_>) {
        self.call(|| self.observer.event(event));
    }

    fn follow(&self) -> Option<Arc<dyn Trace>> {
        let follow = || Some(Traced::new(self.observer.follow()?, Scope::current()));
        Some(Arc::new(self.call(follow)??))
    }
}

/// A trace, with the scope in which its operation began. Any thread may use and drop it.
#[derive(derive_more::Debug)]
#[debug("Traced")]
struct Traced<T> {
    /// `None` after its end.
    trace: Option<T>,
    scope: Scope,
}

impl<T> Traced<T> {
    const fn new(trace: T, scope: Scope) -> Self {
        Self { trace: Some(trace), scope }
    }

    fn end(&mut self, end: impl FnOnce(T)) {
        if let Some(trace) = self.trace.take() {
            self.scope.run(|| caught(|| end(trace)));
        }
    }
}

impl Trace for Traced<Arc<dyn Trace>> {
    fn command(&self, node: &NodeId, operation: &'static str) -> Option<Box<dyn CommandTrace>> {
        let command = self.scope.run(|| caught(|| self.trace.as_ref()?.command(node, operation)));
        Some(Box::new(Traced::new(command??, self.scope.clone())))
    }
}

impl CommandTrace for Traced<Box<dyn CommandTrace>> {
    fn sent(&mut self, together: usize) {
        if let Some(trace) = &mut self.trace {
            self.scope.run(|| caught(|| trace.sent(together)));
        }
    }

    fn answered(mut self: Box<Self>, vote: &Vote) {
        self.end(|trace| trace.answered(vote));
    }
}

impl<T> Drop for Traced<T> {
    fn drop(&mut self) {
        self.end(drop);
    }
}

fn caught<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok()
}
