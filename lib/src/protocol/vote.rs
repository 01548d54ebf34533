//! The nodes' votes and faults, the texts that explain them to users, and the size of a quorum.
//!
//! A node gives a [`Vote`], in which a [`Blocker`] may say what is in the way, or it fails with a [`Fault`]. A
//! [`Reply`] is the answer of one node, and a [`Report`] has the votes of all. The texts for failed look-ups come last.
//!
//! Invariant: a node that fails is *unknown*. Its vote counts neither for a free lock nor for a held one.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::clocks::{NodeClock, Span};
use super::token::FencingToken;
use crate::names::NodeId;
use crate::time::Moment;

/// The size of a quorum: any two of them share a node.
pub const fn majority(nodes: usize) -> usize {
    nodes / 2 + 1
}

/// A node's answer to a command, or the reason why there is none.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Vote {
    /// The round holds the lock on this node, and its token is higher than all before it.
    #[display("granted")]
    Granted,
    /// The round holds the lock on this node, but its token is too low or too high.
    #[display("the token is too low{}", floor.map_or_else(String::new, |floor| format!(": it must be above {floor}")))]
    Unfenced {
        /// The next token must be above this one, if it is known.
        floor: Option<FencingToken>,
    },
    /// The lock's key exists. Plain commands don't return more.
    #[display("the key exists")]
    Exists,
    /// Another owner holds the lock.
    #[display("held{}", more(*remaining))]
    Held {
        /// The rest of its lease; `None` if its key never expires.
        remaining: Option<Duration>,
        /// When it was first taken, by the token clock; `None` if another client wrote the key.
        since: Option<u64>,
    },
    /// The value of the lock's key is not a lock: it has another Redis type.
    #[display("the key's value is not a lock")]
    NotALock,
    /// The node does not vote, since it may have lost locks or let them expire early.
    #[display("does not vote{}", more(*remaining))]
    Guarded {
        /// For how long; `None` if the node belongs to no cluster yet, or was not guarded yet.
        remaining: Option<Duration>,
        /// Whether the round holds the lock there nevertheless.
        taken: bool,
    },
    /// The lease was extended.
    #[display("extended: {} ms remain", remaining.as_millis())]
    Extended {
        /// The rest of the lease.
        remaining: Duration,
        /// When the lock was first taken, by the token clock; `None` if another client wrote the key.
        since: Option<u64>,
    },
    /// The owner has the lock, but the time that it wants to add would exceed the maximum lease.
    #[display("not extended beyond the maximum lease: {} ms remain", remaining.as_millis())]
    TooLong {
        /// The rest of the lease.
        remaining: Duration,
    },
    /// The owner's lock was released.
    #[display("released")]
    Released {
        /// When it was first taken, by the token clock; `None` if another client wrote the key.
        since: Option<u64>,
    },
    /// The owner acquired or extended the lock again after the release was asked for.
    #[display("acquired or extended again since")]
    Newer {
        /// When that was, by the token clock.
        number: u64,
    },
    /// The lock is free.
    #[display("not held")]
    Absent,
    /// The round does not hold the lock any more.
    #[display("undone")]
    Undone {
        /// Whether it held the lock before.
        deleted: bool,
    },
    /// The lock's holder.
    #[display("held")]
    Holder {
        /// The owner id.
        owner: Arc<str>,
        /// The rest of its lease; `None` if its key never expires.
        remaining: Option<Duration>,
        /// When the lock was first taken, by the token clock. This distinguishes two acquisitions by one
        /// owner. `None` if another client wrote the key.
        since: Option<u64>,
    },
    /// The request waits in the queue.
    #[display("waits in the queue: {position} of {length} are before it")]
    Queued {
        /// How many waiters are ahead of it.
        position: u32,
        /// The length of the queue.
        length: u32,
    },
    /// The queue takes no more waiters.
    #[display("the queue is full: {length} wait")]
    QueueFull {
        /// The length of the queue.
        length: u32,
    },
    /// The request does not wait in the queue any more.
    #[display("left the queue")]
    LeftQueue {
        /// Whether it was the first waiter of a free lock, so that the next one was woken.
        wakes: bool,
    },
    /// The length of the queue.
    #[display("{length} wait in the queue")]
    Queue {
        /// The number of waiters.
        length: u32,
    },
    /// The node answers, takes writes and votes.
    #[display("up")]
    Pong,
    /// There was no answer, or an error. [`Fault::maybe_done`] is true if the node may have executed the
    /// command.
    #[display("{_0}")]
    Failed(Fault),
}

