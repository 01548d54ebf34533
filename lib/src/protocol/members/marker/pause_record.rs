//! The part of a marker of format 5 that records the doubts about a pause, and the evidence that has answered them.
//!
//! The long wait begins at once. A client that has used the old server may then find [evidence](Evidence) that this
//! server has stopped, and shorten the wait. But it knows only its own past. Another client may have met a third server,
//! so each client records the servers that it has met, and the evidence must cover all of them.
//!
//! Invariants: evidence never shortens what remains of an earlier wait. A doubt that it does not answer restores the long
//! wait for good.

use std::fmt;
use std::time::Duration;

use super::stored::{Marked, Phase, StoredMarker};
use crate::protocol::members::generation::time_of;
use crate::protocol::members::settings::{ClusterSettings, SHORT_DISCOVERY, text_hash};
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// A record has at most so many servers in each of its lists.
pub(crate) const MOST_SERVERS: usize = 16;
/// The next pause remembers the stopped servers of this one if it begins within this time. An idle client may miss one of
/// several quick failovers.
const STOPPED_FOR: Duration = Duration::from_mins(10);

/// One run of a server, from one promotion to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerId(u32);

impl ServerId {
    fn new(run_id: &str, promotion: Option<&str>) -> Self {
        Self(text_hash(&[run_id, promotion.unwrap_or_default()].join(" ")))
    }

    /// The server that has given this answer. It forgets its promotion an hour after its last replica has left.
    pub(crate) fn of(marked: &Marked) -> Self {
        let own = marked.stored.as_ref().filter(|it| *it.marker.run_id == *marked.run.id);
        let recorded = || own?.recovery.as_ref()?.promotion.as_deref();
        Self::new(&marked.run.id, marked.run.promotion.as_deref().or_else(recorded))
    }
}

/// How the servers have shown that the old primary has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// It is a replica of its successor.
    Demotion,
    /// It has restarted in place, and all of its replicas follow the new run.
    Restart,
    /// It is a replica of its successor, which has all of its writes.
    Handover,
}

/// Why there is no evidence. A later reason says more, and replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gap {
    NoClient,
    NoAnswer,
    NotDemoted,
    UnknownReplicas,
    MissingReplica,
    OtherData,
    ThirdServer,
}

impl Gap {
    /// Whether the servers may still close it.
    pub(crate) const fn may_close(self) -> bool {
        matches!(self, Self::NoAnswer | Self::NotDemoted | Self::MissingReplica)
    }
}

/// What has become of the doubts about a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    NoDoubt,
    Missing(Gap),
    Proven(Proof),
    /// A client knows more than the evidence covers.
    Disputed,
    /// An operator has ended the wait.
    Resumed,
}

/// Each outcome with its word in the marker, and its explanation for operators.
const OUTCOMES: [(Outcome, &str, &str); 13] = [
    (Outcome::NoDoubt, "no-doubt", "no other server could still grant locks"),
    (
        Outcome::Missing(Gap::NoClient),
        "no-client",
        "no running client had used an earlier server, so none could ask it whether it has stopped",
    ),
    (
        Outcome::Missing(Gap::NoAnswer),
        "no-answer",
        "the old primary did not answer, so it may still grant locks to other clients",
    ),
    (
        Outcome::Missing(Gap::NotDemoted),
        "not-demoted",
        "the old primary had not become a replica of this server",
    ),
    (
        Outcome::Missing(Gap::UnknownReplicas),
        "unknown-replicas",
        "the server may have had a replica that no running client knew, which may have taken over",
    ),
    (
        Outcome::Missing(Gap::MissingReplica),
        "missing-replica",
        "an earlier replica did not follow this server, so it may have taken over",
    ),
    (
        Outcome::Missing(Gap::OtherData),
        "other-data",
        "this server did not have the marker with which the old primary had voted",
    ),
    (
        Outcome::Missing(Gap::ThirdServer),
        "third-server",
        "a client had seen a third server in between, which may still grant locks",
    ),
    (
        Outcome::Proven(Proof::Demotion),
        "demotion",
        "the old primary had become a replica of this server",
    ),
    (
        Outcome::Proven(Proof::Restart),
        "restart",
        "the server had restarted in place, and all of its replicas followed it again",
    ),
    (
        Outcome::Proven(Proof::Handover),
        "handover",
        "the old primary had become a replica of this server, and no write was lost",
    ),
    (
        Outcome::Disputed,
        "disputed",
        "a client knew of another server or replica, which may still grant locks",
    ),
    (Outcome::Resumed, "resumed", "an operator ended the pause"),
];

