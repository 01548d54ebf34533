//! The rules of one node for lists and revocations: the same as in `revoked.lua`, `shorten.lua` and `survey.lua`.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use super::NodeState;
use super::holders::ShareEntry;
use super::shares::KeyState;
use super::ticket_queue::count;
use crate::names::Resource;
use crate::protocol::inspect::survey::{ListedKind, Seen, SeenHolder};
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::Entry;
use crate::protocol::stored::revocation;
use crate::protocol::vote::Vote;
use crate::protocol::vote::blocker::Blocker;
use crate::time::WallTime;

/// The number of names in a page.
const PAGE: usize = 500;

impl NodeState {
    /// The vote for an owner with this entry, if that is revoked.
    pub(super) fn if_revoked(
        &self,
        name: &Resource,
        owner: &str,
        entry: Entry,
        now: WallTime,
    ) -> Option<Vote> {
        // The hash would slow down each extension.
        let key = self.has_revocations.then(|| revocation::key(name, owner))?;
        self.lock(&key, now).filter(|revocation| entry.since() <= revocation.entry.number())?;
        let remaining = Some(self.lock(name, now)?.expires.saturating_since(now));
        Some(Vote::Held { remaining, since: Some(Blocker::Revocation.acquired_at()) })
    }

    /// The vote for this owner, if the lock's key or any of the owner's entries is revoked.
    pub(super) fn refusal_of(
        &self,
        name: &Resource,
        owner: &Arc<str>,
        now: WallTime,
    ) -> Option<Vote> {
        let key = self.lock(name, now).filter(|lock| lock.owner.as_str() == &**owner);
        let entry =
            |is_exclusive| self.shares.get(name)?.entries.get(&(Arc::clone(owner), is_exclusive));
        let entries = [false, true].into_iter().filter_map(entry).map(|holder| holder.entry);
        let mut all = key.map(|lock| lock.entry).into_iter().chain(entries);
        all.find_map(|entry| self.if_revoked(name, owner, entry, now))
    }

    /// Returns whether the owner's lock now lasts for `most` at most. Only a revoked one is shortened.
    pub(crate) fn shorten(
        &mut self,
        name: &Resource,
        owner: &str,
        most: Duration,
        now: WallTime,
    ) -> bool {
        if self.open(name, now) == KeyState::Shared {
            let (id, expires) = ((owner.into(), false), now.plus(most));
            // A server has whole milliseconds.
            let millis = |time: WallTime| time.as_micros() / 1_000;
            let reader = self.entry_of(name, &id).filter(|it| millis(it.expires) > millis(expires));
            let Some(reader) = reader.cloned() else { return true };
            let is_revoked = self.if_revoked(name, owner, reader.entry, now).is_some();
            if is_revoked {
                self.put_entry(name, id, ShareEntry { expires, ..reader });
            }
            return is_revoked;
        }
        let Some(lock) = self.lock(name, now).filter(|lock| lock.owner.as_str() == owner) else {
            return true;
        };
        let is_revoked = self.if_revoked(name, owner, lock.entry, now).is_some();
        if let Some(lock) = self.locks.get_mut(name).filter(|_| is_revoked) {
            lock.expires = lock.expires.min(now.plus(most));
        }
        is_revoked
    }

    /// The next held locks whose keys begin like this, and the next cursor. As in Redis, the order is that of a hash,
    /// so that other locks don't move a cursor.
    pub(crate) fn find(&self, start: &str, cursor: u64, now: WallTime) -> (Vec<Resource>, u64) {
        let placed = |name: Resource| {
            let mut hasher = DefaultHasher::new();
            name.hash(&mut hasher);
            (hasher.finish(), name)
        };
        let names = self.held_names(now).into_iter().filter(|it| it.as_str().starts_with(start));
        let mut names: Vec<_> = names.map(placed).filter(|(place, _)| *place >= cursor).collect();
        names.sort_unstable();
        let next = names.get(PAGE).map_or(0, |(place, _)| *place);
        (names.into_iter().take(PAGE).map(|(_, name)| name).collect(), next)
    }

    /// The holders of a lock, and the length of its queue or the number of its reservations.
    pub(crate) fn survey(&mut self, name: &Resource, now: WallTime) -> Seen {
        let queued = self.queues.get_mut(name).map_or(0, |queue| count(queue.expire(now)));
        let seen = |owner: &str, entry: Entry, expires: WallTime, total, permits| SeenHolder {
            owner: owner.to_owned(),
            kind: ListedKind::of(owner, total),
            total,
            permits,
            entry: Some(entry),
            remaining: Some(expires.saturating_since(now)),
            is_revoked: self.if_revoked(name, owner, entry, now).is_some(),
        };
        let lock = self.lock(name, now);
        if lock.is_none_or(|lock| !StoredOwner::is_shares(lock.owner.as_str())) {
            let holder = lock.map(|lock| seen(lock.owner.as_str(), lock.entry, lock.expires, 0, 0));
            return Seen::new(Vec::from_iter(holder), queued);
        }
        let entries = self.shares.get(name).into_iter().flat_map(|all| &all.entries);
        let holders = entries.filter(|(_, holder)| holder.expires > now).map(|(id, holder)| {
            let permits = count(holder.permits.numbers.len());
            seen(&id.0, holder.entry, holder.expires, holder.permits.total, permits)
        });
        let reservations = self
            .reservations
            .get(name)
            .into_iter()
            .flatten()
            .filter(|reservation| reservation.expires > now);
        Seen::new(holders.collect(), queued.max(count(reservations.count())))
    }
}
