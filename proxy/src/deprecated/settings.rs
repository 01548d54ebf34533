//! Flags and variables that the release 0.1.0 accepted where they have no effect. They cause a warning.

/// The flags of one way to reach the locks, a proxy or the nodes, that are also accepted with the other.
const IGNORED_FLAGS: [&str; 7] =
    ["identity", "global-prefix", "node-ca", "node-cert", "node-key", "api-key-file", "proxy-ca"];

/// The variables that `everlock serve` ignores, each with the reason.
pub(crate) const IGNORED_VARIABLES: [(&str, &str); 1] = [(
    "EVERLOCK_PREFIX",
    "it is for clients, which put it before each key. The first part of all keys on the nodes is \
     EVERLOCK_GLOBAL_PREFIX",
)];

/// Whether a command for locks runs although this flag has no effect.
pub(crate) fn is_ignored(flag: &str) -> bool {
    IGNORED_FLAGS.contains(&flag)
}
