//! The advice that a URL gets if its server is empty.

use std::time::Duration;

use super::Target;
use crate::config::mistakes::{NEEDS_CLUSTER_INIT, url_with};
use crate::protocol::members::init::Init;

/// The error for empty nodes with these URLs. Each advice names the case in which it is safe.
pub fn not_initialised(urls: &[String]) -> String {
    let [url] = urls else { return NEEDS_CLUSTER_INIT.to_owned() };
    // With `init`, only an unfinished `cluster init` leaves a server in this state.
    let takes_init = |it: &Target| !it.is_cluster() && it.init.is_none();
    let Some(target) = Target::parse(url).ok().filter(takes_init) else {
        return NEEDS_CLUSTER_INIT.to_owned();
    };
    // A failover under Sentinel takes more than 30 s by default, which a holder's lease must cover.
    let init = Init::MaxLease(Duration::from_secs(if target.has_sentinels() { 60 } else { 30 }));
    let new_url = url_with(url, &init.to_string());
    // Nothing can be appended to a URL with a fragment.
    let advice = if url.contains('#') {
        format!("write the URL as `{new_url}`")
    } else {
        format!("add `{}{init}` to the URL", if url.contains('?') { '&' } else { '?' })
    };
    let seconds = |more: Duration| (init.pause() + more).as_secs_f64().ceil();
    let (short, long) = (seconds(Duration::ZERO), seconds(target.added_wait()));
    let pause = match (target.statements.is_fenced, target.has_host_name()) {
        (false, true) => format!("{long} s"),
        (false, false) if !target.has_sentinels() => {
            format!("{short} s, or {long} s with a replica")
        }
        _ => format!("{short} s"),
    };
    let secrets =
        if new_url.contains("PASS") { ", with your login in place of the capitals" } else { "" };
    format!(
        "Redis is not initialised: it is new, or has lost its data. If it is new, {advice}: new locks then pause once, \
         for about {pause}. To skip that pause, run `everlock cluster init --new --node '{new_url}'`{secrets}. If it \
         has lost its data, give init its earlier maximum lease instead, which is 5m unless you have chosen another"
    )
}
