//! The value of a lock's key: the lock's entry and its owner.
//!
//! The entry is the number and the request of the call that took the lock:
//! `1797546840123456:00c0ffee00c0ffee 0197c2f4-…`. Once the lock was extended or the request repeated,
//! it is *held*, and a `+` and the first call's number replace the request:
//! `1797546850123456+1797546840123456 0197c2f4-…`. Numbers have 16 digits, so that their texts compare
//! as the numbers do.
//!
//! Invariant: an undo deletes a lock only if its value is exactly that of the undone call.

use std::fmt::Write as _;

use super::names::OwnerId;

/// The length of an entry and the space after it.
const HEAD_BYTES: usize = 34;

/// Identifies one round of an attempt to acquire a lock. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Call {
    number: u64,
    request: u64,
}

impl Call {
    /// The highest number: 16 digits.
    const MAX_NUMBER: u64 = 9_999_999_999_999_999;

    /// A round of this request, at this reading of the token clock.
    pub const fn new(number: u64, request: u64) -> Self {
        let number = if number > Self::MAX_NUMBER { Self::MAX_NUMBER } else { number };
        Self { number, request }
    }

    /// The token clock when the round began.
    pub const fn number(self) -> u64 {
        self.number
    }

    /// The acquire request, a random number.
    pub const fn request(self) -> u64 {
        self.request
    }
}

/// How a lock was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// Only this call has taken the lock.
    Call(Call),
    /// The request was repeated, or the lock extended. No undo deletes it.
    Held {
        /// The token clock when that was last done.
        number: u64,
        /// The number of the call that took it.
        since: u64,
    },
}

impl Entry {
    /// The token clock when the lock was last taken or extended.
    pub const fn number(self) -> u64 {
        match self {
            Self::Call(call) => call.number,
            Self::Held { number, .. } => number,
        }
    }

    /// The token clock when the lock was first taken.
    pub const fn since(self) -> u64 {
        match self {
            Self::Call(call) => call.number,
            Self::Held { since, .. } => since,
        }
    }

    /// The entry after a repeated request or an extension with this number.
    #[must_use]
    pub fn held_at(self, number: u64) -> Self {
        Self::Held { number: number.max(self.number()), since: self.since() }
    }

    /// The value of the lock's key.
    pub fn value(self, owner: &OwnerId) -> String {
        let mut value = String::with_capacity(HEAD_BYTES + owner.as_str().len());
        self.write_head(&mut value);
        value + owner.as_str()
    }

    /// The part of the value before the owner.
    pub(crate) fn head(self) -> String {
        let mut head = String::new();
        self.write_head(&mut head);
        head
    }

    fn write_head(self, to: &mut String) {
        // A string takes all text.
        let _ = match self {
            Self::Call(Call { number, request }) => write!(to, "{number:016}:{request:016x} "),
            Self::Held { number, since } => write!(to, "{number:016}+{since:016} "),
        };
    }

    /// Reads the value of a lock's key. `None` if another client set it.
    pub fn parse(value: &str) -> Option<(Self, &str)> {
        let (head, owner) = value.split_at_checked(HEAD_BYTES)?;
        let (number, rest) = (head.get(..16)?, head.get(17..33)?);
        let is_hex = |text: &str| text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = number.parse().ok().filter(|_| is_hex(rest) && head.ends_with(' '))?;
        let entry = match head.as_bytes()[16] {
            b':' => Self::Call(Call::new(number, u64::from_str_radix(rest, 16).ok()?)),
            b'+' => Self::Held { number, since: rest.parse().ok()? },
            _ => return None,
        };
        Some((entry, owner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_they_were_written() {
        let owner = OwnerId::new("an owner").unwrap();
        let call = Entry::Call(Call::new(1_797_546_840_123_456, u64::MAX));
        for entry in [call, call.held_at(1_797_546_850_123_456)] {
            let value = entry.value(&owner);
            assert_eq!(Entry::parse(&value), Some((entry, "an owner")), "{value}");
        }
        assert_eq!(call.held_at(5).number(), call.number(), "it never falls");
    }

    #[test]
    fn values_of_other_clients_are_none_of_ours() {
        for value in [
            "",
            "0197c2f4-5b4e-7c3a-9d52-8f5a1c0b2d3e",
            "1797546840123456 0123456789abcdef owner",
            "ääääääääääääääääääääääää",
            "00000000000000€00000000000000000 owner",
        ] {
            assert_eq!(Entry::parse(value), None, "{value}");
        }
    }
}
