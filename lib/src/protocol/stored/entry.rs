//! The value of a lock's key: the lock's entry and its owner.
//!
//! The entry is the sequence number and the request of the round that took the lock:
//! `1797546840123456:00c0ffee00c0ffee 0197c2f4-…`. Once the lock was extended or the request repeated,
//! it is *pinned*, and a `+` and the first round's number replace the request:
//! `1797546850123456+1797546840123456 0197c2f4-…`. Numbers have 16 digits, so that their texts compare
//! as the numbers do.
//!
//! Invariant: an undo deletes a lock only if its value is exactly that of the undone round.

use crate::names::OwnerId;

/// The length of an entry and the space after it.
pub(crate) const HEAD_BYTES: usize = 34;
/// A request has this many random bits. The others are a tag.
const ID_BITS: u32 = 40;
/// The tag of the round ids that clients send.
pub(crate) const OWN: u64 = 0xca_11ed;
/// The tag of the copies that rebuilds make of these.
pub(crate) const COPY: u64 = 0xc0_91ed;

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Writes a number with 16 digits of this base. A number that is too large becomes the highest one that fits.
pub(crate) fn digits<const BASE: u64>(number: u64) -> [u8; 16] {
    let mut rest = BASE.checked_pow(16).map_or(number, |limit| number.min(limit - 1));
    let (mut digits, pairs) = ([0; 16], &const { pairs::<BASE>() });
    for pair in digits.as_chunks_mut().0.iter_mut().rev() {
        *pair = pairs[usize::from((rest % (BASE * BASE)).to_le_bytes()[0])];
        rest /= BASE * BASE;
    }
    digits
}

/// The last two digits of each byte.
const fn pairs<const BASE: u64>() -> [[u8; 2]; 256] {
    let (mut pairs, mut number, base) = ([[0; 2]; 256], 0, BASE.to_le_bytes()[0] as usize);
    while number < pairs.len() {
        pairs[number] = [DIGITS[number / base % base], DIGITS[number % base]];
        number += 1;
    }
    pairs
}

/// Reads 16 digits at most, which can't overflow.
pub(crate) fn number_of<const BASE: u32>(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0_u64, |number, digit| {
        let digit = char::from(*digit).to_digit(BASE)?;
        Some(number.wrapping_mul(BASE.into()).wrapping_add(digit.into()))
    })
}

/// Identifies one round of an attempt to acquire a lock. It is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RoundId {
    number: u64,
    request: u64,
}

impl RoundId {
    /// The highest sequence number: 16 digits.
    pub(crate) const MAX_NUMBER: u64 = 9_999_999_999_999_999;

    /// The id of a round of a client's request, which has this random `id`. The round's token must not be above its
    /// sequence number.
    pub(crate) const fn of_client(number: u64, id: u64) -> Self {
        Self::new(number, id).tagged(OWN)
    }

    const fn tagged(self, tag: u64) -> Self {
        Self { request: tag << ID_BITS | self.request & ((1 << ID_BITS) - 1), ..self }
    }

    /// The round id as a rebuild stores it. It has another tag, so that the undo on a late node, which follows a round
    /// that has won, does not delete the copy.
    pub(crate) const fn copied(self) -> Self {
        self.tagged(COPY)
    }

    pub(crate) const fn is_copy(self) -> bool {
        self.request >> ID_BITS == COPY
    }

    /// Whether the client that sent this round also undoes its copies. Clients of earlier releases don't, and their
    /// tokens may be higher.
    const fn may_be_copied(self) -> bool {
        matches!(self.request >> ID_BITS, OWN | COPY)
    }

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
    /// Only this round has taken the lock.
    Unpinned(RoundId),
    /// The request was repeated, or the lock extended. No undo deletes it.
    Pinned {
        /// The token clock when that was last done.
        number: u64,
        /// The sequence number of the round that took it.
        since: u64,
    },
}

impl Entry {
    /// The token clock when the lock was last taken or extended.
    pub const fn number(self) -> u64 {
        match self {
            Self::Unpinned(round_id) => round_id.number,
            Self::Pinned { number, .. } => number,
        }
    }

    /// The token clock when the lock was first taken.
    pub const fn since(self) -> u64 {
        match self {
            Self::Unpinned(round_id) => round_id.number,
            Self::Pinned { since: acquired_at, .. } => acquired_at,
        }
    }

