//! The entries of one shared lock on one node, and its recent tokens: the same rules as in `holders.lua`.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use crate::protocol::rebuild::shares::ShareId;
use crate::protocol::shared::{Access, PermitNumbers, is_recorded};
use crate::protocol::stored::entry::Entry;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::blocker::Blocker;
use crate::time::WallTime;

/// Tokens are remembered for at least this many microseconds.
const TOKEN_WINDOW: u64 = 2_000_000;
/// Older ones are forgotten at each token that is a multiple of this.
const FORGETS: u64 = 61;

#[derive(Clone, Debug)]
pub(super) struct ShareEntry {
    pub(super) entry: Entry,
    pub(super) permits: PermitNumbers,
    pub(super) expires: WallTime,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Holders {
    pub(super) entries: BTreeMap<ShareId, ShareEntry>,
    /// The tokens above `base` that the node has accepted, if they are [recorded](is_recorded).
    pub(super) tokens: BTreeSet<FencingToken>,
    pub(super) base: FencingToken,
}

impl Holders {
    pub(super) fn above(base: FencingToken) -> Self {
        Self { base, ..Self::default() }
    }

    /// Whether an entry with these permits conflicts with any other. An upgrade passes its owner's entry as a reader.
    pub(super) fn conflicts(&self, id: &ShareId, permits: &PermitNumbers) -> bool {
        let reader = (Arc::clone(&id.0), false);
        let mut others = self.entries.iter().filter(|(of, _)| *of != id && **of != reader);
        others.any(|(_, other)| permits.conflicts_with(&other.permits))
    }

    /// Removes all other permits of an entry, and the entry if none is left.
    pub(super) fn keep_permits(&mut self, id: &ShareId, numbers: &[u16]) {
        let Some(holder) = self.entries.get_mut(id) else { return };
        holder.permits.keep_only(numbers);
        if holder.permits.numbers.is_empty() {
            self.entries.remove(id);
        }
    }

    /// Takes from the entries of other owners up to the cutoff what conflicts with these permits, or else with the whole
    /// lock. They may hold the rest. Returns whether any has changed, and whether an upgrade stays that
    /// is in the way of a reader or a permit.
    pub(super) fn trim_stale(
        &mut self,
        owner: &str,
        permits: Option<&PermitNumbers>,
        cutoff: u64,
    ) -> (bool, bool) {
        let whole = PermitNumbers::any(Access::Upgrade);
        let (permits, mut has_changed, mut has_writer) = (permits.unwrap_or(&whole), false, false);
        self.entries.retain(|(of, is_upgrade), ShareEntry { entry, permits: other, .. }| {
            let is_own = **of == *owner && (permits.is_exclusive() || !is_upgrade);
            if is_own || entry.number() > cutoff || !permits.conflicts_with(other) {
                return true;
            }
            if *is_upgrade && **of != *owner && !permits.is_exclusive() {
                has_writer = true;
                return true;
            }
            other.numbers.retain(|it| *it <= permits.total && !permits.numbers.contains(it));
            other.total = other.total.max(permits.numbers.last().copied().unwrap_or_default());
            has_changed = true;
            !other.numbers.is_empty()
        });
        (has_changed, has_writer)
    }

    pub(super) fn taken(&self) -> BTreeSet<u16> {
        self.entries.values().flat_map(|holder| holder.permits.numbers.iter().copied()).collect()
    }

    pub(super) fn lowest_total(&self) -> Option<u16> {
        self.entries.values().map(|holder| holder.permits.total).min()
    }

    pub(super) fn expiries(&self) -> impl Iterator<Item = WallTime> {
        self.entries.values().map(|holder| holder.expires)
    }

    /// The `acquired_at` of a refusal. It is the same on nodes that have the same holders.
    pub(super) fn digest(&self) -> Blocker {
        let mut hasher = DefaultHasher::new();
        for (id, holder) in &self.entries {
            (id, &holder.permits.numbers).hash(&mut hasher);
        }
        Blocker::digest(hasher.finish())
    }

    /// Whether no other request can have got this token here.
    pub(super) fn is_unused(&self, token: FencingToken) -> bool {
        is_recorded(token) && token > self.base && !self.tokens.contains(&token)
    }

    pub(super) fn reserve(&mut self, token: FencingToken, now: WallTime) {
        if !is_recorded(token) {
            return;
        }
        self.tokens.insert(token);
        if token.as_u64().is_multiple_of(FORGETS) {
            let oldest = token.as_u64().min(now.as_micros()).saturating_sub(TOKEN_WINDOW);
            self.base = self.base.max(FencingToken::new(oldest));
            self.tokens = self.tokens.split_off(&self.base.next());
        }
    }
}
