//! The keys of one node on its server.
//!
//! A node may have a prefix: one that the operator has chosen, a hash tag that selects its slot in a Redis Cluster,
//! or both. The rest of the library only sees keys without it.
//!
//! Invariant: each key that is sent to the server begins with the prefix.

use std::borrow::Cow;
use std::sync::Arc;

use super::arguments::Joined;
use crate::names::Resource;

/// The node's marker. No lock can have one of these keys, since they have a `~`.
pub(crate) const MARKER_KEY: &str = "everlock~marker";
/// The highest token of each lock: a sorted set.
pub(crate) const TOKENS_KEY: &str = "everlock~tokens";
/// Written to check that the server takes writes.
pub(crate) const PING_KEY: &str = "everlock~ping";
/// The prefix of all channels for releases.
pub(crate) const CHANNEL: &str = "everlock~free:";

/// Translates keys for one node. Clones are cheap.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    prefixed: Arc<Prefixed>,
    /// Whether releases are published to sharded channels.
    pub(crate) is_sharded: bool,
}

#[derive(Debug)]
struct Prefixed {
    prefix: String,
    marker: String,
    tokens: String,
}

impl Default for Keys {
    fn default() -> Self {
        Self::new("")
    }
}

impl Keys {
    pub(crate) fn new(prefix: &str) -> Self {
        let prefixed = Arc::new(Prefixed {
            prefix: prefix.to_owned(),
            marker: format!("{prefix}{MARKER_KEY}"),
            tokens: format!("{prefix}{TOKENS_KEY}"),
        });
        Self { prefixed, is_sharded: false }
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefixed.prefix
    }

    /// The key on the server.
    pub(crate) fn of<'a>(&self, key: &'a str) -> Cow<'a, str> {
        match self.prefix() {
            "" => Cow::Borrowed(key),
            prefix => Cow::Owned([prefix, key].concat()),
        }
    }

    /// The key on the server, as an argument that needs no allocation.
    pub(crate) fn argument<'a>(&'a self, lock: &'a Resource) -> Joined<'a, 2> {
        Joined([self.prefix().as_bytes(), lock.as_str().as_bytes()])
    }

    /// The lock that has this key on the server. `None` if the key is not one of this node.
    pub(crate) fn lock(&self, key: &str) -> Option<Resource> {
        Resource::new(key.strip_prefix(self.prefix())?).ok()
    }

    pub(crate) fn marker(&self) -> &str {
        &self.prefixed.marker
    }

    pub(crate) fn tokens(&self) -> &str {
        &self.prefixed.tokens
    }

    pub(crate) fn ping(&self) -> Cow<'static, str> {
        self.of(PING_KEY)
    }

    /// The channel to which a lock's releases are published.
    pub(crate) fn channel(&self, lock: &Resource) -> String {
        [CHANNEL, self.prefix(), lock.as_str()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_is_added_and_removed() {
        let (keys, lock) = (Keys::new("app:{7}"), Resource::new("a:{b}").unwrap());
        assert_eq!(keys.of(lock.as_str()), "app:{7}a:{b}");
        assert_eq!(keys.lock("app:{7}a:{b}"), Some(lock.clone()));
        assert_eq!(keys.lock("other:a"), None);
        assert_eq!(keys.channel(&lock), "everlock~free:app:{7}a:{b}");
    }
}
