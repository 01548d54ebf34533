//! What a single node survives.

use std::time::Duration;

use everlock::internal::mistakes::url_with;

use super::{Assessment, Deployment, SHORT_DISCOVERY, Server};
use crate::config::shown;

/// DNS caches and load balancers may lead clients to an old primary for this long.
const STALE_ADDRESS: Duration = Duration::from_mins(2);

/// What a failover of a single node with reclaims does to its holders, by its URL if that has no fence.
pub(in crate::cli::cluster) fn failover_note(unfenced_url: Option<&str>) -> String {
    let Some(url) = unfenced_url else {
        let fenced = "holders keep their locks through a restart and through a failover, if all clients have this URL \
                      and their lease covers the outage: the libraries' default of 10s covers only 2s, and 30s \
                      covers 14s (docs/concepts/failures.md#how-long-an-outage-may-last)";
        return fenced.to_owned();
    };
    let separator = if url.contains('?') { '&' } else { '?' };
    format!(
        "holders lose their locks in a failover: use a Sentinel URL, or add {separator}failover=fenced if no \
         client can write to an old primary (DNS does not ensure that): '{}'",
        url_with(url, "failover=fenced")
    )
}

/// For how long clients may reach an old primary that has shown its replica.
pub(in crate::cli::cluster) fn old_primary_note(recovery_wait: Duration) -> String {
    let (half, whole) = (shown(recovery_wait / 2), shown(recovery_wait));
    format!(
        "after a failover, clients must leave the old primary within {half}, and within {whole} minus their \
         lease, or a lock can get a second holder; the minimum hold of a permit, a reader or an exclusive \
         writer counts as its lease"
    )
}

/// What a single node with reclaims gives up if its recovery wait is shorter than its maximum lease.
pub(in crate::cli::cluster) fn short_pause_note(recovery_wait: Duration) -> String {
    format!(
        "each holder with a lease above {} must renew its lock within the pause of {}: if the holder is cut \
         off or never renews, the lock can get a second holder",
        shown(recovery_wait),
        shown(recovery_wait + SHORT_DISCOVERY)
    )
}

impl Deployment {
    pub(super) fn one_node(&self, server: &Server, said: &mut Assessment) -> usize {
        if server.has_sentinels {
            (said.kind, said.summary) =
                ("sentinel", "one node, whose primary Sentinel chooses".to_owned());
            said.survives
                .push("the failure of a replica, or of a minority of the Sentinels".to_owned());
            if server.replicas == Some(0) {
                said.change.push("add a replica: Sentinel has none to promote".to_owned());
            }
        } else {
            (said.kind, said.summary) = ("server", "one server".to_owned());
            said.pauses.push("while the server is down".to_owned());
            if server.keeps_data {
                said.survives.push("a restart, with all locks".to_owned());
            }
        }
        // Without a wait, nothing protects a forgotten lock.
        if !self.recovery_wait.is_zero() {
            self.pauses(server, said);
            self.holders(server, said);
            self.long_leases(server, said);
            self.old_primary(server, said);
            let more = if server.evicts {
                "for locks without a pause, use three other servers: this one evicts keys, so it can't be one of them"
            } else {
                "for locks without a pause, use three nodes or a Redis Cluster of three primaries"
            };
            said.change.push(more.to_owned());
        }
        0
    }

    fn pauses(&self, server: &Server, said: &mut Assessment) {
        let after = if server.has_sentinels {
            "each failover or restart, since the primary may lack locks"
        } else if server.keeps_data {
            "it has lost its data"
        } else {
            "a restart, a failover or a loss of data"
        };
        said.pauses.push(format!("for {} after {after}", shown(self.pause())));
        if !server.has_sentinels && !server.keeps_data && server.replicas == Some(0) {
            let sync = "for restarts without this pause, set `appendonly yes`, `appendfsync always` and \
                        `maxmemory-policy noeviction`, and allow CONFIG GET; with `user default off`, see \
                        docs/reference/redis.md#permissions";
            said.change.push(sync.to_owned());
        }
    }

    fn holders(&self, server: &Server, said: &mut Assessment) {
        if !self.has_reclaims {
            let upgrade =
                "so that holders keep their locks during the pause, run `everlock cluster upgrade`";
            said.change.push(upgrade.to_owned());
            return;
        }
        let when = if self.has_short_wait() { " if they renew them within the pause" } else { "" };
        let mut survives = |event: &str| {
            said.survives.push(format!("{event}: running holders keep their locks{when}"));
        };
        let Some(url) = server.unfenced_url.as_ref().filter(|_| !server.has_pause) else {
            survives("a short restart or a flush");
            return survives(match server.unfenced_url {
                Some(_) => "a short failover whose old primary has stopped",
                None => "a short failover",
            });
        };
        // After a restart from a snapshot with a replication id, the server looks like a promoted replica.
        let ends = if server.replicates {
            survives("a flush, or a short restart that loads no snapshot");
            "holders, in a failover, and in a restart from a snapshot; `appendonly yes` avoids the latter"
        } else {
            survives("a short restart or a flush");
            "holders, in a restart from a snapshot if the server has served a replica or `redis-cli --rdb` \
             before; `appendonly yes` avoids that"
        };
        said.ends.push(ends.to_owned());
        said.change.push(failover_note(Some(url)));
    }

    /// Whether leases can outlast the recovery wait. An empty server has no maximum lease yet.
    fn has_short_wait(&self) -> bool {
        self.is_initialised && self.recovery_wait < self.max_lease
            || self.servers.iter().any(|server| server.has_pause)
    }

    fn long_leases(&self, server: &Server, said: &mut Assessment) {
        if !self.has_short_wait() {
            return;
        }
        let unprotected = |event: &str| {
            format!(
                "a lock with a lease above {} can get a second holder {event}",
                shown(self.recovery_wait)
            )
        };
        if !self.has_reclaims {
            return said.warnings.push(unprotected("after a loss of data"));
        }
        said.warnings.push(short_pause_note(self.recovery_wait));
        if server.unfenced_url.is_some() && !server.has_pause {
            said.warnings.push(unprotected(
                "in each event under `ends`, also if it is renewed: raise the recovery wait to the maximum \
                 lease, or give the URL a pause, as in ?init=30s&pause=5s",
            ));
        }
    }

    fn old_primary(&self, server: &Server, said: &mut Assessment) {
        if server.has_sentinels {
            return;
        }
        if server.unfenced_url.is_none() {
            let fence = "no client may write to an old primary once its successor takes writes, as the URL states";
            said.needs.push(fence.to_owned());
        } else if server.has_pause {
            let risk = "if an old primary still takes writes after a failover, as behind DNS, a lock can get a \
                        second holder, however long the pause is: use a Sentinel URL, or init=300s without pause";
            said.warnings.push(risk.to_owned());
        } else if server.replicates {
            said.needs.push(old_primary_note(self.recovery_wait));
            let longer = "if a DNS cache may keep the old primary for longer, run `everlock cluster set --max-lease \
                          5m --recovery-wait 5m`, and write init=300s into URLs that have init: others don't start after that";
            said.change.extend((self.recovery_wait / 2 < STALE_ADDRESS).then(|| longer.to_owned()));
        }
    }
}
