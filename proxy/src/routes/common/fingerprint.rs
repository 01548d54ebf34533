//! Short hashes of keys and uuids, for the log and the console.

use ring::digest::{SHA256, digest};

/// Enough to distinguish the holders of one lock.
const FINGERPRINT_BYTES: usize = 6;

/// Stands for a key or a uuid, where these must not appear.
pub(crate) fn fingerprint(text: &str) -> String {
    data_encoding::HEXLOWER.encode(&digest(&SHA256, text.as_bytes()).as_ref()[..FINGERPRINT_BYTES])
}
