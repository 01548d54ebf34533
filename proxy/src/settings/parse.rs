//! Parsers of values. Their errors say which values are allowed. The caller adds the source of the value.

use std::ffi::OsStr;
use std::fmt::Display;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use clap::{Arg, ArgAction};
use everlock::internal::duration::parse_duration;
use everlock::internal::mistakes::TimeMistake;
use hyper::http::uri::Authority;
use jiff::fmt::friendly::{Designator, SpanPrinter};

use super::text::trim;

type Parsed<T> = Result<T, String>;

/// A parser for clap.
pub(crate) trait Parser<T>: Fn(&str) -> Parsed<T> + Clone + Send + Sync + 'static {}
impl<T, F: Fn(&str) -> Parsed<T> + Clone + Send + Sync + 'static> Parser<T> for F {}

pub(super) fn address(text: &str) -> Parsed<SocketAddr> {
    let numeric = match text.strip_prefix("localhost:") {
        Some(port) => format!("127.0.0.1:{port}"),
        None => text.to_owned(),
    };
    numeric
        .parse()
        .map_err(|_| format!("{text:?} is not an address to listen on: write 127.0.0.1:8080"))
}

/// Parses a host name or an IP address, and drops its port, which differs behind a published port.
pub(super) fn host(text: &str) -> Parsed<String> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    match text.parse::<Authority>() {
        Ok(it) if text.bytes().all(allowed) && !it.host().is_empty() => Ok(it.host().to_owned()),
        _ => Err(format!(
            "{text:?} is not a host name: write localhost or proxy.example.com, without a scheme \
             or a wildcard"
        )),
    }
}

/// Returns a parser of numbers within these bounds.
pub(crate) fn number<T>(least: T, most: T) -> impl Parser<T>
where
    T: Copy + FromStr + PartialOrd + Display + Send + Sync + 'static,
{
    move |text: &str| {
        let problem = match trim(text).replace('_', "").parse() {
            Ok(number) if (least..=most).contains(&number) => return Ok(number),
            // It may separate thousands or decimals.
            Err(_) if text.contains(',') => "has a comma",
            _ => "is out of bounds",
        };
        Err(format!("{text:?} {problem}: it takes a number from {least} to {most}"))
    }
}

/// Returns a parser of a number of bytes: `16KiB`, `1 MB`, `16k` or `16384`. All units are powers of 1024.
pub(super) fn size(least: usize, most: usize) -> impl Parser<usize> {
    move |text: &str| {
        let text = trim(text);
        let bytes = parse_size::Config::new().with_binary().parse_size(text).ok();
        let bytes = bytes.and_then(|bytes| usize::try_from(bytes).ok());
        let bytes = bytes.filter(|bytes| (least..=most).contains(bytes));
        bytes.ok_or_else(|| {
            format!("{text:?} is out of bounds: it takes {least} to {most} bytes, written 16384 or 16KiB")
        })
    }
}

/// Parses the first part of all keys. With a `:`, keys of different identities could collide. `~` is reserved
/// for everlock's own keys.
pub(crate) fn prefix(text: &str) -> Parsed<String> {
    let text = trim(text);
    let invalid =
        || format!("{text:?} is not a valid prefix: it takes 1 to 64 of A-Z a-z 0-9 _ . -");
    is_word(text, b"_.-").then(|| text.to_owned()).ok_or_else(invalid)
}

/// Whether the text has 1 to 64 letters and digits of ASCII and these other characters.
pub(crate) fn is_word(text: &str, others: &[u8]) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || others.contains(&byte);
    (1..=64).contains(&text.len()) && text.bytes().all(allowed)
}

