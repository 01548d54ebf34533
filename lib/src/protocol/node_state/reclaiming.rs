//! The rules of a single node for a holder that reclaims its lock during the wait: the same as in `reclaim.lua`.
//!
//! Of two acquisitions that exclude each other, the earlier one has ended. An unpinned value may be an attempt during
//! the wait, whatever its sequence number.
//!
//! Invariant: a value that was reclaimed is pinned, and its `acquired_at` is not below its token. So only the reclaim of a
//! later acquisition replaces it.

use std::sync::Arc;
use std::time::Duration;

use super::holders::ShareEntry;
use super::shares::KeyState;
use super::{NodeState, Reading};
use crate::names::{OwnerId, Resource};
use crate::protocol::rebuild::tombstone;
use crate::protocol::shared::{PermitNumbers, UPGRADABLE_PERMIT};
use crate::protocol::stored::entry::Entry;
use crate::protocol::stored::revocation;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Vote;
use crate::protocol::vote::blocker::Blocker;
use crate::time::WallTime;

/// The whole lock or an entry, in the way of a reclaim.
struct Occupant {
    owner: Arc<str>,
    permits: Option<PermitNumbers>,
    entry: Entry,
    expires: WallTime,
}

/// Whether the node waits with reclaims, and may have forgotten this token.
fn is_open(reading: &Reading<'_>, token: u64) -> bool {
    reading.marker.is_some_and(|stored| {
        stored.is_paused(reading.time) && token <= stored.marker.floor_base.as_u64()
    })
}

impl NodeState {
    /// `None` if the node takes no such reclaim now.
    pub(super) fn reclaim(
        &mut self,
        reading: &Reading<'_>,
        (lock, key): (&Resource, KeyState),
        (owner, permits): (&OwnerId, Option<&PermitNumbers>),
        asked: Entry,
        lease: Duration,
    ) -> Option<Vote> {
        let now = reading.time;
        if !is_open(reading, asked.since()) {
            return None;
        }
        // The owner's release may have overtaken this reclaim. Over HTTP, the writer of an upgrade is released like a
        // whole lock.
        let is_released = |permits| {
            let holder = tombstone::HolderId::of(owner.as_str(), permits);
            self.tombstones.released_up_to(lock, holder, now) >= asked.since().max(1)
        };
        if is_released(permits)
            || permits.is_some_and(PermitNumbers::is_exclusive) && is_released(None)
        {
            return Some(Vote::Absent);
        }
        let held = self.lock(lock, now).map(|held| held.held(now));
        if key == KeyState::Placeholder {
            return held;
        }
        let found = self.in_the_way(lock, key, (owner, permits), now);
        let (mut number, mut acquired_at, mut expires) =
            (asked.number(), asked.since(), now.plus(lease));
        let mut earliest = acquired_at;
        let is_upgradable = permits.is_some_and(|it| it.numbers == [UPGRADABLE_PERMIT]);
        let mut replaced = Vec::new();
        for other in found {
            let is_own = *other.owner == *owner.as_str();
            let is_upgrade = other.permits.as_ref().is_some_and(PermitNumbers::is_exclusive);
            if is_own {
                expires = expires.max(other.expires);
            }
            match other.entry {
                Entry::Pinned { number: its_number, since: its_acquired_at }
                    if is_own && other.permits.as_ref() == permits =>
                {
                    (number, acquired_at) =
                        (number.max(its_number), acquired_at.max(its_acquired_at));
                    earliest = earliest.min(its_acquired_at);
                }
                Entry::Pinned { since: later, .. } if later >= asked.since() => {
                    // The response to the reader's own upgrade may have been lost. Both entries stay.
                    if is_own && is_upgrade && is_upgradable {
                        continue;
                    }
                    return held;
                }
                _ => {}
            }
            replaced.push((other.owner, is_upgrade));
        }
        let revocation = self.lock(&revocation::key(lock, owner.as_str()), now);
        if revocation.is_some_and(|it| earliest <= it.entry.number()) {
            return Some(Vote::blocked_by(Blocker::Revocation, Duration::ZERO));
        }

        let entry = Entry::Pinned { number, since: acquired_at };
        if let Some(permits) = permits.cloned() {
            if let Some(holders) = self.shares.get_mut(lock) {
                for id in &replaced {
                    holders.entries.remove(id);
                }
            }
            let id = (owner.as_str().into(), permits.is_exclusive());
            self.put_entry(lock, id, ShareEntry { entry, permits, expires });
        } else {
            self.shares.remove(lock);
            self.set(lock, entry, owner, expires);
        }
        self.tokens.raise(lock, FencingToken::new(asked.number()));
        Some(Vote::Extended { remaining: expires.saturating_since(now), since: Some(acquired_at) })
    }

    /// The owner's own value, and those that exclude it.
    fn in_the_way(
        &self,
        lock: &Resource,
        key: KeyState,
        (owner, permits): (&OwnerId, Option<&PermitNumbers>),
        now: WallTime,
    ) -> Vec<Occupant> {
        if let Some(whole) = self.lock(lock, now).filter(|_| key == KeyState::Exclusive) {
            let owner = whole.owner.as_str().into();
            return vec![Occupant {
                owner,
                permits: None,
                entry: whole.entry,
                expires: whole.expires,
            }];
        }
        let entries = self.shares.get(lock).into_iter().flat_map(|holders| &holders.entries);
        let found = entries.filter(|((of, _), other)| {
            **of == *owner.as_str()
                || permits.is_none_or(|permits| permits.conflicts_with(&other.permits))
        });
        found
            .map(|((of, _), it)| Occupant {
                owner: Arc::clone(of),
                permits: Some(it.permits.clone()),
                entry: it.entry,
                expires: it.expires,
            })
            .collect()
    }
}
