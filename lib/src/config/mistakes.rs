//! Explains common mistakes in URLs, times and certificates. The proxy uses this, too. It is not part of the stable
//! interface.

use std::time::Duration;

use super::duration::{may_have_thousands, parse_duration, with_fractions};

/// The characters that a shell would have removed.
pub const QUOTES: [char; 2] = ['"', '\''];

/// The problem of a URL in quotes. Such a URL is refused, since the variables beside it probably have quotes too, and
/// a prefix with quotes names other locks.
pub const QUOTED_URL: &str = "the URL is in quotes: remove them, since `docker run --env-file` and \
    similar tools pass them on";

/// Remedies that each client can follow. The command replaces them by its flags.
pub const UNKNOWN_AUTHORITY: &str =
    "give the certificate of its authority, with `ssl_ca_certs=FILE` in the URL";
/// See [`UNKNOWN_AUTHORITY`].
pub const NO_CLIENT_CERTIFICATE: &str =
    "give a client certificate, with `ssl_certfile=FILE&ssl_keyfile=FILE` in the URL";

/// The error for empty nodes, if there are several or the user is an operator.
pub const NEEDS_CLUSTER_INIT: &str = "Redis is not initialised: it is new, or has lost its data. Run `everlock cluster \
    init` with all nodes, and with their earlier --max-lease and --recovery-wait. New locks then pause once, by default \
    for five to eight minutes. If the servers are new, `everlock cluster init --new` has no pause";

/// The error for empty nodes, if one of them has evicted keys under this policy, which spares none.
pub(crate) fn evicted(policy: &str) -> String {
    format!(
        "Redis is not initialised: it was full, and has evicted keys under maxmemory-policy {policy}, so it probably \
         has lost its data. Set `maxmemory-policy volatile-lru` or noeviction, which keep everlock's own keys. Then run \
         `everlock cluster init` with all nodes, and with their earlier --max-lease and --recovery-wait. \
         New locks then pause once, by default for five to eight minutes"
    )
}

/// A node's valid URL with further parameters. Words in capitals stand for its secrets.
pub fn url_with(url: &str, parameters: &str) -> String {
    let url = url.trim();
    let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
    let (start, query) = url.split_once('?').unwrap_or((url, ""));
    let parts = start.split_once("://").filter(|(_, rest)| !rest.starts_with('/'));
    let start = match parts.and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?))) {
        Some((scheme, (login, host))) => format!("{scheme}://{}@{host}", masked(login)),
        None => start.to_owned(),
    };
    let shown = |pair: &str| match pair.split_once('=') {
        Some((_, "")) | None => pair.to_owned(),
        Some((name, value)) if name.contains("pass") || value.contains(['@', '?']) => {
            format!("{name}={}", name.to_uppercase())
        }
        Some(_) => pair.to_owned(),
    };
    let pairs = query.split('&').filter(|it| !it.is_empty()).map(shown);
    let pairs = pairs.chain([parameters.to_owned()]).filter(|it| !it.is_empty());
    match pairs.collect::<Vec<_>>().join("&") {
        query if query.is_empty() => format!("{start}{fragment}"),
        query => format!("{start}?{query}{fragment}"),
    }
}

/// What stands for the text before the `@` of a URL.
pub(crate) fn masked(login: &str) -> &'static str {
    match login.split_once(':').unwrap_or((login, "")) {
        ("", "") => "",
        ("", _) => ":PASSWORD",
        (_, "") => "USER",
        _ => "USER:PASSWORD",
    }
}

/// A mistake in a time that can't be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum TimeMistake {
    /// Its last unit is missing, as in `45` or `1m30`.
    #[display("lacks a unit")]
    NoUnit,
    /// A unit has capitals, as in `30S`.
    #[display("has a unit with capitals")]
    Capitals,
    /// A point or a comma may separate thousands or begin a fraction, as in `60.000ms`.
    #[display("has a separator that can be read in two ways")]
    Separator,
}

impl TimeMistake {
    /// The mistake in an invalid time, with the valid forms that may have been meant. There is at least one.
    pub fn of(time: &str) -> Option<(Self, Vec<(String, Duration)>)> {
        let candidates = [
            (Self::NoUnit, with_units(time)),
            (Self::Capitals, in_lower_case(time)),
            (Self::Separator, without_separators(time)),
        ];
        candidates.into_iter().find_map(|(mistake, forms)| {
            let valid = |form: String| parse_duration(&form).map(|parsed| (form, parsed));
            let forms: Vec<_> = forms.into_iter().filter_map(valid).collect();
            (!forms.is_empty()).then_some((mistake, forms))
        })
    }
}

/// The forms of a time with the units that it may lack.
fn with_units(time: &str) -> Vec<String> {
    let units = match time.trim_end_matches(|it: char| it.is_ascii_digit() || it == '.').trim_end()
    {
        _ if !time.ends_with(|last: char| last.is_ascii_digit()) => &[][..],
        "" => &["s", "ms"],
        // The last number of `1h30` or `1m30` has the next smaller unit.
        start if start.ends_with('h') => &["m"],
        start if start.ends_with('m') => &["s"],
        _ => &[],
    };
    units.iter().map(|unit| format!("{time}{unit}")).collect()
}

