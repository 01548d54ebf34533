//! The flags and variables that select the lock client and the lock.
//!
//! Invariant: a command uses either a proxy or the nodes. A flag without an effect is always reported.

use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command};
use everlock::internal::prelude::*;
use everlock::internal::scope::{
    API_KEY_VARIABLES as API_KEY_ENV, NO_GLOBAL_PREFIX as NO_PREFIX, before_names,
};
use everlock::internal::{DEFAULT_IDENTITY, MAX_OWNER_BYTES, MAX_PERMITS};
use everlock::{ConfigError, Redlock, RedlockBuilder};
use everlock_http_api::MAX_KEY_BYTES;
use tokio::time::Instant;

use super::{Backend, Failure, ListClient, Lock, LockClient, Options, Owner, Proxy, Result};
use crate::identity::Identity;
use crate::remote::{Endpoints, read_file, set_token};
use crate::settings::{self, ClientSettings, GLOBAL_PREFIX_ENV, NodeAccess, text};
use crate::terminal::output::print_stderr;

/// With a UUID and the mark before it, a note makes an owner id of the longest size.
pub(crate) const MAX_NOTE_BYTES: usize = MAX_OWNER_BYTES - 37;
const DEFAULT_URL: &str = "http://127.0.0.1:8080";
/// The variables with the URLs of the proxies. The first one that is set is used.
const URL_ENV: [&str; 2] = ["EVERLOCK_ENDPOINT", "EVERMIND_BASE_URL"];

#[derive(Args)]
pub(crate) struct ClientArgs {
    /// Put PREFIX: before KEY, as the option `prefix` of the TypeScript client does
    #[arg(long, value_name = "PREFIX", env = "EVERLOCK_PREFIX")]
    prefix: Option<String>,
    #[command(flatten, next_help_heading = "Through a proxy")]
    api: ApiArgs,
    #[command(flatten, next_help_heading = "On the Redis nodes, without a proxy")]
    direct: DirectArgs,
}

/// These methods select the lock client.
impl ClientArgs {
    /// Creates the client for the lock with this key. Waits up to `patience` for the nodes.
    pub(crate) async fn open(
        self,
        matches: &ArgMatches,
        keys: &KeyArgs,
        owner: Owner,
        patience: Duration,
    ) -> Result<LockClient> {
        self.open_within(matches, keys, owner, patience, &mut Duration::default()).await
    }

    /// For a command that extends or releases a lock. A proxy with API keys may have started since the acquire.
    pub(crate) const fn continuing(mut self) -> Self {
        self.direct.continues = true;
        self
    }

    /// Like [`ClientArgs::open`], before an acquire. An unreachable Redis Cluster is an outage like any other, so
    /// it uses up the wait in the options.
    pub(crate) async fn open_to_acquire(
        mut self,
        matches: &ArgMatches,
        keys: &KeyArgs,
        owner: Owner,
        options: &mut Options,
    ) -> Result<LockClient> {
        let patience = options.retry.patience();
        if options.retry.patience.is_some() {
            self.direct.awaits_set_up = true;
            return self.open(matches, keys, owner, patience).await;
        }
        self.open_within(matches, keys, owner, patience, &mut options.wait).await
    }

    async fn open_within(
        self,
        matches: &ArgMatches,
        keys: &KeyArgs,
        owner: Owner,
        patience: Duration,
        wait: &mut Duration,
    ) -> Result<LockClient> {
        let prefix = self.key_prefix()?;
        let name = |key: &String| match prefix.len() + key.len() {
            length if key.is_empty() || length > MAX_KEY_BYTES => Err(format!(
                "KEY has {length} bytes with its prefix: it takes 1 to {MAX_KEY_BYTES}"
            )),
            _ => Ok(format!("{prefix}{key}")),
        };
        let lock = Lock {
            key: name(&keys.key)?,
            also: keys.also.iter().map(name).collect::<Result<_, _>>()?,
            permits: keys.permits.or(keys.shared.then_some(MAX_PERMITS)),
            prefix: prefix.len(),
            owner,
        };
        Ok(LockClient { lock, backend: self.backend(matches, patience, wait).await? })
    }

