//! The keys of locks on the nodes.
//!
//! All operations of [`Redlock`](crate::Redlock) translate names to keys here, so that a name is the
//! same lock in all of them.

use std::io::Write as _;
use std::sync::OnceLock;

use crate::error::ConfigError;
use crate::names::{InvalidName, MAX_RESOURCE_BYTES, Resource};

/// The default of the first segment of all keys.
pub const DEFAULT_GLOBAL_PREFIX: &str = "Evermind";
/// The default of the second segment of all keys: the identity of callers that don't authenticate.
pub const DEFAULT_IDENTITY: &str = "anonymous";
/// The longest global prefix and the longest identity.
const MAX_SEGMENT_BYTES: usize = 64;
/// The longest prefix of a client, with its colon. Over HTTP, a whole key has at most 512 bytes.
const MAX_PREFIX_BYTES: usize = 511;

/// Translates the names of one client.
#[derive(Debug, Default)]
pub(crate) struct Namespace {
    /// The prefix of all keys: `<global prefix>:<identity>:` or nothing, and then the client's prefix.
    prefix: String,
    /// Whether there is a global prefix.
    has_identity: bool,
    /// Set by the first name that looks like a key.
    warning: OnceLock<String>,
}

impl Namespace {
    /// With an empty global prefix, names are used as keys.
    pub(crate) fn new(global_prefix: &str, identity: &str) -> Result<Self, ConfigError> {
        if global_prefix.is_empty() {
            return Ok(Self::default());
        }
        let global_prefix = segment("global prefix", global_prefix, "_.-")?;
        let identity = self::identity(identity)?;
        Ok(Self {
            prefix: format!("{global_prefix}:{identity}:"),
            has_identity: true,
            ..Self::default()
        })
    }

    /// Puts this text before each name, too.
    pub(crate) fn with_prefix(mut self, start: &str) -> Result<Self, ConfigError> {
        ConfigError::check_number("the prefix's length", start.len(), 0..=MAX_PREFIX_BYTES)?;
        self.prefix += start;
        Ok(self)
    }

    /// The text before each name.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The warning about a name that had a prefix already, if there was one.
    pub(crate) fn warning(&self) -> Option<String> {
        self.warning.get().cloned()
    }

    /// Whether the name begins with this client's prefix, or with the default one of any identity.
    fn is_key(&self, name: &str) -> bool {
        let rest = name.strip_prefix(DEFAULT_GLOBAL_PREFIX).and_then(|rest| rest.strip_prefix(':'));
        self.has_identity
            && (name.starts_with(&self.prefix) || rest.is_some_and(|rest| rest.contains(':')))
    }

    /// A program that passes a whole key as a name expects to share this lock with a proxy. Two
    /// holders are worse than a line on standard error, and such a program reads no other warning.
    #[cold]
    fn warn(&self) {
        self.warning.get_or_init(|| {
            let warning = format!(
                "the name of a lock has a prefix already, and this client puts `{}` before it. So it is \
                 not the lock that a proxy or another client has under that key. Remove the prefix from \
                 the name, or build the client with `global_prefix(\"\")`",
                self.prefix
            );
            let _ = writeln!(std::io::stderr(), "everlock: {warning}");
            warning
        });
    }

    /// The key of the lock with this name.
    pub(crate) fn key(&self, name: &Resource) -> Result<Resource, InvalidName> {
        let longest = MAX_RESOURCE_BYTES - self.prefix.len();
        let len = name.as_str().len();
        if len > longest {
            return Err(InvalidName::TooLong { field: "resource", len, max: longest });
        }
        let key = if self.prefix.is_empty() {
            name.clone()
        } else {
            if self.is_key(name.as_str()) {
                self.warn();
            }
            Resource::joined(&self.prefix, name)?
        };
        if key.is_reserved() {
            return Err(InvalidName::Reserved);
        }
        Ok(key)
    }
}

/// Checks an identity.
pub(crate) fn identity(text: &str) -> Result<&str, ConfigError> {
    segment("identity", text, "_-")
}

/// Checks a segment. It must not contain `:`, which separates segments, nor `~`, which marks the keys
/// of everlock itself.
fn segment<'a>(
    field: &'static str,
    text: &'a str,
    punctuation: &str,
) -> Result<&'a str, ConfigError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || punctuation.contains(c);
    if (1..=MAX_SEGMENT_BYTES).contains(&text.len()) && text.chars().all(allowed) {
        return Ok(text);
    }
    let marks: Vec<_> = punctuation.chars().map(String::from).collect();
    let bounds = format!("1 to {MAX_SEGMENT_BYTES} of A-Z a-z 0-9 {}", marks.join(" "));
    Err(ConfigError::out_of_bounds(field, &format!("{text:?}"), bounds))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(global_prefix: &str, name: &str) -> Result<String, InvalidName> {
        let namespace = Namespace::new(global_prefix, DEFAULT_IDENTITY).unwrap();
        let key = namespace.key(&Resource::new(name).unwrap())?;
        Ok(key.as_str().to_owned())
    }

    #[test]
    fn names_are_prefixed_unless_the_prefix_is_empty() {
        assert_eq!(key("Evermind", "a:b").unwrap(), "Evermind:anonymous:a:b");
        assert_eq!(key("", "a:b").unwrap(), "a:b");
    }

    #[test]
    fn only_bare_names_can_collide_with_keys_of_everlock_itself() {
        assert_eq!(key("P", "a~fence:b").unwrap(), "P:anonymous:a~fence:b");
        assert_eq!(key("", "a~fence:b"), Err(InvalidName::Reserved));
    }

    #[test]
    fn the_longest_name_leaves_room_for_what_precedes_it() {
        assert_eq!(key("", &"x".repeat(1_024)).unwrap().len(), 1_024);
        assert_eq!(key("P", &"x".repeat(1_012)).unwrap().len(), 1_024);
        let error = key("P", &"x".repeat(1_013)).unwrap_err();
        assert_eq!(error.to_string(), "resource has 1013 bytes: it takes 1 to 1012");
    }

    #[test]
    fn a_segment_cannot_reach_into_the_next_one() {
        for (global_prefix, identity) in [("a:b", "c"), ("a~", "c"), ("a", ""), ("a", "b.c")] {
            let error = Namespace::new(global_prefix, identity).unwrap_err();
            assert!(error.to_string().contains("1 to 64 of A-Z"), "{error}");
        }
        let long = "x".repeat(65);
        assert!(Namespace::new(&long, "a").is_err() && Namespace::new("a", &long).is_err());
    }
}
