//! The builder's methods for the proxy and the Python package. The modules `internal` and `testing` export them.

use super::RedlockBuilder;
use super::sources::NodeSource;
use super::thread::RuntimeChoice;
use crate::config::scope::Spelling;
use crate::error::ConfigError;
use crate::node::redis::Target;
use crate::protocol::members::init::{Init, PrefixMistake};

const IGNORED_FENCE: &str = "failover=fenced has no effect in a Redis Cluster: remove it. Holders keep their \
    locks through a failover only if the Redis Cluster was initialised with at least three primaries";
const IGNORED_OPTION: &str = "fenced_failover has no effect in a Redis Cluster: remove it. Holders keep their \
    locks through a failover only if the Redis Cluster was initialised with at least three primaries";

impl RedlockBuilder {
    /// States that no work of the application runs in the client's runtime, so that it needs no watchdog thread. This is
    /// for the Python package.
    pub(crate) const fn in_own_runtime(mut self) -> Self {
        self.placement = RuntimeChoice::OwnRuntime;
        self
    }

    /// States whether the nodes keep deleted API keys and usage. This is for the proxy.
    pub(crate) const fn stores_identities(mut self, stores_them: bool) -> Self {
        self.stores_identities = stores_them;
        self
    }

    /// Sets how errors write the settings of the scope.
    pub(crate) fn spelling(mut self, spelling: Spelling) -> Self {
        self.scope.spelling = spelling;
        self
    }

    /// States whether the client goes on with the work of an earlier one, as `everlock extend` and a forked Python client do.
    pub(crate) const fn continues(mut self, continues: bool) -> Self {
        self.scope.ignores_sign = continues;
        self
    }

    /// The error of `connect` for the client's scope, apart from what only the nodes show.
    pub(crate) fn scope_problem(&self) -> Option<ConfigError> {
        self.checked_scope().err()
    }

    /// The parameter `identity` of the URLs.
    pub(crate) fn identity_of_url(&self) -> Option<&str> {
        self.url_identities().next().map(String::as_str)
    }

    /// Whether a single URL has `failover=fenced`.
    pub(crate) fn states_fence(&self) -> bool {
        self.only_target().is_some_and(|target| target.statements.is_fenced)
    }

    /// The stale time of a single URL.
    pub(crate) fn stale_time(&self) -> std::time::Duration {
        self.only_target().map_or_default(|target| target.statements).stale_time
    }

    /// By how much the pause of a single URL is longer if it must outlast an old server.
    pub(crate) fn added_wait(&self) -> std::time::Duration {
        self.only_target().map_or_default(Target::added_wait)
    }

    /// Whether DNS can move any address of a single URL.
    pub(crate) fn has_host_name(&self) -> bool {
        self.only_target().is_some_and(Target::has_host_name)
    }

    /// Whether a single URL has `aof=trusted`.
    pub(crate) fn trusts_aof(&self) -> bool {
        self.only_target().is_some_and(|target| target.statements.trusts_aof)
    }

    /// The recovery wait that `init` in the URL asks for.
    pub(crate) fn recovery_wait_of_url(&self) -> Option<std::time::Duration> {
        Some(self.only_target()?.init?.limits().1)
    }

    /// Whether the URL has `pause`.
    pub(crate) fn has_pause(&self) -> bool {
        self.only_target().and_then(|target| target.init).is_some_and(Init::has_pause)
    }

    /// The parameter `prefix` of the first URL.
    pub(crate) fn prefix_of_url(&self) -> Option<&str> {
        let NodeSource::Target(Ok(target)) = self.sources.first()? else { return None };
        Some(target.prefix.as_str()).filter(|prefix| !prefix.is_empty())
    }

    /// The warning if a URL has a parameter inside its prefix.
    pub(crate) fn prefix_warning(&self) -> Option<String> {
        self.prefix_mistake().map(PrefixMistake::warning)
    }

    /// The warning if a setting has no effect, as some have in a Redis Cluster.
    pub(crate) fn ignored_setting(&self) -> Option<&'static str> {
        let cluster = self.only_target().filter(|target| target.is_cluster());
        let in_url = cluster.is_some_and(|it| it.statements.is_fenced).then_some(IGNORED_FENCE);
        let option = (cluster.is_some() && self.fenced_failover).then_some(IGNORED_OPTION);
        in_url.or(self.ignored_parameters).or(option)
    }
}
