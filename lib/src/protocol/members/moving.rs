//! The markers of a move to other nodes, and the decisions that depend on them.
//!
//! During a move, a node's marker is wrapped in a text that no client of any release can read. So the node does not
//! vote, and neither a wait, a rebuild nor `cluster init` changes that. The marker inside still shows a loss of data.
//!
//! Invariant: new nodes are activated only after a quorum of the old ones names their cluster, and then no lock is
//! copied any more.

use std::collections::BTreeSet;
use std::time::Duration;

use super::clock_monitor::ClockSample;
use super::marker::change::Change;
use super::marker::{ClusterInfo, Marked, MarkerCommand, NotVoting, Phase, StoredMarker};
use super::recovery::Markers;
use super::settings::{ClusterSettings, TOKEN_LEAD};
use crate::protocol::clocks::{Agreement, Span};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::majority;

/// Why clients refuse a new node.
pub const AWAITS_MOVE: &str = "it is prepared for a move: finish `everlock cluster move`, or \
     empty the node if the move was given up";
/// Why clients refuse an old node.
const RETIRED: &str = "a move has retired it: finish `everlock cluster move`";
const MOVED: &str = "its deployment has moved to other nodes: use those";

/// Whether clients refuse a node with this problem because it is an old node of a move.
pub(crate) fn is_retired(problem: &str) -> bool {
    [RETIRED, MOVED].contains(&problem)
}

/// A client sends releases without a read of the marker for this long after its last one.
pub(crate) const TRUSTED_FOR: Duration = Duration::from_millis(100);
/// A move waits this long after the retirement, so that it copies no lock that such a release deletes.
pub(crate) const LAST_RELEASES: Duration = TRUSTED_FOR.saturating_mul(3);

/// What a client has seen of the retirement of its nodes. It must remember that, because the nodes forget it if they
/// lose their data.
#[derive(Debug, Default)]
pub(crate) struct Retirement {
    nodes: BTreeSet<usize>,
    is_decided: bool,
}

impl Retirement {
    /// Notes why the marker of a node was refused.
    pub(crate) fn note(&mut self, node: usize, problem: &str) {
        self.is_decided |= problem == MOVED;
        self.nodes.extend(is_retired(problem).then_some(node));
    }

    /// Why a cluster of so many `nodes` must not be used again. A move that has retired only a minority may be given
    /// up.
    pub(crate) fn problem(&self, nodes: usize) -> Option<&'static str> {
        if self.is_decided {
            return Some(MOVED);
        }
        (self.nodes.len() >= majority(nodes)).then_some(RETIRED)
    }
}

/// Scripts take this for the beginning of a marker whose node never votes, so they accept the claim after it.
const PREPARED_HEAD: &str = "3 0 0 0 9000000000000000 ";
/// The most that the clocks of old and new nodes may differ. Tokens and minimum holds follow them.
const MAX_SKEW: Duration = Duration::from_secs(1);

/// The stage that a node has reached in a move.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It has a plain marker, or none.
    Plain,
    /// An old node, whose locks are copied to the new cluster with this id. Another attempt may replace the id.
    Retired(String),
    /// An old node, whose locks are all in the new cluster with this id.
    Moved(String),
    /// A new node for the cluster `source`. From the beginning of the copy on, it has a claim and a marker inside.
    Prepared { source: String, claim: u64 },
}

