//! Lengthens the wait of a server whose predecessor may still grant locks.
//!
//! A stale address leads clients to the old server for up to the stale time, and the leases that it grants then last for
//! up to the recovery wait. With a stale time of 150 s and a recovery wait of 30 s:
//!
//! ```text
//! 0 s                                  150 s  152 s             182 s
//! ├─ look-ups may find the old server ─┼──────┼─ its leases end ─┼─▶ the successor votes
//! ```
//!
//! That end is stored as `protected_until`, which delays each wait of any node. A new field would
//! avoid that, but 0.10.0 would drop it, whereas it obeys, keeps and restores this one. In format 5,
//! [evidence](super::evidence) may lower it again.
//!
//! Invariant: the end of those leases is stored in the settings. Clients of each release compute all waits from these,
//! and restore them after a flush. So a further loss of data does not shorten the wait.

use std::time::Duration;

use super::NotVoting;
use super::pause_record::Suspects;
use super::stored::{Phase, ServerRun, StoredMarker};
use crate::protocol::members::generation::time_of;
use crate::protocol::members::settings::SHORT_DISCOVERY;
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// A client's reason to believe that an old server may still grant locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OldServer {
    /// When the client first saw the present server without a vote, by that server's clock.
    pub(crate) since: WallTime,
    /// For how long look-ups may find the old server, also by a previous answer of DNS.
    pub(crate) stale_time: Duration,
    /// Whether the client has seen the change itself. Otherwise it only can't rule one out, and it leaves a wait alone
    /// that another client has begun.
    pub(crate) is_seen: bool,
    /// For how long no reclaim may count. `None` if none may count at all.
    pub(crate) reclaims_after: Option<Duration>,
    /// What evidence must cover. `None` with Sentinels, where none counts.
    pub(crate) suspects: Option<Suspects>,
}

