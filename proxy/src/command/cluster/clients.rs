//! Who is connected to the servers, by version.

use std::collections::{BTreeMap, BTreeSet};

use everlock::internal::Connected;
use serde::Serialize;

use crate::printable;

/// The text names at most so many hosts of one version.
const MOST_HOSTS: usize = 5;

/// The connections of one version to all servers, as `--json` prints them.
#[derive(Clone, Default, Serialize)]
pub(super) struct Clients {
    /// Null for connections without a name.
    version: Option<String>,
    connections: usize,
    hosts: BTreeSet<String>,
}

impl Clients {
    pub(super) fn by_version(all: Vec<Connected>) -> Vec<Self> {
        let mut versions = BTreeMap::<_, Self>::new();
        for Connected { version, host } in all {
            let own = versions.entry(version.clone()).or_default();
            (own.version, own.connections) = (version, own.connections + 1);
            own.hosts.insert(host);
        }
        versions.into_values().rev().collect()
    }

    /// Such as `  everlock 0.10.0: 3, from 10.0.0.5, 10.0.0.6`.
    pub(super) fn text(&self) -> String {
        let version = self.version.as_deref().map(|it| format!("everlock {}", printable::line(it)));
        let name = version.as_deref().unwrap_or("other programs");
        let hosts: Vec<_> =
            self.hosts.iter().take(MOST_HOSTS).map(|it| printable::line(it)).collect();
        let more = Some(self.hosts.len() - hosts.len()).filter(|more| *more > 0);
        let more = more.map_or_default(|more| format!(" and {more} more"));
        format!("  {name}: {}, from {}{more}", self.connections, hosts.join(", "))
    }
}
