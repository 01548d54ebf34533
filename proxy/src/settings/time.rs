//! Durations, as people type them and as messages show them.

use std::time::Duration;

use super::parse::Parser;
use super::text::trim;

const MONTHS: &str = "M means months: write m for minutes";

/// Parses a duration.
pub(crate) fn any_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(trim(text))
        .map_err(|error| format!("{text:?} is not a duration like 3s or 250ms: {error}"))
}

/// Returns a parser of durations within these bounds.
pub(crate) fn duration(least: Duration, most: Duration) -> impl Parser<Duration> {
    move |text: &str| {
        let bounds = format!("it takes {} to {}", shown(least), shown(most));
        match any_duration(text) {
            Ok(parsed) if (least..=most).contains(&parsed) => Ok(parsed),
            Ok(_) if has_capital_m(text) => {
                Err(format!("{text} is out of bounds ({MONTHS}): {bounds}"))
            }
            Ok(_) => Err(format!("{text} is out of bounds: {bounds}")),
            Err(problem) => Err(format!("{problem}; {bounds}")),
        }
    }
}

/// The warning about a valid duration with the unit `M`.
pub(crate) fn months_warning(text: &str) -> Option<String> {
    let parsed = any_duration(text).ok().filter(|_| has_capital_m(text))?;
    Some(format!("{} is {}, since {MONTHS}", trim(text), shown(parsed)))
}

fn has_capital_m(text: &str) -> bool {
    text.split(|char: char| !char.is_alphabetic()).any(|unit| unit == "M")
}

/// Formats a duration as [`duration`] parses it.
pub(crate) fn shown(duration: Duration) -> String {
    const DAY: u64 = 24 * 60 * 60;
    // humantime would write 31 days as `1month 13h 26m 24s`.
    let days = Some(duration.as_secs() / DAY).filter(|days| *days >= 30).unwrap_or(0);
    let rest = duration.saturating_sub(Duration::from_secs(days * DAY));
    match (days, humantime::format_duration(rest)) {
        (0, rest) => rest.to_string(),
        _ if rest.is_zero() => format!("{days}days"),
        (_, rest) => format!("{days}days {rest}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_cause_and_the_bounds() {
        let parse = duration(Duration::from_millis(100), Duration::from_mins(1));
        for (text, cause) in [("45", "unit needed"), ("45S", "unknown time unit \"S\"")] {
            let problem = parse(text).unwrap_err();
            assert!(problem.contains(cause) && problem.ends_with("100ms to 1m"), "{problem}");
        }
    }

    #[test]
    fn a_capital_m_is_never_months_in_silence() {
        for text in ["90s", " 1 minute 30 sec\r", "1.5m", "90000ms"] {
            assert_eq!(any_duration(text), Ok(Duration::from_secs(90)), "{text}");
            assert_eq!(months_warning(text), None, "{text}");
        }
        assert!(months_warning("1M").unwrap().starts_with("1M is 30days 10h"));
        assert_eq!(months_warning("1month"), None);
        for text in ["1M30s", "5M", "1h 30M"] {
            let problem = duration(Duration::ZERO, Duration::from_hours(2))(text).unwrap_err();
            assert!(problem.contains(MONTHS), "{problem}");
        }
    }
}
