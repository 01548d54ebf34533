//! When the nodes last did not vote, and when that has paused new locks. The markers keep only the last time of each node.

use std::time::Duration;

use everlock::clock::WallTime;
use everlock::cluster::{LastWait, NodeOverview, Overview, PauseEvidence};
use everlock::internal::majority;
use everlock::operator::Cause;
use serde::Serialize;

use crate::settings::shown;
use crate::timestamp;

/// A time without votes, as `--json` prints it.
#[derive(Clone, Serialize)]
pub(super) struct Period {
    /// Absent after an eviction.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    until: String,
    why: String,
    #[serde(skip)]
    length: Option<Duration>,
}

impl Period {
    pub(super) fn of(wait: LastWait) -> Self {
        let text = |time: WallTime| {
            let time = Duration::from_micros(time.as_micros());
            format!("{:.0}", timestamp::at(time))
        };
        let why = match wait.cause {
            Some(Cause::Lost) => {
                "the server was new, flushed, or restarted without its data".into()
            }
            Some(cause) => cause.to_string(),
            None => "the server may have evicted keys".into(),
        };
        Self {
            from: wait.from.map(text),
            until: text(wait.until),
            why,
            length: wait.from.map(|from| wait.until.saturating_since(from)),
        }
    }

    /// Such as `from 2027-01-01T04:00:00Z until 2027-01-01T04:00:32Z (32s): the server was restarted or replaced`.
    pub(super) fn text(&self) -> String {
        let from = self.from.as_ref().map_or_default(|from| format!("from {from} "));
        let rounded = |time: Duration| Duration::from_secs(time.as_secs().max(1));
        let length = self.length.map_or_default(|it| format!(" ({})", shown(rounded(it))));
        format!("{from}until {}{length}: {}", self.until, self.why)
    }
}

/// The evidence that has shortened a pause, or the reason why there was none, as `--json` prints it.
#[derive(Clone, Serialize)]
pub(super) struct Evidence {
    found: bool,
    name: &'static str,
    why: &'static str,
}

impl Evidence {
    pub(super) const fn of(evidence: PauseEvidence) -> Self {
        Self { found: evidence.is_found, name: evidence.name, why: evidence.explanation }
    }

    pub(super) fn text(&self) -> String {
        let which = if self.found { "evidence has" } else { "no evidence has" };
        format!("{which} shortened the pause: {}", self.why)
    }
}

/// The last time in which so many nodes of a group waited that it granted no locks.
pub(super) fn last_pause(overview: &Overview) -> Option<Period> {
    let groups = overview.nodes.chunk_by(|one, next| one.group == next.group);
    groups.filter_map(pause_of).max_by_key(|pause| pause.until).map(Period::of)
}

/// A pause ends when a node votes again that completes a quorum. It has begun with the loss that left too few.
fn pause_of(nodes: &[NodeOverview]) -> Option<LastWait> {
    let spare = nodes.len() - majority(nodes.len());
    let waits = nodes.iter().filter_map(|node| node.last_wait);
    let ending_at = |end: WallTime| {
        let is_open =
            |wait: &LastWait| wait.until >= end && wait.from.is_none_or(|from| from < end);
        let mut open: Vec<_> = waits.clone().filter(is_open).collect();
        open.sort_by_key(|wait| wait.from);
        let mut pause = *open.get(spare)?;
        pause.until = end;
        Some(pause)
    };
    waits.clone().filter_map(|wait| ending_at(wait.until)).max_by_key(|pause| pause.until)
}
