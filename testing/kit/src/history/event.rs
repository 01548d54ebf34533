//! What the users of a deployment see, as input for the [specification](super::check).
//!
//! Events are JSON objects, so that other processes can report them.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// How an owner has a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// Alone.
    Write,
    /// With other readers.
    Read,
    /// As the one reader that may upgrade.
    Upgradable,
    /// With some of its permits.
    Permits {
        /// The number of permits that the owner has asked for.
        of: u32,
        /// The number that it has.
        take: u32,
    },
}

/// The time for which an owner relied on one key. Each grant begins a new one, and extensions lengthen it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// The name of the lock.
    pub key: String,
    /// The note in the owner's uuid.
    pub owner: String,
    /// How the owner had it.
    pub kind: Kind,
    /// The fencing token. `None` if it is unknown, or if no grant began this time.
    pub token: Option<u64>,
    /// When the request for the grant began.
    pub asked: u64,
    /// When its response arrived.
    pub from: u64,
    /// The end of the validity, or the beginning of the release or downgrade.
    pub until: u64,
    /// When the last successful extension or repetition was sent, or 0.
    #[serde(default)]
    pub renewed: u64,
    /// The numbers of its permits, if they are known.
    #[serde(default)]
    pub permits: Vec<u32>,
}

/// The response of a proxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// The body, or null if it is not JSON.
    pub body: Value,
    /// The milliseconds in the header `Server-Timing`, or 0.
    pub dur: u64,
}

impl Response {
    /// The code of the error, also with `softFail`.
    pub fn code(&self) -> Option<&str> {
        self.body["code"].as_str()
    }

    /// Whether the request succeeded.
    pub fn is_success(&self) -> bool {
        self.status == 200 && self.code().is_none()
    }

    /// Whether it says what became of the request. Otherwise that may still take effect.
    pub fn is_final(&self) -> bool {
        self.status < 500 && !matches!(self.code(), Some("unavailable" | "draining"))
    }
}

/// The thing that a pause has stopped. A client's name is the beginning of those of its owners.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs, reason = "the names say all")]
pub enum Stopped {
    All,
    Client(String),
    ClientLink { client: String, proxy: usize },
    Proxy(usize),
    NodeLink { proxy: usize, node: usize },
    Node(usize),
}

