//! How the locks came to a node's present server and left it, for the checks of copies.

use super::prelude::*;
use super::sim_shares::CONVERTED;

/// A rebuild reads its peers again this many microseconds after its first pass, or later.
const SECOND_PASS: u64 = 290_000;

/// The record of one server, since it last lost data.
#[derive(Default)]
pub(crate) struct Keys {
    /// The highest number of the releases that found no lock here, for each owner of a lock.
    released: BTreeMap<(Resource, OwnerId), u64>,
    /// When each lock was last deleted.
    deleted: BTreeMap<Resource, u64>,
    /// The locks that a rebuild has copied, unless a release came after that. Each says whether a peer still had
    /// it in the second pass.
    copied: BTreeMap<(Resource, OwnerId), bool>,
    /// The locks whose copy an earlier owner's release has refused, since the last check.
    pub(crate) refused: BTreeSet<(Resource, OwnerId)>,
    /// The highest number of a release of each lock, and its owner.
    last_release: BTreeMap<Resource, (u64, OwnerId)>,
    /// When a rebuild that has not ended made its first copy.
    copying_since: Option<u64>,
}

impl SimNode {
    /// Checks that no copy restores a lock after a release that found no lock here.
    pub(crate) fn note_command(&self, command: &Op, vote: &Vote) {
        let Some(of) = lock_and_owner(command).filter(|(lock, _)| lock.as_str() != CONVERTED)
        else {
            return;
        };
        let mut keys = self.keys.lock().unwrap();
        let last = keys.last_release.get(&of.0).cloned();
        match (command, vote) {
            (
                Op::Release { up_to, .. }
                | Op::ReleaseShare { up_to, .. }
                | Op::Finish { up_to, .. }
                | Op::RecordStep { number: up_to, .. },
                _,
            ) if last.as_ref().is_none_or(|last| last.0 < *up_to) => {
                keys.last_release.insert(of.0.clone(), (*up_to, of.1.clone()));
            }
            (Op::Copy { number, .. } | Op::CopyShare { number, .. }, Vote::Absent) => {
                let earlier = last.filter(|(up_to, owner)| up_to >= number && *owner != of.1);
                if earlier.is_some() {
                    self.notes.count("copy refused after another owner's release");
                    keys.refused.insert(of.clone());
                }
            }
            _ => {}
        }
        match (command, vote) {
            // The node takes such a number for that of a wrong clock, and must not let it refuse the next lock's copy.
            (
                Op::Release { up_to, .. } | Op::ReleaseShare { up_to, .. },
                Vote::Absent | Vote::Held { .. },
            ) if self.memory.read(|data, now| data.is_beyond_lead(*up_to, now)) => {}
            (
                Op::Release { up_to, .. }
                | Op::ReleaseShare { up_to, .. }
                | Op::Finish { up_to, .. }
                | Op::RecordStep { number: up_to, .. },
                Vote::Absent | Vote::Held { .. },
            ) => {
                let last = keys.released.entry(of).or_default();
                *last = (*up_to).max(*last);
            }
            (_, Vote::Released { .. } | Vote::Undone { deleted: true }) => {
                keys.copied.remove(&of);
                keys.deleted.insert(of.0, self.notes.now());
            }
            (Op::Copy { number, .. } | Op::CopyShare { number, .. }, Vote::Granted)
                if keys.released.get(&of) >= Some(number) =>
            {
                let line = format!("node {} repairs what was released", self.number);
                self.notes.wrong(Wrong::LeftBehind, line);
            }
            _ => {}
        }
    }

    /// Records a step of a rebuild. It has copied these locks to this node, or has read this node as a peer.
    pub(crate) fn note_rebuild_step(&self, copies: &[Resource]) {
        let now = self.notes.now();
        for resource in copies {
            let mut keys = self.keys.lock().unwrap();
            keys.copying_since.get_or_insert(now);
            if let Some((owner, _)) = self.held(resource) {
                keys.copied.insert((resource.clone(), owner), false);
            }
        }
        for target in self.all().filter(|other| other.number != self.number) {
            let mut keys = target.keys.lock().unwrap();
            if keys.copying_since.is_some_and(|since| now >= since + SECOND_PASS) {
                for ((resource, owner), is_on_peer) in &mut keys.copied {
                    *is_on_peer |= self.held(resource).is_some_and(|(holder, _)| holder == *owner);
                }
            }
        }
    }

    /// Records that a rebuild has ended, and the node votes.
    pub(crate) fn note_rebuilt(&self) {
        let notes = &self.notes;
        let has_copied = self.keys.lock().unwrap().copying_since.take().is_some();
        let has_lock = has_copied && self.memory.read(NodeState::locks) > 0;
        notes.trace(format_args!("node {} is rebuilt", self.number));
        notes.count("rebuilt");
        notes.count_all("rebuilt with a lock", has_lock.into());
        notes.count_all("rebuilt while the old server answers", self.has_former_in_use().into());
    }

    /// Whether a released lock may stay here, since a rebuild copied it after the release had passed this node.
    /// That needs a peer which still had it in the second pass, or a rebuild that has not ended.
    pub(crate) fn may_keep(&self, of: &(Resource, OwnerId)) -> bool {
        let keys = self.keys.lock().unwrap();
        let may =
            keys.copied.get(of).is_some_and(|on_peer| *on_peer || keys.copying_since.is_some());
        self.notes.count_all("released lock left by a rebuild", may.into());
        may
    }

    /// When the lock was last deleted here.
    pub(crate) fn deleted_at(&self, resource: &Resource) -> u64 {
        self.keys.lock().unwrap().deleted.get(resource).copied().unwrap_or_default()
    }
}
