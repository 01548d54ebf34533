//! Durations, as people type them and as messages show them.

use std::time::Duration;

use everlock::internal::duration::parse_duration;
use everlock::internal::mistakes::TimeMistake;
use jiff::fmt::friendly::{Designator, SpanPrinter};

use super::parse::Parser;
use super::text::trim;

/// Parses a duration.
pub(crate) fn any_duration(text: &str) -> Result<Duration, String> {
    parse_duration(trim(text)).ok_or_else(|| {
        format!("{text:?} is not a duration like 3s or 250ms: {}", remedy(trim(text)))
    })
}

fn remedy(text: &str) -> String {
    let Some((mistake, forms)) = TimeMistake::of(text) else {
        return "write whole numbers with the units d, h, m, s and ms, in this order".to_owned();
    };
    let forms = forms.into_iter().map(|(form, _)| form).collect::<Vec<_>>().join(" or ");
    match mistake {
        TimeMistake::NoUnit => format!("it {mistake}, as in {forms}"),
        TimeMistake::Capitals | TimeMistake::Separator => format!("it {mistake}: write {forms}"),
    }
}

/// Returns a parser of durations within these bounds.
pub(crate) fn duration(least: Duration, most: Duration) -> impl Parser<Duration> {
    move |text: &str| {
        let bounds = format!("it takes {} to {}", shown(least), shown(most));
        match any_duration(text) {
            Ok(parsed) if (least..=most).contains(&parsed) => Ok(parsed),
            Ok(_) => Err(format!("{text} is out of bounds: {bounds}")),
            Err(problem) => Err(format!("{problem}; {bounds}")),
        }
    }
}

/// Formats a duration as [`duration`] parses it.
pub(crate) fn shown(duration: Duration) -> String {
    const DAY: u64 = 24 * 60 * 60;
    // The printer's largest unit for a duration is the hour.
    let days = duration.as_secs() / DAY;
    let rest = duration.saturating_sub(Duration::from_secs(days * DAY));
    let time =
        SpanPrinter::new().designator(Designator::HumanTime).unsigned_duration_to_string(&rest);
    let unit = if days == 1 { "day" } else { "days" };
    match days {
        0 => time,
        _ if rest.is_zero() => format!("{days}{unit}"),
        _ => format!("{days}{unit} {time}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_cause_and_the_bounds() {
        let parse = duration(Duration::from_millis(100), Duration::from_mins(1));
        let units = "the units d, h, m, s and ms";
        for (text, cause) in
            [("45", "lacks a unit, as in 45s or 45ms"), ("45S", "write 45s;"), ("1M", units)]
        {
            let problem = parse(text).unwrap_err();
            assert!(problem.contains(cause) && problem.ends_with("100ms to 1m"), "{problem}");
        }
    }

    #[test]
    fn a_duration_is_shown_as_it_is_typed() {
        for text in ["0s", "250us", "1s 500ms", "3m 2s", "1day", "1day 2h", "31days", "31days 1s"] {
            assert_eq!(shown(any_duration(text).unwrap()), text);
        }
    }
}
