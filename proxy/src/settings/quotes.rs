//! Finds variables whose values are in quotes, as `docker run --env-file` passes them.
//!
//! Invariant: the quotes stay, since a secret may have them. No warning contains a value.

use everlock::internal::mistakes::QUOTES;

use super::text::trim;

const PREFIXES: [&str; 4] = ["EVERLOCK_", "EVERMIND_", "OTEL_EXPORTER_", "SSL_CERT_"];
/// `everlock lock` sets the first two for its command. A prefix in quotes gets an error.
const UNCHECKED: [&str; 3] = ["EVERLOCK_KEY", "EVERLOCK_UUID", "EVERLOCK_PREFIX"];

/// The warning for a variable that everlock reads, if its value is in quotes.
pub(crate) fn warning(name: &str, value: &str) -> Option<String> {
    let is_read = PREFIXES.iter().any(|it| name.starts_with(it)) && !UNCHECKED.contains(&name);
    let encloses = |quote| trim(value).strip_prefix(quote).is_some_and(|it| it.ends_with(quote));
    (is_read && QUOTES.into_iter().any(encloses))
        .then(|| format!("variable {name} is in quotes, which count as a part of its value"))
}
