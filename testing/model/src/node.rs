//! The rules of one node for one lock name: its Redis commands and scripts as pure functions.
//!
//! A function gets the stored state, the command's arguments and the node's time. It knows no other
//! node and reads no clock. All times, tokens and other sequence numbers are microseconds: a client takes
//! numbers from its *token clock*, which follows the nodes' clocks and strictly rises.
//!
//! `docs/internals/protocol.md` says why each rule is needed.

/// A moment by the node's clock, or a length of time.
pub type Time = u64;
/// A fencing token.
pub type Token = u64;

/// How far clients raise the marker's highest time above the node's clock.
pub const HEADROOM: Time = 10_000_000;

/// The id of one attempt to acquire a lock. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RoundId {
    /// The token clock when the attempt began.
    pub number: u64,
    /// A random number that identifies the acquire request. All its attempts share it.
    pub request: u64,
}

/// The first word of a lock's value. It decides whether an undo may delete the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Entry {
    /// The round that took the lock. Undoing this round deletes the lock.
    Unpinned(RoundId),
    /// A repeated request or an extension has used the lock since, at this sequence number. No undo deletes it.
    Pinned(u64),
}

impl Entry {
    /// When the lock was last taken or extended, by the token clock.
    pub const fn number(self) -> u64 {
        match self {
            Self::Unpinned(round_id) => round_id.number,
            Self::Pinned(number) => number,
        }
    }
}

/// A lock: the value of its key, and the key's expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lock {
    /// The first word of the value.
    pub entry: Entry,
    /// The owner of the lock.
    pub owner: usize,
    /// When its lease ends.
    pub expires: Time,
}

/// The data of a node for one lock name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The lock.
    pub lock: Option<Lock>,
    /// The highest token that was proposed to this node.
    pub floor: Floor,
    /// The sequence number of the tombstone of the owner whose command is executed.
    pub released: Floor,
    /// Waiters with FIFO.
    pub queue: Queue,
}

/// A score in `everlock~tokens`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Floor(pub Token);

impl Floor {
    /// Executes `ZADD everlock~tokens GT CH`. Returns whether the token is higher than all before it.
    pub fn raise_if_greater(&mut self, token: Token) -> bool {
        let greater = token > self.0;
        self.0 = self.0.max(token);
        greater
    }

    /// Lowers the floor, so that a client whose clock is far ahead can't block the key for ever.
    pub fn lower_to(&mut self, highest: Token) {
        self.0 = self.0.min(highest);
    }

    /// Removes the floor if it is not above this score; see [`Marker::oldest_token`].
    pub fn trim(&mut self, score: Token) {
        if self.0 <= score {
            self.0 = 0;
        }
    }
}

/// The reply to an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acquired {
    /// The owner has the lock on this node.
    Taken {
        /// Whether the token is higher than all before it.
        fenced: bool,
    },
    /// The owner does not have the lock on this node.
    Refused {
        /// The number of waiters ahead of the ticket.
        ahead: usize,
    },
}

/// The reply to a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Released {
    /// The lock is deleted.
    Deleted,
    /// The owner took or extended the lock later, at this sequence number.
    Newer(u64),
    /// The owner did not have the lock.
    Nothing,
}

/// The reply to an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extended {
    /// The lease ends after this time.
    For(Time),
    /// The added time would exceed the maximum lease. Nothing is changed, and the lease ends after this time.
    TooLong(Time),
    /// The owner does not have the lock.
    Nothing {
        /// Whether another owner has the lock.
        held: bool,
    },
}

/// The reply to a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copied {
    /// The owner has the lock on this node.
    Stored,
    /// Another owner has the lock.
    Other,
    /// The lock may have been released.
    Refused,
}

/// How an extension changes a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    /// Adds this time to the current end.
    By(Time),
    /// Lets the lease last at least this long from now.
    AtLeast(Time),
}

impl Key {
    /// Executes `SET K "<round id> <owner>" NX PX <lease>`. Returns whether this took the lock.
    pub fn set_if_absent(
        &mut self,
        now: Time,
        round_id: RoundId,
        owner: usize,
        lease: Time,
    ) -> bool {
        self.expire(now);
        let absent = self.lock.is_none();
        if absent {
            self.lock =
                Some(Lock { entry: Entry::Unpinned(round_id), owner, expires: now + lease });
        }
        absent
    }