impl Vote {
    /// Whether the node has not replied in time.
    pub(crate) fn is_timeout(&self) -> bool {
        matches!(self, Self::Failed(fault) if fault.kind == FaultKind::Timeout)
    }

    /// Whether the connection has broken after the command was sent.
    pub(crate) fn is_cut_short(&self) -> bool {
        matches!(self, Self::Failed(it) if it.kind == FaultKind::Disconnected && it.maybe_done)
    }

    /// Whether the round may hold the lock on the node, now or later.
    pub(crate) const fn may_be_taken(&self) -> bool {
        match self {
            Self::Granted | Self::Unfenced { .. } => true,
            Self::Guarded { taken, .. } => *taken,
            Self::Failed(fault) => fault.maybe_done,
            _ => false,
        }
    }

    /// Whether the node has granted or extended the lock, so that its clock matters.
    pub(crate) const fn is_confirmation(&self) -> bool {
        matches!(self, Self::Granted | Self::Extended { .. })
    }

    /// A refusal for this reason.
    pub(crate) const fn blocked_by(blocker: Blocker, remaining: Duration) -> Self {
        Self::Held { remaining: Some(remaining), since: Some(blocker.acquired_at()) }
    }

    /// Why the node has refused a request. `None` for other votes, and for the key of another Redlock client.
    pub(crate) const fn blocker(&self) -> Option<Blocker> {
        if let Self::Held { since: Some(acquired_at), .. } = self {
            Some(Blocker::of(*acquired_at))
        } else {
            None
        }
    }

    /// What an inspection has found on the node. `None` for other votes, and for the key of another Redlock client.
    pub(crate) const fn found(&self) -> Option<Blocker> {
        if let Self::Holder { since: Some(acquired_at), .. } = self {
            Some(Blocker::of(*acquired_at))
        } else {
            None
        }
    }
}

/// What has a lock, or is in the way of a request, by the `acquired_at` of a value or a vote.
///
/// A few small `acquired_at` numbers stand for something other than a client's lock.
///
/// Nodes store and return these numbers, so they can't change. Only this type knows them. The scripts get them from
/// here, through `node/redis/scripts.rs`.
///
/// Invariant: no round has such a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocker {
    /// A rebuild has found several owners, and any of them may be the holder.
    Placeholder,
    /// Readers or permits.
    Shares,
    /// The reservation of an earlier waiter.
    EarlierWaiter,
    /// A holder whose permit is beyond the request's total.
    HigherPermit,
    /// The request's own owner is revoked.
    Revocation,
    /// An owner that took the lock with this sequence number. For entries, it is a digest of all of them.
    Holder(u64),
}

impl Blocker {
    pub(crate) const fn of(acquired_at: u64) -> Self {
        match acquired_at {
            0 => Self::Placeholder,
            1 => Self::Shares,
            11 => Self::EarlierWaiter,
            12 => Self::HigherPermit,
            1_000_000_000 => Self::Revocation,
            acquired_at => Self::Holder(acquired_at),
        }
    }

    /// Entries with this hash, which changes when the holders do.
    pub(crate) const fn digest(hash: u64) -> Self {
        Self::Holder(Self::HigherPermit.acquired_at() + 1 + (hash >> 24))
    }

    pub(crate) const fn acquired_at(self) -> u64 {
        match self {
            Self::Placeholder => 0,
            Self::Shares => 1,
            Self::EarlierWaiter => 11,
            Self::HigherPermit => 12,
            Self::Revocation => 1_000_000_000,
            Self::Holder(acquired_at) => acquired_at,
        }
    }
}

