//! The step from format 2 to the current one.
//!
//! In format 2, the marker has no settings and no generations, a guard is only a time, and tokens may be ahead of the clocks
//! by the maximum lease. The set of tokens may lack the names of held locks, which a rebuild needs. The step has three parts:
//!
//! 1. [`switch`] writes an *unfinished* marker. Clients refuse that, so an interrupted upgrade is safe.
//! 2. [`index`] adds the names of all held locks.
//! 3. [`finish`] lets clients use the node.
//!
//! Invariant: a node keeps its votes only at a position that no other node can have, and only if it was not guarded.

use std::time::Duration;

use super::raw::{PAGE, call};
use crate::node::redis::format::refusal;
use crate::node::redis::server::Server;
use crate::protocol::members::generation::FIRST_GENERATION;
use crate::protocol::members::marker::stored::{
    Marked, NO_POSITION, Recovery, ServerRun, StoredMarker,
};
use crate::protocol::members::marker::{Cause, Marker, text};
use crate::protocol::members::recovery::Markers;
use crate::protocol::members::settings::{ClusterSettings, TOKEN_LEAD};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind};
use crate::time::WallTime;

const INDEX: &str = include_str!("format2/index.lua");
/// The index of the marker's word that is 0 until the step is finished, and then 1.
const STATE: usize = 18;
/// A marker is replaced within this time after it was read, or read again.
const ALLOWANCE: Duration = Duration::from_secs(2);
/// Another upgrade may write the marker at the same time.
const MAX_TRIES: usize = 8;

/// Reads a marker of format 2.
pub(super) fn parse(text: &str) -> Option<Marker> {
    text::read(&mut text.strip_prefix("2 ")?.split(' '))
}

/// The text with another state, if it has this one.
fn with_state(text: &str, from: &str, to: &str) -> Option<String> {
    let mut words: Vec<_> = text.split(' ').collect();
    *words.get_mut(STATE).filter(|word| **word == from)? = to;
    Some(words.join(" "))
}

/// Reads an unfinished marker as if it were finished.
pub(super) fn parse_unfinished(text: &str) -> Option<StoredMarker> {
    StoredMarker::parse(&with_state(text, "0", "1")?)
}

/// One reading of a marker that is a text.
pub(super) struct TextMarker {
    text: String,
    /// Without a marker if that has format 2.
    pub(super) marked: Marked,
    /// The marker, if it is an active one of format 2.
    pub(super) old: Option<Marker>,
}

impl TextMarker {
    pub(super) async fn of(server: &mut Server) -> Result<Self, Fault> {
        let (text, mut marked, _) = server.marker_text().await?;
        marked.stored = StoredMarker::parse(&text).or_else(|| parse_unfinished(&text));
        let old = parse(&text).filter(|marker| marker.nonce.is_none());
        if marked.stored.is_none() && old.is_none() && !text.is_empty() {
            return Err(refusal(&text));
        }
        Ok(Self { text, marked, old })
    }

    pub(super) fn is_unfinished(&self) -> bool {
        parse_unfinished(&self.text).is_some()
    }
}

/// The highest token that can have counted on a node of format 1 or 2.
pub(super) fn most(marker: &Marker, now: WallTime) -> FencingToken {
    FencingToken::new(marker.highest_time.max(now).plus(marker.cluster.max_lease).as_micros())
}

/// The refusal while a token is further ahead than the current format allows. Its nodes would lower such a token.
pub(super) fn token_ahead(highest: FencingToken, now: WallTime) -> Option<Fault> {
    let left = WallTime::from_micros(highest.as_u64()).saturating_since(now.plus(TOKEN_LEAD));
    let why =
        format!("a fencing token is ahead of the clocks: try again in {} s", left.as_secs() + 1);
    (!left.is_zero()).then(|| Fault::unsent(FaultKind::Unsuitable, why))
}

/// The place of a node of format 2 among the upgraded ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewPosition {
    At(usize),
    /// A node was replaced since the others were upgraded, and this may be its old server.
    Doubted,
}

/// The place of each of the `old` nodes; `None` if it is not certain. `addresses` are those of all nodes.
pub(super) fn places(
    all: Markers<'_>,
    old: &[usize],
    addresses: &[u32],
    settings: &ClusterSettings,
) -> Vec<Option<NewPosition>> {
    let listed = |node: usize| settings.addresses.iter().position(|it| *it == addresses[node]);
    let mut places = vec![None; addresses.len()];
    if all.known().iter().any(|known| *known > FIRST_GENERATION) {
        // Without peers, a server at another address could form a second quorum.
        for node in old.iter().filter(|it| listed(**it).is_some() || all.peers(**it).is_some()) {
            places[*node] = Some(NewPosition::Doubted);
        }
    } else {
        for (node, position) in all.positions(old, |node| [listed(node), None, None], false) {
            places[node] = Some(NewPosition::At(position));
        }
    }
    places
}

