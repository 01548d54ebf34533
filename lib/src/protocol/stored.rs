//! What a node stores for a lock, and for how long.
//!
//! The value of a lock's key has an [`Entry`], which begins as a [`RoundId`], and a [`StoredOwner`]. A placeholder may
//! name a [`NextOwner`]. Four groups of rules follow: minimum holds, revocations, the cutoffs that end stale values,
//! and the sign of unconverted permits.

use std::time::Duration;

use data_encoding::HEXLOWER;
use sha1_smol::Sha1;

use crate::names::{OwnerId, Resource};
use crate::protocol::members::marker::KEEP_TOKENS;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Blocker, Vote, majority};
use crate::time::{WallTime, micros, millis_ceil};

// The value of a lock's key has the lock's entry and its owner.
//
// The entry is the sequence number and the request of the round that took the lock:
// `1797546840123456:00c0ffee00c0ffee 0197c2f4-…`. Once the lock was extended or the request repeated,
// it is *pinned*, and a `+` and the first round's number replace the request:
// `1797546850123456+1797546840123456 0197c2f4-…`. Numbers have 16 digits, so that their texts compare
// as the numbers do.
//
// Invariant: an undo deletes a lock only if its value is exactly that of the undone round.

/// The length of an entry and the space after it.
pub(crate) const HEAD_BYTES: usize = 34;
/// A request has this many random bits. The others are a tag.
const ID_BITS: u32 = 40;
/// The tag of the round ids that clients send.
pub(crate) const OWN: u64 = 0xca_11ed;
/// The tag of the copies that rebuilds make of these.
pub(crate) const COPY: u64 = 0xc0_91ed;

const DIGITS: &[u8; 16] = b"0123456789abcdef";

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

const SHARES: &str = "everlock shared: readers or permits hold this lock, and this key lasts \
    as long as any of them does; the keys beside it have their entries";
/// The prefix has no `#`, so the note in the owner id is still that of the job.
const FINISHED: &str = "everlock finished job: its owner has released this lock, which stays until its \
    minimum hold is over; no client can extend it; the owner was ";
const PLACEHOLDER: &str = "everlock placeholder: other nodes had different owners of this lock while \
    this node was rebuilt, so it is blocked until the longest of their leases ends";
const NOBODY: &str = "everlock: no client has this owner id, since it is too long for one; its release \
    records a number as the highest one of the lock, and deletes nothing";

