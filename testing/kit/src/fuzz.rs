//! The bodies of the library's fuzz targets. An ordinary test also runs them. Each function panics if its
//! input breaks a rule.

mod replies;

pub use replies::replies;

use everlock::Resource;
use everlock::testing::prelude::*;

/// Keys of Everlock that belong to no lock.
const OWN_KEYS: [&str; 3] = ["everlock~marker", "everlock~tokens", "everlock~ping"];

/// Checks that two lock names never share a key, that two identities never share a key, and that no lock uses
/// a key of Everlock itself.
///
/// The first byte of the input is the position at which the second name begins.
pub fn names(data: &[u8]) {
    let Some((at, names)) = data.split_first() else {
        return;
    };
    let (one, two) = names.split_at(usize::from(*at).min(names.len()));
    let (one, two) = (String::from_utf8_lossy(one), String::from_utf8_lossy(two));
    // Without a prefix, the client rejects keys that Everlock may use itself.
    if !is_reserved(&one) && !is_reserved(&two) {
        check_apart(&one, &two);
    }
    let key = |identity: &str, name: &str| format!("Evermind:{identity}:{name}");
    for (identity, other) in [("a", "b"), ("a", "aa"), ("a", "a-b"), ("anonymous", "a")] {
        let (mine, theirs) = (key(identity, &one), key(other, &two));
        assert_ne!(mine, theirs);
        check_apart(&mine, &theirs);
        check_apart(&key(identity, &one), &key(identity, &two));
    }
}

fn is_reserved(key: &str) -> bool {
    let first = key.split(':').next();
    first.is_some_and(|first| first.contains('~'))
}

fn check_apart(one: &str, two: &str) {
    let (Ok(first), Ok(second)) = (Resource::new(one), Resource::new(two)) else {
        return;
    };
    let companions = |of: &Resource| [of.queue_key(), of.expiry_key()];
    let (firsts, seconds) = (companions(&first), companions(&second));
    for key in firsts.iter().chain(&seconds) {
        assert!(is_reserved(key) && !OWN_KEYS.contains(&key.as_str()));
    }
    for (kind, key) in firsts.iter().enumerate() {
        for (other_kind, other) in seconds.iter().enumerate() {
            let is_same = first == second && kind == other_kind;
            assert_eq!(is_same, key == other, "{one:?} {two:?}");
        }
    }
}
