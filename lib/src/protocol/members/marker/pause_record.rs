//! The part of a marker of format 5 that records the doubts about a pause, and the evidence that has answered them.
//!
//! The long wait begins at once. A client that has used the old server may then find
//! [evidence](super::change::Evidence) that this server has stopped, and shorten the wait. But it knows only its own
//! past. Another client may have met a third server, so each client records the servers that it has met, and the
//! evidence must cover all of them.
//!
//! Invariant: a doubt that the evidence does not answer restores the long wait for good.

use std::fmt;

use crate::protocol::members::settings::text_hash;
use crate::time::WallTime;

/// A record has at most so many servers in each of its lists.
pub(crate) const MOST_SERVERS: usize = 16;

/// One run of a server, from one promotion to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerId(u32);

impl ServerId {
    pub(super) fn new(run_id: &str, promotion: Option<&str>) -> Self {
        Self(text_hash(&[run_id, promotion.unwrap_or_default()].join(" ")))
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

/// Why there is no evidence. A reason further down in this list says more, and so replaces one further up.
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
    /// Whether the missing evidence may still come.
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
        "no client that had used an earlier server has asked it whether it has stopped",
    ),
    (
        Outcome::Missing(Gap::NoAnswer),
        "no-answer",
        "the old primary did not answer, or had restarted, so it may still grant locks to other clients",
    ),
    (
        Outcome::Missing(Gap::NotDemoted),
        "not-demoted",
        "the old primary had not become a replica of this server, as REPLICAOF would make it",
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
    /// The hashes of the addresses of the replicas that have followed this server at the time of the evidence.
    followers: Vec<u32>,
}

impl PauseRecord {
    /// Begins a record, which takes over the stopped servers of the `last` one.
    pub(super) fn new(
        earlier: WallTime,
        inherited: Option<(ServerId, u64)>,
        last: Option<&Self>,
    ) -> Self {
        let stopped =
            last.filter(|it| it.proof().is_some()).map_or_default(|it| it.stopped.clone());
        let (outcome, doubted, followers) = (Outcome::NoDoubt, Vec::new(), Vec::new());
        Self { outcome, earlier, inherited, has_moved: false, doubted, stopped, followers }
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

    /// Records a proof that these servers have stopped, unless it leaves a recorded doubt open.
    pub(super) fn prove(
        &mut self,
        proof: Proof,
        stopped: &[ServerId],
        followers: &[u32],
    ) -> Result<(), Gap> {
        let is_contradicted = proof == Proof::Restart && self.has_moved;
        if is_contradicted || !self.doubted.iter().all(|it| stopped.contains(it)) {
            return Err(Gap::ThirdServer);
        }
        (self.outcome, self.followers) = (Outcome::Proven(proof), followers.to_vec());
        (self.inherited, self.doubted) = (None, Vec::new());
        self.stopped.retain(|it| !stopped.contains(it));
        self.stopped.extend(stopped);
        self.stopped.drain(..self.stopped.len().saturating_sub(MOST_SERVERS));
        Ok(())
    }

    /// Reads the word in a marker.
    pub(super) fn parse(word: &str) -> Option<Self> {
        let [
            outcome,
            earlier,
            inherited_server,
            generation,
            has_moved,
            doubted,
            stopped,
            followers,
        ] = word.split(':').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let servers = |list| Some(hashes(list)?.into_iter().map(ServerId).collect::<Vec<_>>());
        Some(Self {
            outcome: OUTCOMES.iter().find(|(_, word, _)| *word == outcome)?.0,
            earlier: WallTime::from_micros(earlier.parse().ok()?),
            inherited: servers(inherited_server)?.pop().zip(generation.parse().ok()),
            has_moved: has_moved == "1",
            doubted: servers(doubted)?,
            stopped: servers(stopped)?,
            followers: hashes(followers)?,
        })
    }
}

impl fmt::Display for PauseRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (inherited_server, generation) = self.inherited.unzip();
        let servers = |list: &[ServerId]| joined(list.iter().map(|it| it.0));
        write!(
            f,
            "{}:{}:{}:{}:{}:{}:{}:{}",
            self.outcome.texts().0,
            self.earlier.as_micros(),
            servers(inherited_server.as_slice()),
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

/// Returns the indexes of the `known` replicas that are not among the `followers`. `others` is the number of followers
/// that are none of the known replicas.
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
