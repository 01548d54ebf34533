//! Removes the secrets from URLs, so that they can be shown.

/// Replaces a secret.
pub(super) const REDACTED: &str = "redacted";

/// A URL without user, password, query and fragment.
pub(super) fn url(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else {
        return REDACTED.to_owned();
    };
    // A password may contain any character, so it ends at the last `@`.
    let (before, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    if before.contains('?') {
        // The `@` may be a part of a password in the query.
        return format!("{scheme}://{REDACTED}");
    }
    format!("{scheme}://{}", rest.split(['?', '#']).next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_shown_without_secrets() {
        for (given, shown) in [
            ("redis://10.0.0.1", "redis://10.0.0.1"),
            ("rediss://user:pass@a:1/2", "rediss://a:1/2"),
            ("redis://:p@ss/w:rd@[::1]:1", "redis://[::1]:1"),
            ("https://api.example/v1?token=t#t", "https://api.example/v1"),
            ("redis+unix:///run/r.sock?pass=p", "redis+unix:///run/r.sock"),
            ("redis+unix:///run/r.sock?pass=p@ss", "redis+unix://redacted"),
            ("redis+sentinel://:p@a,b/main?sentinel_password=s", "redis+sentinel://a,b/main"),
            ("redis+sentinel://a,b/main?sentinel_password=p@ss", "redis+sentinel://redacted"),
            ("password", "redacted"),
        ] {
            assert_eq!(url(given), shown, "{given}");
        }
    }
}