/// The owner in the value of a lock's key.
///
/// Special owners stand for something other than a client's lock. [`Blocker`](crate::protocol::vote::Blocker) has the
/// small `acquired_at` numbers that serve the same purpose.
///
/// Nodes store and return these bytes, so they can't change. Only this file knows them. The scripts get them from
/// here, through `node/redis/scripts.rs`.
///
/// Invariant: each such owner is too long for an owner id, so no client can extend or release its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub(crate) enum StoredOwner<'a> {
    #[display("{_0}")]
    Client(&'a str),
    /// This owner has released the lock within its [minimum hold](rest).
    #[display("{FINISHED}{_0}")]
    Finished(&'a str),
    /// Readers or permits, whose entries are in other keys.
    #[display("{SHARES}")]
    Shares,
    /// A placeholder. The text names its [next owner](NextOwner), or is empty.
    #[display("{PLACEHOLDER}{_0}")]
    Placeholder(&'a str),
    /// An owner that is never stored. A release in its name records a sequence number, and deletes nothing.
    #[display("{NOBODY}")]
    Nobody,
}

impl<'a> StoredOwner<'a> {
    /// The text of a placeholder without a next owner.
    pub(crate) const PLACEHOLDER: &'static str = PLACEHOLDER;

    pub(crate) fn of(text: &'a str) -> Self {
        if text == SHARES {
            Self::Shares
        } else if let Some(job) = text.strip_prefix(FINISHED) {
            Self::Finished(job)
        } else if let Some(next_owner) = text.strip_prefix(PLACEHOLDER) {
            Self::Placeholder(next_owner)
        } else {
            Self::Client(text)
        }
    }

    pub(crate) fn id(self) -> OwnerId {
        OwnerId::unchecked(&self.to_string())
    }

    /// Whether this is the owner of a shared lock's key.
    pub(crate) fn is_shares(text: &str) -> bool {
        text == SHARES
    }

    /// Whether this is the owner of a finished job's key.
    pub(crate) fn is_finished(text: &str) -> bool {
        text.starts_with(FINISHED)
    }

    /// The owner of a job, whether it runs or has finished. Other clients' values need not be text.
    pub(crate) fn job(owner: &[u8]) -> &[u8] {
        owner.strip_prefix(FINISHED.as_bytes()).unwrap_or(owner)
    }
}

const BEFORE_TIME: &str = "; the last ";
const BEFORE_OWNER: &str = " ms are for ";

/// The *next owner* of a placeholder is the candidate with the longest lease. It gets the lock when the leases of the
/// other candidates have ended.
///
/// Without this rule, a stale key on one peer would block the rebuilt node for as long as the holder's own lease, and
/// each further rebuild would spread that. `entry.lua` reads the same text.
///
/// Invariant: a next owner has the lock only after the leases of all other candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NextOwner<'a> {
    pub(crate) entry: Entry,
    pub(crate) owner: &'a str,
    /// By how much its lease is longer than all others. Only whole milliseconds are stored.
    pub(crate) time: Duration,
}

impl<'a> NextOwner<'a> {
    /// Reads the owner of a key. `None` unless it is a placeholder with a next owner.
    pub(crate) fn of(placeholder: &'a str) -> Option<Self> {
        let StoredOwner::Placeholder(text) = StoredOwner::of(placeholder) else { return None };
        let text = text.strip_prefix(BEFORE_TIME)?;
        let (time, value) = text.split_once(BEFORE_OWNER)?;
        let (entry, owner) = Entry::parse(value)?;
        Some(Self { entry, owner, time: Duration::from_millis(time.parse().ok()?) })
    }

    /// The text that is stored as the owner of its placeholder.
    pub(crate) fn placeholder(&self) -> String {
        let (time, head) = (self.time.as_millis(), self.entry.head());
        let next_owner = format!("{BEFORE_TIME}{time}{BEFORE_OWNER}{head}{}", self.owner);
        StoredOwner::Placeholder(&next_owner).to_string()
    }

    /// How long it must still wait for the other leases to end, if this much is left of the placeholder's `lease`.
    pub(crate) fn waits(&self, lease: Duration) -> Duration {
        lease.saturating_sub(self.time)
    }
}

/// A Lua pattern that finds the time and the value of the next owner in the owner of a placeholder.
pub(crate) fn next_owner_pattern() -> String {
    format!("{BEFORE_TIME}(%d+){BEFORE_OWNER}(.*)")
}

// Minimum holds: a lock stays for some time after it was acquired, also if its job ends earlier.
//
// The key lasts for the minimum from the start, since the holder may die. A release within the minimum leaves a
// *finished* entry for the rest of it: a pinned entry with a prefixed owner (`StoredOwner`). `finish.lua`
// has the same rules.
//
// Invariant: a minimum changes how long a key lasts, and never how long its holder may rely on it.

/// The longest minimum hold: a month.
pub const MAX_MIN_HOLD: Duration = Duration::from_hours(31 * 24);

/// A minimum as nodes keep it.
pub(crate) fn whole_millis(minimum: Duration) -> Duration {
    Duration::from_millis(millis_ceil(minimum).min(u32::MAX.into()))
}

/// The rest of a minimum that began at `acquired_at`, when the token clock reads `number`. It is rounded up to whole
/// milliseconds.
pub(crate) fn rest_of_minimum(minimum: Duration, acquired_at: u64, number: u64) -> Duration {
    minimum.saturating_sub(Duration::from_millis(number.saturating_sub(acquired_at) / 1_000))
}

// Revocations: an operator orders that one acquisition of a lock must not be extended.
//
// A revocation is stored like a lock, under a key of its own for each lock and owner. So it expires, and rebuilds copy
// it. Nodes refuse the owner's requests if the lock's `acquired_at` is not above the revocation's sequence number.
//
// Invariant: a revocation ends no lock that its holder may rely on, so it can't cause a second holder.

/// The beginning of the keys of all revocations.
pub(crate) const KEY_PREFIX: &str = "everlock~revoked:";
/// The owner in the value of a revocation.
pub(crate) const OWNER: &str = "revoked";
/// The owner in the record of a release by force. It revokes nobody, and is stored so that the nodes log it.
pub(crate) const FORCED: &str = "forced";
/// A revocation lasts this much longer than the lease, for the time that storing it takes.
const MARGIN: Duration = Duration::from_secs(10);

/// The key of the revocation for this lock and owner: the same as in `revoked.lua`.
pub(crate) fn revocation_key(lock: &Resource, owner: &str) -> Resource {
    let hash = revocation_hash(lock, owner);
    Resource::new([KEY_PREFIX, &String::from_utf8_lossy(&hash)].concat())
        .expect("its length is fixed")
}

/// The hash at the end of that key. Each renewal needs it, so this allocates nothing.
pub(crate) fn revocation_hash(lock: &Resource, owner: &str) -> [u8; 40] {
    let (lock, mut sha1) = (lock.as_str(), Sha1::new());
    let length = digits::<10>(lock.len() as u64);
    // A name is never empty.
    let zeros = length.iter().take_while(|digit| **digit == b'0').count();
    for part in [&length[zeros..], b" ", lock.as_bytes(), owner.as_bytes()] {
        sha1.update(part);
    }
    let mut hash = [0; 40];
    HEXLOWER.encode_mut(&sha1.digest().bytes(), &mut hash);
    hash
}

/// How long a revocation is stored if this much is left of the lease.
pub(crate) fn revocation_life(remaining: Duration) -> Duration {
    remaining.saturating_add(MARGIN)
}

/// Whether more nodes have refused a request because its owner is revoked than because another owner has the lock.
pub(crate) fn is_revoked<'a>(votes: impl IntoIterator<Item = Option<&'a Vote>>) -> bool {
    let (revoked, taken) = refusals(votes);
    revoked > taken
}

