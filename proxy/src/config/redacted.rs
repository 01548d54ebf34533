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

/// A node's valid URL with one more parameter. Words in capitals stand for its secrets.
pub(crate) fn url_with(url: &str, parameter: &str) -> String {
    let (url, fragment) = url.split_at(url.find('#').unwrap_or(url.len()));
    let (start, query) = url.split_once('?').unwrap_or((url, ""));
    let start = match (start.split_once("://"), start.rsplit_once('@')) {
        (Some((scheme, login)), Some((_, host))) if !login.starts_with('/') => {
            format!(
                "{scheme}://{}:PASSWORD@{host}",
                if login.starts_with(':') { "" } else { "USER" }
            )
        }
        _ => start.to_owned(),
    };
    let shown = |pair: &str| match pair.split_once('=') {
        Some((name, value)) if name.contains("pass") || value.contains(['@', '?']) => {
            format!("{name}={}", name.to_uppercase())
        }
        _ => pair.to_owned(),
    };
    let pairs: Vec<_> =
        query.split('&').filter(|it| !it.is_empty()).chain([parameter]).map(shown).collect();
    format!("{start}?{}{fragment}", pairs.join("&"))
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
