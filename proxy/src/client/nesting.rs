//! Notices that a command under `everlock lock` waits for a lock that is held for it.

use super::Lock;
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};

// These functions notice that a command under `everlock lock` waits for a lock that is held for it.

/// Lists the locks of all `everlock lock` around a process. It has hashes, since a variable has a size limit.
pub(crate) const VARIABLE: &str = "EVERLOCK_ENCLOSING";

/// The value of [`VARIABLE`] for a command under this lock.
pub(crate) fn with(lock: &Lock) -> String {
    let own = lock.keys().map(|key| entry(key, lock.is_shared()));
    enclosing().into_iter().chain(own).collect::<Vec<_>>().join(" ")
}

/// The key of this lock that an `everlock lock` around this process holds, unless both can hold it.
pub(super) fn conflict(lock: &Lock) -> Option<&str> {
    let enclosing = enclosing();
    let is_held = |key, is_shared| enclosing.contains(&entry(key, is_shared));
    lock.keys().find(|key| is_held(key, false) || (!lock.is_shared() && is_held(key, true)))
}

fn enclosing() -> Vec<String> {
    std::env::var(VARIABLE).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

fn entry(key: &str, is_shared: bool) -> String {
    let hash = HEXLOWER.encode(&digest(&SHA256, key.as_bytes()).as_ref()[..8]);
    if is_shared { hash + "+" } else { hash }
}