impl Outcome {
    /// Its word in the marker and in reports, and its explanation.
    pub(crate) fn texts(self) -> (&'static str, &'static str) {
        let row = OUTCOMES.iter().find(|(outcome, ..)| *outcome == self);
        row.map_or_default(|(_, word, explanation)| (*word, *explanation))
    }
}

/// What a client's doubt is about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Suspects {
    /// The client's predecessor, and the other servers that it has met since.
    pub(crate) servers: Vec<ServerId>,
    /// The hashes of the addresses of their replicas.
    pub(crate) replicas: Vec<u32>,
    /// Whether the client has seen more than restarts in place.
    pub(crate) has_moved: bool,
}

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PauseRecord {
    pub(crate) outcome: Outcome,
    /// The `protected_until` of the settings from before this pause, or from when an operator ended it.
    pub(crate) earlier: WallTime,
    /// The server and the generation whose voting marker this server had, unless it has lost data since.
    pub(crate) inherited: Option<(ServerId, u64)>,
    /// Whether any client has seen more than restarts in place.
    has_moved: bool,
    /// The servers that evidence must cover.
    doubted: Vec<ServerId>,
    /// Those that evidence has covered, in this pause or in those just before it.
    stopped: Vec<ServerId>,
    /// See [`Evidence::followers`].
    followers: Vec<u32>,
}

impl PauseRecord {
    /// For a server that has this marker of another one, or none, and gets these settings.
    pub(super) fn begin(
        before: Option<&StoredMarker>,
        settings: &ClusterSettings,
        now: WallTime,
    ) -> Self {
        let voting = before.and_then(|it| Some((&it.marker, it.recovery.as_ref()?)));
        let voting = voting.filter(|(_, recovery)| recovery.wait_left(now).is_zero());
        let last = voting.filter(|(_, it)| now < time_of(it.generations.own).plus(STOPPED_FOR));
        let last = last.and_then(|(_, it)| it.pause.as_ref()).filter(|it| it.proof().is_some());
        Self {
            outcome: Outcome::NoDoubt,
            earlier: settings.protected_until,
            inherited: voting.map(|(marker, it)| {
                (ServerId::new(&marker.run_id, it.promotion.as_deref()), it.generations.own)
            }),
            has_moved: false,
            doubted: Vec::new(),
            stopped: last.map_or_default(|it| it.stopped.clone()),
            followers: Vec::new(),
        }
    }

    pub(crate) const fn proof(&self) -> Option<Proof> {
        if let Outcome::Proven(proof) = self.outcome { Some(proof) } else { None }
    }

    /// Whether evidence has shown that this server grants no locks any more.
    pub(crate) fn has_stopped(&self, server: ServerId) -> bool {
        self.proof().is_some() && self.stopped.contains(&server)
    }

    /// Whether the evidence covers all that a client knows.
    pub(crate) fn answers(&self, suspects: &Suspects) -> bool {
        let missing = |others| missing_replicas(&suspects.replicas, &self.followers, others).len();
        let covers_replicas = match self.proof() {
            None => return false,
            Some(Proof::Demotion) => missing(1) <= 1,
            Some(Proof::Restart) => missing(0) == 0 && !suspects.has_moved,
            Some(Proof::Handover) => true,
        };
        covers_replicas && suspects.servers.iter().all(|it| self.stopped.contains(it))
    }

    /// Records a doubt that the record does not answer.
    pub(super) fn note(&mut self, suspects: &Suspects) {
        match self.outcome {
            Outcome::NoDoubt => self.outcome = Outcome::Missing(Gap::NoClient),
            Outcome::Missing(_) => {}
            Outcome::Proven(_) => return self.outcome = Outcome::Disputed,
            Outcome::Disputed | Outcome::Resumed => return,
        }
        self.has_moved |= suspects.has_moved;
        for server in &suspects.servers {
            if !self.stopped.contains(server) && !self.doubted.contains(server) {
                self.doubted.push(*server);
            }
        }
        if self.doubted.len() >= MOST_SERVERS {
            (self.outcome, self.doubted) = (Outcome::Disputed, Vec::new());
        }
    }

    /// Records that an operator has ended the wait for the leases that may last until then.
    pub(super) fn resume(&mut self, protected_until: WallTime) {
        if matches!(self.outcome, Outcome::Missing(_) | Outcome::Disputed) {
            (self.outcome, self.earlier) = (Outcome::Resumed, protected_until);
        }
    }

    /// Why this evidence does not answer all recorded doubts.
    fn gap_of(&self, evidence: &Evidence) -> Option<Gap> {
        let is_contradicted = evidence.proof == Proof::Restart && self.has_moved;
        let is_complete = self.doubted.iter().all(|it| evidence.stopped.contains(it));
        (is_contradicted || !is_complete).then_some(Gap::ThirdServer)
    }

