//! What an operation says beyond the fields of its public `Command`.
//!
//! Only `compat/command/conversion.rs` makes and reads attachments. They exist while a command passes through another
//! implementation of `Node`. No name in the client or in a node's state has one.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use super::shared::{PermitNumbers, Take};

/// The fields have the meanings that they have in [`Op`](super::op::Op).
#[derive(Clone)]
pub(crate) enum Attachment {
    MinHold(Duration),
    NoAdoption { min_hold: Duration },
    NoTombstone,
    Take(Arc<Take>),
    Entry { is_upgrade: bool, tombstone: bool },
    Extension { entry: Option<bool>, began_by: u64 },
    PermitNumbers { permits: Arc<PermitNumbers>, trims: bool },
    Find { owner: Arc<str>, is_upgrade: bool },
    Stale(Option<Arc<PermitNumbers>>),
    Reclaim { permits: Option<Arc<PermitNumbers>>, acquired_at: u64 },
    Leftover,
    Overtaken,
    Tombstone,
    Reservation { limit: u16 },
}

/// The place for an attachment in a resource. Comparisons ignore it, so a wrapping node sees one name for each lock.
#[derive(Clone, Default)]
pub(super) struct Attached(pub(super) Option<Arc<Attachment>>);

impl PartialEq for Attached {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Attached {}

impl PartialOrd for Attached {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Attached {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl Hash for Attached {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