impl Stage {
    /// The stage in the text of a marker, and the marker inside, which may be empty.
    pub(crate) fn of(text: &str) -> (Self, &str) {
        let prepared = || {
            let (claim, rest) = text.strip_prefix(PREPARED_HEAD)?.split_once(" - 0 ")?;
            let (source, inner) = rest.split_once(" prepared")?;
            let (source, claim) = (source.to_owned(), claim.parse().ok()?);
            Some((Self::Prepared { source, claim }, inner.trim_start()))
        };
        match text.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["retired", id, inner] => (Self::Retired(id.to_owned()), inner),
            ["moved", id, inner] => (Self::Moved(id.to_owned()), inner),
            _ => prepared().unwrap_or((Self::Plain, text)),
        }
    }

    /// The text with this marker inside.
    pub(crate) fn around(&self, marker: Option<&StoredMarker>) -> String {
        let inner = marker.map_or_default(ToString::to_string);
        match self {
            Self::Plain => inner,
            Self::Retired(id) => format!("retired {id} {inner}"),
            Self::Moved(id) => format!("moved {id} {inner}"),
            // Clients expect the number of nodes in the place of the last word.
            Self::Prepared { source, claim } => {
                format!("{PREPARED_HEAD}{claim} - 0 {source} prepared {inner}")
            }
        }
    }

    /// Why clients can't use the node.
    pub(crate) const fn problem(&self) -> Option<&'static str> {
        match self {
            Self::Plain => None,
            Self::Retired(_) => Some(RETIRED),
            Self::Moved(_) => Some(MOVED),
            Self::Prepared { .. } => Some(AWAITS_MOVE),
        }
    }
}

/// One reading of a node's marker, in any stage.
#[derive(Clone, Debug)]
pub(crate) struct Staged {
    pub(crate) text: String,
    pub(crate) stage: Stage,
    /// With the marker inside.
    pub(crate) marked: Marked,
    pub(crate) clock: ClockSample,
    /// How far the node's clock is ahead of the client's.
    pub(crate) offset: Span,
}

impl Staged {
    /// The cluster of the marker inside, unless `cluster init` has only prepared it.
    pub(crate) fn cluster(&self) -> Option<&ClusterInfo> {
        self.marked.marker().filter(|marker| marker.nonce.is_none()).map(|marker| &marker.cluster)
    }

    pub(crate) fn is_of(&self, id: &str) -> bool {
        self.cluster().is_some_and(|cluster| cluster.id == id)
    }

    pub(crate) const fn is_prepared(&self) -> bool {
        matches!(self.stage, Stage::Prepared { .. })
    }

    /// The text of the same marker in another stage.
    pub(crate) fn text_in(&self, stage: &Stage) -> String {
        stage.around(self.marked.stored.as_ref())
    }

    /// By how many milliseconds this clock is ahead of the `old` one, if they certainly differ too much.
    pub(crate) fn skew(&self, old: &Self) -> Option<i64> {
        let ahead = self.offset.middle().saturating_sub(old.offset.middle());
        let unsure = self.offset.half_width().saturating_add(old.offset.half_width());
        let least = Duration::from_micros(ahead.unsigned_abs().saturating_sub(unsure));
        (least > MAX_SKEW).then_some(ahead / 1_000)
    }

    /// The marker of a new node before the copy. It is valid for the present run of the server only.
    pub(crate) fn first_marker(
        &self,
        cluster: ClusterInfo,
        position: usize,
        settings: ClusterSettings,
    ) -> Option<StoredMarker> {
        let (mut stored, nonce) = (None, "move".to_owned());
        for change in [
            Change::Command(MarkerCommand::Prepare { cluster, nonce: nonce.clone(), over: None }),
            Change::Activate { nonce, position, settings },
        ] {
            change.apply(&mut stored, &self.marked.run, self.marked.time);
        }
        stored
    }

    /// The marker of a new node after the copy. `None` if the node has lost data since its first marker.
    pub(crate) fn last_marker(&self, floor: FencingToken, wait: Duration) -> Option<StoredMarker> {
        let mut stored =
            self.marked.stored.clone().filter(|_| self.marked.not_voting().is_none())?;
        stored.marker.floor_base = floor;
        let time = self.marked.time.plus(wait);
        stored.recovery.as_mut()?.phase = Phase::VotesFrom { time, claim: None };
        Some(stored)
    }

