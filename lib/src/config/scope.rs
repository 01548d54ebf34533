//! Decides which locks a client has: its global prefix, its identity and its prefix.
//!
//! Clients that differ in one of these exclude each other in nothing. So a client whose code is silent on a part refuses
//! to start if its surroundings name another value. It must not follow that value instead, since running clients of the
//! same fleet would keep their locks.
//!
//! Invariant: each refusal first names the choice that keeps the client's locks.

use std::sync::Arc;

use super::mistakes::QUOTES;
use super::namespace::{DEFAULT_GLOBAL_PREFIX, DEFAULT_IDENTITY, Namespace};
use super::text::MARK;
use crate::error::ConfigError;

/// The variables with the API key of a proxy's clients.
pub const API_KEY_VARIABLES: [&str; 2] = ["EVERLOCK_API_KEY", "EVERMIND_API_KEY"];
/// Turns the global prefix off, also in a variable, where an empty value counts as not set. No prefix has a colon.
pub const NO_GLOBAL_PREFIX: &str = ":none";

/// Writes a setting and its value as the user of a client does.
pub type Spelling = fn(&str, &str) -> String;

/// The key that proxies with this global prefix keep on the nodes while they require API keys.
pub fn sign_of_api_keys(global_prefix: &str) -> String {
    format!("{global_prefix}~keys-required")
}

/// A key that keeps a new client from using a node, and the reason.
#[derive(Debug)]
pub(crate) struct Sign {
    pub(crate) key: String,
    pub(crate) problem: String,
}

/// The parts that the client's code has set.
#[derive(Clone)]
pub struct GivenScope {
    /// The first part of each key.
    pub global_prefix: Option<String>,
    /// The second part of each key.
    pub identity: Option<String>,
    /// The beginning of each name.
    pub prefix: Option<String>,
    /// How messages write a setting.
    pub spelling: Spelling,
    /// Whether the client goes on with the work of an earlier one, so that the sign of API keys must not stop it.
    pub ignores_sign: bool,
}

impl Default for GivenScope {
    fn default() -> Self {
        let spelling: Spelling = |setting, value| format!("{setting}({value:?})");
        Self { global_prefix: None, identity: None, prefix: None, spelling, ignores_sign: false }
    }
}

