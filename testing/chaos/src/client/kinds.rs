//! The kinds of locks, and the resources that the checker sees of each.

use super::{GrantData, KEY_WITH_PERMITS, PERMITS};

/// Each key has this many resources for its slots, which is a multiple of the checker's hundred.
const SLOTS_OF_A_KEY: usize = 20_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    Permit,
    Reader,
    Exclusive,
    /// This key and the next one.
    Pair,
}

/// One resource of a grant.
pub(super) struct Part<'a> {
    pub(super) resource: usize,
    pub(super) owner: &'a str,
    pub(super) token: u64,
}

impl Kind {
    /// Each slot is a resource, and comes first. All readers together are one owner of the key.
    pub(super) fn parts<'a>(self, key: usize, owner: &'a str, data: &GrantData) -> Vec<Part<'a>> {
        let part = |resource| Part { resource, owner, token: data.token };
        let slot = |number: u32| part(key * SLOTS_OF_A_KEY + number as usize);
        match (data.permit, data.next) {
            (Some(number), _) if self == Self::Reader => {
                vec![slot(number), Part { owner: "readers", ..part(key) }]
            }
            (Some(number), _) => vec![slot(number)],
            (_, Some(token)) => vec![part(key), Part { token, ..part(key + 1) }],
            _ if key == KEY_WITH_PERMITS => (1..=PERMITS).map(slot).collect(),
            _ => vec![part(key)],
        }
    }
}