/// The form of a time without capitals. The unit `M` has none, since it may stand for months.
fn in_lower_case(time: &str) -> Vec<String> {
    let has_months = time.split(|it: char| !it.is_ascii_alphabetic()).any(|unit| unit == "M");
    let lower = time.to_ascii_lowercase();
    if has_months || lower == time { Vec::new() } else { vec![lower] }
}

/// Both readings of a time that may have thousands.
fn without_separators(time: &str) -> Vec<String> {
    if !may_have_thousands(time) {
        return Vec::new();
    }
    let fraction = with_fractions(time).filter(|it| it.subsec_nanos().is_multiple_of(1_000_000));
    let fraction = fraction.map(|it| format!("{}ms", it.as_millis()));
    std::iter::once(time.replace(['.', ','], "")).chain(fraction).collect()
}

/// Whether an invalid URL is in quotes, or is the first or the last of a list in quotes.
pub fn has_quotes(url: &str) -> bool {
    url.starts_with(QUOTES) || url.ends_with(QUOTES)
}

/// Parts of rustls's errors for certificates that redis-cli accepts, and their causes.
const FORMS: [(&str, &str); 3] = [
    ("CaUsedAsEndEntity", "is marked as an authority (CA:TRUE)"),
    ("UnsupportedCertVersion", "has version 1 of X.509"),
    ("not valid for any names", "has no subjectAltName, and its common name does not count"),
];

/// Other parts of rustls's errors, and their remedies.
const REMEDIES: [(&str, &str); 4] = [
    ("certificate not valid for name", "put a host name of the certificate into the URL"),
    ("certificate expired", "renew the server's certificate, or correct this machine's clock"),
    // It ends before it begins.
    ("certificate: Expired", "renew the server's certificate"),
    ("certificate not valid yet", "correct the clock of this machine, or of the one that made it"),
];

/// The errors of rustls for a certificate of an unknown authority. A renewed authority often keeps its name, and then
/// only the signature or its algorithm is wrong.
const OF_AUTHORITY: [&str; 3] =
    ["UnknownIssuer", "BadSignature", "UnsupportedSignatureAlgorithmForPublicKey"];

/// The name of the error of rustls in this text, if it means that the server's authority is not trusted.
pub fn unknown_authority(error: &str) -> Option<&'static str> {
    let (_, cause) = error.split_once("invalid peer certificate: ")?;
    OF_AUTHORITY.into_iter().find(|name| cause.starts_with(name))
}

/// The remedy for this error of rustls, if the server's certificate would be refused with any authority.
pub fn certificate_remedy(error: &str) -> Option<String> {
    let matches = |(part, _): &(&str, &str)| error.contains(part);
    // One certificate often has several of these faults, so the remedy covers all of them.
    let of_form = FORMS.into_iter().find(matches).map(|(_, cause)| {
        format!(
            "the server's certificate {cause}: make a new one, and give `openssl req -x509` the \
             options `-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:HOST`, with \
             IP: for an address"
        )
    });
    of_form.or_else(|| REMEDIES.into_iter().find(matches).map(|(_, remedy)| remedy.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_goes_before_the_fragment_of_a_url_without_secrets() {
        for (url, shown) in [
            ("rediss://:p@ss@a:1#insecure", "rediss://:PASSWORD@a:1?x=1#insecure"),
            (
                "rediss://me:p@a/2?prefix=b:#insecure\n",
                "rediss://USER:PASSWORD@a/2?prefix=b:&x=1#insecure",
            ),
            ("redis://me@a?password=", "redis://USER@a?password=&x=1"),
            ("redis://a?password=p@ss#", "redis://a?password=PASSWORD&x=1#"),
            ("unix:///a@b?pass=p", "unix:///a@b?pass=PASS&x=1"),
        ] {
            assert_eq!(url_with(url, "x=1"), shown);
        }
    }

    #[test]
    fn a_time_gets_the_forms_that_it_may_have_meant() {
        for (time, forms) in [
            ("45", "45s 45ms"),
            ("1m30", "1m30s"),
            ("1h30", "1h30m"),
            ("30S", "30s"),
            ("250MS", "250ms"),
            ("1M", ""),
            ("60.000ms", "60000ms 60ms"),
            ("60,000ms", "60000ms 60ms"),
            ("1.500ms", "1500ms"),
            ("3.600.000ms", "3600000ms"),
            ("5s", ""),
            ("x5", ""),
            ("", ""),
        ] {
            let found = TimeMistake::of(time).into_iter().flat_map(|(_, forms)| forms);
            let found: Vec<_> = found.map(|(text, _)| text).collect();
            assert_eq!(found.join(" "), forms, "{time}");
        }
    }
}
