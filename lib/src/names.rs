//! The names of locks, owners and nodes, checked once when they are made.
//!
//! `Debug` shows the sizes of resources and owner ids instead of their text: a resource may have a customer's
//! name, and an owner id is enough to release a lock.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::clock::{Clock as _, SystemClock};
use crate::entropy::{Entropy, SystemEntropy, check_process, uuid_v7};
use crate::time::WallTime;

/// The longest resource name in bytes. That leaves room for a prefix, an identity and a name of 512 bytes.
pub const MAX_RESOURCE_BYTES: usize = 1024;
/// The longest owner id in bytes.
pub const MAX_OWNER_BYTES: usize = 128;
/// Separates an owner id from its note.
const NOTE_MARK: char = '#';
/// In the first segment of a key, it marks everlock's own keys.
const COMPANION_MARK: char = '~';

/// The reason why a name is invalid. Its `Debug` output is the message.
#[derive(Clone, PartialEq, Eq, derive_more::Display)]
#[non_exhaustive]
pub enum InvalidName {
    /// The name is empty.
    #[display("{field} is empty: it takes 1 to {max} bytes")]
    Empty {
        /// The name of the field.
        field: &'static str,
        /// The longest valid name in bytes.
        max: usize,
    },
    /// The name is too long.
    #[display("{field} has {len} bytes: it takes 1 to {max}")]
    TooLong {
        /// The name of the field.
        field: &'static str,
        /// Its length in bytes.
        len: usize,
        /// The longest valid name in bytes.
        max: usize,
    },
    /// A key with `~` in its first segment could collide with everlock's own keys.
    #[display("resource has '~' before its first ':': everlock uses these keys itself")]
    Reserved,
}

impl std::error::Error for InvalidName {}

impl fmt::Debug for InvalidName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns an error if the text is empty or too long.
pub(crate) fn bounded(field: &'static str, text: &str, max: usize) -> Result<(), InvalidName> {
    match text.len() {
        0 => Err(InvalidName::Empty { field, max }),
        len if len > max => Err(InvalidName::TooLong { field, len, max }),
        _ => Ok(()),
    }
}

/// The name of a lock: UTF-8 text of 1 to 1,024 bytes.
///
/// A [`Redlock`](crate::Redlock) puts its global prefix and identity before it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug)]
#[debug("Resource({} bytes)", _0.len())]
pub struct Resource(Arc<str>);

impl Resource {
    /// Checks a name. Returns an error if it is empty or too long.
    pub fn new(name: impl Into<Arc<str>>) -> Result<Self, InvalidName> {
        let name = name.into();
        bounded("resource", &name, MAX_RESOURCE_BYTES)?;
        Ok(Self(name))
    }

    /// This `name` behind a prefix. A short one is put together on the stack, which saves each request an allocation.
    pub(crate) fn joined(prefix: &str, name: &Self) -> Result<Self, InvalidName> {
        let mut bytes = SmallVec::<u8, 128>::from(prefix.as_bytes());
        bytes.extend(name.0.as_bytes());
        Self::new(std::str::from_utf8(&bytes).expect("both parts are text"))
    }

    /// A name for one owner's entry of this shared lock, which differs from those of all locks.
    pub(crate) fn of_holder(&self, (owner, is_exclusive): &(Arc<str>, bool)) -> Self {
        Self(format!("~{is_exclusive} {} {} {owner}", self.0.len(), self.0).into())
    }

    /// The name under which a process subscribes to the calls of this lock's waiting list.
    pub(crate) fn of_calls(&self, process: u64) -> Self {
        Self(format!("{}~{process:016x}", self.0).into())
    }

    /// Whether the key is one of everlock's own, which no lock can have.
    pub(crate) fn is_reserved(&self) -> bool {
        let mut first = self.0.bytes().take_while(|byte| *byte != b':');
        first.any(|byte| char::from(byte) == COMPANION_MARK)
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The key of the lock's queue: a sorted set of its waiters by their tickets.
    pub(crate) fn queue_key(&self) -> String {
        self.companion("~queue")
    }

    /// The key of the sorted set of the same waiters by the expiry of their tickets.
    pub(crate) fn expiry_key(&self) -> String {
        self.companion("~beats")
    }

    /// The key with a suffix to its first segment.
    pub(crate) fn companion(&self, suffix: &str) -> String {
        let (first, rest) = self.around_companion();
        format!("{first}{suffix}{rest}")
    }

    /// The parts of the key before and after the place of a [companion](Self::companion)'s suffix.
    pub(crate) fn around_companion(&self) -> (&str, &str) {
        self.0.split_at(self.0.find(':').unwrap_or(self.0.len()))
    }

    /// The two parts of the key that are left without a [companion](Self::companion)'s suffix.
    pub(crate) fn without_companion(&self) -> [&str; 2] {
        let (first, rest) = self.0.split_at(self.0.find(':').unwrap_or(self.0.len()));
        [first.split(COMPANION_MARK).next().unwrap_or_default(), rest]
    }
}

/// Allows look-ups by `&str` in maps whose keys are resources.
impl Borrow<str> for Resource {
    fn borrow(&self) -> &str {
        &self.0
    }
}

/// The id of a lock's owner: UTF-8 text of 1 to 128 bytes.
///
/// It is enough to extend and release the lock.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Debug)]
#[debug("OwnerId({} bytes)", _0.len())]
pub struct OwnerId(Arc<str>);

impl OwnerId {
    /// A new owner id, a UUID of version 7. Acquires without an owner use such an id.
    pub fn fresh() -> Self {
        check_process();
        Self::random(&SystemEntropy, SystemClock.wall())
    }