    /// The highest token that an old node can have granted. `highest` was read from it before the marker.
    pub(crate) fn floor(&self, highest: FencingToken, source: &OldNodes) -> FencingToken {
        let Some(stored) = &self.marked.stored else { return highest };
        let mut floor = stored.floor(highest, self.marked.time);
        if !source.wait.is_zero() {
            // The server that it has replaced may still grant locks: on a quorum, until the wait ends.
            let left = stored.settings().map(|it| it.discovery_left(self.marked.time));
            let mut ahead = left.unwrap_or(stored.discovery_time()) + TOKEN_LEAD;
            if stored.marker.cluster.nodes > 1 {
                ahead = ahead.max(source.wait);
            }
            let last = self.marked.time.plus(ahead);
            floor = floor.max(FencingToken::new(last.as_micros()));
        }
        floor.last_of_grant()
    }
}

/// The old nodes of one group from which the locks are copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OldNodes {
    pub(crate) peers: Vec<usize>,
    /// The number of nodes of which an owner must have had a majority.
    pub(crate) nodes: usize,
    /// How long locks may be held that these peers lack.
    pub(crate) wait: Duration,
}

impl OldNodes {
    /// Chooses the nodes to copy from. `members` has the nodes that belong to the group, and `None` for the others. The
    /// result is `None` unless a quorum belongs to it.
    pub(crate) fn of(members: &[Option<&Staged>]) -> Option<Self> {
        let markers: Vec<_> = members.iter().map(|it| it.map(|it| it.marked.clone())).collect();
        let (all, quorum) = (Markers(&markers), majority(members.len()));
        let present: Vec<_> = (0..members.len()).filter(|node| members[*node].is_some()).collect();
        let settings = all.settings().filter(|_| present.len() >= quorum)?;
        let shift = |node: &usize| members[*node].filter(|_| all.votes(*node))?.clock.shift();
        let agreement = Agreement::of_votes(present.iter().filter_map(shift));
        let (voters, others): (Vec<_>, Vec<_>) =
            present.iter().partition(|node| shift(node).is_some_and(|it| agreement.includes(it)));
        if voters.len().min(agreement.count) >= quorum {
            return Some(Self { peers: voters, nodes: members.len(), wait: Duration::ZERO });
        }
        let wait = |node: &usize| {
            let marked = markers[*node].as_ref()?;
            Some(match marked.not_voting() {
                Some(NotVoting::Guarded(left)) if !all.is_outdated(*node) => left,
                _ => settings.wait(marked.time),
            })
        };
        let doubted = if agreement.count < voters.len() { &present } else { &others };
        let wait = doubted.iter().filter_map(wait).max()?;
        // Each of these peers may be the last one that has a lock. So the number of nodes is chosen such that one peer
        // is enough for a majority.
        Some(Self { nodes: 2 * present.len() - 1, peers: present, wait })
    }
}

/// Where a move continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Continuation {
    Copy,
    /// The new cluster with this id has all locks, but a quorum of the old nodes may not name it yet.
    Decide(String),
    /// The activation of the new cluster with this id has begun.
    Activate(String),
    /// The old nodes name a cluster that the new ones don't have.
    Elsewhere,
}

impl Continuation {
    /// Finds where the move continues, from the members of the first old group and all new nodes that answer.
    pub(crate) fn of(old: &[Option<&Staged>], new: &[&Staged]) -> Self {
        let stages = || old.iter().flatten().map(|node| &node.stage);
        let mut active = new.iter().filter(|node| node.stage == Stage::Plain);
        let has_begun = |id: &&String| {
            stages().any(|stage| *stage == Stage::Moved((*id).clone()))
                || new.iter().any(|node| node.is_prepared() && node.is_of(id))
        };
        if let Some(id) = active.find_map(|node| Some(&node.cluster()?.id).filter(has_begun)) {
            return Self::Activate(id.clone());
        }
        let mut next = Self::Copy;
        for stage in stages() {
            let Stage::Moved(id) = stage else { continue };
            // A free node shows that the move was not decided on it. A node that has lost data does not show that.
            let is_free = |node: &&&Staged| match &node.stage {
                Stage::Retired(by) => by != id,
                stage => *stage == Stage::Plain && node.marked.not_voting().is_none(),
            };
            if old.iter().flatten().filter(is_free).count() >= majority(old.len()) {
                continue;
            }
            if new.iter().any(|node| node.is_prepared() && node.is_of(id)) {
                return Self::Decide(id.clone());
            }
            next = Self::Elsewhere;
        }
        next
    }
}

