//! The marker: a key on each node that records the node's cluster, and from when on the node's votes count.
//!
//! Invariant: a node that may have forgotten locks and tokens, or let leases expire early, does not vote
//! until the maximum lease has passed, or until it is rebuilt ([`stored`]). New nodes get a *prepared* marker first. Otherwise, if several clients
//! initialise the nodes at once, a node that has voted and lost its data could vote again at once.
//! `docs/internals/nodes.md` has the reasons for each rule.
//!
//! A node does not vote, or its vote does not count, for one of these reasons. [`not_voting`] decides the
//! first five:
//!
//! - **Never initialised**: it has no marker, or `everlock cluster init` did not complete
//!   ([`NotVoting::Unmarked`], [`NotVoting::Prepared`]).
//! - **Lost data**: the marker is missing ([`NotVoting::Unmarked`]). Clients guard the node.
//! - **Restarted**: another run of the server wrote the marker ([`NotVoting::Restarted`]). Clients guard the
//!   node. But if the server writes everything to disk before it answers, it votes at once.
//! - **Clock set back**: its clock is further behind the marker's times than is normal ([`NotVoting::SteppedBack`]). Clients guard the node.
//! - **Guarded**: the maximum lease has not passed yet ([`NotVoting::Guarded`]). [`Cause`] is the reason for
//!   the guard.
//! - **Clock jumped or unknown**: its clock disagrees with those of the other nodes, or its baseline is missing
//!   or old ([`clocks`](crate::protocol::clocks)). The vote does not count. At the next comparison,
//!   [`clock_monitor`](super::clock_monitor) guards the node or renews the baseline.
//! - **Evicted**: its statistics differ from those in the marker ([`evictions`]). Clients guard the node.
//! - **Replaced**: another answer knows a higher [generation](super::generation) of the node.
//! - **Outdated marker**: its clock has passed the marker's highest time, as the client knew it before the
//!   command ([`Reading`](crate::protocol::node_state::Reading)). The client raises the highest time.
//! - **Not admitted**: it belongs to another cluster, is a replica, may evict any key, or can't be a node for
//!   another reason ([`admission`](super::admission)). Clients send it no commands. They don't ask a node for
//!   locks either until a quorum of nodes names the same cluster.

pub(crate) mod change;
mod clock_behind;
mod command;
pub(crate) mod evictions;
pub(crate) mod evidence;
pub(crate) mod old_server;
pub(crate) mod pause_record;
pub(crate) mod stored;
pub(crate) mod text;

use std::time::Duration;

use crate::protocol::clocks::ClockRecord;
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

pub use command::{DataLoss, MarkerCommand, MarkerState};

/// The properties of a cluster, on which all its nodes and clients agree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterInfo {
    /// The cluster's random id.
    pub id: String,
    /// The number of nodes.
    pub nodes: usize,
    /// The longest lease that a client may ask for.
    pub max_lease: Duration,
}

/// A node's marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The cluster.
    pub cluster: ClusterInfo,
    /// The nonce of a prepared marker, new with each preparation. `None` if the node is active: it votes, from
    /// `voting_from` on.
    pub nonce: Option<String>,
    /// The run of the server for which the marker is valid.
    pub run_id: String,
    /// When the node may vote again, by its own clock.
    pub voting_from: WallTime,
    /// Tokens up to this one may have been forgotten.
    pub floor_base: FencingToken,
    /// No answer of the node has counted after this time.
    pub highest_time: WallTime,
    /// Whether the server writes everything to disk before it answers.
    pub durable: bool,
    /// How the node's clock compares with the others.
    pub clock: ClockRecord,
    /// The reason for the last guard.
    pub cause: Option<Cause>,
}

/// Why a node was guarded, so that it does not vote for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Cause {
    /// It had no marker: it is new, or lost its data.
    #[display("it is new, or lost its data")]
    Lost,
    /// The server was restarted, and may have lost data.
    #[display("the server was restarted or replaced")]
    Restarted,
    /// Its clock stepped back.
    #[display("its clock stepped back")]
    SteppedBack,
    /// Its clock jumped, compared with those of the other nodes.
    #[display("its clock jumped by {}", seconds(*by))]
    Jumped {
        /// By how many microseconds; forward if positive.
        by: i64,
    },
}