/// Parses the origin of a web page, as browsers send it in the header `Origin`, or `*` for all origins.
pub(super) fn origin(text: &str) -> Parsed<String> {
    let origin = text.to_ascii_lowercase();
    let host = origin.split_once("://").map_or("", |(_, host)| host);
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    // Browsers leave out the default port of the scheme.
    let has_default_port = (origin.starts_with("https:") && host.ends_with(":443"))
        || (origin.starts_with("http:") && host.ends_with(":80"));
    if origin == "*" || (!host.is_empty() && host.bytes().all(allowed) && !has_default_port) {
        return Ok(origin);
    }
    Err(format!(
        "{text:?} is not the origin of a web page: write * or https://app.example.com, without a \
         path, and without the default port of the scheme"
    ))
}

/// Parses the value of a switch.
pub(crate) fn switch(text: &str) -> Parsed<bool> {
    match trim(text).to_ascii_lowercase().as_str() {
        "yes" | "y" | "true" | "t" | "on" | "1" => Ok(true),
        "no" | "n" | "false" | "f" | "off" | "0" => Ok(false),
        _ => Err(format!(
            "{text:?} is neither yes nor no: it takes yes, true, on, 1, no, false, off or 0"
        )),
    }
}

/// Lets a flag without a value also take one: `--json=no`.
pub(crate) fn with_switch_value(arg: Arg) -> Arg {
    if !matches!(arg.get_action(), ArgAction::SetTrue) {
        return arg;
    }
    arg.action(ArgAction::Set)
        .value_parser(switch)
        .value_name("yes|no")
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("yes")
        .default_value("no")
        .hide_default_value(true)
}

/// The line and the message of a TOML error. Its `Display` would also show the line's text, which may
/// contain a password.
pub(crate) fn toml_problem(text: &str, first_line: usize, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start));
    let line = first_line + before.map_or(0, |before| before.matches('\n').count());
    format!("line {line}: {}", error.message())
}

/// Whether a variable is blank, which counts as not set. Deployment files often contain blank variables.
pub(crate) fn is_blank(value: &OsStr) -> bool {
    value.to_str().is_some_and(|text| text.trim().is_empty())
}

// These functions parse durations as people type them, and format them as messages show them.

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
    fn sizes_have_units() {
        for (text, bytes) in [("2048", 2048), ("2KiB", 2048), ("1MiB", 1_048_576), ("4096B", 4096)]
        {
            assert_eq!(size(1, 2_000_000)(text), Ok(bytes), "{text}");
        }
        for text in ["2 KiB", "2kb", "2K", "2Ki", " 2_048\r"] {
            assert_eq!(size(1, 2_000_000)(text), Ok(2048), "{text}");
        }
        assert_eq!(size(1, 1 << 31)("16k"), Ok(16_384));
        assert_eq!(size(1, 1 << 31)("1.5GB"), Ok(3 << 29));
        for text in ["", "KiB", "-1", "1,5KiB", "99999999999999999999MiB", "2kg"] {
            assert!(size(1, 2_000_000)(text).is_err(), "{text}");
        }
    }

    #[test]
    fn origins_are_what_browsers_send() {
        for (text, origin) in [
            ("*", "*"),
            ("https://App.example.com", "https://app.example.com"),
            ("http://localhost:3000", "http://localhost:3000"),
            ("http://[::1]:3000", "http://[::1]:3000"),
            ("capacitor://localhost", "capacitor://localhost"),
        ] {
            assert_eq!(super::origin(text).as_deref(), Ok(origin), "{text}");
        }
        for text in [
            "",
            "null",
            "app.example.com",
            "https://",
            "https://app.example.com/",
            "https://*.example.com",
            "https://app.example.com:443",
            "http://app.example.com:80",
            "https://user@app.example.com",
        ] {
            assert!(origin(text).is_err(), "{text}");
        }
    }

    #[test]
    fn numbers_that_are_none_are_refused() {
        assert_eq!(number(1, 20_000)("10_000"), Ok(10_000));
        assert!(number(1, 20_000)("10,000").unwrap_err().contains("has a comma"));
        for text in ["NaN", "inf", "-0.1", "0.51", "", "1/100"] {
            assert!(number(0.0, 0.5)(text).is_err(), "{text}");
        }
    }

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