/// The kind of a node's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[derive(strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum FaultKind {
    /// The connection was refused: no server listens at the address, or it takes no connection from here.
    Refused,
    /// The node could not be connected to.
    Unreachable,
    /// There was no answer within the node timeout.
    Timeout,
    /// The connection broke.
    Disconnected,
    /// The node is loading its data.
    Loading,
    /// The node takes no writes: it is a replica.
    ReadOnly,
    /// The node takes no writes: it can't persist them.
    WritesDisabled,
    /// The node has no memory left for writes.
    OutOfMemory,
    /// The node refuses the credentials.
    NotAuthenticated,
    /// The node's user lacks the permission for a command.
    NoPermission,
    /// Too many commands are waiting for the node.
    Backlog,
    /// The server can't be a node of this cluster, for the reason in the detail.
    Unsuitable,
    /// The node answers, but no quorum of nodes has confirmed its cluster yet.
    UnknownCluster,
    /// The node returned another error, or an unexpected answer.
    Unexpected,
    /// A Redis Cluster does not serve the node's slot there at present: it moves, or the Redis Cluster is down.
    Redirected,
    /// A single node waits after a failover or a move of its address, and its old server may still take writes. So
    /// holders can't keep their locks: see [`fenced_failover`](crate::RedlockBuilder::fenced_failover).
    FailedOver,
    /// New connections to a node fail, but the present one works. Holders can still renew their locks for a limited
    /// time. One of several nodes also grants leases that end within that time.
    Unconfirmed,
}

/// A node's failure to answer one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind.
    pub kind: FaultKind,
    /// Whether the command may reach the node, or has reached it.
    pub maybe_done: bool,
    /// A description without secrets.
    pub detail: Arc<str>,
}

// These methods say what a fault means for the command and for the node.
impl Fault {
    /// Whether the fault lasts until an operator changes a setting.
    pub(crate) const fn needs_operator(&self) -> bool {
        use FaultKind::{NoPermission, NotAuthenticated, Unsuitable};
        matches!(self.kind, NotAuthenticated | NoPermission | Unsuitable)
    }

    /// A failure after which the command may take effect.
    pub(crate) fn maybe_executed(kind: FaultKind, detail: impl Into<Arc<str>>) -> Self {
        Self { kind, maybe_done: true, detail: detail.into() }
    }

    /// A failure before the command was sent, so that it never takes effect.
    pub(crate) fn unsent(kind: FaultKind, detail: impl Into<Arc<str>>) -> Self {
        Self { kind, maybe_done: false, detail: detail.into() }
    }
}

// These methods write what users read about the fault of one node: first its cause, and then one remedy.
impl Fault {
    /// What the server has done, such as `refused the login`, without any address. This is for the proxy.
    pub(crate) fn cause(&self) -> &'static str {
        match self.kind {
            FaultKind::Unreachable if self.is_of_tls() => "failed the TLS handshake",
            FaultKind::Timeout if is_slow_dns(self) => "can't be reached in time",
            FaultKind::Refused => "refused the connection",
            FaultKind::Unreachable => "can't be reached",
            FaultKind::Timeout => "did not answer within the timeout",
            FaultKind::Disconnected => "has lost the connection",
            FaultKind::Loading => "is loading its data",
            FaultKind::ReadOnly => "is a read-only replica",
            FaultKind::WritesDisabled => "refuses writes",
            FaultKind::OutOfMemory => "is out of memory",
            FaultKind::NotAuthenticated => "refused the login",
            FaultKind::NoPermission => "gives the user no permission",
            FaultKind::Backlog => "has a backlog of this client's commands",
            FaultKind::Unsuitable => "can't be used",
            FaultKind::Unexpected => "gave an unexpected answer",
            FaultKind::Redirected => "does not serve the lock's hash slot now",
            FaultKind::FailedOver => "has failed over",
            FaultKind::UnknownCluster | FaultKind::Unconfirmed => "is not confirmed",
        }
    }

    /// The [cause](Self::cause) with the details and the remedy.
    pub(crate) fn explained(&self) -> String {
        use self::FaultKind::{FailedOver, OutOfMemory, Unconfirmed, UnknownCluster, Unsuitable};
        let (cause, detail) = (self.cause(), &*self.detail);
        let is_sentence = self.look_up_advice().is_some()
            || matches!(
                self.kind,
                FailedOver | OutOfMemory | Unconfirmed | UnknownCluster | Unsuitable
            );
        if is_sentence && !detail.is_empty() {
            return format!("{cause}: {detail}");
        }
        // Otherwise the detail quotes the server or the system, and a remedy may follow.
        let (quoted, remedy) = match detail.split_once("; ") {
            Some((quoted, remedy)) => (quoted, Some(remedy)),
            None => (detail, self.usual_remedy()),
        };
        let is_news = !quoted.is_empty() && !quoted.starts_with("Connection refused");
        let quoted = is_news.then(|| format!(" ({quoted})"));
        let remedy = remedy.map(|remedy| format!(": {remedy}"));
        format!("{cause}{}{}", quoted.unwrap_or_default(), remedy.unwrap_or_default())
    }

    /// Whether waiting is no remedy, since a setting must change.
    pub(crate) fn is_of_settings(&self) -> bool {
        // A client that is short of CPU is too slow to change a marker, and that passes.
        let is_strange =
            self.kind == FaultKind::Unexpected && !self.detail.contains("marker keeps changing");
        self.needs_operator() || self.is_of_tls() || is_strange
    }

    pub(crate) fn is_of_tls(&self) -> bool {
        ["peer certificate", "fatal alert", "without TLS"].iter().any(|it| self.detail.contains(it))
    }

    const fn usual_remedy(&self) -> Option<&'static str> {
        match self.kind {
            FaultKind::Refused | FaultKind::Unreachable => {
                Some("check the address, and that Redis runs")
            }
            FaultKind::Timeout => Some("check the network, and the load of both machines"),
            FaultKind::ReadOnly => {
                Some("give the address of its primary, or wait for the end of a failover")
            }
            _ => None,
        }
    }

    /// If look-ups fail: the cause and the remedy, without any address. This is for the proxy.
    pub(crate) fn look_up_advice(&self) -> Option<String> {
        if self.detail.contains(NO_PRIMARY) {
            return Some(format!("{NO_PRIMARY}: {OF_SENTINELS}"));
        }
        if is_slow_dns(self) {
            return Some(look_up_warning(self));
        }
        is_look_up_warning(&self.detail).then(|| format!("{LOOK_UPS_FAIL}: {OF_CONNECTIONS}"))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind: &str = self.kind.into();
        f.write_str(&kind.replace('_', " "))?;
        if !self.detail.is_empty() {
            write!(f, " ({})", self.detail)?;
        }
        Ok(())
    }
}