    /// Creates the client for the locks whose keys begin like this.
    pub(crate) async fn open_to_list(
        self,
        matches: &ArgMatches,
        start: &str,
        patience: Duration,
    ) -> Result<ListClient> {
        let prefix = self.key_prefix()?;
        let start = format!("{prefix}{start}");
        if start.len() > MAX_KEY_BYTES {
            return Err(format!(
                "PREFIX has {} bytes: it takes up to {MAX_KEY_BYTES}",
                start.len()
            )
            .into());
        }
        let backend = self.backend(matches, patience, &mut Duration::default()).await?;
        Ok(ListClient { backend, start, prefix: prefix.len(), with_leftovers: false })
    }

    /// The text before each key.
    pub(crate) fn key_prefix(&self) -> Result<String> {
        Ok(before_names(self.prefix.as_deref().unwrap_or_default()).map_err(|it| it.to_string())?)
    }

    async fn backend(
        self,
        matches: &ArgMatches,
        patience: Duration,
        wait: &mut Duration,
    ) -> Result<Backend> {
        let uses_nodes = self.uses_nodes(matches)?;
        self.check_global_prefix(matches, uses_nodes)?;
        check_unused_flags(matches, uses_nodes)?;
        let backend = if uses_nodes {
            Backend::Nodes(self.direct.connect(patience, wait).await?)
        } else {
            Backend::Proxy(self.api.proxy()?)
        };
        Ok(backend)
    }

    /// Whether to use the nodes directly. Flags override variables.
    fn uses_nodes(&self, matches: &ArgMatches) -> Result<bool> {
        let is_given = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        let has_nodes = !self.direct.nodes.node.is_empty();
        match (is_given("node"), !self.api.proxy.base_url.is_empty()) {
            (true, true) => Err("--node and --base-url can't be combined".to_owned().into()),
            (false, false) if has_nodes && first_of(&URL_ENV).is_some() => {
                let names = URL_ENV.join(" or ");
                let problem = "are set: give --node or --base-url";
                Err(format!("both EVERLOCK_NODES and {names} {problem}").into())
            }
            (_, url_is_given) => Ok(has_nodes && !url_is_given),
        }
    }

    /// A user who wants no prefix, and gets one, does not exclude the other Redlock clients.
    fn check_global_prefix(&self, matches: &ArgMatches, uses_nodes: bool) -> Result<()> {
        let prefix = &self.direct.global_prefix;
        if prefix.is_empty() && !uses_nodes {
            return Err(format!(
                "a proxy always has a global prefix: give --node to lock KEY itself, or remove \
                 --global-prefix and {GLOBAL_PREFIX_ENV}"
            )
            .into());
        }
        let is_default = matches.value_source("global_prefix") == Some(ValueSource::DefaultValue);
        if uses_nodes && is_default && std::env::var_os(GLOBAL_PREFIX_ENV).is_some() {
            print_stderr(&format!(
                "warning: {GLOBAL_PREFIX_ENV} is empty, which counts as not set, so the Redis key \
                 begins with {prefix}. For no prefix, set {GLOBAL_PREFIX_ENV}={NO_PREFIX}"
            ));
        }
        Ok(())
    }
}

/// These methods tell the user whose locks a command sees. With another identity or prefix, the same name is another
/// lock.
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

/// Refuses a flag that has no effect, since the user may mean another lock.
fn check_unused_flags(matches: &ArgMatches, uses_nodes: bool) -> Result<()> {
    let (unused, needed) = if uses_nodes {
        (ApiArgs::augment_args(Command::new("")), "a proxy (--base-url)")
    } else {
        (DirectArgs::augment_args(Command::new("")), "the nodes (--node)")
    };
    let given = unused
        .get_arguments()
        .find(|arg| matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine));
    match given.and_then(Arg::get_long) {
        Some(flag) => Err(format!("--{flag} has an effect only with {needed}: remove it").into()),
        None => Ok(()),
    }
}

