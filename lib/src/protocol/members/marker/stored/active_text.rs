//! The text of an active marker: the words of `text.rs`, and those of [`Recovery`] after them.
//!
//! Scripts read the first six words. The third is the allowed lead of a token in milliseconds, the fifth the time from
//! which the node votes, and the sixth the id of the claim.
//!
//! The first word is 3, or 4 with reclaims. Then two more words follow the settings: the end of the old discovery time,
//! and the beginning of reclaims. Format 5 has the record of the last pause after these.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use super::{Claim, NO_POSITION, Phase, Recovery, StoredMarker};
use crate::protocol::members::generation::Generations;
use crate::protocol::members::marker::evictions::EvictionRecord;
use crate::protocol::members::marker::pause_record::PauseRecord;
use crate::protocol::members::marker::text;
use crate::protocol::members::marker::text::NONE;
use crate::protocol::members::settings::ClusterSettings;
use crate::time::{WallTime, millis_ceil};

/// The word after the generations. An upgrade writes it last, and clients refuse a marker with another one.
const COMPLETE: &str = "1";

impl fmt::Display for StoredMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Recovery {
            generations,
            phase,
            settings,
            promotion,
            evictions,
            reclaims_from,
            pause,
        }) = &self.recovery
        else {
            return self.marker.fmt(f);
        };
        let mut common = self.marker.clone();
        common.cluster.max_lease = self.token_lead();
        let phase = match *phase {
            Phase::Lost => "lost:0".to_owned(),
            Phase::Numbered => "numbered:0".to_owned(),
            Phase::VotesFrom { time, claim: None } => {
                common.voting_from = time;
                NONE.to_owned()
            }
            Phase::VotesFrom { time, claim: Some(Claim { id, until, copied }) } => {
                (common.voting_from, common.nonce) = (time, Some(id.to_string()));
                format!("rebuilding:{}:{copied}", until.as_micros())
            }
        };
        text::write(f, &settings.format().to_string(), &common)?;
        let position = Some(generations.position).filter(|position| *position != NO_POSITION);
        write!(
            f,
            " {} {phase} {} {} {} {COMPLETE} {} {} {} {} {} {} {}",
            millis_ceil(self.marker.cluster.max_lease),
            position.map_or_else(|| NONE.to_owned(), |position| position.to_string()),
            generations.own,
            joined(&generations.known),
            promotion.as_deref().unwrap_or(NONE),
            settings.version,
            millis_ceil(settings.max_lease),
            millis_ceil(settings.recovery_wait),
            settings.protected_until.as_micros(),
            joined(&settings.addresses),
            settings.nonce,
        )?;
        if let Some(end) = settings.old_discovery_end {
            write!(f, " {} {}", end.as_micros(), reclaims_from.unwrap_or_default().as_micros())?;
        }
        if settings.format() == 5 {
            write!(f, " {}", pause.as_ref().map_or_else(|| NONE.to_owned(), ToString::to_string))?;
        }
        // The marker is read with each write, so it is shorter on servers that evict no keys.
        match settings.old_leases_end {
            Some(end) => write!(f, " {evictions} {}", end.as_micros()),
            None if *evictions == EvictionRecord::default() => Ok(()),
            None => write!(f, " {evictions}"),
        }
    }
}

