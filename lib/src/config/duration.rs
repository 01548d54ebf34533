//! Durations, as people type them in URLs and flags. The proxy uses this, too. It is not part of the stable interface.

use std::time::Duration;

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

/// Reads a duration such as `250ms`, `1h 30m` or `0`. Months and years have no fixed length, and are refused.
pub fn parse_duration(text: &str) -> Option<Duration> {
    match text.trim() {
        "0" => Some(Duration::ZERO),
        // The parser would take `60,000ms` and `60.000ms` for 60 ms.
        text if text.contains(',') || may_have_thousands(text) => None,
        text => with_fractions(text),
    }
}

/// Reads each point or comma as the beginning of a fraction.
pub(super) fn with_fractions(text: &str) -> Option<Duration> {
    let span = SpanParser::new().parse_span(text).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// Whether a point or a comma in one of its numbers may separate thousands.
pub(super) fn may_have_thousands(text: &str) -> bool {
    let is_grouped = |number: &str| {
        number.split_once(['.', ',']).is_some_and(|(first, groups)| {
            (1..=3).contains(&first.len())
                && !first.starts_with('0')
                && groups.split(['.', ',']).all(|group| group.len() == 3)
        })
    };
    text.split(|it: char| !matches!(it, '0'..='9' | '.' | ',')).any(is_grouped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_has_one_meaning() {
        for (text, millis) in [
            ("0", 0),
            ("0s", 0),
            ("90000ms", 90_000),
            ("1.5m", 90_000),
            ("1.25s", 1_250),
            ("0.250s", 250),
            ("1000.500s", 1_000_500),
            (" 1 minute 30 sec\r", 90_000),
            ("1h30m", 5_400_000),
            ("31days 1s", 2_678_401_000),
            ("2w", 1_209_600_000),
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "45", "45S", "1M", "1month", "1y", "60,000ms", "-5s", "5s ago", "1:30"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
        for text in ["60.000ms", "3.600s", "1.440m", "1h 1.800s", "3.600.000ms"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }
}