    /// `acquire.lua`: for contended locks, repeated requests and FIFO.
    ///
    /// Adds the ticket to the queue or renews it, until `now + TICKET_LIFE`.
    pub fn acquire(
        &mut self,
        now: Time,
        marker: &Marker,
        round_id: RoundId,
        owner: usize,
        (token, lease): (Token, Time),
        ticket: Option<RoundId>,
    ) -> Acquired {
        self.expire(now);
        let ahead = ticket.map_or(0, |ticket| self.queue.join(now, ticket));
        // An earlier attempt of this request is being undone. It must not let the request skip the queue.
        let is_undone = |earlier: RoundId| earlier.request == round_id.request;
        let repeated =
            |lock: &Lock| matches!(lock.entry, Entry::Unpinned(earlier) if is_undone(earlier));
        let mut floor = self.floor;
        floor.lower_to(marker.highest_token(now));
        let fenced = floor.raise_if_greater(token);
        match &mut self.lock {
            Some(lock) if lock.owner == owner && (ahead == 0 || !repeated(lock)) => {
                let entry = match lock.entry {
                    Entry::Unpinned(earlier)
                        if is_undone(earlier) && earlier.number <= round_id.number =>
                    {
                        Entry::Unpinned(round_id)
                    }
                    entry => Entry::Pinned(entry.number().max(round_id.number)),
                };
                // A vote without a token does not count, so an undo may still delete the lock.
                if fenced || entry == Entry::Unpinned(round_id) {
                    lock.entry = entry;
                    lock.expires = lock.expires.max(now + lease);
                }
            }
            None if ahead == 0 => {
                self.set_if_absent(now, round_id, owner, lease);
            }
            _ => return Acquired::Refused { ahead },
        }
        self.floor = floor;
        Acquired::Taken { fenced }
    }

    /// Undoes one round. Returns whether this deleted the lock.
    pub fn undo(&mut self, now: Time, round_id: RoundId, owner: usize) -> bool {
        self.expire(now);
        let is_its = |lock: &Lock| lock.owner == owner && lock.entry == Entry::Unpinned(round_id);
        self.lock.take_if(|lock| is_its(lock)).is_some()
    }

    /// Releases the owner's lock if it was last taken or extended at this sequence number or before.
    pub fn release(&mut self, now: Time, owner: usize, up_to: u64) -> Released {
        self.expire(now);
        match &self.lock {
            Some(lock) if lock.owner == owner => {
                let number = lock.entry.number();
                if number > up_to {
                    return Released::Newer(number);
                }
                // Another process may extend the lock at the same time, and must not store a copy of it later.
                if matches!(lock.entry, Entry::Pinned(_)) {
                    self.record_release(up_to);
                } else if number < up_to {
                    // The next acquire must get a higher sequence number.
                    self.floor.raise_if_greater(up_to);
                }
                self.lock = None;
                Released::Deleted
            }
            _ => {
                // A `SET` that arrives later is not fenced, so its sender undoes it.
                self.record_release(up_to);
                Released::Nothing
            }
        }
    }

    /// Extends a lease that has not ended, to the maximum lease at most. It adds all of a time, or none of it.
    pub fn extend(
        &mut self,
        now: Time,
        marker: &Marker,
        owner: usize,
        number: u64,
        extension: Extension,
    ) -> Extended {
        self.expire(now);
        match &mut self.lock {
            // The round has come after its owner's release.
            Some(Lock { entry: Entry::Unpinned(round_id), owner: of, .. })
                if *of == owner && round_id.number.max(1) <= self.released.0 =>
            {
                Extended::Nothing { held: false }
            }
            Some(lock) if lock.owner == owner => {
                let wanted = match extension {
                    Extension::By(time) if lock.expires + time > now + marker.max_lease => {
                        return Extended::TooLong(lock.expires - now);
                    }
                    Extension::By(time) => lock.expires + time,
                    Extension::AtLeast(time) => lock.expires.max(now + time),
                };
                lock.entry = Entry::Pinned(lock.entry.number().max(number));
                lock.expires = wanted.min(now + marker.max_lease);
                self.floor.raise_if_greater(number);
                Extended::For(lock.expires - now)
            }
            lock => Extended::Nothing { held: lock.is_some() },
        }
    }