fn seconds(micros: i64) -> String {
    let sign = if micros < 0 { '-' } else { '+' };
    format!("{sign}{:.3} s", Duration::from_micros(micros.unsigned_abs()).as_secs_f64())
}

/// The highest token of each lock is kept for this long.
pub(crate) const KEEP_TOKENS: Duration = Duration::from_hours(1);
/// Clients raise a marker's highest time this far above the node's clock.
pub const HEADROOM: Duration = Duration::from_secs(10);
/// They raise it when it is less than this far above the node's clock.
const ENOUGH_HEADROOM: Duration = HEADROOM.saturating_sub(Duration::from_millis(2_500));
/// The tolerance for clocks that seem to have stepped back. A clock has stepped back if it is behind the
/// highest time by more than [`HEADROOM`] and this. The same holds if a guard has more than the maximum lease
/// and this left, since guards are set to end a little later than needed.
const CLOCK_BEHIND: Duration = Duration::from_secs(2);

/// The shortest maximum lease a cluster can have.
pub const MIN_MAX_LEASE: Duration = Duration::from_millis(100);
/// The maximum lease that a client assumes while it does not know the cluster's.
pub const MAX_MAX_LEASE: Duration = Duration::from_hours(12);
/// The maximum lease of a new cluster, if none is given.
pub const DEFAULT_MAX_LEASE: Duration = Duration::from_mins(5);

/// Why a node does not vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotVoting {
    /// It has no marker: it is new, or lost its data.
    Unmarked,
    /// It is prepared, and not activated yet.
    Prepared,
    /// Another run of the server wrote the marker.
    Restarted,
    /// Its clock is further behind the marker's times than is normal: it stepped back, or was wrong before.
    SteppedBack,
    /// It is guarded for this long.
    Guarded(Duration),
}

impl NotVoting {
    /// Whether a client must guard the node before it can vote again.
    pub(crate) const fn needs_guard(self) -> bool {
        !matches!(self, Self::Guarded(_) | Self::Prepared)
    }
}

/// Why a node with this marker does not vote at `now`. `None` if it does.
pub(crate) fn not_voting(
    marker: Option<&Marker>,
    run_id: &str,
    now: WallTime,
) -> Option<NotVoting> {
    let Some(marker) = marker else {
        return Some(NotVoting::Unmarked);
    };
    if marker.nonce.is_some() {
        return Some(NotVoting::Prepared);
    }
    if marker.run_id != run_id {
        return Some(NotVoting::Restarted);
    }
    let latest = now.plus(CLOCK_BEHIND);
    if marker.highest_time > latest.plus(HEADROOM)
        || marker.voting_from > latest.plus(marker.cluster.max_lease)
    {
        return Some(NotVoting::SteppedBack);
    }
    let left = marker.voting_from.saturating_since(now);
    (!left.is_zero()).then_some(NotVoting::Guarded(left))
}

impl Marker {
    /// Whether the node has fenced `token`, if that was higher than all before it. `time` is the node's clock
    /// before the command. The marker must have been read after the command.
    pub fn fences(&self, time: WallTime, token: FencingToken) -> bool {
        self.fences_within(time, token, self.cluster.max_lease)
    }

    /// Like [`Marker::fences`], if tokens may be ahead of the node's clock by `lead`.
    fn fences_within(&self, time: WallTime, token: FencingToken, lead: Duration) -> bool {
        let number = WallTime::from_micros(token.as_u64());
        self.floor_base < token
            && self.highest_time < number.plus(KEEP_TOKENS)
            && number <= time.plus(lead)
    }

    /// Tokens up to this one can't count any more, so they may be deleted.
    pub(crate) fn oldest_token(&self) -> FencingToken {
        FencingToken::new(self.highest_time.minus(KEEP_TOKENS).as_micros())
    }

    /// Whether the highest time should be raised soon.
    pub(crate) fn needs_raise(&self, now: WallTime) -> bool {
        self.nonce.is_none() && self.highest_time < now.plus(ENOUGH_HEADROOM)
    }
}
