//! Old names of the node module, and of the nodes' faults.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::node::memory::MemoryNode;
use crate::node::{ReplyReceiver, ReplySender, Subscription};
use crate::protocol::NodeState;
use crate::{Fault, FaultKind, OwnerId, Reply, Resource};

/// The old name of [`ReplySender`].
#[deprecated(note = "use `ReplySender`")]
#[doc(hidden)]
pub type ReplySlot = ReplySender;

/// The old name of [`ReplyReceiver`].
#[deprecated(note = "use `ReplyReceiver`")]
#[doc(hidden)]
pub type BallotReader = ReplyReceiver;

/// The old name of [`Subscription`].
#[deprecated(note = "use `Subscription`")]
#[doc(hidden)]
pub type Listening = Subscription;

/// The old constructors of [`ReplyReceiver`].
#[deprecated(note = "use `ReplyReceiver`")]
#[derive(Debug)]
pub struct Ballot(());

impl Ballot {
    /// The old name of [`ReplyReceiver::new`].
    pub fn open() -> ReplyReceiver {
        ReplyReceiver::new()
    }

    /// The old name of [`ReplyReceiver::with_late`].
    pub fn with_late(late: impl Fn(usize, Reply) + Send + Sync + 'static) -> ReplyReceiver {
        ReplyReceiver::with_late(late)
    }
}

impl ReplyReceiver {
    #[deprecated(note = "use `sender`")]
    #[doc(hidden)]
    pub fn slot(&self, node: usize) -> ReplySender {
        self.sender(node)
    }
}

impl Subscription {
    #[deprecated(note = "use `none`")]
    #[doc(hidden)]
    pub const fn deaf() -> Self {
        Self::none()
    }

    #[deprecated(note = "use `new`")]
    #[doc(hidden)]
    pub fn until(end: impl FnOnce() + Send + 'static) -> Self {
        // The mutex makes the function `Sync`.
        let end = Mutex::new(end);
        Self::new(move || end.into_inner()())
    }
}

impl MemoryNode {
    #[deprecated(note = "use `read` with `NodeState::holder`")]
    #[doc(hidden)]
    pub fn holder(&self, resource: &Resource) -> Option<OwnerId> {
        self.read(|state, now| state.holder(resource, now).cloned())
    }

    #[deprecated(note = "use `read` with `NodeState::locks`")]
    #[doc(hidden)]
    pub fn locks(&self) -> usize {
        self.read(NodeState::locks)
    }

    #[deprecated(note = "use `read`, and clone the state")]
    #[doc(hidden)]
    pub fn snapshot(&self) -> NodeState {
        self.read(|state, _| state.clone())
    }

    #[deprecated(note = "use `restart`")]
    #[doc(hidden)]
    pub fn restart_from(&self, snapshot: NodeState) {
        self.restart(Some(snapshot));
    }
}

impl Fault {
    #[deprecated(note = "use `maybe_executed`")]
    #[doc(hidden)]
    pub fn unknown(kind: FaultKind, detail: impl Into<Arc<str>>) -> Self {
        Self::maybe_executed(kind, detail)
    }
}

#[allow(non_upper_case_globals, reason = "the constants replace variants, also in patterns")]
impl FaultKind {
    #[deprecated(note = "use `WritesDisabled`")]
    #[doc(hidden)]
    pub const Misconf: Self = Self::WritesDisabled;

    #[deprecated(note = "use `Unsuitable` and `UnknownCluster`")]
    #[doc(hidden)]
    pub const Misconfigured: Self = Self::Unsuitable;

    /// The name of the kind in earlier releases.
    #[deprecated(note = "use `<&str>::from`")]
    #[doc(hidden)]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Unreachable | Self::Unconfirmed => "unreachable",
            Self::Timeout => "timeout",
            Self::Disconnected => "disconnected",
            Self::Loading => "loading",
            Self::ReadOnly => "read-only",
            Self::WritesDisabled => "misconf",
            Self::OutOfMemory => "out of memory",
            Self::NotAuthenticated => "not authenticated",
            Self::NoPermission => "no permission",
            Self::Backlog => "backlog",
            Self::Unsuitable | Self::UnknownCluster => "misconfigured",
            Self::Unexpected => "unexpected answer",
            Self::Redirected => "slot not served",
            Self::FailedOver => "failed over",
        }
    }
}