/// Whether a request of a holder counts as refused because its owner is revoked. Unlike in [`is_revoked`], it is enough
/// if as many nodes have the revocation as have another owner. The request ends when any quorum has refused it, and a
/// rival's attempt or a stale value may be on one of these nodes. Fewer are enough, too, if the nodes that have
/// extended the lock or may still do so complete a quorum with them.
pub(crate) fn is_holder_refused<'a>(votes: impl Iterator<Item = Option<&'a Vote>> + Clone) -> bool {
    let (revoked, taken) = refusals(votes.clone());
    let extended =
        votes.clone().filter(|vote| matches!(vote, None | Some(Vote::Extended { .. }))).count();
    revoked > 0 && (revoked >= taken || revoked + extended >= majority(votes.count()))
}

/// The nodes that have a revocation, and those that have another owner's value.
fn refusals<'a>(votes: impl IntoIterator<Item = Option<&'a Vote>>) -> (usize, usize) {
    votes.into_iter().flatten().fold((0, 0), |(revoked, taken), vote| match vote {
        vote if vote.blocker() == Some(Blocker::Revocation) => (revoked + 1, taken),
        Vote::Held { .. } => (revoked, taken + 1),
        _ => (revoked, taken),
    })
}

// Stale values: dead rivals may leave values in the way of a holder's copies.
//
// A node with such a value would count as failed for the holder, and rebuilds would spread it. But the rival may be
// alive, and may still win with that node's vote. So the holder first sets a *cutoff* on a quorum of the nodes that
// have its lock. From then on, these count no round with a sequence number up to the cutoff. Only then does the holder
// delete the values up to that number. `stale.lua` does both.
//
// That needs a quorum. But the holder's grant has *overtaken* the attempts with lower tokens, which can't win any
// more. So it deletes their keys even if a node fails right after the grant.
//
// The deletion may arrive after the next holder's round, so it spares values above the cutoff. A
// placeholder has the highest sequence number of its owners for this.
//
// Invariant: a value is deleted only if no round that it has voted for can be valid on a quorum, then or later.

/// Nodes take no cutoff that is further ahead of their clocks. So a client with a wrong clock can't stop later rounds.
pub(crate) const MOST_AHEAD: Duration = Duration::from_millis(500);
/// Nodes take no cutoff that is older than this, because it might soon be deleted with the old tokens.
pub(crate) const GREATEST_AGE: Duration = Duration::from_secs(KEEP_TOKENS.as_secs() / 2);
/// A vote that arrives later than this does not count. The key of its round may have been deleted under a cutoff that
/// the nodes have forgotten by now.
pub(crate) const LONGEST_ROUND: Duration = Duration::from_secs(GREATEST_AGE.as_secs() / 2);
/// Readers and permits set their cutoffs this far in the past, so that these don't stop the present rounds of other
/// holders.
const AGE_IF_SHARED: Duration = Duration::from_millis(25);

/// The cutoff that a holder proposes at this time of the nodes.
pub(crate) fn cutoff_at(now: WallTime, is_shared: bool) -> u64 {
    now.as_micros().saturating_sub(if is_shared { micros(AGE_IF_SHARED) } else { 0 })
}

