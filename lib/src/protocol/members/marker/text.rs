//! The text of a marker, which is the value of `everlock~marker`: words separated by spaces.
//!
//! A prepared marker has only these words. An active one has more, see `stored/active_text.rs`.

use std::fmt;
use std::time::Duration;

use super::{Cause, ClusterInfo, Marker};
use crate::protocol::clocks::{Baseline, ClockRecord};
use crate::protocol::token::FencingToken;
use crate::time::{WallTime, millis_ceil};

/// The first word of a prepared marker. Clients of 0.10.0 initialise nodes with the same one.
const PREPARED: &str = "2";
/// Stands for a missing value.
pub(super) const NONE: &str = "-";

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(f, PREPARED, self)
    }
}

/// Writes the words that all markers have.
pub(super) fn write(f: &mut fmt::Formatter<'_>, version: &str, marker: &Marker) -> fmt::Result {
    let micros = WallTime::as_micros;
    let word = |word: Option<String>| word.unwrap_or_else(|| NONE.to_owned());
    let baseline = |baseline: Baseline| {
        let Baseline { offset, width, at } = baseline;
        format!("{offset}:{width}:{}", micros(at))
    };
    let cause = |cause| match cause {
        Cause::Lost => "lost".to_owned(),
        Cause::Restarted => "restarted".to_owned(),
        Cause::SteppedBack => "stepped-back".to_owned(),
        Cause::Jumped { by } => format!("jumped:{by}"),
    };
    write!(
        f,
        "{version} {} {} {} {} {} {} {} {} {} {} {} {}",
        micros(marker.highest_time),
        millis_ceil(marker.cluster.max_lease),
        marker.floor_base,
        micros(marker.voting_from),
        word(marker.nonce.clone()),
        marker.run_id,
        u8::from(marker.durable),
        marker.cluster.id,
        marker.cluster.nodes,
        word(marker.clock.first.map(baseline)),
        word(marker.clock.baseline.map(baseline)),
        word(marker.cause.map(cause)),
    )
}

/// Reads the value of `everlock~marker`. `None` unless it is a prepared marker.
pub(super) fn parse_prepared(text: &str) -> Option<Marker> {
    let mut words = text.split(' ');
    (words.next()? == PREPARED).then(|| read(&mut words))?.filter(|marker| marker.nonce.is_some())
}

/// Reads the words that all markers have, after the version.
pub(crate) fn read<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<Marker> {
    let mut word = || words.next();
    let time = |word: &str| word.parse().ok().map(WallTime::from_micros);
    // Fields are evaluated in the order in which they are written here.
    let highest_time = time(word()?)?;
    let max_lease = Duration::from_millis(word()?.parse().ok()?);
    Some(Marker {
        highest_time,
        floor_base: FencingToken::new(word()?.parse().ok()?),
        voting_from: time(word()?)?,
        nonce: Some(word()?.to_owned()).filter(|nonce| nonce != NONE),
        run_id: word()?.to_owned(),
        durable: word()? == "1",
        cluster: ClusterInfo { id: word()?.to_owned(), nodes: word()?.parse().ok()?, max_lease },
        clock: ClockRecord { first: read_baseline(word()?), baseline: read_baseline(word()?) },
        cause: match word()? {
            NONE => None,
            "lost" => Some(Cause::Lost),
            "restarted" => Some(Cause::Restarted),
            "stepped-back" => Some(Cause::SteppedBack),
            jumped => Some(Cause::Jumped { by: jumped.strip_prefix("jumped:")?.parse().ok()? }),
        },
    })
}

fn read_baseline(word: &str) -> Option<Baseline> {
    let (offset, rest) = word.split_once(':')?;
    let (width, at) = rest.split_once(':')?;
    Some(Baseline {
        offset: offset.parse().ok()?,
        width: width.parse().ok()?,
        at: WallTime::from_micros(at.parse().ok()?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_are_read_as_they_were_written() {
        let baseline =
            Baseline { offset: -7, width: 12, at: WallTime::from_micros(1_797_546_840_000_000) };
        let marker = Marker {
            cluster: ClusterInfo {
                id: "0197c2f4".into(),
                nodes: 5,
                max_lease: Duration::from_mins(5),
            },
            nonce: None,
            run_id: "run".into(),
            voting_from: WallTime::from_micros(3),
            floor_base: FencingToken::new(4),
            highest_time: WallTime::from_micros(5),
            durable: true,
            clock: ClockRecord { first: None, baseline: Some(baseline) },
            cause: Some(Cause::Jumped { by: -3 }),
        };
        let prepared = Marker {
            nonce: Some("abc".into()),
            durable: false,
            cause: None,
            clock: ClockRecord::default(),
            ..marker.clone()
        };
        for marker in [marker, prepared] {
            let text = marker.to_string();
            assert_eq!(parse_prepared(&text).is_some(), marker.nonce.is_some(), "{text}");
            assert_eq!(read(&mut text.split(' ').skip(1)), Some(marker), "{text}");
        }
    }

    #[test]
    fn other_versions_and_parts_of_a_marker_are_refused() {
        for text in ["", "1 2 3", "3 1 1 1 1 - run 0 id 5 - - -", "2 1 1 1 1 - run"] {
            assert_eq!(parse_prepared(text), None, "{text}");
        }
    }
}
