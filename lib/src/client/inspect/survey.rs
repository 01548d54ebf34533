//! The holders and the leftovers of locks, as lists, statuses and revocations show them.

use std::collections::HashSet;
use std::str::FromStr;
use std::time::Duration;

use crate::client::group::Group;
use crate::error::ConfigError;
use crate::names::{Resource, note};
use crate::protocol::inspect::survey::{Acquisition, Owner, Seen, leftovers};

/// A value counts as a leftover if it is still there after this time. Attempts and releases that are under way take less.
pub(super) const SETTLE: Duration = Duration::from_millis(50);

impl FromStr for Acquisition {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let is_valid = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_digit());
        // The text is not shown, since it may be an owner id.
        let bounds = "the 16 digits that a list of locks shows";
        let error = || ConfigError::out_of_bounds("acquisition", &"malformed", bounds);
        text.parse().ok().filter(|_| is_valid).map(Self).ok_or_else(error)
    }
}

/// A holder of a lock in a [list](crate::Redlock::list).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedHolder {
    /// The acquisition; `None` if another Redlock client wrote the key.
    pub acquisition: Option<Acquisition>,
    /// The holder's [note](crate::OwnerId::with_note).
    pub note: Option<String>,
    /// The time since the acquisition, by the clocks of the nodes; `None` if another client wrote the key.
    pub held_for: Option<Duration>,
    /// The rest of its lease; `None` if it never expires.
    pub remaining: Option<Duration>,
    /// Whether the acquisition is [revoked](crate::Redlock::revoke).
    pub is_revoked: bool,
}

impl ListedHolder {
    /// `now` is the token clock.
    pub(crate) fn of(owner: &Owner<'_>, now: u64) -> Self {
        let acquired_at = owner.acquired_at().filter(|_| !owner.copies[0].is_placeholder());
        Self {
            acquisition: acquired_at.map(Acquisition),
            // Other clients may use `#` in secrets.
            note: acquired_at.and_then(|_| note(owner.id)).map(str::to_owned),
            held_for: acquired_at
                .map(|acquired_at| Duration::from_micros(now.saturating_sub(acquired_at))),
            remaining: owner.remaining(),
            is_revoked: owner.is_revoked(),
        }
    }
}

/// What some nodes have of a lock, although it is no holder's. Such a node grants the lock to nobody else until the
/// leftover expires, the next holder deletes it, or it is [released by force](crate::Redlock::force_release).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leftover {
    /// Whether a rebuild has stored it, because it found several owners. Otherwise it is the value of one owner, which
    /// too few nodes have.
    pub is_placeholder: bool,
    /// The number of nodes that have it.
    pub nodes: usize,
    /// The acquisition that has left it; `None` for placeholders, and if another Redlock client wrote the key.
    pub acquisition: Option<Acquisition>,
    /// The [note](crate::OwnerId::with_note) of its owner.
    pub note: Option<String>,
    /// The time until it has expired on all of these nodes; `None` if it never does.
    pub remaining: Option<Duration>,
}

impl Leftover {
    pub(crate) fn of(owner: &Owner<'_>) -> Self {
        let ListedHolder { acquisition, note, remaining, .. } = ListedHolder::of(owner, 0);
        let (is_placeholder, nodes) = (owner.copies[0].is_placeholder(), owner.copies.len());
        Self { is_placeholder, nodes, acquisition, note, remaining }
    }
}

/// One lock in the answers of all nodes.
pub(crate) fn of_lock(answers: &[Vec<Seen>], index: usize) -> Vec<&Seen> {
    answers.iter().map(|locks| &locks[index]).collect()
}

/// The leftovers of each of these locks that are in the `answers` of these nodes, and in later ones.
pub(super) async fn lasting_leftovers(
    group: &Group,
    nodes: &[usize],
    keys: &[Resource],
    answers: &[Vec<Seen>],
) -> Vec<Vec<Leftover>> {
    let of = |answers: &[Vec<Seen>], index| -> Vec<_> {
        leftovers(&of_lock(answers, index), group.nodes.len()).iter().map(Leftover::of).collect()
    };
    let mut all: Vec<_> = (0..keys.len()).map(|index| of(answers, index)).collect();
    let (keys, doubtful): (Vec<_>, Vec<_>) =
        keys.iter().cloned().zip(&mut all).filter(|(_, first)| !first.is_empty()).unzip();
    if !keys.is_empty() {
        tokio::time::sleep(SETTLE).await;
        let (later, _) = group.survey(nodes, &keys.into(), group.env.settings.node_timeout).await;
        let id = |one: &Leftover| (one.is_placeholder, one.acquisition);
        for (index, first) in doubtful.into_iter().enumerate() {
            let earlier: HashSet<_> = first.iter().map(id).collect();
            *first = of(&later, index);
            first.retain(|one| earlier.contains(&id(one)));
        }
    }
    all
}
