//! The states and the steps of the model.

use everlock::testing::explored::{Kind, Order};

use super::nodes::Id;

pub(super) const NODES: usize = 3;
pub(super) const QUORUM: usize = 2;
pub(super) const OWNER: u8 = 0;
pub(super) const RIVAL: u8 = 1;

/// Nodes, a bit each.
pub(super) type Set = u8;
pub(super) const ALL: Set = 0b111;

pub(super) fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| set >> node & 1 == 1)
}

pub(super) const fn is_quorum(set: Set) -> bool {
    set.count_ones() as usize >= QUORUM
}

/// A request of the owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Acquires the whole lock, or repeats that.
    Write,
    /// The same for an upgradable reader.
    Read,
    /// Asks for the whole lock and for another one, which is busy. So it is refused, and undoes its rounds.
    Refused,
    /// Extends what it holds.
    Extend,
    /// The same with the step that it follows.
    Renew,
    /// Makes the reader a writer.
    Upgrade,
    /// Makes the writer a reader.
    Downgrade,
    /// Releases the lock by its step.
    Release,
    /// Releases it by the owner id alone. This request always gets its response.
    ReleaseByName,
}

/// The reading of a clock. Each is that of another proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Clock {
    /// Above all sequence numbers so far, with a gap.
    Ahead,
    /// Just below the highest sequence number.
    Near,
    /// Below all sequence numbers.
    Behind,
}

impl Clock {
    pub(super) const ALL: [Self; 3] = [Self::Ahead, Self::Near, Self::Behind];

    pub(super) const fn proxy(self) -> usize {
        self as usize
    }
}

/// A step. `on` are the nodes that execute a command at once, and whose answers arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the same in all variants")]
pub enum Action {
    /// The owner sends a request.
    Ask { request: Request, clock: Clock, on: Set },
    /// The first message of a link arrives.
    Arrive { link: usize },
    /// The last command is a release that has returned, and its proxy dies.
    Die,
    /// The proxy of the last step inspects the lock, and sends a copy.
    Copy { node: usize },
    /// It takes its copy for a stray one.
    DeleteCopy { node: usize },
    /// A proxy sets a cutoff, and sends the release of the owner's leftovers.
    Sweep { on: Set },
    /// The rival tries to get the whole lock, or to read. It dies if that fails.
    Rival { kind: Kind, clock: Clock, on: Set },
    /// It sets a cutoff, and deletes stale keys.
    DeleteStale { on: Set },
    /// It releases its lock on all nodes.
    RivalReleases,
    /// A node loses its data, and gets that of the others.
    Rebuild { node: usize },
}

/// A command that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Message {
    pub(super) link: usize,
    pub(super) order: Order,
    /// For an acquire or its undo: whether the round has won.
    pub(super) has_won: bool,
}

/// A step whose proxy may copy the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Copying {
    pub(super) proxy: usize,
    pub(super) copy: Order,
    pub(super) confirmed: Set,
    pub(super) is_sent: bool,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(clippy::struct_excessive_bools, reason = "the facts are independent of each other")]
pub struct State {
    pub(super) nodes: [Id; NODES],
    /// By their links, and then in the order in which they were sent.
    pub(super) messages: Vec<Message>,
    /// The highest sequence number so far.
    pub(super) highest: u8,
    /// The number of the owner's requests so far.
    pub(super) requests: u8,
    /// What the owner relies on.
    pub(super) holds: Option<Kind>,
    /// The write lock whose downgrade has got no response. The owner may repeat that request.
    pub(super) downgrades: Option<Kind>,
    /// The kinds that it must release, a bit each.
    pub(super) owes: u8,
    pub(super) step: u8,
    /// Whether a downgrade without a response may have left a reader, whose step the owner must ask for.
    pub(super) lacks_step: bool,
    /// The nodes that have confirmed that step. The leases on the others may end first.
    pub(super) confirmed: Set,
    /// Whether a late acquire or a copy may have left a value that no tombstone covers.
    pub(super) may_be_stray: bool,
    /// The number of its acquires, conversions and extensions that have got no response.
    pub(super) unanswered: u8,
    /// Whether a late extension has changed a value that was taken after it.
    pub(super) has_extended_later: bool,
    pub(super) copying: Option<Copying>,
    /// The kind and the sequence number of the rival's grant, while it relies on it.
    pub(super) rival: Option<(Kind, u8)>,
    pub(super) rival_has_tried: bool,
    pub(super) has_deleted_stale: bool,
    pub(super) has_swept: bool,
    pub(super) rebuilds: u8,
}

impl State {
    pub(super) fn new(node: Id) -> Self {
        Self { nodes: [node; NODES], ..Self::default() }
    }

    /// Whether the owner has released all that it may have, and all commands have arrived.
    pub(super) const fn has_ended(&self) -> bool {
        self.owes == 0 && self.messages.is_empty()
    }

    /// Whether P4 does not hold. Two requests without a response may acquire the lock together. One can raise the
    /// sequence number of another one's value, which a rebuild then copies. A stray value is on a quorum after a
    /// rebuild, and stays there if another one comes before a client has deleted it.
    pub(super) const fn meets_limit(&self) -> bool {
        self.unanswered > 1
            || self.may_be_stray && self.rebuilds > 1
            || self.unanswered == 1 && self.rebuilds > 0 && self.requests > 1
    }

    pub(super) fn read(&mut self, clock: Clock) -> u8 {
        let number = match clock {
            Clock::Ahead => self.highest + 2,
            Clock::Near => self.highest.saturating_sub(1).max(1),
            Clock::Behind => 1,
        };
        self.highest = self.highest.max(number);
        number
    }

    /// Sends a command that arrives later.
    pub(super) fn send(&mut self, (proxy, to): (usize, Set), order: Order, has_won: bool) {
        for link in members(to).map(|node| proxy * NODES + node) {
            let place = self.messages.partition_point(|other| other.link <= link);
            self.messages.insert(place, Message { link, order, has_won });
        }
    }

    /// Whether these nodes have got all that this proxy has sent them.
    pub(super) fn is_clear(&self, proxy: usize, nodes: Set) -> bool {
        !self
            .messages
            .iter()
            .any(|it| it.link / NODES == proxy && nodes >> (it.link % NODES) & 1 == 1)
    }
}
