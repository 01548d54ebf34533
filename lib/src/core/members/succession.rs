//! What a client remembers of the servers that a single node's address has led to.
//!
//! No other node can tell it that a server was replaced. The marker can't either: a flush deletes it, and an old
//! server keeps its own.
//!
//! Invariant: after a promotion, the old primary counts as running until this client knows that the node has voted again.

use std::sync::Arc;
use std::time::Duration;

use super::init::shown;
use super::marker::stored::{ServerRun, StoredMarker};
use crate::core::time::WallTime;

/// Why a holder can't reclaim its lock, and the remedy.
pub(crate) const UNFENCED: &str = "holders can't keep their locks through this failover, since the old \
    primary may still grant them: use a Sentinel URL, or add ?failover=fenced to the URL (with & after another parameter, and before any #) if no client \
    can write to an old primary";

/// The warning for a URL with `pause`, if a stale address may lead to an old primary.
pub(crate) const PAUSE_BESIDE_OLD_PRIMARY: &str = "this server has a replica or was one, and the URL has \
    pause: if the old primary still takes writes after a failover, as behind DNS, a lock can get a second \
    holder, however long the pause is; to be safe, use a Sentinel URL, or init=300s without pause \
    (docs/concepts/pause.md#an-old-primary)";

/// The warning for a lease above half of the recovery wait, if a stale address may lead to an old primary.
///
/// With a wait of 30 s, that primary may grant a lease of 25 s when its successor has already waited for 10 s. The lease
/// then outlasts the wait.
pub(crate) fn long_lease_notice(lease: Duration, wait: Duration, nodes: usize) -> String {
    let setting = if nodes == 1 {
        "init"
    } else {
        "--max-lease and --recovery-wait of `everlock cluster set`"
    };
    format!(
        "a lease of {} is more than half of the recovery wait of {}, so the lock can get a second holder if the \
         address leads to the old primary for more than {} after a failover: use leases of up to {}, or raise \
         {setting} to {} by docs/guides/maintenance.md#changing-the-limits; the minimum hold of a permit, a reader or an \
         exclusive writer counts as its lease",
        shown(lease),
        shown(wait),
        shown(wait.saturating_sub(lease)),
        shown(wait / 2),
        shown(lease * 2)
    )
}

/// The server that the client has used last.
#[derive(Clone, Debug)]
struct Server {
    run_id: Arc<str>,
    cluster: String,
    promotion: Option<Arc<str>>,
    /// A server with a lower generation is an earlier one.
    generation: u64,
    /// Whether it needs a new generation, so that a server with the same one is earlier, too.
    is_lost: bool,
}

/// The memory of one client.
#[derive(Clone, Debug, Default)]
pub(crate) struct Succession {
    last: Option<Server>,
    /// The cluster before that of the last server. An empty successor may have been initialised anew.
    former_cluster: Option<String>,
    is_failing_over: bool,
}

impl Succession {
    /// Notes the marker of the present server. Other clusters than those of one node have generations for this.
    pub(crate) fn note(&mut self, stored: &StoredMarker, run: &ServerRun, now: WallTime) {
        let cluster = &stored.marker.cluster;
        let Some(recovery) = stored.recovery.as_ref().filter(|_| cluster.nodes == 1) else {
            return;
        };
        let promotion = run.promotion.clone().or_else(|| recovery.promotion.clone());
        let last = self.last.take();
        let is_known = match &last {
            Some(last) => last.run_id == run.id && last.promotion == promotion,
            None => stored.has_voted_until_eviction(run),
        };
        self.is_failing_over |= promotion.is_some() && !is_known;
        self.is_failing_over &= stored.not_voting(run, now).is_some();
        let (mut generation, is_lost) = (recovery.generations.own, recovery.numbered().is_none());
        match last {
            Some(last) if last.cluster != cluster.id => self.former_cluster = Some(last.cluster),
            Some(last) if is_lost => generation = generation.max(last.generation),
            _ => {}
        }
        let (run_id, cluster) = (Arc::clone(&run.id), cluster.id.clone());
        self.last = Some(Server { run_id, cluster, promotion, generation, is_lost });
    }

    /// Whether the node waits since a promotion. In doubt, a client must assume that.
    pub(crate) const fn is_failing_over(&self) -> bool {
        self.is_failing_over
    }

    /// Whether the address leads to a server again that the last one had replaced.
    pub(crate) fn has_returned(&self, stored: &StoredMarker, run: &ServerRun) -> bool {
        let other = self.last.as_ref().filter(|last| last.run_id != run.id);
        let Some((last, generations)) = other.zip(stored.generations()) else { return false };
        let cluster = &stored.marker.cluster.id;
        if *cluster != last.cluster {
            return self.former_cluster.as_ref() == Some(cluster);
        }
        (generations.own, false) < (last.generation, last.is_lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime::from_micros(1_000);

    /// From a run id, a promotion, a generation, and `votes`, `waits` or `lost`.
    fn server(text: &str) -> (StoredMarker, ServerRun) {
        let [id, promotion, own, state] = text.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        let from = if state == "waits" { 2_000 } else { 0 };
        let phase = if state == "lost" { "lost:0" } else { "-" };
        let marker = format!(
            "4 5 2000 4 {from} - {id} 0 id 1 - - lost 9000 {phase} 0 {own} {own} 1 {promotion} 1 9000 9000 0 1 0 0 0"
        );
        let promotion = (promotion != "-").then(|| promotion.into());
        (StoredMarker::parse(&marker).unwrap(), ServerRun { promotion, ..ServerRun::new(id) })
    }

    fn after(story: &str) -> Succession {
        let mut succession = Succession::default();
        for (stored, run) in story.split(", ").map(server) {
            succession.note(&stored, &run, NOW);
        }
        succession
    }

    #[test]
    fn a_failover_lasts_from_a_promotion_until_the_node_votes() {
        for (story, is_failing_over) in [
            ("a - 0 votes, b - 1 waits", false),
            ("a - 0 votes, b p 1 waits", true),
            ("b p 1 waits", true),
            ("b p 1 waits, b p 0 lost, b p 2 waits", true),
            ("b p 1 waits, c - 2 waits", true),
            ("b p 1 waits, b p 1 votes, b p 2 waits", false),
            ("b p 1 votes, b q 2 waits", true),
        ] {
            assert_eq!(after(story).is_failing_over(), is_failing_over, "{story}");
        }
    }

    #[test]
    fn a_new_client_takes_the_record_of_an_eviction_only_from_the_same_server() {
        let (mut stored, _) = server("b p 2 waits");
        stored.recovery.as_mut().unwrap().reclaims_from = Some(WallTime::from_micros(1));
        for (run, is_failing_over) in [("b p", false), ("b q", true), ("c p", true)] {
            let mut succession = Succession::default();
            succession.note(&stored, &server(&format!("{run} 2 waits")).1, NOW);
            assert_eq!(succession.is_failing_over(), is_failing_over, "{run}");
        }
    }

    #[test]
    fn only_an_earlier_server_has_returned() {
        for (story, next, has_returned) in [
            ("a - 5 votes, b p 6 votes", "a - 5 votes", true),
            ("a - 5 votes, b - 0 lost", "a - 5 votes", true),
            ("b p 6 votes", "a - 5 votes", true),
            ("b p 6 votes", "a - 7 waits", false),
            ("a - 5 votes", "restarted - 5 votes", false),
            ("a - 5 lost", "a - 4 waits", false),
        ] {
            let (stored, run) = server(next);
            assert_eq!(after(story).has_returned(&stored, &run), has_returned, "{story}, {next}");
        }
    }
}