fn joined(numbers: &[impl ToString]) -> String {
    numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn numbers<T: FromStr>(word: &str, count: usize) -> Option<Vec<T>> {
    let numbers: Vec<_> = word.split(',').map(|it| it.parse().ok()).collect::<Option<_>>()?;
    (numbers.len() == count).then_some(numbers)
}

fn time(word: &str) -> Option<WallTime> {
    word.parse().ok().map(WallTime::from_micros)
}

fn millis(word: &str) -> Option<Duration> {
    word.parse().ok().map(Duration::from_millis)
}

impl StoredMarker {
    /// Reads the value of `everlock~marker`. `None` if clients can't use it.
    pub(crate) fn parse(value: &str) -> Option<Self> {
        let mut words = value.split(' ');
        let version = words.next()?;
        if !matches!(version, "3" | "4" | "5") {
            return text::parse_prepared(value).map(Self::from);
        }
        let mut marker = text::read(&mut words)?;
        let (from, claim) = (std::mem::take(&mut marker.voting_from), marker.nonce.take());
        let nodes = marker.cluster.nodes;
        let mut word = || words.next();
        marker.cluster.max_lease = millis(word()?)?;
        let phase = match word()?.split(':').collect::<Vec<_>>()[..] {
            // The number has no meaning, but stored markers may have any.
            ["lost", started] => time(started).and(Some(Phase::Lost))?,
            ["numbered", started] => time(started).and(Some(Phase::Numbered))?,
            [NONE] => Phase::VotesFrom { time: from, claim: None },
            ["rebuilding", until, copied] => {
                let (id, copied) = (claim?.parse().ok()?, copied.parse().ok()?);
                Phase::VotesFrom {
                    time: from,
                    claim: Some(Claim { id, until: time(until)?, copied }),
                }
            }
            _ => return None,
        };
        // Fields are evaluated in the order in which they are written here.
        let generations = Generations {
            position: match (word()?, phase) {
                (NONE, Phase::Lost) => NO_POSITION,
                (position, _) => position.parse().ok().filter(|position| *position < nodes)?,
            },
            own: word()?.parse().ok()?,
            known: numbers(word()?, nodes)?,
        };
        word().filter(|word| *word == COMPLETE)?;
        let mut recovery = Recovery {
            generations: Arc::new(generations),
            phase,
            promotion: Some(word()?).filter(|word| *word != NONE).map(Arc::from),
            settings: ClusterSettings {
                version: word()?.parse().ok()?,
                max_lease: millis(word()?)?,
                recovery_wait: millis(word()?)?,
                protected_until: time(word()?)?,
                addresses: numbers(word()?, nodes)?,
                nonce: word()?.parse().ok()?,
                old_leases_end: None,
                old_discovery_end: None,
                records_pauses: version == "5",
            },
            evictions: EvictionRecord::default(),
            reclaims_from: None,
            pause: None,
        };
        if version != "3" {
            recovery.settings.old_discovery_end = Some(time(word()?)?);
            recovery.reclaims_from = Some(time(word()?)?).filter(|it| *it != WallTime::default());
        }
        if version == "5" {
            recovery.pause = match word()? {
                NONE => None,
                record => Some(PauseRecord::parse(record)?),
            };
        }
        recovery.evictions = word().map_or(Some(recovery.evictions), EvictionRecord::parse)?;
        recovery.settings.old_leases_end = word().and_then(time);
        Some(Self { marker, recovery: Some(recovery) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMON: &str = "run 0 id 3 - -1500:12:99 lost 300000";
    const SETTINGS: &str = "4 604800000 60000 77 11,12,13 99";

    #[test]
    fn markers_are_written_as_they_were_read() {
        for (head, recovery) in [
            ("3 5 2002 4 9 -", "- 2 7 0,0,7 1 -"),
            ("3 5 2002 4 9 42", "rebuilding:8:1000 2 7 0,0,7 1 f00d"),
            ("3 5 2002 4 0 -", "numbered:0 0 7 7,0,0 1 -"),
            ("3 5 2002 4 0 -", "lost:0 - 0 0,0,0 1 -"),
        ] {
            for evictions in ["", " 5:100:10:1:0:77", " 5:100:10:1:0:77 88"] {
                let text = format!("{head} {COMMON} {recovery} {SETTINGS}{evictions}");
                assert_eq!(StoredMarker::parse(&text).expect(&text).to_string(), text);
                for (format, times) in [
                    (4, "0 0"),
                    (4, "6 7"),
                    (5, "6 7 -"),
                    (5, "0 0 no-answer:8:a1:9:1:b2,c3:d4:"),
                    (5, "0 0 restart:0::0:0::d4,e5:f6,f6"),
                ] {
                    let text = format!(
                        "{format}{} {COMMON} {recovery} {SETTINGS} {times}{evictions}",
                        &head[1..]
                    );
                    assert_eq!(StoredMarker::parse(&text).expect(&text).to_string(), text);
                }
            }
        }
    }

    #[test]
    fn the_number_after_a_loss_is_ignored() {
        for phase in ["lost", "numbered"] {
            let parse = |started: u64| {
                let text =
                    format!("3 5 2002 4 0 - {COMMON} {phase}:{started} 0 7 7,0,0 1 - {SETTINGS}");
                StoredMarker::parse(&text).expect(&text)
            };
            assert_eq!(parse(6), parse(0));
        }
    }

    #[test]
    fn a_marker_with_impossible_generations_or_an_unfinished_upgrade_is_refused() {
        for recovery in [
            "- 2 7 0,0,7 0 -",
            "- 3 7 0,0,7 1 -",
            "- - 7 0,0,7 1 -",
            "- 2 7 0,7 1 -",
            "rebuilding:8:1 2 7 0,0,7 1 -",
        ] {
            let text = format!("3 5 2002 4 9 - {COMMON} {recovery} {SETTINGS}");
            assert_eq!(StoredMarker::parse(&text), None, "{text}");
        }
    }
}
