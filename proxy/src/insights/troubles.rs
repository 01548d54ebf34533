//! Keeps the last events that operators may want to know, and the latency of each node, for `/events`.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use everlock::NodeId;
use everlock::clock::{Clock as _, SystemClock};
use everlock::observer::Event;
use everlock::protocol::Vote;
use serde::Serialize;

use super::Insights;

const MAX_TROUBLES: usize = 100;
/// An event that is repeated within this time is listed once, with a count.
const REPEATED_WITHIN_MS: u64 = 30_000;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Trouble {
    /// Its last occurrence, in milliseconds since 1970.
    at: u64,
    kind: TroubleKind,
    /// A node, an identity, or an identity and a key or a group.
    about: String,
    /// For people.
    what: String,
    times: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TroubleKind {
    NodeUp,
    NodeDown,
    NodeGuarded,
    RebuildFailed,
    Unavailable,
    /// A lease had ended before its release or extension.
    Lapsed,
    /// An operator released a lock.
    Forced,
    Revoked,
}

#[derive(Debug, Default)]
pub(super) struct Troubles {
    /// The newest first.
    list: VecDeque<Trouble>,
    /// The last state of each node. Only changes are listed.
    nodes: HashMap<NodeId, TroubleKind>,
    /// The time that each node needed for the last health check.
    latencies: HashMap<NodeId, Duration>,
}

impl Troubles {
    pub(super) fn add(&mut self, kind: TroubleKind, about: String, what: String) {
        let at = SystemClock.wall().as_micros() / 1_000;
        self.push(Trouble { at, kind, about, what, times: 1 });
    }

    fn push(&mut self, mut new: Trouble) {
        let recent = |old: &&Trouble| new.at.saturating_sub(old.at) < REPEATED_WITHIN_MS;
        let same =
            |old: &Trouble| (old.kind, &old.about, &old.what) == (new.kind, &new.about, &new.what);
        let repeated = self.list.iter().take_while(recent).position(same);
        new.times += repeated.and_then(|index| self.list.remove(index)).map_or(0, |old| old.times);
        self.list.push_front(new);
        self.list.truncate(MAX_TROUBLES);
    }

    pub(super) fn newest(&self) -> Vec<Trouble> {
        self.list.iter().cloned().collect()
    }
}

impl Insights {
    pub(crate) fn trouble(&self, kind: TroubleKind, about: &str, what: &str) {
        if let Some(state) = &self.0 {
            state.lock().troubles.add(kind, about.to_owned(), what.to_owned());
        }
    }

    pub(crate) fn latency(&self, node: &str) -> Option<Duration> {
        self.0.as_ref()?.lock().troubles.latencies.get(&NodeId::new(node)).copied()
    }

    /// Records the change of a node's state, or its response to a health check. Other events are ignored.
    pub(crate) fn node_event(&self, event: &Event<'_>) {
        let Some(state) = &self.0 else { return };
        let (node, kind, what) = match event {
            Event::NodeUp { node, .. } => (node, TroubleKind::NodeUp, "is up again".to_owned()),
            Event::NodeDown { node, fault, .. } => (node, TroubleKind::NodeDown, fault.to_string()),
            Event::NodeGuarded { node, cause, .. } => {
                let why = cause.map_or_default(|cause| format!(": {cause}"));
                (node, TroubleKind::NodeGuarded, format!("waits before it votes{why}"))
            }
            Event::Rebuilt { node, locks, .. } => (
                node,
                TroubleKind::NodeUp,
                format!("was rebuilt with {locks} locks, and votes again"),
            ),
            Event::RebuildFailed { node, fault, .. } => {
                let what = format!("could not be rebuilt: {fault}");
                return self.trouble(TroubleKind::RebuildFailed, node.as_str(), &what);
            }
            Event::Answered { node, vote: Vote::Pong | Vote::Guarded { .. }, took, .. } => {
                state.lock().troubles.latencies.insert((*node).clone(), *took);
                return;
            }
            _ => return,
        };
        let troubles = &mut state.lock().troubles;
        let before = troubles.nodes.insert((*node).clone(), kind);
        if before.unwrap_or(TroubleKind::NodeUp) != kind {
            troubles.add(kind, node.to_string(), what);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_bounded_and_counts_repeated_events() {
        let mut troubles = Troubles::default();
        let mut add = |at, about: u64| {
            let (about, what) = (about.to_string(), String::new());
            troubles.push(Trouble { at, kind: TroubleKind::Lapsed, about, what, times: 1 });
        };
        (0..2_000).for_each(|at| add(at, at / 10));
        add(1_999 + REPEATED_WITHIN_MS, 199);
        let newest = troubles.newest();
        assert_eq!((newest.len(), newest[0].times, newest[1].times), (MAX_TROUBLES, 1, 10));
    }
}