    /// Reads the word in a marker.
    pub(super) fn parse(word: &str) -> Option<Self> {
        let [outcome, earlier, heir, generation, has_moved, doubted, stopped, followers] =
            word.split(':').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let servers = |list| Some(hashes(list)?.into_iter().map(ServerId).collect::<Vec<_>>());
        Some(Self {
            outcome: OUTCOMES.iter().find(|(_, word, _)| *word == outcome)?.0,
            earlier: WallTime::from_micros(earlier.parse().ok()?),
            inherited: servers(heir)?.pop().zip(generation.parse().ok()),
            has_moved: has_moved == "1",
            doubted: servers(doubted)?,
            stopped: servers(stopped)?,
            followers: hashes(followers)?,
        })
    }
}

impl fmt::Display for PauseRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (heir, generation) = self.inherited.unzip();
        let servers = |list: &[ServerId]| joined(list.iter().map(|it| it.0));
        write!(
            f,
            "{}:{}:{}:{}:{}:{}:{}:{}",
            self.outcome.texts().0,
            self.earlier.as_micros(),
            servers(heir.as_slice()),
            generation.unwrap_or_default(),
            u8::from(self.has_moved),
            servers(&self.doubted),
            servers(&self.stopped),
            joined(self.followers.iter().copied()),
        )
    }
}

fn hashes(list: &str) -> Option<Vec<u32>> {
    list.split_terminator(',').map(|it| u32::from_str_radix(it, 16).ok()).collect()
}

fn joined(hashes: impl Iterator<Item = u32>) -> String {
    hashes.map(|it| format!("{it:x}")).collect::<Vec<_>>().join(",")
}

/// The indexes of the `known` replicas that are not among the `followers`, of which so many are `others`.
///
/// Behind a gateway, all replicas have the same address. So each follower stands for only one replica, and the last
/// known ones count as missing if too few followers are left for the others.
pub(crate) fn missing_replicas(known: &[u32], followers: &[u32], others: usize) -> Vec<usize> {
    let mut left = followers.to_vec();
    let mut is_missing = |address: &u32| {
        let found = left.iter().position(|it| it == address).filter(|_| left.len() > others);
        found.map(|it| left.swap_remove(it)).is_none()
    };
    (0..known.len()).filter(|index| is_missing(&known[*index])).collect()
}

/// Records what a client has found out about the old server, and shortens a wait that has begun by its evidence.
pub(super) fn conclude(stored: &mut StoredMarker, finding: Result<Evidence, Gap>, now: WallTime) {
    let lead = stored.token_lead();
    let StoredMarker { marker, recovery: Some(recovery) } = stored else { return };
    let (Phase::VotesFrom { time: long_end, .. }, Some(record)) =
        (recovery.phase, &mut recovery.pause)
    else {
        return;
    };
    let Outcome::Missing(present) = record.outcome else { return };
    if long_end <= now {
        return;
    }
    let evidence = match finding.and_then(|it| record.gap_of(&it).map_or(Ok(it), Err)) {
        Ok(evidence) => evidence,
        Err(gap) => return record.outcome = Outcome::Missing(gap.max(present)),
    };
    record.outcome = Outcome::Proven(evidence.proof);
    record.stopped.retain(|it| !evidence.stopped.contains(it));
    record.stopped.extend(evidence.stopped);
    record.stopped.drain(..record.stopped.len().saturating_sub(MOST_SERVERS));
    (record.inherited, record.doubted) = (None, Vec::new());
    // Clients keep the highest `protected_until` of a version, and would restore it after a flush.
    let old = &recovery.settings;
    let protected_until = Some(record.earlier).filter(|it| *it > evidence.resumed_until);
    let protected_until = protected_until.unwrap_or_default();
    let new = ClusterSettings { version: old.version + 1, protected_until, ..old.clone() };
    recovery.settings = new.after(old, now);
    let time = if evidence.proof == Proof::Handover {
        (marker.floor_base, recovery.reclaims_from) = (evidence.floor_base, None);
        now.plus(evidence.settling)
    } else {
        let last_token =
            now.plus(recovery.settings.old_tokens_end(now).max(SHORT_DISCOVERY + lead));
        marker.floor_base = evidence.floor_base.max(FencingToken::new(last_token.as_micros()));
        // The earlier wait may be for a server that this evidence does not cover.
        recovery.reclaims_from = (protected_until <= now).then(|| now.plus(SHORT_DISCOVERY));
        record.followers = evidence.followers;
        now.plus(recovery.settings.wait(now))
    };
    recovery.phase = Phase::VotesFrom { time: time.min(long_end), claim: None };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::generation::generation_at;
    use crate::protocol::members::marker::change::Change;
    use crate::protocol::members::marker::old_server::OldServer;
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
