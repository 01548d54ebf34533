//! Shortens the long wait of a single node once a client has evidence that the old server has stopped.
//!
//! Invariant: evidence never shortens what remains of an earlier wait.

use std::time::Duration;

use super::pause_record::{Gap, Outcome, Proof, ServerId};
use super::stored::{Phase, StoredMarker};
use crate::protocol::members::settings::{ClusterSettings, SHORT_DISCOVERY};
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// A client's evidence that some servers have stopped granting locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Evidence {
    pub(crate) proof: Proof,
    pub(crate) stopped: Vec<ServerId>,
    /// The hashes of the addresses of the replicas that follow the present server.
    pub(crate) followers: Vec<u32>,
    /// The old server's tokens were not above this one. After a handover, it is the old server's floor base instead.
    pub(crate) floor_base: FencingToken,
    /// After a handover: the wait that makes up for the difference of the clocks.
    pub(crate) settling: Duration,
    /// An operator has ended the wait for leases that could last until then.
    pub(crate) resumed_until: WallTime,
}

/// Records what a client has found out about the old server, and shortens a wait that has begun by its evidence.
pub(super) fn conclude(stored: &mut StoredMarker, finding: Result<Evidence, Gap>, now: WallTime) {
    let lead = stored.token_lead();
    let StoredMarker { marker, recovery: Some(recovery) } = stored else { return };
    let Phase::VotesFrom { time: long_end, .. } = recovery.phase else { return };
    let Some(record) = recovery.pause.as_mut().filter(|_| now < long_end) else { return };
    let Outcome::Missing(present) = record.outcome else { return };
    let prove = |it: Evidence| record.prove(it.proof, &it.stopped, &it.followers).map(|()| it);
    let evidence = match finding.and_then(prove) {
        Ok(evidence) => evidence,
        Err(gap) => return record.outcome = Outcome::Missing(gap.max(present)),
    };
    let earlier = Some(record.earlier).filter(|it| *it > evidence.resumed_until);
    let (old, protected_until) = (&recovery.settings, earlier.unwrap_or_default());
    // Clients keep the highest `protected_until` of a version, and would restore it after a flush.
    let new = ClusterSettings { version: old.version + 1, protected_until, ..old.clone() };
    recovery.settings = new.after(old, now);
    let wait = if evidence.proof == Proof::Handover {
        (marker.floor_base, recovery.reclaims_from) = (evidence.floor_base, None);
        evidence.settling
    } else {
        let ahead = recovery.settings.old_tokens_end(now).max(SHORT_DISCOVERY + lead);
        marker.floor_base = evidence.floor_base.max(FencingToken::new(now.plus(ahead).as_micros()));
        // The earlier wait may be for a server that this evidence does not cover.
        recovery.reclaims_from = (protected_until <= now).then(|| now.plus(SHORT_DISCOVERY));
        recovery.settings.wait(now)
    };
    recovery.phase = Phase::VotesFrom { time: now.plus(wait).min(long_end), claim: None };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::generation::generation_at;
    use crate::protocol::members::marker::change::Change;
    use crate::protocol::members::marker::old_server::OldServer;
    use crate::protocol::members::marker::pause_record::Suspects;
    use crate::protocol::members::marker::stored::{Recovery, ServerRun};
    use crate::protocol::members::marker::{ClusterInfo, DataLoss};

    const LEASE: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> WallTime {
        WallTime::from_micros(1_800_000_000_000_000).plus(Duration::from_secs(seconds))
    }

    fn ids(runs: &str) -> Vec<ServerId> {
        runs.split_whitespace().map(|it| ServerId::new(it, None)).collect()
    }

    fn met(runs: &str) -> Suspects {
        Suspects { servers: ids(runs), replicas: vec![2], has_moved: true }
    }

    fn evidence(proof: Proof, runs: &str) -> Evidence {
        Evidence {
            proof,
            stopped: ids(runs),
            followers: vec![1],
            floor_base: FencingToken::ZERO,
            settling: Duration::ZERO,
            resumed_until: WallTime::default(),
        }
    }

    /// A single node whose server has this run id.
    struct Node(Option<StoredMarker>, &'static str);

    impl Node {
        /// The server `b` has succeeded `a` at 0 s.
        fn failed_over() -> Self {
            let mut node = Self(None, "b");
            node.lose("b", met("a"), 0);
            node
        }

        fn recovery(&self) -> &Recovery {
            self.0.as_ref().unwrap().recovery.as_ref().unwrap()
        }

        fn apply(&mut self, change: Change, now: u64) {
            change.apply(&mut self.0, &ServerRun::new(self.1), at(now));
        }

        fn doubt(&mut self, change: Change, suspects: Suspects, now: u64) {
            let old = OldServer {
                since: at(now),
                stale_time: Duration::from_secs(150),
                is_seen: true,
                reclaims_after: Some(Duration::ZERO),
                suspects: Some(suspects),
            };
            self.apply(change.outwaiting(Some(old)), now);
        }

        /// Lets another server begin the long wait.
        fn lose(&mut self, run: &'static str, suspects: Suspects, now: u64) {
            let cluster = ClusterInfo { id: "id".to_owned(), nodes: 1, max_lease: LEASE };
            let loss = DataLoss { cluster, started: None, durable: false, nodes_time: None };
            let settings = ClusterSettings::new(LEASE, LEASE, vec![0]).in_format_4();
            let settings = ClusterSettings { records_pauses: true, ..settings };
            let (generation, floor_base) = (generation_at(at(now)), FencingToken::ZERO);
            self.1 = run;
            self.doubt(Change::Guard(loss, settings), suspects.clone(), now);
            self.apply(Change::Number { position: 0, generation }, now);
            self.apply(Change::Wait { generation, wait: Duration::ZERO, floor_base }, now);
            self.doubt(Change::READ, suspects, now);
        }

        fn conclude(&mut self, evidence: Evidence, now: u64) {
            let generation = self.recovery().generations.own;
            self.apply(Change::Conclude { generation, finding: Ok(evidence) }, now);
        }

        /// The outcome, and the seconds at which the node votes and from which reclaims count.
        fn state(&self) -> (&'static str, u64, Option<u64>) {
            let recovery = self.recovery();
            let from = recovery.reclaims_from.map(|it| it.saturating_since(at(0)).as_secs());
            let outcome = recovery.pause.as_ref().unwrap().outcome.texts().0;
            (outcome, recovery.wait_left(at(0)).as_secs(), from)
        }
    }

    #[test]
    fn evidence_shortens_the_wait_from_its_own_time_on() {
        assert_eq!(Node::failed_over().state(), ("no-client", 182, None));
        for (proof, state, floor) in [
            (Proof::Demotion, ("demotion", 37, Some(7)), at(9)),
            (Proof::Handover, ("handover", 5, None), WallTime::default()),
        ] {
            let mut node = Node::failed_over();
            node.conclude(evidence(proof, "a"), 5);
            node.doubt(Change::READ, met("a"), 5);
            assert_eq!(node.state(), state);
            assert_eq!(node.0.unwrap().marker.floor_base.as_u64(), floor.as_micros());
        }
    }

    #[test]
    fn evidence_must_cover_the_doubts_of_all_clients() {
        let mut node = Node::failed_over();
        node.doubt(Change::READ, met("a x"), 1);
        node.conclude(evidence(Proof::Handover, "a"), 5);
        assert_eq!(node.state(), ("third-server", 182, None));

        let mut node = Node::failed_over();
        node.conclude(Evidence { followers: vec![2], ..evidence(Proof::Restart, "a") }, 5);
        assert_eq!(node.state(), ("third-server", 182, None));
    }

    #[test]
    fn a_later_client_that_knows_more_restores_the_long_wait_for_good() {
        for suspects in [met("a x"), Suspects { replicas: vec![2, 3], ..met("a") }] {
            let mut node = Node::failed_over();
            node.conclude(evidence(Proof::Demotion, "a"), 5);
            node.doubt(Change::READ, suspects, 6);
            node.conclude(evidence(Proof::Demotion, "a x"), 7);
            assert_eq!(node.state(), ("disputed", 182, None));
        }
    }

    #[test]
    fn evidence_has_no_effect_after_a_further_loss() {
        let mut node = Node::failed_over();
        let generation = node.recovery().generations.own;
        node.lose("c", met("a"), 10);
        let finding = Ok(evidence(Proof::Handover, "a"));
        node.apply(Change::Conclude { generation, finding }, 11);
        assert_eq!(node.state(), ("no-client", 192, None));
    }

    #[test]
    fn a_later_pause_of_the_same_server_has_a_record_of_its_own() {
        let mut node = Node::failed_over();
        node.conclude(evidence(Proof::Handover, "a"), 1);
        node.apply(Change::Renew { generation: node.recovery().generations.own }, 10);
        assert_eq!(node.state().0, "no-doubt");
    }

    #[test]
    fn what_remains_of_an_earlier_wait_stays_unless_an_operator_has_ended_it() {
        for (resumed_until, votes, reclaims) in [(0, 182, None), (180, 52, Some(22))] {
            let mut node = Node::failed_over();
            node.lose("c", met("b"), 20);
            let resumed_until = at(resumed_until);
            node.conclude(Evidence { resumed_until, ..evidence(Proof::Demotion, "b") }, 20);
            assert_eq!(node.state(), ("demotion", votes, reclaims));
        }
    }

    #[test]
    fn settings_from_another_server_do_not_shorten_the_protection() {
        let (mut node, mut other) = (Node::failed_over(), Node::failed_over());
        other.conclude(evidence(Proof::Handover, "a"), 1);
        let settings = other.recovery().settings.clone();
        node.apply(Change::Announce { known: vec![0], settings, were_lost: true }, 2);
        assert_eq!(node.recovery().settings.protected_until, at(180));
    }

    #[test]
    fn a_client_that_has_missed_a_quick_handover_adds_no_doubt() {
        let mut node = Node::failed_over();
        node.conclude(evidence(Proof::Handover, "a"), 1);
        node.lose("c", met("a"), 3);
        node.conclude(evidence(Proof::Handover, "b"), 4);
        assert_eq!(node.state(), ("handover", 4, None));
    }
}
