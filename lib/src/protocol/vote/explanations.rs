//! What users read about the fault of one node: first its cause, and then one remedy.

use super::look_up_faults::is_slow_dns;
use super::{Fault, FaultKind};

impl Fault {
    /// What the server has done, such as `refused the login`, without any address. This is for the proxy.
    pub(crate) fn cause(&self) -> &'static str {
        match self.kind {
            FaultKind::Unreachable if self.is_of_tls() => "failed the TLS handshake",
            FaultKind::Timeout if is_slow_dns(self) => "can't be reached in time",
            FaultKind::Refused => "refused the connection",
            FaultKind::Unreachable => "can't be reached",
            FaultKind::Timeout => "did not answer within the timeout",
            FaultKind::Disconnected => "has lost the connection",
            FaultKind::Loading => "is loading its data",
            FaultKind::ReadOnly => "is a read-only replica",
            FaultKind::WritesDisabled => "refuses writes",
            FaultKind::OutOfMemory => "is out of memory",
            FaultKind::NotAuthenticated => "refused the login",
            FaultKind::NoPermission => "gives the user no permission",
            FaultKind::Backlog => "has a backlog of this client's commands",
            FaultKind::Unsuitable => "can't be used",
            FaultKind::Unexpected => "gave an unexpected answer",
            FaultKind::Redirected => "does not serve the lock's hash slot now",
            FaultKind::FailedOver => "has failed over",
            FaultKind::UnknownCluster | FaultKind::Unconfirmed => "is not confirmed",
        }
    }

    /// The [cause](Self::cause) with the details and the remedy.
    pub(crate) fn explained(&self) -> String {
        use FaultKind::{FailedOver, OutOfMemory, Unconfirmed, UnknownCluster, Unsuitable};
        let (cause, detail) = (self.cause(), &*self.detail);
        let is_sentence = self.look_up_advice().is_some()
            || matches!(
                self.kind,
                FailedOver | OutOfMemory | Unconfirmed | UnknownCluster | Unsuitable
            );
        if is_sentence && !detail.is_empty() {
            return format!("{cause}: {detail}");
        }
        // Otherwise the detail quotes the server or the system, and a remedy may follow.
        let (quoted, remedy) = match detail.split_once("; ") {
            Some((quoted, remedy)) => (quoted, Some(remedy)),
            None => (detail, self.usual_remedy()),
        };
        let is_news = !quoted.is_empty() && !quoted.starts_with("Connection refused");
        let quoted = is_news.then(|| format!(" ({quoted})"));
        let remedy = remedy.map(|remedy| format!(": {remedy}"));
        format!("{cause}{}{}", quoted.unwrap_or_default(), remedy.unwrap_or_default())
    }

    /// Whether waiting is no remedy, since a setting must change.
    pub(crate) fn is_of_settings(&self) -> bool {
        // A client that is short of CPU is too slow to change a marker, and that passes.
        let is_strange =
            self.kind == FaultKind::Unexpected && !self.detail.contains("marker keeps changing");
        self.needs_operator() || self.is_of_tls() || is_strange
    }

    pub(crate) fn is_of_tls(&self) -> bool {
        ["peer certificate", "fatal alert", "without TLS"].iter().any(|it| self.detail.contains(it))
    }

    const fn usual_remedy(&self) -> Option<&'static str> {
        match self.kind {
            FaultKind::Refused | FaultKind::Unreachable => {
                Some("check the address, and that Redis runs")
            }
            FaultKind::Timeout => Some("check the network, and the load of both machines"),
            FaultKind::ReadOnly => Some("give the address of its primary"),
            _ => None,
        }
    }
}
