//! The marker, with its record of doubts and evidence. All times count down to zero.

use super::server::{Each, Id};

/// A set of server ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Ids(u32);

impl Ids {
    pub(super) const fn of(id: Id) -> Self {
        Self(1 << id)
    }

    pub(super) const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) const fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// A kind of evidence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Row {
    /// A: the predecessor is a replica of the successor.
    Demotion,
    /// B: the server has restarted in place, and its replicas follow it.
    Restart,
    /// C: as A, and the successor has each write of the predecessor.
    Handover,
}

/// Evidence, as the marker stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Proof {
    pub(super) row: Row,
    pub(super) followers: Each<bool>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    #[default]
    NoDoubt,
    Missing,
    Proven(Proof),
    Disputed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Settings {
    pub(super) version: u8,
    /// The time until `protected_until`.
    pub(super) protection: u8,
}

/// The default is the marker of the first server, which votes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Marker {
    pub(super) generation: Id,
    /// The evictions that it has recorded.
    pub(super) evictions: u8,
    pub(super) settings: Settings,
    /// The time until the server votes.
    pub(super) wait: u8,
    /// The rest of the wait if it had been the long one from its start.
    pub(super) long_wait: u8,
    pub(super) has_closed_reclaims: bool,
    /// The generation of the voting marker that a new run or promotion has found.
    pub(super) inherited: Option<Id>,
    /// The protection from before this loss.
    pub(super) earlier: u8,
    pub(super) doubted: Ids,
    /// The servers that evidence has covered.
    pub(super) stopped: Ids,
    pub(super) outcome: Outcome,
}

impl Marker {
    pub(super) fn tick(&mut self) {
        let Self { wait, long_wait, earlier, settings, .. } = self;
        for time in [wait, long_wait, earlier, &mut settings.protection] {
            *time = time.saturating_sub(1);
        }
        if self.wait == 0 {
            (self.inherited, self.doubted, self.has_closed_reclaims) = Default::default();
        }
    }

    pub(super) const fn proof(&self) -> Option<Proof> {
        if let Outcome::Proven(proof) = self.outcome { Some(proof) } else { None }
    }

    /// Makes the wait the long one.
    pub(super) fn lengthen(&mut self, outcome: Outcome) {
        self.settings.version += u8::from(self.proof().is_some());
        self.settings.protection = self.settings.protection.max(self.long_wait);
        (self.wait, self.outcome) = (self.wait.max(self.long_wait), outcome);
    }
}
