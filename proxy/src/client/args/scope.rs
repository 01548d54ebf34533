//! Tells the user whose locks a command sees. With another identity or prefix, the same name is another lock.

use clap::ArgMatches;
use everlock::RedlockBuilder;
use everlock::internal::DEFAULT_IDENTITY;
use everlock::internal::prelude::*;

use super::{API_KEY_ENV, ClientArgs, first_of};
use crate::identity::Identity;
use crate::terminal::output::Result;

impl ClientArgs {
    /// The line that follows an empty answer.
    pub(crate) fn scope(&self, matches: &ArgMatches) -> Result<String> {
        let prefix = match self.key_prefix()?.strip_suffix(':') {
            Some(prefix) => format!("--prefix {prefix:?}"),
            None => "no --prefix".to_owned(),
        };
        if !self.uses_nodes(matches)? {
            let has_key = self.api.api_key_file.is_some() || first_of(&API_KEY_ENV).is_some();
            let identity = if has_key { "that the proxy gives this API key" } else { "anonymous" };
            return Ok(format!("looked under the identity {identity}, with {prefix}"));
        }
        let builder = self.direct.nodes.clone().checked()?.builder();
        let of_url =
            builder.prefix_of_url().map(|prefix| format!(" and the URL's prefix {prefix:?}"));
        let under = match (self.identity_with(&builder), self.direct.global_prefix.as_str()) {
            (_, "") => "no identity and no global prefix".to_owned(),
            (identity, global) => format!("the identity {identity} and the global prefix {global}"),
        };
        Ok(format!("looked under {under}, with {prefix}{}", of_url.unwrap_or_default()))
    }

    /// The identity of the locks. `None` if a proxy decides that, or if they have none.
    pub(crate) fn identity(&self, matches: &ArgMatches) -> Result<Option<String>> {
        if !self.uses_nodes(matches)? || self.direct.global_prefix.is_empty() {
            return Ok(None);
        }
        Ok(Some(self.identity_with(&self.direct.nodes.clone().checked()?.builder()).to_owned()))
    }

    fn identity_with<'a>(&'a self, builder: &'a RedlockBuilder) -> &'a str {
        let identity = self.direct.identity.as_ref().map(Identity::as_str);
        identity.or(builder.identity_of_url()).unwrap_or(DEFAULT_IDENTITY)
    }
}