/// The lock that a command is for.
#[derive(Args)]
pub(crate) struct KeyArgs {
    /// Name of the lock: any text of 1 to 512 bytes
    pub(crate) key: String,
    /// Lock this key, too: all or none. Can be repeated
    #[arg(long, value_name = "KEY", conflicts_with_all = ["permits", "shared"])]
    also: Vec<String>,
    /// How many owners can hold the lock at the same time
    #[arg(long, value_name = "NUMBER")]
    #[arg(value_parser = settings::number(1, MAX_PERMITS))]
    permits: Option<u32>,
    /// Share the lock with others that use --shared, but not with a writer
    #[arg(long, conflicts_with = "permits")]
    shared: bool,
}

impl KeyArgs {
    pub(crate) const fn new(key: String) -> Self {
        Self { key, also: Vec::new(), permits: None, shared: false }
    }

    /// All keys of the lock, without the client's prefix.
    pub(crate) fn all(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.key).chain(&self.also).map(String::as_str)
    }
}

#[derive(Args)]
struct ApiArgs {
    #[command(flatten)]
    proxy: ProxyArgs,
    /// File with the API key for the proxy. Can be given in EVERLOCK_API_KEY or EVERMIND_API_KEY
    /// instead
    #[arg(long, value_name = "FILE")]
    api_key_file: Option<PathBuf>,
}

impl ApiArgs {
    fn proxy(self) -> Result<Proxy> {
        let api_key = match read_file("api-key-file", self.api_key_file.as_ref())? {
            Some(bytes) => {
                text::decode(&bytes).map_err(|problem| format!("--api-key-file: {problem}"))?
            }
            None => first_of(&API_KEY_ENV).unwrap_or_default(),
        };
        let api_key = Some(text::trim(&api_key)).filter(|key| !key.is_empty());
        let mut endpoints = self.proxy.endpoints()?;
        set_token(endpoints.all_mut(), api_key, "the API key");
        Ok(Proxy(endpoints))
    }
}

#[derive(Args)]
pub(crate) struct ProxyArgs {
    /// Address of the proxy: an http:// or https:// URL, or unix:/path/to.sock. With several
    /// (repeat the flag, or separate them by commas), the next one is used when one fails [env:
    /// EVERLOCK_ENDPOINT or EVERMIND_BASE_URL] [default: http://127.0.0.1:8080]
    #[arg(long, value_name = "URL", visible_alias = "url")]
    base_url: Vec<String>,
    /// Trust these authorities (PEM) for a proxy at an https:// URL, instead of the public ones
    #[arg(long, value_name = "FILE", env = "EVERLOCK_PROXY_CA")]
    proxy_ca: Option<PathBuf>,
}

impl ProxyArgs {
    pub(crate) fn endpoints(mut self) -> Result<Endpoints> {
        if self.base_url.is_empty() {
            self.base_url.push(first_of(&URL_ENV).unwrap_or_else(|| DEFAULT_URL.to_owned()));
        }
        let ca = read_file("proxy-ca", self.proxy_ca.as_ref())?;
        Endpoints::new(&self.base_url, ca.as_deref())
    }
}