/// One entry of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "camelCase", rename_all_fields = "camelCase")]
#[allow(missing_docs, reason = "the comment of each variant explains its fields")]
pub enum Event {
    /// An owner relied on a lock.
    Held(Held),
    /// A holder that tried to renew `since` that time lost its lock.
    Lost { key: String, owner: String, since: u64, at: u64 },
    /// A holder got `not_held` or `held_by_another`.
    Denied { key: String, owner: String, at: u64, valid_until: u64 },
    /// The same for a writer that had stopped writing, and asked for a downgrade.
    DowngradeDenied { key: String, owner: String, at: u64, valid_until: u64 },
    /// An owner was promised a minimum hold. A release without `minHold` ends it.
    Minimum { key: String, owner: String, from: u64, until: u64 },
    /// The owner has sent a release of the whole lock or a downgrade, also in a later turn. It `keeps` a minimum of so many microseconds.
    MinimumEnded { key: String, owner: String, at: u64, keeps: u64 },
    /// A revocation was sent, and its result is unknown.
    Revoking { key: String, at: u64 },
    /// A revocation has named this holder in its response.
    Revoked { key: String, owner: String, asked: u64, at: u64 },
    /// A release or a downgrade without `step` was sent, and its result is unknown.
    Unanswered { key: String, owner: String, at: u64, downgrade: bool },
    /// This owner's value may exist until this time, since it was not released for certain. If an unanswered acquire
    /// is the reason, it `is_attempt`.
    MayStay { key: String, owner: String, until: u64, is_attempt: bool },
    /// The holder of the grant at this time does not send its receipt.
    NoReceipt { key: String, owner: String, at: u64 },
    /// Whether a lock was free after all faults had healed, or after one more restart.
    Probed { key: String, at: u64, free: bool, restarted: bool },
    /// A node had the key of a lock after all faults had healed.
    KeyLeft { key: String, at: u64 },
    /// This owner has held some permits, and an acquire of all the others was refused.
    PermitsRefused { key: String, owner: String, at: u64 },
    /// The list has shown this value after all faults had healed. It lasts `until` then.
    Listed { key: String, owner: String, acquisition: Option<u64>, until: u64 },
    /// An acquire, a conversion or an extension through this proxy has failed, or got no response. Behind a load
    /// balancer, only a response names the proxy.
    Failed { key: String, owner: String, proxy: Option<usize>, from: u64, until: u64 },
    /// Such a request has succeeded.
    Succeeded { key: String, owner: String, proxy: Option<usize>, sent: u64, at: u64 },
    /// The extension with which a holder keeps its lock was under way.
    Renewing { key: String, owner: String, from: u64, until: u64, is_success: bool },
    /// A holder or a waiter got an error with this code.
    Refused { key: String, owner: String, code: String, from: u64, until: u64 },
    /// An acquire of several keys was under way. It may keep some while it waits for the others.
    Gathering { key: String, from: u64, until: u64 },
    /// An upgrade or a downgrade was under way.
    Converting { key: String, owner: String, from: u64, until: u64 },
    /// The acquire of a new acquisition was under way. Its `lease` and its `minimum` hold are in microseconds. The
    /// simulation adds a second event if a proxy grants the lock after the client has left.
    Acquiring {
        key: String,
        owner: String,
        from: u64,
        until: u64,
        lease: u64,
        minimum: u64,
        is_answered: bool,
    },
    /// An extension without `step` was sent, and its result is unknown. Its `lease` is in microseconds.
    UnansweredExtension { key: String, owner: String, at: u64, lease: u64 },
    /// A release was under way through this proxy.
    Releasing { key: String, owner: String, proxy: Option<usize>, from: u64, until: u64 },
    /// A link from a proxy to a node was cut, or has held back its messages.
    LinkDown { proxy: usize, node: usize, from: u64, until: u64 },
    /// A node has lost its data, and did not vote until it was rebuilt.
    NodeLost { node: usize, from: u64, until: u64 },
    /// The only node has lost data, or a majority has at once. From `back` on, all proxies were led to the same servers,
    /// whose pause lasted about `until` then.
    DataLost { from: u64, back: u64, until: u64, has_reclaims: bool },
    /// The only node may have lost what it was sent in this time, such as the writes after its snapshot.
    WritesLost { from: u64, until: u64 },
    /// The only node has moved, while its old proxies ran.
    Moved { from: u64, until: u64 },
    /// The only node has refused new connections.
    Refusing { from: u64, until: u64 },
    /// The kernel has reported that a process waited for a CPU nearly all of this time. All processes share the CPUs.
    Busy { from: u64, until: u64 },
    /// Many acquires of free names were under way.
    Burst { from: u64, until: u64 },
    /// The number of proxies, and the clients for which a load balancer chooses one.
    Proxies { count: usize, balanced: Vec<String> },
    /// The number of nodes.
    Nodes { count: usize },
    /// A pause that was injected, or measured outside the product.
    Pause { of: Stopped, from: u64, until: u64 },
    /// The nodes' clocks differ by up to this time.
    Clocks { spread: u64 },
    /// A fault was injected.
    Fault { at: u64 },
    /// A request and its response, for people and for counts. `what` is the name of the operation.
    Call {
        owner: String,
        proxy: usize,
        path: String,
        request: Value,
        response: Option<Response>,
        sent: u64,
        ended: u64,
        what: String,
    },
}

impl Event {
    /// The lock that it is about. Calls have none, since the specification ignores them.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Held(Held { key, .. })
            | Self::Lost { key, .. }
            | Self::Denied { key, .. }
            | Self::DowngradeDenied { key, .. }
            | Self::Minimum { key, .. }
            | Self::MinimumEnded { key, .. }
            | Self::Revoking { key, .. }
            | Self::Revoked { key, .. }
            | Self::Unanswered { key, .. }
            | Self::MayStay { key, .. }
            | Self::NoReceipt { key, .. }
            | Self::Probed { key, .. }
            | Self::PermitsRefused { key, .. }
            | Self::Listed { key, .. }
            | Self::Failed { key, .. }
            | Self::Succeeded { key, .. }
            | Self::Renewing { key, .. }
            | Self::Refused { key, .. }
            | Self::Gathering { key, .. }
            | Self::Converting { key, .. }
            | Self::Acquiring { key, .. }
            | Self::UnansweredExtension { key, .. }
            | Self::Releasing { key, .. }
            | Self::KeyLeft { key, .. } => Some(key),
            Self::Pause { .. }
            | Self::LinkDown { .. }
            | Self::NodeLost { .. }
            | Self::DataLost { .. }
            | Self::WritesLost { .. }
            | Self::Refusing { .. }
            | Self::Moved { .. }
            | Self::Burst { .. }
            | Self::Busy { .. }
            | Self::Proxies { .. }
            | Self::Nodes { .. }
            | Self::Clocks { .. }
            | Self::Fault { .. }
            | Self::Call { .. } => None,
        }
    }
}
