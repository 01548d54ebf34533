//! What users read when look-ups fail.
//!
//! A [`Fault`] can't get more fields, and its kinds are labels in users' metrics. So the functions of this file both
//! write these texts and recognise them.

use std::time::Duration;

use super::{Fault, FaultKind};

const LOOK_UPS_FAIL: &str = "look-ups of the node's address fail, so it may lead to another server";
const OF_CONNECTIONS: &str = "new connections fail: check DNS, the password and maxclients; if a NAT \
    gateway has run out of ports, use a private address, or a proxy beside Redis";
const LOOK_UPS_ARE_LATE: &str = "look-ups of the node's address are late";
const SLOW_DNS: &str = "DNS is slow: if a name server does not answer, remove it from /etc/resolv.conf, \
    or add `options timeout:1` there";
const NO_PRIMARY: &str = "the Sentinels confirm no primary";
const OF_SENTINELS: &str = "a majority of all Sentinels must answer and agree; if some were replaced, \
    stop the old ones and run SENTINEL RESET on the others; `everlock cluster status` has the details";

/// The fault if the answers of the Sentinels name no primary. `why` has the remedy.
pub(crate) fn of_sentinels(kind: FaultKind, why: &str) -> Fault {
    Fault::unsent(kind, format!("{NO_PRIMARY}: {why}"))
}

/// The fault of an attempt to connect that has waited for DNS beyond its timeout.
pub(crate) fn slow_dns() -> Fault {
    Fault::unsent(FaultKind::Timeout, SLOW_DNS)
}

/// Whether this is such a [fault](slow_dns), or a refusal because of one.
pub(crate) fn is_slow_dns(fault: &Fault) -> bool {
    fault.detail.contains(SLOW_DNS)
}

/// The warning about a node whose connection works, while its look-ups fail with this fault.
pub(crate) fn warning(fault: &Fault) -> String {
    if fault.detail.starts_with(NO_PRIMARY) {
        format!("{LOOK_UPS_FAIL}: {}", fault.detail)
    } else if is_slow_dns(fault) {
        format!("{LOOK_UPS_ARE_LATE}, since {SLOW_DNS}")
    } else {
        format!("{LOOK_UPS_FAIL}: {OF_CONNECTIONS} ({fault})")
    }
}

/// Whether this text is such a [`warning`].
pub(crate) fn is_warning(text: &str) -> bool {
    text.starts_with(LOOK_UPS_FAIL) || text.starts_with(LOOK_UPS_ARE_LATE)
}

/// The fault of a request to that node. Requests within the `longest_lease` may still succeed.
pub(crate) fn refusal(fault: Option<&Fault>, longest_lease: Duration) -> Fault {
    let kind =
        if longest_lease.is_zero() { FaultKind::Unreachable } else { FaultKind::Unconfirmed };
    Fault::unsent(kind, fault.map_or_default(warning))
}

impl Fault {
    /// If look-ups fail: the cause and the remedy, without any address. This is for the proxy.
    pub(crate) fn look_up_advice(&self) -> Option<String> {
        if self.detail.contains(NO_PRIMARY) {
            return Some(format!("{NO_PRIMARY}: {OF_SENTINELS}"));
        }
        if is_slow_dns(self) {
            return Some(warning(self));
        }
        is_warning(&self.detail).then(|| format!("{LOOK_UPS_FAIL}: {OF_CONNECTIONS}"))
    }
}
