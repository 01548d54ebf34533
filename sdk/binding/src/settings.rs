//! The arguments of a client in another language.

use std::path::PathBuf;
use std::time::Duration;

use everlock::internal::prelude::*;
use everlock::internal::scope::{GivenScope, Spelling};
use everlock::internal::{Target, not_initialised};
use everlock::{ConfigError, NodeTls, Redlock, RedlockBuilder};

use crate::faults::lasts;

const MEMORY_NODES: usize = 3;

/// A path, and its content when the client was created. That stays in use if the file is deleted.
pub type File = (PathBuf, Vec<u8>);

/// The settings of a client. They are plain data, so the child of a fork may use them.
#[allow(missing_docs, reason = "the builder's methods of the same names explain the fields")]
pub struct ClientSettings {
    /// `None` for nodes in memory.
    pub urls: Option<Vec<String>>,
    pub global_prefix: Option<String>,
    pub identity: Option<String>,
    pub process_note: Option<bool>,
    pub node_timeout: Option<Duration>,
    pub patience: Option<Duration>,
    pub password_file: Option<PathBuf>,
    pub ca: Option<File>,
    /// With its key.
    pub certificate: Option<(File, File)>,
    pub spelling: Spelling,
}

impl ClientSettings {
    /// Finds the mistakes that need no connection.
    pub fn check(&self) -> Result<(), ConfigError> {
        let builder = self.builder();
        let problem = builder.node_problems().into_iter().next();
        problem.or_else(|| builder.scope_problem()).map_or(Ok(()), Err)
    }

    /// Finds a global prefix or an identity that can't be part of a key, or that one of these variables contradicts. They
    /// come from the caller, since a language may keep variables that differ from those of the process.
    pub fn check_scope(
        &self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<(), ConfigError> {
        let of_url = || self.builder().identity_of_url().map(str::to_owned);
        let scope = GivenScope {
            global_prefix: self.global_prefix.clone(),
            identity: self.identity.clone().or_else(of_url),
            prefix: Some(String::new()),
            spelling: self.spelling,
            ignores_sign: false,
        };
        scope.check_parts()?;
        self.urls.as_ref().map_or(Ok(()), |_| scope.check_variables(variable))
    }

    pub(crate) fn builder(&self) -> RedlockBuilder {
        let mut builder = match &self.urls {
            Some(urls) => Redlock::builder().node_urls(without_commas(urls)),
            None => Redlock::builder().memory_nodes(MEMORY_NODES),
        };
        builder = self.global_prefix.iter().fold(builder, RedlockBuilder::global_prefix);
        builder = self.identity.iter().fold(builder, RedlockBuilder::identity);
        builder = self.password_file.iter().fold(builder, RedlockBuilder::node_password_file);
        builder = self.process_note.into_iter().fold(builder, RedlockBuilder::process_note);
        builder = self.node_timeout.into_iter().fold(builder, RedlockBuilder::node_timeout);
        builder = self.patience.into_iter().fold(builder, RedlockBuilder::patience);
        let mut tls = NodeTls::default();
        if let Some((path, ca)) = &self.ca {
            tls = tls.ca_of_file(path, ca);
        }
        if let Some(((path, certificate), (key_path, key))) = &self.certificate {
            tls = tls.identity_of_files([path, key_path].map(PathBuf::as_path), certificate, key);
        }
        // The package puts the client's prefix before each name.
        builder.prefix("").spelling(self.spelling).node_tls(tls).in_own_runtime()
    }

    /// Replaces the advice for empty nodes by one that suits these URLs, and a user without the program. A Redis
    /// Cluster that is out of reach for a wrong setting is no outage.
    pub(crate) fn explain(&self, error: ConfigError) -> ConfigError {
        if matches!(error, ConfigError::Unreachable { .. }) && lasts(&error.to_fault()) {
            return ConfigError::CannotInitialise { problem: error.to_string() };
        }
        if error != ConfigError::NotInitialised {
            return error;
        }
        let problem = not_initialised(&without_commas(self.urls.as_deref().unwrap_or_default()))
            + ". The program everlock is installed separately: see docs/start/install.md";
        ConfigError::CannotInitialise { problem }
    }
}

/// The URLs without the comma that may end a list. A password or a path keeps it, since it may be a part of these. A
/// prefix keeps it so that it is refused.
fn without_commas(urls: &[String]) -> Vec<String> {
    let without_comma = |url: &String| {
        let bare = url.trim_end_matches(|it: char| it == ',' || it.is_whitespace());
        let ends_with_value = url.contains('?') || url.contains("unix:");
        let keeps_it =
            ends_with_value && Target::parse(url).is_ok() || Target::ends_prefix_with_comma(url);
        if keeps_it { url.clone() } else { bare.to_owned() }
    };
    urls.iter().map(without_comma).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(url: &str) -> ClientSettings {
        ClientSettings {
            urls: Some(vec![url.to_owned()]),
            global_prefix: None,
            identity: None,
            process_note: None,
            node_timeout: None,
            patience: None,
            password_file: None,
            ca: None,
            certificate: None,
            spelling: |_, _| String::new(),
        }
    }

    #[test]
    fn a_list_may_end_with_a_comma_but_a_value_keeps_its_own() {
        for (url, advised) in [
            ("redis://a:1,", "'redis://a:1?init=30s'"),
            ("redis://a, ", "'redis://a?init=30s'"),
            ("redis://a?db=1,", "'redis://a?db=1&init=30s'"),
            ("redis+sentinel://a,b/m,", "'redis+sentinel://a,b/m?init=60s'"),
            ("unix:///a,", "'unix:///a,?init=30s'"),
        ] {
            assert_eq!(settings(url).check(), Ok(()), "{url}");
            let advice = settings(url).explain(ConfigError::NotInitialised).to_string();
            assert!(advice.contains(advised), "{url}: {advice}");
        }
        let refusal = settings("redis://a?prefix=b,").check().unwrap_err().to_string();
        assert!(refusal.contains("write %2C"), "{refusal}");
    }
}