fn more(remaining: Option<Duration>) -> String {
    remaining.map_or_else(String::new, |left| format!(" for {} ms more", left.as_millis()))
}

/// A node's answer to a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The node's clock; `None` if the node did not answer, or it does not matter for the vote.
    pub clock: Option<NodeClock>,
    /// The vote.
    pub vote: Vote,
    /// Whether the node accepted the command's ticket: it was higher than all before it.
    pub accepted: bool,
    /// The number of subscribers that a release was published to; `None` if none was published.
    pub subscribers: Option<u32>,
}

impl Reply {
    /// An answer that the node gave when its clock was this one.
    pub fn at(clock: NodeClock, vote: Vote) -> Self {
        Self { clock: Some(clock), ..Self::without_clock(vote) }
    }

    /// An answer whose time does not matter.
    pub(crate) const fn without_clock(vote: Vote) -> Self {
        Self { clock: None, vote, accepted: false, subscribers: None }
    }

    /// How far the node's clock has shifted from its baseline, if the client asked and received the answer at
    /// these moments. Without a clock, the answer counts with all others.
    pub fn shift(&self, sent: Moment, received: Moment) -> Span {
        self.clock.map_or(Span::ANY, |clock| clock.shift(sent, received))
    }

    /// No answer.
    pub const fn failed(fault: Fault) -> Self {
        Self::without_clock(Vote::Failed(fault))
    }
}

/// The votes of all nodes in one operation.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Report {
    /// The nodes in the order of the configuration, and their votes. `None` for a node that had not answered
    /// when the operation was decided.
    pub nodes: Vec<(NodeId, Option<Vote>)>,
    /// See [`Error::holder`](crate::Error::holder).
    pub(crate) holder: Option<Arc<str>>,
}

impl Report {
    /// The report with these [`nodes`](Self::nodes).
    pub const fn new(nodes: Vec<(NodeId, Option<Vote>)>) -> Self {
        Self { nodes, holder: None }
    }

    /// How many waiters were ahead in the queue: the highest number of all nodes. `None` if there is none.
    pub(crate) fn position(&self) -> Option<u32> {
        let position = |(_, vote): &(NodeId, Option<Vote>)| match vote {
            Some(Vote::Queued { position, .. }) => Some(*position),
            _ => None,
        };
        self.nodes.iter().filter_map(position).max()
    }

    /// Whether a node has a fault that no wait can cure, because a setting must change.
    pub(crate) fn needs_remedy(&self) -> bool {
        let mut votes = self.nodes.iter().map(|(_, vote)| vote);
        votes.any(|vote| matches!(vote, Some(Vote::Failed(fault)) if fault.is_of_settings()))
    }