#[derive(Args)]
struct DirectArgs {
    /// Whether the patience also covers nodes that another program may initialise, restore or activate.
    #[arg(skip)]
    awaits_set_up: bool,
    /// Whether the command extends or releases the lock of an earlier one.
    #[arg(skip)]
    continues: bool,
    #[command(flatten)]
    nodes: NodeAccess,
    /// First part of all keys on the nodes, as `everlock serve` has it. With :none, KEY itself is
    /// the Redis key, for locks shared with other Redlock clients
    #[arg(long, value_name = "TEXT", env = GLOBAL_PREFIX_ENV)]
    #[arg(default_value = "Evermind", value_parser = global_prefix)]
    global_prefix: String,
    /// The identity whose locks are meant, as ?identity= in a URL. Through a proxy the API key
    /// decides. Without API keys, it is anonymous by default
    #[arg(long, value_name = "ID", value_parser = identity)]
    identity: Option<Identity>,
    #[command(flatten)]
    settings: ClientSettings,
}

/// The pause between two attempts to reach a Redis Cluster.
const RECONNECT_EVERY: Duration = Duration::from_millis(250);

impl DirectArgs {
    /// While a Redis Cluster is unreachable, it tries for `patience`, and then for the rest of `wait`.
    async fn connect(self, patience: Duration, wait: &mut Duration) -> Result<Redlock> {
        let nodes = self.nodes.checked()?;
        let (started, whole_wait, mut has_said) = (Instant::now(), *wait, false);
        let redlock = loop {
            let identity = self.identity.iter().map(Identity::as_str);
            let builder = identity
                .fold(nodes.builder(), RedlockBuilder::identity)
                .global_prefix(self.global_prefix.as_str())
                .continues(self.continues)
                .node_timeout(self.settings.node_timeout)
                .drift_factor(self.settings.drift_factor)
                .observer(std::sync::Arc::new(super::nodes::Notices))
                .patience(patience);
            match builder.connect().await {
                Err(error @ ConfigError::Unreachable { .. })
                    if started.elapsed() < whole_wait.max(patience) =>
                {
                    if started.elapsed() >= patience && !std::mem::replace(&mut has_said, true) {
                        print_stderr(&format!("{error}; still waiting (--patience limits this)"));
                    }
                    tokio::time::sleep(RECONNECT_EVERY).await;
                    *wait = whole_wait.saturating_sub(started.elapsed());
                }
                Err(error @ (ConfigError::NotInitialised | ConfigError::AwaitsMove))
                    if self.awaits_set_up && started.elapsed() < patience =>
                {
                    if !std::mem::replace(&mut has_said, true) {
                        // The final error has the remedy.
                        let error = error.to_string();
                        let cause = error.split(". ").next().unwrap_or_default();
                        print_stderr(&format!("{cause}; still waiting (--patience limits this)"));
                    }
                    tokio::time::sleep(RECONNECT_EVERY).await;
                }
                Err(error @ ConfigError::Ambiguous { .. }) => return Err(error.to_string().into()),
                Err(error) => return Err(Failure::new("unavailable", nodes.explain(&error).await)),
                Ok(redlock) => break redlock,
            }
        };
        for warning in redlock.warnings() {
            print_stderr(&format!("warning: {warning}"));
        }
        Ok(redlock)
    }
}

/// Checks a note for an owner id, which leaves room for a UUID.
pub(crate) fn note(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() > MAX_NOTE_BYTES || text.contains(char::is_control) {
        return Err(format!("it takes 1 to {MAX_NOTE_BYTES} bytes without control characters"));
    }
    Ok(text.to_owned())
}

fn global_prefix(value: &str) -> Result<String, String> {
    if value.is_empty() || text::trim(value) == NO_PREFIX {
        return Ok(String::new());
    }
    settings::global_prefix(value).map_err(|problem| format!("{problem}, or {NO_PREFIX}"))
}

fn identity(text: &str) -> Result<Identity, String> {
    Identity::new(text).ok_or_else(|| "it takes 1 to 64 of A-Z a-z 0-9 _ -".to_owned())
}

/// The value of the first of these variables that is set and not blank.
fn first_of(names: &[&str]) -> Option<String> {
    let values = names.iter().filter_map(|name| std::env::var(name).ok());
    let mut values = values.map(|value| text::trim(&value).to_owned());
    values.find(|value| !value.is_empty())
}