/// The text that replaces a marker of format 2 by the time `latest`. It keeps the run and the times of the old one, so
/// clients notice a restart or a step of the clock that came before it.
fn translate(
    mut marker: Marker,
    (place, settings): (NewPosition, &ClusterSettings),
    run: &ServerRun,
    (read_at, latest): (WallTime, WallTime),
) -> String {
    let position = if let NewPosition::At(position) = place { position } else { NO_POSITION };
    let mut recovery = Recovery::new(position, settings.clone(), run);
    let was_guarded = std::mem::take(&mut marker.voting_from) > read_at;
    if place == NewPosition::Doubted {
        marker.floor_base =
            marker.floor_base.max(FencingToken::new(latest.plus(TOKEN_LEAD).as_micros()));
        marker.cause = marker.cause.or(Some(Cause::Restarted));
    }
    // A node that has lost data needs no index: after a rebuild or its wait, that has all locks that matter.
    let is_lost = was_guarded || place == NewPosition::Doubted;
    if is_lost {
        recovery.lose(run, latest);
    }
    let text = StoredMarker { marker, recovery: Some(recovery) }.to_string();
    with_state(&text, "1", "0").filter(|_| !is_lost).unwrap_or(text)
}

/// Replaces the marker by the result of `change`, until that is `None`.
async fn rewrite(
    server: &mut Server,
    change: impl Fn(&TextMarker, WallTime) -> Option<String>,
) -> Result<TextMarker, Fault> {
    for _ in 0..MAX_TRIES {
        let reading = TextMarker::of(server).await?;
        let latest = reading.marked.time.plus(ALLOWANCE);
        let Some(text) = change(&reading, latest) else { return Ok(reading) };
        server.replace_text(&reading.text, &text, latest).await?;
    }
    Err(Fault::maybe_executed(FaultKind::Unexpected, "the node's marker keeps changing"))
}

/// Replaces a marker of format 2 of the cluster with this id. Returns the marker after that.
pub(super) async fn switch(
    server: &mut Server,
    cluster: &str,
    to: (NewPosition, &ClusterSettings),
) -> Result<TextMarker, Fault> {
    rewrite(server, |TextMarker { marked, old, .. }, latest| {
        let old = old.clone().filter(|old| old.cluster.id == cluster)?;
        Some(translate(old, to, &marked.run, (marked.time, latest)))
    })
    .await
}

/// Adds the names of all held locks to the set of tokens. Returns their number.
pub(super) async fn index(server: &mut Server) -> Result<u64, Fault> {
    let (keys, mut cursor, mut locks) = (server.0.keys.clone(), "0".to_owned(), 0);
    loop {
        let args = [&cursor, &PAGE.to_string(), keys.prefix()];
        let (next, held): (String, u64) =
            call(&mut server.0, INDEX, &[keys.tokens()], &args).await?;
        (cursor, locks) = (next, locks + held);
        if cursor == "0" {
            return Ok(locks);
        }
    }
}

/// Finishes the marker of a server that was indexed in this `run`.
pub(super) async fn finish(server: &mut Server, run: &ServerRun) -> Result<(), Fault> {
    let finished = |TextMarker { text, marked, .. }: &TextMarker, _| {
        with_state(text, "0", "1").filter(|_| marked.run.promotion == run.promotion)
    };
    let reading = rewrite(server, finished).await?;
    if reading.is_unfinished() || reading.marked.recovery().is_none() {
        return Err(Fault::maybe_executed(FaultKind::Unsuitable, "it has lost data meanwhile"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::marker::stored::Phase;

    #[test]
    fn only_a_node_that_has_voted_keeps_its_votes_and_then_it_is_unfinished() {
        let minute = Duration::from_mins(1);
        let (settings, now) =
            (ClusterSettings::new(minute, minute, vec![7; 3]), WallTime::from_micros(100));
        let translated = |voting_from: u64, place| {
            let old = parse(&format!("2 1 60000 0 {voting_from} - run 0 id 3 - - -")).unwrap();
            translate(old, (place, &settings), &ServerRun::new("run"), (now, now.plus(ALLOWANCE)))
        };
        let voting = translated(100, NewPosition::At(1));
        assert_eq!(StoredMarker::parse(&voting), None);
        assert_eq!(
            parse_unfinished(&voting).unwrap().not_voting(&ServerRun::new("run"), now),
            None
        );
        for lost in [translated(101, NewPosition::At(1)), translated(0, NewPosition::Doubted)] {
            assert_eq!(StoredMarker::parse(&lost).unwrap().recovery.unwrap().phase, Phase::Lost);
        }
    }
}
