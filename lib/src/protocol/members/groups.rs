//! Selects the group of nodes that has a lock.
//!
//! A Redis Cluster has several groups, and each is a quorum of its own. All other deployments have one.
//!
//! Invariant: the function never changes, since all clients must agree. Keys that accompany a lock have its group.

use crc16::{State, XMODEM};

use crate::names::Resource;

/// The index of the group that has this key: its CRC-16/XMODEM, modulo the number of groups.
pub(crate) fn group_of(key: &Resource, groups: usize) -> usize {
    if groups <= 1 {
        return 0;
    }
    let mut hash = State::<XMODEM>::new();
    for part in key.without_companion() {
        hash.update(part.as_bytes());
    }
    usize::from(hash.get()) % groups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(key: &str, groups: usize) -> usize {
        group_of(&Resource::new(key).unwrap(), groups)
    }

    #[test]
    fn the_hash_is_the_documented_one() {
        // The check value of CRC-16/XMODEM.
        assert_eq!(group("123456789", 1 << 16), 0x31c3);
    }

    #[test]
    fn keys_that_accompany_a_lock_have_its_group() {
        for key in ["a", "a:b", "a:b~c:d", ":"] {
            let companion = Resource::new(key).unwrap().companion("~permit7");
            assert_eq!(group(&companion, 1 << 16), group(key, 1 << 16), "{key}");
        }
    }

    #[test]
    fn similar_names_are_spread_evenly_whatever_their_braces() {
        for groups in [8, 12, 16] {
            let mut counts = vec![0; groups];
            for number in 0..groups * 500 {
                counts[group(&format!("Evermind:anonymous:{{user}}:{number}"), groups)] += 1;
            }
            assert!(counts.iter().all(|count| (400..600).contains(count)), "{counts:?}");
        }
    }
}
