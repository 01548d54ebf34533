//! Revocations: an operator's order that one acquisition of a lock must not be extended.
//!
//! A revocation is stored like a lock, under a key of its own for each lock and owner. So it expires, and rebuilds copy
//! it. Nodes refuse the owner's requests if the lock's `acquired_at` is not above the revocation's sequence number.
//!
//! Invariant: a revocation ends no lock that its holder may rely on, so it can't cause a second holder.

use std::time::Duration;

use data_encoding::HEXLOWER;
use sha1_smol::Sha1;

use super::entry::digits;
use crate::names::Resource;
use crate::protocol::vote::blocker::Blocker;
use crate::protocol::vote::{Vote, majority};

/// The beginning of the keys of all revocations.
pub(crate) const KEY_PREFIX: &str = "everlock~revoked:";
/// The owner in the value of a revocation.
pub(crate) const OWNER: &str = "revoked";
/// The owner in the record of a release by force. It revokes nobody, and is stored so that the nodes log it.
pub(crate) const FORCED: &str = "forced";
/// A revocation lasts this much longer than the lease, for the time that storing it takes.
const MARGIN: Duration = Duration::from_secs(10);

/// The key of the revocation for this lock and owner: the same as in `revoked.lua`.
pub(crate) fn key(lock: &Resource, owner: &str) -> Resource {
    let hash = hash(lock, owner);
    Resource::new([KEY_PREFIX, &String::from_utf8_lossy(&hash)].concat())
        .expect("its length is fixed")
}

/// The hash at the end of that key. Each renewal needs it, so this allocates nothing.
pub(crate) fn hash(lock: &Resource, owner: &str) -> [u8; 40] {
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
pub(crate) fn life(remaining: Duration) -> Duration {
    remaining.saturating_add(MARGIN)
}

/// Whether more nodes have refused a request because its owner is revoked than because another owner has the lock.
pub(crate) fn is_refused<'a>(votes: impl IntoIterator<Item = Option<&'a Vote>>) -> bool {
    let (revoked, taken) = refusals(votes);
    revoked > taken
}

/// Whether a request of a holder counts as refused because its owner is revoked. Unlike in [`is_refused`], it is enough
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_learns_of_its_revocation_beside_a_stale_value() {
        let revoked = Vote::blocked_by(Blocker::Revocation, MARGIN);
        let stale = Vote::Held { remaining: None, since: Some(1 << 50) };
        let votes = [Some(&stale), Some(&revoked), None];
        assert!(is_holder_refused(votes.into_iter()) && !is_refused(votes));
        assert!(!is_holder_refused([Some(&stale), Some(&revoked), Some(&stale)].into_iter()));
        assert!(!is_holder_refused([Some(&Vote::Absent), None].into_iter()));
        let extended = Vote::Extended { remaining: MARGIN, since: None };
        let votes = [&extended, &stale, &revoked, &stale];
        assert!(is_holder_refused(votes.into_iter().map(Some).chain([None])));
    }

    #[test]
    fn each_lock_and_owner_have_a_key_of_their_own() {
        let of = |lock: &str, owner| key(&Resource::new(lock).unwrap(), owner);
        assert_ne!(of("ab", "c"), of("a", "bc"));
        let hash = Sha1::from("10 0123456789owner").digest();
        assert_eq!(of("0123456789", "owner").as_str(), format!("{KEY_PREFIX}{hash}"));
        assert!(of(&"x".repeat(1_024), "owner").is_reserved());
    }
}
