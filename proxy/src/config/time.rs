//! Durations, as people type them and as messages show them.

use std::time::Duration;

use everlock::internal::mistakes::with_units;

use super::parse::Parser;
use super::text::trim;

const MONTHS: &str = "M means months: write m for minutes";

/// Parses a duration. Its units may have capitals, but then `M` is refused, since it may mean minutes.
pub(crate) fn any_duration(text: &str) -> Result<Duration, String> {
    let in_lower_case = || humantime::parse_duration(&trim(text).to_lowercase()).ok();
    match humantime::parse_duration(trim(text)) {
        Ok(parsed) => Ok(parsed),
        Err(_) if has_capital_m(text) => Err(format!("{text:?} is not a duration ({MONTHS})")),
        Err(_) => in_lower_case().ok_or_else(|| {
            without_unit(text, |_| true)
                .unwrap_or_else(|| format!("{text:?} is not a duration, write 3s or 250ms"))
        }),
    }
}

/// The problem of an invalid duration that lacks only its unit. It offers the units with which the duration `fits`.
fn without_unit(text: &str, fits: impl Fn(Duration) -> bool) -> Option<String> {
    let forms = Some(with_units(trim(text))).filter(|forms| !forms.is_empty())?;
    let forms = forms.into_iter().filter_map(|(form, time)| fits(time).then_some(form));
    let forms = forms.collect::<Vec<_>>().join(" or ");
    let write = if forms.is_empty() { "" } else { ": write " };
    Some(format!("{text:?} is not a duration, since it lacks a unit{write}{forms}"))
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
            Err(problem) => match without_unit(text, |time| (least..=most).contains(&time)) {
                Some(problem) => Err(format!("{problem}; {bounds}")),
                None => Err(format!("{problem}: {bounds}")),
            },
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
    fn a_number_is_offered_the_units_that_fit_its_bounds() {
        let parse = duration(Duration::from_millis(100), Duration::from_mins(1));
        for (text, advice) in [("45", ": write 45s;"), ("500", ": write 500ms;"), ("90", ";")] {
            let problem = parse(text).unwrap_err();
            assert!(problem.contains(&format!("lacks a unit{advice} it takes")), "{problem}");
        }
    }

    #[test]
    fn units_may_have_capitals_but_m_is_never_minutes_in_silence() {
        for text in ["90s", "90S", " 1 Minute 30 SEC\r", "1.5m", "90000MS"] {
            assert_eq!(any_duration(text), Ok(Duration::from_secs(90)), "{text}");
            assert_eq!(months_warning(text), None, "{text}");
        }
        assert!(months_warning("1M").unwrap().starts_with("1M is 30days 10h"));
        assert_eq!(months_warning("1month"), None);
        for text in ["1M30S", "5M", "1h 30M"] {
            let problem = duration(Duration::ZERO, Duration::from_hours(2))(text).unwrap_err();
            assert!(problem.contains(MONTHS), "{problem}");
        }
    }
}
