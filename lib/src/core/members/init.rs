//! The parameter `init` of a URL, with which clients initialise a single server themselves.
//!
//! A client can't tell a new server from an emptied one. If it knows the limits, it can do what is safe for both. One
//! node needs no prepared marker: the first client's write wins.
//!
//! Invariant: only `init=test` lets a server vote without a wait, and only in a cluster whose recovery wait is zero.

use std::fmt;
use std::time::Duration;

use super::marker::change::Change;
use super::marker::stored::StoredMarker;
use super::marker::{ClusterInfo, DEFAULT_MAX_LEASE, DataLoss};
use super::settings::ClusterSettings;
use crate::core::time::WallTime;

/// The value of the parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Init {
    /// No pause, now or after a loss of data.
    Test,
    /// The maximum lease, which is also the recovery wait.
    MaxLease(Duration),
}

impl fmt::Display for Init {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Test => f.write_str("init=test"),
            Self::MaxLease(time) => write!(f, "init={}", shown(*time)),
        }
    }
}

/// A time as URLs and flags take it.
fn shown(time: Duration) -> String {
    if time.subsec_nanos() == 0 {
        format!("{}s", time.as_secs())
    } else {
        format!("{}ms", time.as_millis())
    }
}

/// The warning for a client of a cluster without a recovery wait, unless its URL asks for that.
pub(crate) fn unprotected(settings: &ClusterSettings, init: Option<Init>) -> Option<String> {
    (settings.recovery_wait.is_zero() && init != Some(Init::Test)).then(|| {
        format!(
            "the recovery wait is zero, so a loss of data can give a lock a second holder: unless this is \
             for tests, run `everlock cluster set --recovery-wait {}`",
            shown(settings.max_lease)
        )
    })
}

/// The name of a parameter that follows a second `?` in a URL, and so has become a part of its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PrefixMistake(pub(crate) &'static str);

impl PrefixMistake {
    /// Why no cluster begins under this prefix.
    pub(crate) fn refusal(self) -> String {
        let name = self.0;
        format!(
            "the URL's prefix contains ?{name}=, which would begin a second deployment: write &{name}="
        )
    }

    /// For the clients of a cluster that has this prefix.
    pub(crate) fn warning(self) -> String {
        let name = self.0;
        format!(
            "the URL's prefix contains ?{name}=, so that parameter has no effect, and clients without it \
             have other locks: stop the clients with this URL, and then write &{name}="
        )
    }
}

impl Init {
    /// The maximum lease and the recovery wait.
    pub(crate) const fn limits(self) -> (Duration, Duration) {
        match self {
            Self::Test => (DEFAULT_MAX_LEASE, Duration::ZERO),
            Self::MaxLease(time) => (time, time),
        }
    }

    /// The settings of a cluster that begins at `now`, with the hash of its node's address.
    pub(crate) fn settings(self, address: u32, now: WallTime) -> ClusterSettings {
        let (max_lease, wait) = self.limits();
        let new = ClusterSettings::new(max_lease, wait, vec![address]);
        if self == Self::Test { new.in_format_4() } else { new.in_format_4_unattended(now) }
    }

    /// How long a server does not vote after its initialisation.
    pub(crate) fn pause(self) -> Duration {
        let now = WallTime::default();
        if self == Self::Test { Duration::ZERO } else { self.settings(0, now).wait(now) }
    }

    /// The change that gives an empty server this cluster.
    pub(crate) fn change(self, cluster: ClusterInfo, settings: ClusterSettings) -> Change {
        let loss = DataLoss { cluster, started: None, durable: false, nodes_time: None };
        match self {
            Self::Test => Change::VoteAtOnce(loss, settings),
            Self::MaxLease(_) => Change::WaitAtOnce(loss, settings),
        }
    }

    /// The problem if the server has another recovery wait. After a loss of data, this client could shorten it.
    pub(crate) fn mismatch(self, stored: &StoredMarker) -> Option<String> {
        let wait = stored.settings().map_or_else(|| stored.max_lease(), |it| it.recovery_wait);
        if let (Self::MaxLease(time), true) = (self, wait.is_zero()) {
            let time = shown(time);
            return Some(format!(
                "the URL has {self}, but the server has no recovery wait, as after init=test: run \
                 `everlock cluster set --max-lease {time} --recovery-wait {time}`, and give tests another prefix"
            ));
        }
        let right = if wait.is_zero() { Self::Test } else { Self::MaxLease(wait) };
        (right != self).then(|| {
            format!(
                "the URL has {self}, but the server's recovery wait is {wait:?}: write {right}, use \
                 another database or prefix, or change the limits with `everlock cluster set`"
            )
        })
    }

    /// The text for the log of the client that has initialised a server.
    pub(crate) fn notice(self) -> String {
        let effect = match self {
            Self::Test => {
                "a restart or a flush can give a lock a second holder, so use that only for \
                           tests and development"
                    .to_owned()
            }
            Self::MaxLease(_) => format!(
                "it grants locks in {} s, when any that it has forgotten are over; if it should \
                 not be empty, check the URL's host, database and prefix",
                self.pause().as_secs() + 1
            ),
        };
        format!("the server was empty, and {self} has initialised it: {effect}")
    }
}