    /// Stores a copy of the owner's lock, unless the lock may have been released since this sequence number.
    pub fn store_copy(&mut self, now: Time, owner: usize, number: u64, lease: Time) -> Copied {
        self.expire(now);
        if self.released.0 >= number {
            return Copied::Refused;
        }
        let expires = now + lease;
        let lock = self.lock.get_or_insert(Lock { entry: Entry::Pinned(number), owner, expires });
        if lock.owner != owner {
            return Copied::Other;
        }
        lock.entry = Entry::Pinned(lock.entry.number().max(number));
        lock.expires = lock.expires.max(expires);
        Copied::Stored
    }

    fn record_release(&mut self, number: u64) {
        self.floor.raise_if_greater(number);
        self.released.raise_if_greater(number);
    }

    fn expire(&mut self, now: Time) {
        self.lock.take_if(|lock| lock.expires <= now);
    }
}

/// How long a ticket stays in the queue if it is not renewed.
pub const TICKET_LIFE: Time = 3_000_000;

/// The waiters for a lock with FIFO, in order of their tickets.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Queue {
    /// The highest ticket. Nodes accept tickets by the same rules as tokens, under a separate name in
    /// `everlock~tokens`.
    pub floor: Floor,
    /// The tickets with their expiry times. A ticket consists of a sequence number and the id of the request.
    pub tickets: Vec<(RoundId, Time)>,
}

impl Queue {
    /// Removes tickets that were not renewed.
    pub fn expire(&mut self, now: Time) {
        self.tickets.retain(|(_, expires)| *expires > now);
    }

    /// Adds a request or renews its ticket. Returns the number of waiters ahead of it. If a request has
    /// several tickets, the highest one counts.
    pub fn join(&mut self, now: Time, ticket: RoundId) -> usize {
        self.expire(now);
        let own = |one: &RoundId| one.request == ticket.request;
        let last = self.tickets.iter().map(|(one, _)| *one).find(own);
        let ticket = last.map_or(ticket, |last| last.max(ticket));
        self.leave(ticket.request);
        let ahead = self.tickets.partition_point(|(one, _)| *one < ticket);
        self.tickets.insert(ahead, (ticket, now + TICKET_LIFE));
        ahead
    }

    /// Removes a request.
    pub fn leave(&mut self, request: u64) {
        self.tickets.retain(|(one, _)| one.request != request);
    }
}

/// `everlock~marker`. It decides whether a node's replies count, and for which tokens.
///
/// A client reads the node's time before its other commands and the marker after them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Marker {
    /// The cluster's maximum lease.
    pub max_lease: Time,
    /// How long floors are kept.
    pub keep_floors: Time,
    /// Replies count from this time on.
    pub voting_from: Time,
    /// Tokens up to this one may have been forgotten.
    pub floor_base: Token,
    /// At least as high as every time at which a reply counted. It never falls.
    pub highest_time: Time,
}

impl Marker {
    /// The marker of a node that lost its data.
    ///
    /// The node waits by its own clock. Tokens follow the clocks of all nodes, and this node's clock may
    /// be behind after a restart. So the floor base also follows the median of all clocks.
    pub fn after_loss(now: Time, nodes_time: Time, max_lease: Time, keep_floors: Time) -> Self {
        Self {
            max_lease,
            keep_floors,
            voting_from: now + max_lease,
            floor_base: now.max(nodes_time) + max_lease,
            highest_time: now + HEADROOM,
        }
    }

    /// Whether the replies to a write count that began at `time`.
    ///
    /// `highest_time` is from a marker that the client read before it sent the write.
    pub const fn votes(&self, time: Time, highest_time: Time) -> bool {
        self.voting_from <= time && time <= highest_time
    }

    /// Whether a token counts, if it was higher than all before it.
    pub const fn covers_token(&self, time: Time, token: Token) -> bool {
        self.floor_base < token
            && self.highest_time < token + self.keep_floors
            && token <= time + self.max_lease
    }

    /// Raises the highest time, as clients do every few seconds.
    pub fn raise(&mut self, now: Time) {
        self.highest_time = self.highest_time.max(now + HEADROOM);
    }

    /// Floors up to this score may be trimmed: no lower token can count any more.
    pub const fn oldest_token(&self) -> Token {
        self.highest_time.saturating_sub(self.keep_floors)
    }

    /// No higher token can have counted on this node.
    pub fn highest_token(&self, now: Time) -> Token {
        self.highest_time.max(now) + self.max_lease
    }
}