    /// The time until enough guarded nodes vote again to complete a quorum. `None` if the quorum does not depend
    /// on them, or needs nodes that have failed.
    pub(crate) fn votes_in(&self) -> Option<Duration> {
        let wait = |(_, vote): &(NodeId, Option<Vote>)| match vote {
            Some(Vote::Guarded { remaining, .. }) => *remaining,
            Some(Vote::Failed(_)) => None,
            _ => Some(Duration::ZERO),
        };
        let mut waits: Vec<_> = self.nodes.iter().filter_map(wait).collect();
        waits.sort_unstable();
        waits.get(majority(self.nodes.len()) - 1).copied().filter(|wait| !wait.is_zero())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (node, vote)) in self.nodes.iter().enumerate() {
            let separator = if index > 0 { "; " } else { "" };
            let vote = vote.as_ref().map_or("not waited for".into(), Vote::to_string);
            write!(f, "{separator}{node}: {vote}")?;
        }
        Ok(())
    }
}

// Users read the following texts when look-ups fail.
//
// A `Fault` can't get more fields, and its kinds are labels in users' metrics. So the functions below and
// `Fault::look_up_advice` both write these texts and recognise them.

const LOOK_UPS_FAIL: &str = "look-ups of the node's address fail, so it may lead to another server";
const OF_CONNECTIONS: &str = "new connections fail: check DNS, the password and maxclients; if a NAT \
    gateway has run out of ports, use a private address, or a proxy beside Redis";
const LOOK_UPS_ARE_LATE: &str = "look-ups of the node's address are late";
const SLOW_DNS: &str = "DNS is slow: if a name server does not answer, remove it from /etc/resolv.conf, \
    or add `options timeout:1` there";
const NO_PRIMARY: &str = "the Sentinels confirm no primary";
const OF_SENTINELS: &str = "a majority of all Sentinels must answer and agree; if some were replaced, \
    stop the old ones and run SENTINEL RESET on the others; `everlock cluster status` has the details";

/// The fault if the answers of the Sentinels name no primary. `why` has the remedy.
pub(crate) fn of_sentinels(kind: FaultKind, why: &str) -> Fault {
    Fault::unsent(kind, format!("{NO_PRIMARY}: {why}"))
}

/// The fault of an attempt to connect that has waited for DNS beyond its timeout.
pub(crate) fn slow_dns() -> Fault {
    Fault::unsent(FaultKind::Timeout, SLOW_DNS)
}

/// Whether this is such a [fault](slow_dns), or a refusal because of one.
pub(crate) fn is_slow_dns(fault: &Fault) -> bool {
    fault.detail.contains(SLOW_DNS)
}

/// The warning about a node whose connection works, while its look-ups fail with this fault.
pub(crate) fn look_up_warning(fault: &Fault) -> String {
    if fault.detail.starts_with(NO_PRIMARY) {
        format!("{LOOK_UPS_FAIL}: {}", fault.detail)
    } else if is_slow_dns(fault) {
        format!("{LOOK_UPS_ARE_LATE}, since {SLOW_DNS}")
    } else {
        format!("{LOOK_UPS_FAIL}: {OF_CONNECTIONS} ({fault})")
    }
}

/// Whether this text is such a [`look_up_warning`].
pub(crate) fn is_look_up_warning(text: &str) -> bool {
    text.starts_with(LOOK_UPS_FAIL) || text.starts_with(LOOK_UPS_ARE_LATE)
}

/// The fault of a request to that node. Requests within the `longest_lease` may still succeed.
pub(crate) fn look_up_refusal(fault: Option<&Fault>, longest_lease: Duration) -> Fault {
    let kind =
        if longest_lease.is_zero() { FaultKind::Unreachable } else { FaultKind::Unconfirmed };
    Fault::unsent(kind, fault.map_or_default(look_up_warning))
}

#[cfg(test)]
mod tests {
    use super::majority;

    #[test]
    fn any_two_majorities_share_a_node_and_no_smaller_sets_need_to() {
        for nodes in 1..=9usize {
            let quorum = majority(nodes);
            assert!(2 * quorum > nodes, "{nodes}: two quorums of {quorum} must overlap");
            assert!(2 * (quorum - 1) <= nodes, "{nodes}: {quorum} is larger than it needs to be");
        }
    }
}