/// Whether a node takes this cutoff. `now` is the later of its clock and the median clock.
pub(crate) fn is_timely_cutoff(cutoff: u64, now: WallTime) -> bool {
    let cutoff = WallTime::from_micros(cutoff);
    cutoff <= now.plus(MOST_AHEAD) && now <= cutoff.plus(GREATEST_AGE)
}

/// The highest cutoff that a node may have lost with its data. `votes_from` is the time, by the median clock, from
/// which the node votes again.
///
/// A cutoff also raises the highest token, so the floor base covers it. But the floor base may be far ahead, because of
/// a token from a wrong clock. So the result is also limited by the time, with twice [`MOST_AHEAD`] to allow for the
/// errors of the clocks.
pub(crate) fn lost_up_to(floor_base: FencingToken, votes_from: WallTime) -> u64 {
    floor_base.as_u64().min(votes_from.plus(2 * MOST_AHEAD).as_micros())
}

// Unconverted permits: a lock of its own shows that a name has holders without entries.
//
// Such permits are from before an upgrade (`cluster/upgrade/format2.rs`). A lock with this suffix lasts as long as any
// of them. Once they have entries, the upgrade gives it the number `CONVERTED`.
//
// Invariant: while a node has this lock with another number, it grants the name no new entry and no write lock.

/// The suffix to the first segment of the name.
pub(crate) const SUFFIX: &str = "~permits";
/// Lower than the sequence number of any extension.
pub(crate) const CONVERTED: u64 = 1;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::{MAX_OWNER_BYTES, note};
    use crate::protocol::vote::Blocker;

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

    #[test]
    fn codes_are_read_as_they_are_written() {
        use StoredOwner::{Client, Finished, Placeholder, Shares};
        for acquired_at in (0..20).chain([1_000_000_000, u64::MAX]) {
            assert_eq!(Blocker::of(acquired_at).acquired_at(), acquired_at);
        }
        for owner in [Client("me"), Finished("me"), Shares, Placeholder(""), Placeholder("; x")] {
            assert_eq!(StoredOwner::of(&owner.to_string()), owner);
        }
    }

    #[test]
    fn no_client_can_have_such_an_owner_and_the_secret_of_a_job_stays_secret() {
        for text in [SHARES, FINISHED, PLACEHOLDER, NOBODY] {
            assert!(text.len() > MAX_OWNER_BYTES, "{text}");
        }
        assert_eq!(note(&StoredOwner::Finished("secret#note").to_string()), Some("note"));
        assert_eq!(note(&StoredOwner::Finished("secret").to_string()), None);
    }

    #[test]
    fn an_owner_id_that_looks_like_the_text_stays_whole() {
        let owner = "x; the last 9 ms are for 0000000000000001+0000000000000001 y";
        let (entry, time) = (Entry::Pinned { number: 8, since: 5 }, Duration::from_millis(70));
        let next_owner = NextOwner { entry, owner, time };
        assert_eq!(NextOwner::of(&next_owner.placeholder()), Some(next_owner));
        assert_eq!([owner, StoredOwner::PLACEHOLDER].map(NextOwner::of), [None, None]);
    }

    #[test]
    fn a_holder_learns_of_its_revocation_beside_a_stale_value() {
        let revoked = Vote::blocked_by(Blocker::Revocation, MARGIN);
        let stale = Vote::Held { remaining: None, since: Some(1 << 50) };
        let votes = [Some(&stale), Some(&revoked), None];
        assert!(is_holder_refused(votes.into_iter()) && !is_revoked(votes));
        assert!(!is_holder_refused([Some(&stale), Some(&revoked), Some(&stale)].into_iter()));
        assert!(!is_holder_refused([Some(&Vote::Absent), None].into_iter()));
        let extended = Vote::Extended { remaining: MARGIN, since: None };
        let votes = [&extended, &stale, &revoked, &stale];
        assert!(is_holder_refused(votes.into_iter().map(Some).chain([None])));
    }

    #[test]
    fn each_lock_and_owner_have_a_key_of_their_own() {
        let of = |lock: &str, owner| revocation_key(&Resource::new(lock).unwrap(), owner);
        assert_ne!(of("ab", "c"), of("a", "bc"));
        let hash = Sha1::from("10 0123456789owner").digest();
        assert_eq!(of("0123456789", "owner").as_str(), format!("{KEY_PREFIX}{hash}"));
        assert!(of(&"x".repeat(1_024), "owner").is_reserved());
    }
}
