//! Executes commands on a node by the rules of [`crate::node`]. Some of them may be switched off.

use super::Config;
use super::rules::Rules;
use super::state::{Answer, Client, Command, Confirmation, Node, Number, validities};
use crate::node::{
    Acquired, Copied, Entry, Extended, Extension, Floor, Key, Lock, Marker, Released, RoundId, Time,
};

/// The time of the nodes does not change: the end of a lease is a separate step.
const NOW: Time = 0;
const LEASE: Time = 1;

/// A node's reply.
#[derive(Clone, Copy)]
pub(super) enum Reply {
    Set(bool),
    Raised(bool),
    Acquired(Acquired),
    Votes(bool),
    Extended(Extended),
    Inspected(Confirmation),
    Released(Released),
    Done,
}

/// A marker that allows any token above the floor base.
const fn marker(floor_base: Number) -> Marker {
    Marker {
        max_lease: LEASE,
        keep_floors: 0,
        voting_from: NOW,
        floor_base,
        highest_time: Time::MAX / 2,
    }
}

/// Each client makes one request.
const fn round_id(client: usize, number: Number) -> RoundId {
    let request = client as u64;
    RoundId { number, request }
}

impl Node {
    pub(super) fn run(
        &mut self,
        config: &Config,
        (client, one): (usize, &Client),
        command: Command,
    ) -> Reply {
        let (rules, owner) = (&config.rules, config.owners[client]);
        let marker = marker(self.floor_bases[owner]);
        let (attempt, extension) = validities(client);
        let before = self.lock;
        let (floor, released) = (Floor(self.floors[owner]), Floor(self.released[owner]));
        let mut key = Key { lock: before, floor, released, ..Key::default() };
        // The validity that the lease outlasts from now on.
        let mut outlasts = 0;
        let mut crossed = false;
        let reply = match command {
            Command::SetIfAbsent(number) => {
                let taken = key.set_if_absent(NOW, round_id(client, number), owner, LEASE);
                if taken && one.follows(Some(number)) {
                    outlasts = attempt;
                }
                Reply::Set(taken)
            }
            Command::RaiseIfGreater(number) => Reply::Raised(key.floor.raise_if_greater(number)),
            Command::Acquire(number) => {
                let (round_id, terms) = (round_id(client, number), (number, LEASE));
                let acquired = key.acquire(NOW, &marker, round_id, owner, terms, None);
                let taken = matches!(acquired, Acquired::Taken { .. });
                if taken && one.follows(Some(number)) {
                    outlasts = attempt;
                }
                if !rules.change_retry(before, &mut key.lock, round_id) {
                    self.may_stay |= taken && before.is_some();
                    rules.change_entry(before, &mut key.lock, number, rules.repeated_holds);
                }
                Reply::Acquired(acquired)
            }
            Command::ReadMarker(_) => Reply::Votes(self.guard.is_none()),
            Command::Undo(number) => {
                if rules.exact_undo {
                    key.undo(NOW, round_id(client, number), owner);
                } else {
                    key.lock.take_if(|lock| lock.owner == owner);
                }
                Reply::Done
            }
            Command::Release(number) => {
                let released = rules.release(&mut key, owner, number);
                Reply::Released(released)
            }
            Command::Extend(number) => {
                let extended = key.extend(NOW, &marker, owner, number, Extension::AtLeast(LEASE));
                if let (Extended::For(_), Some(before)) = (extended, before) {
                    if one.extension == number {
                        outlasts = extension;
                    }
                    let link = &self.links[client];
                    let undo = Command::Undo(one.round_id);
                    self.may_stay |= before.entry.number() > number
                        || link.answer == Answer::Unwanted
                        || link.sent.contains(&undo)
                        || link.backlog.contains(&undo);
                }
                rules.change_entry(before, &mut key.lock, number, rules.extension_holds);
                Reply::Extended(extended)
            }
            Command::Inspect => Reply::Inspected(match before {
                Some(lock) if lock.owner == owner => Confirmation::Own,
                Some(_) => Confirmation::Other,
                None => Confirmation::Absent,
            }),
            Command::Copy(number) => {
                if rules.store_copy(&mut key, owner, number) == Copied::Stored {
                    let replaced = before.is_some_and(|lock| lock.owner != owner);
                    if replaced || !rules.copy_keeps_lease {
                        self.outlasts = 0;
                    }
                    crossed = self.missed_release;
                }
                Reply::Done
            }
            Command::Kill(connections) => {
                for (connection, commands) in self.links[client].lost.iter_mut().enumerate() {
                    if connections & 1 << connection != 0 {
                        commands.clear();
                    }
                }
                Reply::Done
            }
        };
        if before.is_none() || key.lock.is_none() {
            self.delete();
        }
        self.outlasts |= outlasts;
        self.may_stay |= crossed;
        self.lock = key.lock;
        self.floors[owner] = key.floor.0;
        self.released[owner] = key.released.0;
        reply
    }

    /// Deletes the lock, and the details about it.
    pub(super) fn delete(&mut self) {
        self.lock = None;
        self.outlasts = 0;
        self.may_stay = false;
    }
}

impl Rules {
    fn release(&self, key: &mut Key, owner: usize, number: Number) -> Released {
        let (before, floor) = (key.lock, key.floor);
        if !self.release_up_to {
            key.lock.take_if(|lock| lock.owner == owner);
        }
        let released = key.release(NOW, owner, number);
        if !self.release_raises_floor {
            key.floor = floor;
        }
        let was_pinned = before.is_some_and(|lock| matches!(lock.entry, Entry::Pinned(_)));
        if was_pinned && !self.release_ends_pinned {
            key.lock = before;
        }
        released
    }

    fn store_copy(&self, key: &mut Key, owner: usize, number: Number) -> Copied {
        let released = key.released;
        let is_equal = released.0 == number;
        if !self.copy_checks_release || is_equal && !self.copy_needs_lower_release {
            key.released = Floor(0);
        }
        if !self.copy_spares_others {
            key.lock.take_if(|lock| lock.owner != owner);
        }
        let copied = key.store_copy(NOW, owner, number, LEASE);
        key.released = released;
        copied
    }

    /// Changes the entry if a rule about retries is off. Returns whether another attempt of the same
    /// request had taken the lock.
    fn change_retry(
        &self,
        before: Option<Lock>,
        lock: &mut Option<Lock>,
        round_id: RoundId,
    ) -> bool {
        let Some(Entry::Unpinned(other)) = before.map(|lock| lock.entry) else {
            return false;
        };
        let retries = other.request == round_id.request;
        if let (true, Some(lock)) = (retries, lock) {
            if !self.retry_replaces {
                lock.entry = Entry::Pinned(round_id.number);
            } else if !self.latest_attempt_stays {
                lock.entry = Entry::Unpinned(round_id);
            }
        }
        retries
    }

    /// Changes the entry if a rule about pinned values is off.
    fn change_entry(
        &self,
        before: Option<Lock>,
        lock: &mut Option<Lock>,
        number: Number,
        holds: bool,
    ) {
        let (Some(before), Some(lock)) = (before, lock) else {
            return;
        };
        if *lock == before {
            return;
        }
        if !holds {
            lock.entry = before.entry;
        } else if !self.pinned_has_number {
            lock.entry = Entry::Pinned(0);
        } else if !self.pinned_number_rises {
            lock.entry = Entry::Pinned(number);
        }
    }
}