/// Whether too few of these old nodes are retired for the cluster `id` to decide its move.
pub(crate) fn lacks_quorum(old: &[Option<&Staged>], id: &str) -> bool {
    let is_own =
        |node: &&&Staged| matches!(&node.stage, Stage::Retired(by) | Stage::Moved(by) if by == id);
    old.iter().flatten().filter(is_own).count() < majority(old.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::marker::ServerRun;
    use crate::time::{Moment, WallTime};

    const MINUTE: Duration = Duration::from_mins(1);

    /// A node in this stage, with a marker of the cluster with this id.
    fn node(stage: Stage, id: &str) -> Staged {
        let (time, at) = (WallTime::from_micros(1 << 50), Moment::default());
        let marked = Marked { time, run: ServerRun::new("run"), stored: None };
        let (clock, offset) =
            (ClockSample::new(marked.to_public(), at, at), Span::measured(time, at, at));
        let mut node = Staged { text: String::new(), stage, marked, clock, offset };
        let cluster = ClusterInfo { id: id.to_owned(), nodes: 1, max_lease: MINUTE };
        let settings = ClusterSettings::new(MINUTE, MINUTE, vec![7]);
        node.marked.stored = node.first_marker(cluster, 0, settings);
        node
    }

    fn prepared() -> Stage {
        Stage::Prepared { source: "old".to_owned(), claim: 5 }
    }

    #[test]
    fn clients_can_read_no_marker_of_a_move() {
        let inner = node(Stage::Plain, "id").marked.stored;
        for (stage, inner) in [
            (Stage::Retired("new".to_owned()), inner.as_ref()),
            (Stage::Moved("new".to_owned()), inner.as_ref()),
            (prepared(), inner.as_ref()),
            (prepared(), None),
        ] {
            let text = stage.around(inner);
            assert_eq!(StoredMarker::parse(&text), None, "{text}");
            assert_eq!(Stage::of(&text), (stage, &*Stage::Plain.around(inner)));
        }
    }

    #[test]
    fn a_node_that_has_restarted_since_the_copy_began_gets_no_last_marker() {
        let mut new = node(prepared(), "new");
        assert!(new.last_marker(FencingToken::ZERO, MINUTE).is_some());
        new.marked.run = ServerRun::new("later");
        assert_eq!(new.last_marker(FencingToken::ZERO, MINUTE), None);
    }

    #[test]
    fn nothing_is_copied_once_a_quorum_may_have_the_decision() {
        let old = |stage: fn(String) -> Stage, id: &str| node(stage(id.to_owned()), "old");
        let (moved, retired, rival) =
            (old(Stage::Moved, "a"), old(Stage::Retired, "a"), old(Stage::Retired, "b"));
        let (filled, active) = (node(prepared(), "a"), node(Stage::Plain, "a"));
        let missed = node(Stage::Plain, "old");
        let mut restarted = missed.clone();
        restarted.marked.run = ServerRun::new("later");
        let (moved, retired, rival) = (Some(&moved), Some(&retired), Some(&rival));
        for (old, new, next) in [
            ([retired, retired, retired], vec![&filled], Continuation::Copy),
            ([moved, rival, rival], vec![&filled], Continuation::Copy),
            ([moved, rival, Some(&missed)], vec![&filled], Continuation::Copy),
            ([moved, rival, Some(&restarted)], vec![], Continuation::Elsewhere),
            ([moved, retired, None], vec![&filled], Continuation::Decide("a".to_owned())),
            ([moved, rival, None], vec![], Continuation::Elsewhere),
            ([moved, moved, moved], vec![&active], Continuation::Activate("a".to_owned())),
            ([None, None, None], vec![&filled, &active], Continuation::Activate("a".to_owned())),
        ] {
            assert_eq!(Continuation::of(&old, &new), next);
        }
    }
}
