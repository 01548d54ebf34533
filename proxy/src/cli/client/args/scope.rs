//! Tells the user whose locks a command sees. With another identity or prefix, the same name is another lock.

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::{API_KEY_ENV, ClientArgs, first_of};
use crate::cli::output::{Result, print_stderr};

impl ClientArgs {
    /// The line that follows an empty answer.
    pub(in crate::cli) fn scope(&self, matches: &ArgMatches) -> Result<String> {
        let prefix = match self.key_prefix().strip_suffix(':') {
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
        let under = match (self.direct.identity.as_str(), self.direct.global_prefix.as_str()) {
            (_, "") => "no identity and no global prefix".to_owned(),
            (identity, global) => format!("the identity {identity} and the global prefix {global}"),
        };
        Ok(format!("looked under {under}, with {prefix}{}", of_url.unwrap_or_default()))
    }

    /// For a command on the nodes. It must not follow the key, since that would change the locks of running jobs.
    pub(super) fn warn_about_api_key(&self, matches: &ArgMatches) {
        let is_chosen = matches.value_source("identity") == Some(ValueSource::CommandLine);
        let variable = API_KEY_ENV.into_iter().find(|name| first_of(&[name]).is_some());
        if let Some(variable) =
            variable.filter(|_| !is_chosen && !self.direct.global_prefix.is_empty())
        {
            print_stderr(&format!(
                "warning: {variable} has no effect without a proxy, so this command has the locks of the identity \
                 anonymous. To share those of the key, stop the jobs that run like this one first, and then add \
                 `--identity ID`. `--identity anonymous` silences this"
            ));
        }
    }
}
