//! The states of the model, and the steps between them.

use super::OWNERS;

/// A sequence number of an owner's token clock, from 1 to 7.
pub(super) type Number = u8;
/// A set of servers or sequence numbers, a bit each.
pub(super) type Set = u8;
/// A set of validities, two bits for each owner: its attempt's and its extension's.
pub(super) type Validities = u8;

pub(super) fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..8).filter(move |member| set & 1 << member != 0)
}

/// The value of the lock's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    /// `None` for a placeholder.
    pub(super) owner: Option<u8>,
    pub(super) number: Number,
    /// Whether the entry is pinned.
    pub(super) pinned: bool,
    /// The round that the entry began with.
    pub(super) acquired_at: Number,
    /// The validities that the lease outlasts.
    pub(super) outlasts: Validities,
    /// Whether a rebuilder stored it after it had left all peers. Only the promises read this.
    pub(super) orphan: bool,
    pub(super) next_owner: Option<NextOwner>,
}

/// The entry of the first owner that a placeholder turns into.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct NextOwner {
    pub(super) number: Number,
    pub(super) acquired_at: Number,
    /// The validities that the leases of the other candidates outlast.
    pub(super) waits_for: Validities,
}

impl Key {
    pub(super) const PLACEHOLDER: Self = Self {
        owner: None,
        number: 0,
        pinned: true,
        acquired_at: 0,
        outlasts: 0,
        orphan: false,
        next_owner: None,
    };

    pub(super) fn unpinned(owner: usize, number: Number) -> Self {
        let owner = u8::try_from(owner).ok();
        Self { owner, number, pinned: false, acquired_at: number, ..Self::PLACEHOLDER }
    }

    pub(super) fn is_of(self, owner: usize) -> bool {
        self.owner.map(usize::from) == Some(owner)
    }

    /// The key of a placeholder's next owner.
    pub(super) fn inherited(self) -> Option<Self> {
        let NextOwner { number, acquired_at, .. } = self.next_owner?;
        Some(Self { owner: Some(0), number, acquired_at, next_owner: None, ..self })
    }

    pub(super) fn forget_all_but(&mut self, running: Validities) {
        self.outlasts &= running;
        if let Some(next_owner) = &mut self.next_owner {
            next_owner.waits_for &= running;
        }
    }

    pub(super) fn hold(&mut self, number: Number) {
        self.pinned = true;
        self.number = self.number.max(number);
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) key: Option<Key>,
    pub(super) votes: bool,
    /// The servers of which it knows a higher generation.
    pub(super) replaced: Set,
}

/// The answers to an attempt or an extension that count together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Round {
    pub(super) votes: Set,
    /// The servers of which these answers know a higher generation.
    pub(super) replaced: Set,
    /// The servers that executed the command before they voted, and whose marker is not read yet.
    pub(super) early: Set,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Client {
    /// The last sequence number of its token clock.
    pub(super) clock: Number,
    /// The sequence numbers of all its rounds.
    pub(super) round_ids: Set,
    /// The round of its attempt or its lock, or zero.
    pub(super) round_id: Number,
    /// The sequence number of its extension, or zero.
    pub(super) extension: Number,
    /// The sequence numbers of its releases.
    pub(super) releases: Set,
    pub(super) round: Option<Round>,
    /// The servers that granted its lock. Empty if it has none.
    pub(super) granted: Set,
    /// The validity in which it holds the lock: none (0), its attempt's (1) or its extension's (2).
    pub(super) valid: Validities,
}

/// The progress of a rebuilder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Pass {
    /// It copies the lock.
    #[default]
    Copy,
    /// It compares the copy with another witness.
    Compare,
    /// It may let the server vote.
    Done,
}

/// A client that rebuilds the newest server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Rebuilder {
    pub(super) pass: Pass,
    pub(super) peers: Set,
    /// The peers that have answered the announcement.
    pub(super) announced: Set,
    /// The peers that the current witness has read.
    pub(super) read: Set,
    /// The keys of these peers.
    pub(super) witness: Vec<Key>,
    /// The candidates that were in every witness, each with the latest `acquired_at` that keeps it one.
    pub(super) candidates: Vec<(Option<u8>, Number)>,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The original servers by position, then the new ones.
    pub(super) servers: Vec<Server>,
    pub(super) clients: [Client; OWNERS],
    /// The rebuilders, in the order of their claims.
    pub(super) rebuilders: [Option<Rebuilder>; 2],
    /// The number of claims on the newest server.
    pub(super) claims: u8,
}

impl State {
    /// The newest server.
    pub(super) fn target(&self) -> &Server {
        &self.servers[self.servers.len() - 1]
    }

    pub(super) fn target_mut(&mut self) -> &mut Server {
        let last = self.servers.len() - 1;
        &mut self.servers[last]
    }

    /// The validities on which a client relies, or may yet rely.
    pub(super) fn running(&self) -> Validities {
        let of_owner = |(owner, client): (usize, &Client)| {
            (client.valid | client.round.map_or(0, |_| client.next_validity())) << (2 * owner)
        };
        self.clients.iter().enumerate().map(of_owner).sum()
    }
}

/// A command of an owner, with its sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// `acquire.lua`. A plain `SET` does the same or nothing.
    Acquire(Number),
    /// Undoes a round.
    Undo(Number),
    /// Extends the owner's lock.
    Extend(Number),
    /// Stores a copy of the owner's lock.
    Copy(Number),
    /// Releases the owner's lock up to this sequence number.
    Release(Number),
}

/// A key on which no validity depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Stray {
    pub(super) owner: usize,
    pub(super) number: Number,
    pub(super) acquired_at: Number,
}

impl Stray {
    pub(super) fn key(self) -> Key {
        let Self { owner, number, acquired_at } = self;
        Key { pinned: acquired_at != number, acquired_at, ..Key::unpinned(owner, number) }
    }
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the clients and the servers of the step")]
pub enum Action {
    /// An owner begins an attempt.
    Begin { owner: usize },
    /// An owner gives up its attempt.
    GiveUp { owner: usize },
    /// An owner begins an extension.
    Extend { owner: usize },
    /// An owner's validity ends. It may still extend the lock.
    EndValidity { owner: usize },
    /// An owner releases its lock.
    Release { owner: usize },
    /// A server executes a command, and the answer does not count.
    Execute { owner: usize, server: usize, command: Command },
    /// A server executes the current attempt or extension, and the answer counts.
    Vote { owner: usize, server: usize },
    /// An owner reads the marker of a server that has begun to vote since the command.
    ReadMarker { owner: usize, server: usize },
    /// A client claims the rebuild, and will use these peers, a bit each.
    Claim { peers: u8 },
    /// A rebuilder announces the new generation on a peer.
    Announce { rebuilder: usize, peer: usize },
    /// A rebuilder reads the key on a peer.
    Read { rebuilder: usize, peer: usize, stray: Option<Stray> },
    /// A rebuilder stores or corrects the copy.
    Write { rebuilder: usize, over_stray: bool },
    /// A rebuilder lets the new server vote.
    Finish { rebuilder: usize },
    /// The lease ends on a server.
    Expire { server: usize },
    /// A placeholder becomes the lock of its next owner.
    Inherit { server: usize },
    /// The new server returns to an earlier moment of its rebuild, without the copy.
    LoseCopies,
}
