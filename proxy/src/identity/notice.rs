//! A member of the set of deleted API keys that is no key, but a value for a subject.
//!
//! It has the length of a key's id, so it is read and copied between nodes like one. Stored data has it in this form.
//! An id that happens to begin like a notice does no harm, since it has no subject that exists.

use super::api_key::{KeyId, Subject};

const START: [u8; 3] = *b"\xff\x00n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Notice {
    pub(super) subject: Subject,
    /// It has 56 bits.
    pub(super) value: u64,
}

impl Notice {
    pub(super) fn member(self) -> KeyId {
        let mut bytes = [0; 16];
        bytes[..3].copy_from_slice(&START);
        bytes[3..9].copy_from_slice(&self.subject);
        bytes[9..].copy_from_slice(&self.value.to_be_bytes()[1..]);
        KeyId(bytes)
    }

    pub(super) fn parse(member: KeyId) -> Option<Self> {
        let (subject, rest) = member.0.strip_prefix(&START)?.split_first_chunk()?;
        let value = rest.iter().fold(0, |value, byte| value << 8 | u64::from(*byte));
        Some(Self { subject: *subject, value })
    }
}
