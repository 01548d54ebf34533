//! The parameters `init` and `pause` of a URL, with which clients initialise a single server themselves.
//!
//! A client can't tell a new server from an emptied one. If it knows the limits, it can do what is safe for both. One
//! node needs no prepared marker: the first client's write wins.
//!
//! Invariant: only `init=test` lets a server vote without a wait, and only in a cluster whose recovery wait is zero.

use std::fmt;
use std::time::Duration;

use super::marker::change::Change;
use super::marker::{ClusterInfo, DEFAULT_MAX_LEASE, DataLoss, StoredMarker};
use super::settings::{
    ClusterSettings, SHORT_DISCOVERY, SHORTEST_PAUSE, node_timeout_for, pause_for,
};
use crate::time::WallTime;

/// The values of the parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Init {
    /// No pause, now or after a loss of data.
    Test,
    /// The maximum lease, which is also the recovery wait.
    MaxLease(Duration),
    /// A maximum lease, and a [pause that is shorter](super::settings).
    ShortPause { max_lease: Duration, pause: Duration },
}

impl fmt::Display for Init {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Test => f.write_str("init=test"),
            Self::MaxLease(time) => write!(f, "init={}", shown(*time)),
            Self::ShortPause { max_lease, pause } => {
                write!(f, "init={}&pause={}", shown(*max_lease), shown(*pause))
            }
        }
    }
}

/// A time as URLs and flags take it.
pub(super) fn shown(time: Duration) -> String {
    if time.subsec_nanos() == 0 {
        format!("{}s", time.as_secs())
    } else {
        format!("{}ms", time.as_millis())
    }
}

/// The warning for a running client of a cluster without a recovery wait.
pub(crate) fn unprotected(settings: &ClusterSettings) -> Option<String> {
    settings.recovery_wait.is_zero().then(|| {
        format!(
            "the recovery wait is zero, so a loss of data can give a lock a second holder: unless this is \
             for tests, run `everlock cluster set --recovery-wait {}`. Clients with init=test don't start after that",
            shown(settings.max_lease)
        )
    })
}

/// Why a client does not begin to use a single server without a recovery wait. Another client's `init=test` may have
/// taken it away.
pub(crate) fn unfit_without_wait(settings: &ClusterSettings) -> Option<String> {
    settings.recovery_wait.is_zero().then(|| {
        format!(
            "its recovery wait is zero, as after init=test, so a loss of data would give a lock a second holder: run \
             `everlock cluster set --recovery-wait {}`, and give tests another prefix, since clients with init=test \
             don't start after that. To accept the risk instead, add pause=0s to the URL",
            shown(settings.max_lease)
        )
    })
}

/// A wrong separator and the name of a parameter, which have become a part of a URL's prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PrefixMistake(pub(crate) char, pub(crate) &'static str);

impl PrefixMistake {
    /// Why no new cluster may begin under this prefix. Only a second `?` is refused, because earlier releases have
    /// accepted the other separators.
    pub(crate) fn refusal(self) -> Option<String> {
        let Self('?', name) = self else { return None };
        Some(format!(
            "the URL's prefix contains ?{name}=, which would begin a second deployment: write &{name}="
        ))
    }

    /// The warning for the clients of an existing cluster that has this prefix.
    pub(crate) fn warning(self) -> String {
        let Self(separator, name) = self;
        format!(
            "the URL's prefix contains {separator}{name}=, so that parameter has no effect, and clients without it \
             have other locks: stop the clients with this URL, and then write &{name}="
        )
    }
}

impl Init {
    /// `None` unless a URL may have this pause beside this maximum lease.
    pub(crate) fn with_pause(max_lease: Duration, pause: Duration) -> Option<Self> {
        (pause.is_zero() || (SHORTEST_PAUSE..max_lease).contains(&pause))
            .then_some(Self::ShortPause { max_lease, pause })
    }

    /// Whether the URL has `pause`.
    pub(crate) const fn has_pause(self) -> bool {
        matches!(self, Self::ShortPause { .. })
    }

    /// The maximum lease and the recovery wait.
    pub(crate) const fn limits(self) -> (Duration, Duration) {
        match self {
            Self::Test => (DEFAULT_MAX_LEASE, Duration::ZERO),
            Self::MaxLease(time) => (time, time),
            Self::ShortPause { max_lease, pause } => {
                (max_lease, pause.saturating_sub(SHORT_DISCOVERY))
            }
        }
    }

    /// The settings of a cluster that begins at `now`, with the hash of its node's address.
    pub(crate) fn settings(self, address: u32, now: WallTime) -> ClusterSettings {
        let (max_lease, wait) = self.limits();
        let new = ClusterSettings::new(max_lease, wait, vec![address]);
        match self {
            Self::MaxLease(_) => new.in_format_4_unattended(now),
            Self::Test | Self::ShortPause { .. } => new.in_format_4(),
        }
    }

    /// How long a server does not vote after its initialisation.
    pub(crate) fn pause(self) -> Duration {
        let now = WallTime::default();
        if self == Self::Test { Duration::ZERO } else { self.settings(0, now).wait(now) }
    }