impl OldServer {
    /// Lengthens the wait of a node, unless it votes or its operator has chosen a short wait. `is_first` says whether
    /// this client has just begun that wait.
    pub(super) fn outwait(
        mut self,
        stored: &mut StoredMarker,
        is_first: bool,
        run: &ServerRun,
        now: WallTime,
    ) {
        if !matches!(stored.not_voting(run, now), Some(NotVoting::Guarded(_))) {
            return;
        }
        let StoredMarker { marker, recovery: Some(recovery) } = stored else { return };
        if recovery.settings.is_opt_out() {
            return;
        }
        if let (Some(suspects), Some(record)) = (&self.suspects, &mut recovery.pause) {
            // A client that has seen the address move knows more than one that has just started.
            self.is_seen |= suspects.has_moved && !suspects.servers.is_empty();
            if record.answers(suspects) || !is_first && !self.is_seen {
                return;
            }
            record.note(suspects);
            self.reclaims_after = self.reclaims_after.filter(|_| !self.is_seen);
        }
        if !is_first && !self.is_seen {
            return;
        }
        // The address had already moved when the generation began. So a client that notices the move late does not
        // lengthen the wait further.
        let since = recovery.numbered().map_or(self.since, |it| time_of(it.own).min(self.since));
        let settings = &mut recovery.settings;
        match self.reclaims_after {
            None => recovery.reclaims_from = None,
            Some(Duration::ZERO) => {}
            Some(delay) => {
                let from = since.plus(delay + SHORT_DISCOVERY);
                settings.old_discovery_end = settings.old_discovery_end.map(|it| it.max(from));
                recovery.reclaims_from = recovery.reclaims_from.map(|it| it.max(from));
            }
        }
        let leases_end = since.plus(self.stale_time + settings.recovery_wait);
        // An operator may have ended a wait that was long enough.
        if leases_end <= settings.protected_until {
            return;
        }
        settings.protected_until = leases_end;
        let last_token = now.plus(settings.old_tokens_end(now));
        if let Phase::VotesFrom { time, .. } = &mut recovery.phase {
            let end = leases_end.plus(settings.discovery_left(now));
            if end <= *time {
                return;
            }
            *time = end;
        }
        marker.floor_base = marker.floor_base.max(FencingToken::new(last_token.as_micros()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::generation::generation_at;
    use crate::protocol::members::init::Init;
    use crate::protocol::members::marker::change::Change;
    use crate::protocol::members::marker::{ClusterInfo, DataLoss};
    use crate::protocol::members::settings::ClusterSettings;

    const LEASE: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> WallTime {
        WallTime::from_micros(1_800_000_000_000_000).plus(Duration::from_secs(seconds))
    }

    fn old(since: u64, is_seen: bool) -> OldServer {
        let reclaims_after = (!is_seen).then_some(Duration::ZERO);
        OldServer {
            since: at(since),
            stale_time: Duration::from_secs(150),
            is_seen,
            reclaims_after,
            suspects: None,
        }
    }

    /// A single node whose server has this run id.
    struct Node(Option<StoredMarker>, &'static str);

    impl Node {
        fn apply(&mut self, change: Change, old: Option<OldServer>, now: u64) {
            change.outwaiting(old).apply(&mut self.0, &ServerRun::new(self.1), at(now));
        }

        /// Records a loss of data, and begins the wait.
        fn lose(&mut self, settings: ClusterSettings, old: Option<OldServer>, now: u64) {
            let cluster = ClusterInfo { id: "id".to_owned(), nodes: 1, max_lease: LEASE };
            let loss = DataLoss { cluster, started: None, durable: false, nodes_time: None };
            let (generation, floor_base) = (generation_at(at(now)), FencingToken::ZERO);
            self.apply(Change::Guard(loss, settings), old, now);
            self.apply(Change::Number { position: 0, generation }, None, now);
            self.apply(Change::Wait { generation, wait: Duration::ZERO, floor_base }, None, now);
        }

        fn lost(old: Option<OldServer>) -> Self {
            let mut node = Self(None, "first");
            node.lose(ClusterSettings::new(LEASE, LEASE, vec![0]).in_format_4(), old, 0);
            node
        }

        fn settings(&self) -> ClusterSettings {
            self.0.as_ref().unwrap().settings().unwrap().clone()
        }

        /// The seconds at which it votes, and from which reclaims count.
        fn times(&self) -> (u64, Option<u64>) {
            let recovery = self.0.as_ref().unwrap().recovery.as_ref().unwrap();
            let from = recovery.reclaims_from.map(|it| it.saturating_since(at(0)).as_secs());
            (recovery.wait_left(at(0)).as_secs(), from)
        }
    }

    #[test]
    fn the_wait_and_the_floor_base_outlast_the_old_server() {
        assert_eq!(Node::lost(None).times(), (32, Some(2)));
        let node = Node::lost(Some(old(0, false)));
        assert_eq!(node.times(), (182, Some(2)));
        assert_eq!(node.0.unwrap().marker.floor_base.as_u64(), at(154).as_micros());
    }

    #[test]
    fn only_a_client_that_has_seen_the_change_lengthens_a_wait_that_has_begun() {
        let mut node = Node::lost(None);
        node.apply(Change::READ, Some(old(10, false)), 10);
        assert_eq!(node.times(), (32, Some(2)));
        for late in [10, 100] {
            node.apply(Change::READ, Some(old(late, true)), late);
            assert_eq!(node.times(), (182, None));
        }
    }

    #[test]
    fn a_further_loss_of_data_does_not_shorten_the_wait() {
        for is_emptied in [false, true] {
            let first = Node::lost(Some(old(0, true)));
            let settings = first.settings();
            let mut second = Node(first.0.filter(|_| !is_emptied), "second");
            second.lose(settings, None, 20);
            assert_eq!(second.times().0, 182);
        }
    }

    #[test]
    fn an_operator_can_end_the_longer_wait() {
        let mut node = Node::lost(Some(old(0, true)));
        node.apply(Change::Resume { generation: generation_at(at(0)) }, None, 10);
        node.apply(Change::READ, Some(old(0, true)), 11);
        assert_eq!(node.times().0, 12);
    }

    #[test]
    fn reclaims_wait_for_a_sentinel_that_was_cut_off() {
        let reclaims_after = Some(Duration::from_secs(5));
        assert_eq!(
            Node::lost(Some(OldServer { reclaims_after, ..old(0, true) })).times().1,
            Some(7)
        );
    }

    #[test]
    fn a_short_pause_stays_short() {
        let mut node = Node(None, "first");
        let init = Init::with_pause(LEASE, Duration::from_secs(5)).unwrap();
        node.lose(init.settings(0, at(0)), Some(old(0, true)), 0);
        assert_eq!(node.times(), (5, Some(2)));
    }
}
