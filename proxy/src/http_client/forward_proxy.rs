//! Finds the forward proxy that the environment sets for a URL, so that errors can name it.
//!
//! Invariant: no text contains a part of the forward proxy's user or password.

use hyper::Uri;
use hyper_util::client::proxy::matcher::Matcher;

/// A forward proxy that requests pass on their way to one host.
#[derive(Clone, Debug)]
pub(super) struct ForwardProxy {
    /// Such as `the forward proxy gate:3128 in http_proxy`.
    pub(super) name: String,
    /// How to avoid it.
    pub(super) remedy: String,
}

impl ForwardProxy {
    /// The forward proxy for this URL, by the rules that reqwest follows.
    pub(super) fn of(url: &str) -> Option<Self> {
        let url: Uri = url.parse().ok()?;
        Matcher::from_env().intercept(&url)?;
        let own = match url.scheme_str() {
            Some("https") => ["HTTPS_PROXY", "https_proxy"],
            _ => ["HTTP_PROXY", "http_proxy"],
        };
        let first_set = |names: [&'static str; 2]| {
            names.into_iter().find_map(|name| Some((name, std::env::var(name).ok()?)))
        };
        let is_usable =
            |value: &str| Matcher::builder().all(value).build().intercept(&url).is_some();
        let mut variables = [own, ["ALL_PROXY", "all_proxy"]].into_iter().filter_map(first_set);
        let (variable, value) = variables.find(|(_, value)| is_usable(value))?;
        let host = url.host()?.trim_matches(['[', ']']);
        Some(Self {
            name: format!("the forward proxy {} in {variable}", address(&value)),
            remedy: format!("to connect without it, add {host} to NO_PROXY"),
        })
    }
}

/// The host and the port in a variable. A parser of URLs would take a part of the password for them if that has an
/// unencoded `/` or `@`.
fn address(value: &str) -> &str {
    let after_login = value.rsplit_once('@').or_else(|| value.split_once("://"));
    let rest = after_login.map_or(value, |(_, rest)| rest);
    rest.split(['/', '?', '#']).next().unwrap_or_default()
}