    /// A UUID of version 7 for this time.
    pub(crate) fn random(entropy: &dyn Entropy, wall: WallTime) -> Self {
        let mut buffer = uuid::Uuid::encode_buffer();
        Self::unchecked(uuid_v7(entropy, wall).hyphenated().encode_lower(&mut buffer))
    }

    /// Checks an owner id. Returns an error if it is empty or too long.
    pub fn new(id: impl Into<Arc<str>>) -> Result<Self, InvalidName> {
        let id = id.into();
        bounded("owner", &id, MAX_OWNER_BYTES)?;
        Ok(Self(id))
    }

    /// The owner in a stored value, which may be that of a placeholder.
    pub(crate) fn unchecked(id: &str) -> Self {
        Self(id.into())
    }

    /// Adds a note, which [`Redlock::status`](crate::Redlock::status) shows to others: for example the host and
    /// the purpose. The id becomes `id#note`. Returns an error if that is too long.
    pub fn with_note(&self, note: &str) -> Result<Self, InvalidName> {
        Self::new([&*self.0, NOTE_MARK.encode_utf8(&mut [0; 4]), note].concat())
    }

    /// The text after the first `#`. Unlike the id, it may be shown to others.
    pub fn note(&self) -> Option<&str> {
        note(&self.0)
    }

    /// The id.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The note in an owner id: the text after the first `#`. The text before it is secret.
pub(crate) fn note(owner: &str) -> Option<&str> {
    let (_, note) = owner.split_once(NOTE_MARK)?;
    Some(note).filter(|note| !note.is_empty())
}

macro_rules! try_from_text {
    ($name:ident, $($text:ty),+) => {$(
        impl TryFrom<$text> for $name {
            type Error = InvalidName;

            fn try_from(text: $text) -> Result<Self, InvalidName> {
                Self::new(text)
            }
        }
    )+
        impl TryFrom<&String> for $name {
            type Error = InvalidName;

            fn try_from(text: &String) -> Result<Self, InvalidName> {
                Self::new(text.as_str())
            }
        }

        impl FromStr for $name {
            type Err = InvalidName;

            fn from_str(text: &str) -> Result<Self, InvalidName> {
                Self::new(text)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<&$name> for $name {
            type Error = InvalidName;

            fn try_from(same: &$name) -> Result<Self, InvalidName> {
                Ok(same.clone())
            }
        }
    };
}
try_from_text!(Resource, &str, String);
try_from_text!(OwnerId, &str, String);

/// A node's name in reports and logs: its address without credentials.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct NodeId(Arc<str>);

impl AsRef<str> for NodeId {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl NodeId {
    /// A node's name. It must not contain a secret.
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self(name.into())
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owner_ids_are_version_7_uuids() {
        let owner = OwnerId::random(&SystemEntropy, WallTime::from_micros(1_700_000_000_000_000));
        let uuid = uuid::Uuid::parse_str(owner.as_str()).unwrap();
        assert_eq!(uuid.get_version_num(), 7);
        assert_eq!(uuid.get_timestamp().unwrap().to_unix().0, 1_700_000_000);
    }

    #[test]
    fn names_are_bounded_in_bytes() {
        assert!(Resource::new("").is_err());
        assert!(Resource::new("a".repeat(MAX_RESOURCE_BYTES)).is_ok());
        let error = Resource::new("ä".repeat(MAX_RESOURCE_BYTES / 2 + 1)).unwrap_err();
        assert_eq!(error.to_string(), "resource has 1026 bytes: it takes 1 to 1024");
        assert!(OwnerId::new("x".repeat(MAX_OWNER_BYTES + 1)).is_err());
    }

    #[test]
    fn a_queues_key_can_never_be_the_key_of_a_lock_and_is_unique() {
        let names = ["a", "a:", "a:b", "a:b:c", "a:b~queue", "a::", ":", "::", "a b", "a:~"];
        let mut queues: Vec<_> =
            names.iter().map(|name| Resource::new(*name).unwrap().queue_key()).collect();
        for queue in &queues {
            assert!(Resource::new(queue.as_str()).unwrap().is_reserved(), "{queue}");
        }
        queues.sort();
        queues.dedup();
        assert_eq!(queues.len(), names.len());
    }

    #[test]
    fn debug_reveals_neither_the_resource_nor_its_owner() {
        let shown = format!("{:?} {:?}", Resource::new("s3cret").unwrap(), OwnerId::new("s3cret"));
        assert!(!shown.contains("s3cret"), "{shown}");
    }
}