    /// How much longer an acquire waits in an outage by default. A short pause does not lower this time, since the
    /// outage before the pause stays as long.
    pub(crate) fn patience(self) -> Duration {
        match self {
            Self::ShortPause { max_lease, .. } => Self::MaxLease(max_lease).pause(),
            _ => self.pause(),
        }
    }

    /// The problem if a holder with this node timeout could miss the pause.
    pub(crate) fn timeout_problem(self, node_timeout: Duration) -> Option<String> {
        let Self::ShortPause { pause, .. } = self else { return None };
        let needed = pause_for(node_timeout);
        (!pause.is_zero() && pause < needed).then(|| {
            format!(
                "the URL's pause={} is too short for a node timeout of {}, since holders need four \
                 timeouts and 3s to find a new server: write pause={} or more, or lower the node timeout to {}. \
                 All clients need the same pause: those with another one don't start",
                shown(pause),
                shown(node_timeout),
                shown(needed),
                shown(node_timeout_for(pause))
            )
        })
    }

    /// The change that gives an empty server this cluster.
    pub(crate) fn change(self, cluster: ClusterInfo, settings: ClusterSettings) -> Change {
        let loss = DataLoss { cluster, started: None, durable: false, nodes_time: None };
        match self {
            Self::Test => Change::VoteAtOnce(loss, settings),
            Self::MaxLease(_) | Self::ShortPause { .. } => Change::WaitAtOnce(loss, settings),
        }
    }

    /// The problem if the server has another recovery wait. After a loss of data, this client could shorten it.
    pub(crate) fn mismatch(self, stored: &StoredMarker) -> Option<String> {
        let wait = stored.settings().map_or_else(|| stored.max_lease(), |it| it.recovery_wait);
        if self.has_pause() && !stored.has_reclaims() {
            return Some(format!(
                "the URL has {self}, but the server has format 3, in which holders can't keep their locks \
                 through a pause: run `everlock cluster upgrade`, or remove pause"
            ));
        }
        let (own_lease, own_wait) = self.limits();
        if wait.is_zero() && !own_wait.is_zero() {
            return Some(format!(
                "the URL has {self}, but the server has no recovery wait, as after init=test: run \
                 `everlock cluster set --max-lease {} --recovery-wait {}`. That ends longer leases, and clients with \
                 init=test don't start after it: give tests another prefix",
                shown(own_lease),
                shown(own_wait)
            ));
        }
        // With `pause`, the maximum lease must be the same, too.
        if own_wait == wait && (!self.has_pause() || own_lease == stored.max_lease()) {
            return None;
        }
        let (lease, wait, remedy) = (shown(stored.max_lease()), shown(wait), fitting(stored, wait));
        let limits = if lease == wait && !self.has_pause() {
            format!("the server's recovery wait is {wait}")
        } else {
            format!("the server has a maximum lease of {lease} and a recovery wait of {wait}")
        };
        let change = if self.has_pause() {
            ". To change the pause for all clients, see docs/guides/maintenance.md#shortening-the-pause"
        } else {
            ""
        };
        Some(format!("the URL has {self}, but {limits}: {remedy}{change}"))
    }

    /// The text for the log of the client that has initialised a server, which votes after this `wait`.
    pub(crate) fn notice(self, wait: Duration) -> String {
        let effect = match self {
            Self::Test => {
                "a restart or a flush can give a lock a second holder, so use that only for \
                           tests and development"
                    .to_owned()
            }
            Self::MaxLease(_) => {
                let why_longer = if wait > self.pause() + SHORT_DISCOVERY {
                    ". This pause also outlasts an old server that the address may still lead to; if an old server \
                     always stops before the address moves, failover=fenced in the URL shortens it"
                } else {
                    ""
                };
                format!(
                    "it grants locks in {} s, when any that it has forgotten are over; if it should \
                     have such data, check the URL's host, database and prefix; if it is new, `everlock cluster resume` \
                     ends the pause{why_longer}",
                    wait.as_secs() + 1
                )
            }
            Self::ShortPause { pause, .. } => format!(
                "it grants locks in {}, when running holders have stored theirs again; if it should \
                 have such data, check the URL's host, database and prefix",
                shown(pause.max(SHORT_DISCOVERY))
            ),
        };
        format!("the server had no data of everlock, and {self} has initialised it: {effect}")
    }
}

/// The remedy for a URL that does not fit a server with this recovery wait.
///
/// The advised URL may be the one that initialises the server after a loss of data. So it must not lower the maximum
/// lease, which would shut out the clients with `pause`, and those with longer leases.
fn fitting(stored: &StoredMarker, wait: Duration) -> String {
    let init = if wait >= stored.max_lease() {
        Some(Init::MaxLease(wait))
    } else {
        Init::with_pause(stored.max_lease(), wait + SHORT_DISCOVERY)
            .filter(|_| stored.has_reclaims())
    };
    init.map_or_else(
        || "remove init and any pause from the URL, since they can't state these limits".to_owned(),
        |init| format!("write {init}"),
    )
}