impl GivenScope {
    /// Adds the identities of the client's URLs, which must agree with each other and with its code.
    pub(crate) fn with_identities<'a>(
        mut self,
        of_urls: impl IntoIterator<Item = &'a String>,
    ) -> Result<Self, ConfigError> {
        for named in of_urls {
            let first = self.identity.get_or_insert_with(|| named.clone());
            if first != named {
                return Err(ambiguous(format!(
                    "this client has two identities, {first:?} and a URL's {named:?}, and each has other locks. \
                     To keep its locks, remove the one that it has not had so far. To change them, {STOP_FIRST} \
                     remove the other one"
                )));
            }
        }
        Ok(self)
    }

    fn global_prefix(&self) -> &str {
        self.global_prefix.as_deref().unwrap_or(DEFAULT_GLOBAL_PREFIX)
    }

    /// Without a global prefix, there are no identities.
    fn lacks_identity(&self) -> bool {
        self.identity.is_none() && !self.global_prefix().is_empty()
    }

    pub(crate) fn namespace(&self) -> Result<Namespace, ConfigError> {
        let identity = self.identity.as_deref().unwrap_or(DEFAULT_IDENTITY);
        let prefix = before_names(self.prefix.as_deref().unwrap_or_default())?;
        Namespace::new(self.global_prefix(), identity)?.with_prefix(&prefix)
    }

    /// Fails if one of the parts can't be in a key.
    pub fn check_parts(&self) -> Result<(), ConfigError> {
        self.namespace().map(drop)
    }

    /// Fails if one of these variables gives other clients a part on which this client's code is silent.
    pub fn check_variables(
        &self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<(), ConfigError> {
        let set = |name: &str| variable(name).filter(|value| !trim(value).is_empty());
        let ignores = |name: &str, setting, values| {
            let cause = format!(
                "{name} is set, but this client does not follow it, so it would share no lock with clients that do"
            );
            Err(ambiguous(self.refusal(&cause, setting, values)))
        };
        if let (None, Some(value)) = (&self.global_prefix, set("EVERLOCK_GLOBAL_PREFIX"))
            && trim(&value) != DEFAULT_GLOBAL_PREFIX
        {
            let value = Some(trim(&value)).filter(|value| *value != NO_GLOBAL_PREFIX);
            let values = [DEFAULT_GLOBAL_PREFIX, value.unwrap_or_default()];
            return ignores("EVERLOCK_GLOBAL_PREFIX", "global_prefix", values);
        }
        if let (None, Some(value)) = (&self.prefix, set("EVERLOCK_PREFIX")) {
            return ignores("EVERLOCK_PREFIX", "prefix", ["", trim(&value)]);
        }
        let api_key = API_KEY_VARIABLES.into_iter().find(|name| set(name).is_some());
        match api_key.filter(|_| self.lacks_identity()) {
            Some(name) => Err(ambiguous(self.refusal_of_identity(&format!(
                "{name} is set, but has no effect without a proxy, so this client would share no lock with those \
                 that send the key"
            )))),
            None => Ok(()),
        }
    }

    /// The sign that a new client must not find on its nodes.
    pub(crate) fn sign(&self) -> Option<Arc<Sign>> {
        let cause = "a proxy on these servers requires API keys, but this client names no identity, so it would \
                     share no lock with the clients of that proxy";
        (self.lacks_identity() && !self.ignores_sign).then(|| {
            let key = sign_of_api_keys(self.global_prefix());
            Arc::new(Sign { key, problem: self.refusal_of_identity(cause) })
        })
    }

    fn refusal_of_identity(&self, cause: &str) -> String {
        let refusal = self.refusal(cause, "identity", [DEFAULT_IDENTITY, "ID"]);
        format!(
            "{refusal}, where ID is the identity of their API key. A URL can name it, too, as `?identity=ID`"
        )
    }

    fn refusal(&self, cause: &str, setting: &str, values: [&str; 2]) -> String {
        let [own, theirs] = values.map(|value| (self.spelling)(setting, value));
        format!(
            "{cause}. To keep its locks, give it `{own}`. To share theirs, {STOP_FIRST} give it `{theirs}`"
        )
    }
}

const STOP_FIRST: &str =
    "first stop all clients that run like this one, wait until their leases have ended, and then";

const fn ambiguous(problem: String) -> ConfigError {
    ConfigError::Ambiguous { problem }
}

fn is_space(char: char) -> bool {
    char.is_whitespace() || char == MARK
}

fn trim(text: &str) -> &str {
    text.trim_matches(is_space)
}

/// The text before each name of a client with this prefix. A blank prefix counts as none.
///
/// Tools differ in whether they remove spaces, quotes and comments from a value in a file. So one file could give two
/// clients different prefixes, and a prefix with such remains is refused.
pub fn before_names(prefix: &str) -> Result<String, ConfigError> {
    if prefix.trim().is_empty() {
        return Ok(String::new());
    }
    let is_quoted = |quote| prefix.strip_prefix(quote).is_some_and(|rest| rest.ends_with(quote));
    let cause = if prefix.split(is_space).any(|word| word.starts_with('#')) {
        "has a comment"
    } else if trim(prefix) != prefix {
        "begins or ends with white space"
    } else if QUOTES.into_iter().any(is_quoted) {
        "is in quotes"
    } else {
        return Ok(format!("{prefix}:"));
    };
    let start = format!("{prefix}:");
    Err(ambiguous(format!(
        "the prefix {prefix:?} {cause}. To keep the locks that it has had so far, set an empty prefix and write \
         {start:?} at the start of each name. To correct it instead, first stop all clients that have it, and wait \
         until their leases have ended"
    )))
}