    /// Whether only a round of the same request has taken the lock, or this is the copy of an earlier one.
    pub(crate) fn is_of(self, round_id: RoundId) -> bool {
        matches!(self, Self::Unpinned(own) if own.request == round_id.request
            || own.number < round_id.number && own.request == round_id.copied().request)
    }

    /// Whether this round may replace the entry. It may if the entry is from an earlier round of the same request,
    /// which is being undone.
    pub(crate) fn is_replaced_by(self, round_id: RoundId) -> bool {
        self.is_of(round_id) && self.number() <= round_id.number
    }

    /// Whether it is an unpinned value that has come from its client, and not from a rebuild.
    pub(crate) const fn is_original_round(self) -> bool {
        matches!(self, Self::Unpinned(round_id) if !round_id.is_copy())
    }

    /// What a rebuild stores for two values of one owner: the later round id if both are of one request, or else a
    /// pinned entry.
    pub(crate) fn joined(self, other: Self) -> Self {
        match (self, other) {
            (Self::Unpinned(one), Self::Unpinned(other))
                if one.may_be_copied()
                    && other.may_be_copied()
                    && one.copied().request == other.copied().request =>
            {
                Self::Unpinned(one.max(other).copied())
            }
            _ => Self::Pinned {
                number: self.number().max(other.number()),
                since: self.since().min(other.since()),
            },
        }
    }

    /// The entry after a repeated request or an extension with this sequence number.
    #[must_use]
    pub(crate) fn held_at(self, number: u64) -> Self {
        Self::Pinned { number: number.max(self.number()), since: self.since() }
    }

    /// The value of the lock's key.
    pub fn value(self, owner: &OwnerId) -> String {
        [&String::from_utf8_lossy(&self.head_bytes()), owner.as_str()].concat()
    }

    /// The part of the value before the owner.
    pub(crate) fn head(self) -> String {
        String::from_utf8_lossy(&self.head_bytes()).into_owned()
    }

    /// The part of the value before the owner, without an allocation.
    pub(crate) fn head_bytes(self) -> [u8; HEAD_BYTES] {
        let (kind, second) = match self {
            Self::Unpinned(round_id) => (b':', digits::<16>(round_id.request)),
            Self::Pinned { since: acquired_at, .. } => (b'+', digits::<10>(acquired_at)),
        };
        let mut head = [b' '; HEAD_BYTES];
        head[..16].copy_from_slice(&digits::<10>(self.number()));
        head[16] = kind;
        head[17..33].copy_from_slice(&second);
        head
    }

    /// Reads the value of a lock's key. `None` if another client set it.
    pub fn parse(value: &str) -> Option<(Self, &str)> {
        Some((Self::of_value(value.as_bytes())?, value.get(HEAD_BYTES..)?))
    }

    /// Reads the entry in the value of a lock's key, which may be any bytes. `None` if another client set it.
    pub(crate) fn of_value(value: &[u8]) -> Option<Self> {
        let head = value.first_chunk::<HEAD_BYTES>().filter(|head| head.ends_with(b" "))?;
        let (number, second) = (number_of::<10>(&head[..16])?, &head[17..33]);
        match head[16] {
            b':' => Some(Self::Unpinned(RoundId::new(number, number_of::<16>(second)?))),
            b'+' => Some(Self::Pinned { number, since: number_of::<10>(second)? }),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_they_were_written() {
        let owner = OwnerId::new("an owner").unwrap();
        let unpinned = Entry::Unpinned(RoundId::new(1_797_546_840_123_456, u64::MAX));
        for entry in [unpinned, unpinned.held_at(1_797_546_850_123_456)] {
            let value = entry.value(&owner);
            assert_eq!(Entry::parse(&value), Some((entry, "an owner")), "{value}");
        }
        assert_eq!(unpinned.held_at(5).number(), unpinned.number(), "it never falls");
    }

    #[test]
    fn numbers_have_16_digits() {
        assert_eq!(
            Entry::Unpinned(RoundId::new(7, 0xc0_ffee)).head(),
            "0000000000000007:0000000000c0ffee "
        );
        assert_eq!(&digits::<10>(u64::MAX), b"9999999999999999");
        assert_eq!(&digits::<16>(u64::MAX), b"ffffffffffffffff");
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
