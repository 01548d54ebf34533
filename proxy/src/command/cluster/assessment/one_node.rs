//! What a single node survives.

use std::time::Duration;

use everlock::internal::mistakes::url_with;

use super::{AssessedServer, Assessment, Deployment, SHORT_DISCOVERY};
use crate::settings::shown;

const UPGRADE_NOTE: &str = "so that a planned failover costs seconds and no lock, run `everlock cluster upgrade` \
    once no client of 0.10.0 is left";

/// What a failover of a single node with reclaims does to its holders, if its URL has no fence.
fn failover_note(url: &str, counts_on_evidence: bool) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    let when = if counts_on_evidence { " after a crash" } else { "" };
    format!(
        "holders lose their locks in a failover{when}: use a Sentinel URL, or add {separator}failover=fenced if no \
         client can write to an old primary (DNS does not ensure that): '{}'",
        url_with(url, "failover=fenced")
    )
}

/// For how long clients may reach an old server.
pub(super) fn old_server_note(stale_time: Duration) -> String {
    format!(
        "DNS and load balancers must stop leading clients to an old server within {}; if they need longer, \
         give the URL that time, as in stale=10m",
        shown(stale_time)
    )
}

/// What a single node with reclaims gives up if its recovery wait is shorter than its maximum lease.
fn short_pause_note(recovery_wait: Duration) -> String {
    format!(
        "each holder with a lease above {} must renew its lock within the pause of {}: if the holder is cut \
         off or never renews, the lock can get a second holder",
        shown(recovery_wait),
        shown(recovery_wait + SHORT_DISCOVERY)
    )
}

impl Deployment {
    pub(super) fn one_node(&self, server: &AssessedServer, said: &mut Assessment) -> usize {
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
                "for locks without a pause, keep this server and add two tiny ones, or use a Redis Cluster of three primaries"
            };
            said.change.push(more.to_owned());
        }
        0
    }

    fn pauses(&self, server: &AssessedServer, said: &mut Assessment) {
        let after = if server.has_sentinels {
            "each failover or restart, since the primary may lack locks"
        } else if server.keeps_data {
            "it has lost its data"
        } else {
            "a restart, a failover, an eviction or a loss of data"
        };
        said.pauses.push(format!("for {} after {after}", shown(self.pause())));
        if server.outwaited().is_some() && !self.has_short_wait() {
            let condition = if server.replicates && self.counts_on_evidence(server) {
                "it has failed over or restarted, and the old primary or a replica does not follow it afterwards"
            } else if server.replicates || server.has_sentinels {
                "it has failed over or restarted, since an old primary may still grant locks"
            } else {
                "its name may have moved: the name has another address, or only new clients notice the loss"
            };
            said.pauses.push(self.longer_pause(server, condition));
        }
    }

    /// Whether clients ask the servers for evidence that an old primary has stopped.
    fn counts_on_evidence(&self, server: &AssessedServer) -> bool {
        self.takes_evidence && server.unfenced_url.is_some() && !self.has_short_wait()
    }

    fn holders(&self, server: &AssessedServer, said: &mut Assessment) {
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
        let ends = if self.counts_on_evidence(server) {
            if server.replicates {
                survives("a flush, or a short restart after which all replicas follow it again");
                survives("a failover in which the old primary runs on as a replica");
                said.survives.push("the command FAILOVER, without a pause".to_owned());
                "holders, in a failover after a crash, and in a restart after which a replica stays away"
            } else {
                survives("a short restart or a flush");
                "holders, in a restart if the server has served a replica or `redis-cli --rdb` before"
            }
        } else if server.replicates {
            // After a restart from a snapshot with a replication id, the server looks like a promoted replica.
            survives("a flush, or a short restart that loads no snapshot");
            "holders, in a failover, and in a restart from a snapshot; `appendonly yes` avoids the latter"
        } else {
            survives("a short restart or a flush");
            "holders, in a restart from a snapshot if the server has served a replica or `redis-cli --rdb` \
             before; `appendonly yes` avoids that"
        };
        said.ends.push(ends.to_owned());
        if server.replicates && !self.takes_evidence && !self.has_short_wait() {
            said.change.push(UPGRADE_NOTE.to_owned());
        }
        said.change.push(failover_note(url, self.counts_on_evidence(server)));
    }

    fn long_leases(&self, server: &AssessedServer, said: &mut Assessment) {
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

    fn old_primary(&self, server: &AssessedServer, said: &mut Assessment) {
        if server.has_sentinels {
            let list = "the URL lists too few Sentinels to ask a majority, so the pause must outlast an old primary: \
                        list each Sentinel by its own address";
            let is_short_list = server.outwaited().is_some() && !self.has_short_wait();
            return said.change.extend(is_short_list.then(|| list.to_owned()));
        }
        if server.unfenced_url.is_none() {
            let fence = "no client may write to an old primary once its successor takes writes, as the URL states";
            said.needs.push(fence.to_owned());
        } else if server.has_pause {
            let risk = "if an old primary still takes writes after a failover, as behind DNS, a lock can get a \
                        second holder, however long the pause is: use a Sentinel URL, or remove pause";
            said.warnings.push(risk.to_owned());
        } else if !self.has_short_wait() {
            said.needs.extend(server.outwaited().map(old_server_note));
        }
    }
}
