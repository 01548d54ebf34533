//! `POST /console/inspect`: one lock as each node has it.
//!
//! Invariant: no response contains the holder's uuid, with which the lock can be released. A fingerprint
//! replaces it.

use std::cmp::Reverse;
use std::time::Duration;

use everlock::internal::majority;
use everlock::internal::prelude::*;
use everlock::protocol::Vote;
use everlock::{NodeId, Resource};
use everlock_http_api::{MAX_KEY_BYTES, check_length, millis_up};
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::identity::Identity;
use crate::insights::advisor::shown;
use crate::problem::Problem;
use crate::routes::common::fingerprint;

/// Nodes report the time of an acquire, not its token. The library proposes that time, rounded down to a
/// multiple of this.
pub(super) const TOKEN_STEP: u64 = 64;

/// The lock that a request is about.
#[derive(Deserialize)]
pub(super) struct NamedLock {
    identity: Option<String>,
    pub(super) key: String,
}

impl NamedLock {
    /// Checks the fields. Returns the identity, and the key on the nodes.
    pub(super) fn check(&self, app: &App) -> Result<(Identity, Resource), Problem> {
        check_length("key", &self.key, MAX_KEY_BYTES)?;
        let identity = self
            .identity
            .as_deref()
            .map_or_else(|| Some(app.authenticator.default_identity()), Identity::new);
        let identity = identity
            .ok_or_else(|| Problem::invalid("identity takes 1 to 64 of A-Z a-z 0-9 _ -"))?;
        let resource = app.resource(&identity, &self.key);
        Ok((identity, resource))
    }
}

/// The responses of all nodes about one lock.
pub(super) struct Inspection(Vec<(NodeId, Vote)>);

/// One acquisition of a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Holder<'a> {
    pub(super) owner: &'a str,
    /// The token that the acquire proposed first. Its fencing token may be higher. `None` if another program
    /// wrote the key.
    pub(super) token: Option<u64>,
}

#[derive(Serialize)]
pub(super) struct InspectResponse {
    /// `held`, `free`, `unknown`, or `split` if some nodes have the key but no quorum does.
    verdict: &'static str,
    text: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    holder: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    nodes: Vec<InspectedNode>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InspectedNode {
    #[serde(rename = "node")]
    id: String,
    says: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    remaining_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
}

/// The holder in a node's response, and the rest of its lease.
fn holder_of(vote: &Vote) -> Option<(Holder<'_>, Option<Duration>)> {
    let Vote::Holder { owner, remaining, since, .. } = vote else { return None };
    Some((Holder { owner, token: since.map(|since| since - since % TOKEN_STEP) }, *remaining))
}

impl Inspection {
    pub(super) async fn of(app: &App, resource: &Resource) -> Result<Self, Problem> {
        let votes = app.redlock.inspect(resource).await;
        votes.map(Self).map_err(|error| Problem::invalid(error.to_string()))
    }

    fn quorum(&self) -> usize {
        majority(self.0.len())
    }

    fn holders(&self) -> impl Iterator<Item = (Holder<'_>, Option<Duration>)> {
        self.0.iter().filter_map(|(_, vote)| holder_of(vote))
    }

    /// The holder that most nodes have, and their number.
    fn strongest(&self) -> Option<(Holder<'_>, usize)> {
        let nodes = |holder| self.holders().filter(|(other, _)| *other == holder).count();
        self.holders().map(|(holder, _)| (holder, nodes(holder))).max_by_key(|(_, nodes)| *nodes)
    }

    /// The holder that a quorum has.
    pub(super) fn holder(&self) -> Option<Holder<'_>> {
        self.strongest().filter(|(_, nodes)| *nodes >= self.quorum()).map(|(holder, _)| holder)
    }

    /// The verdict, and the same as a sentence.
    fn verdict(&self) -> (&'static str, String) {
        let (all, quorum) = (self.0.len(), self.quorum());
        if let Some(holder) = self.holder() {
            let own = self.holders().filter(|(other, _)| *other == holder);
            let mut left: Vec<_> = own.map(|(_, remaining)| remaining).collect();
            left.sort_by_key(|left| Reverse(left.unwrap_or(Duration::MAX)));
            let end = left[quorum - 1].map(|left| format!("for {}", shown(millis_up(left))));
            let end = end.as_deref().unwrap_or("without end");
            return ("held", format!("Held on {} of {all} nodes, {end}", left.len()));
        }
        let held = self.holders().count();
        let free = self.0.iter().filter(|(_, vote)| *vote == Vote::Absent).count();
        let unknown = all - held - free;
        if held == 0 && free >= quorum {
            ("free", format!("Free on {free} of {all} nodes"))
        } else if self.strongest().map_or(0, |(_, nodes)| nodes) + unknown >= quorum {
            ("unknown", format!("Unknown: held on {held} and free on {free} of {all} nodes"))
        } else {
            (
                "split",
                format!(
                    "Not held: {held} of {all} nodes have the key, but no quorum has one holder"
                ),
            )
        }
    }

    pub(super) fn response(&self) -> InspectResponse {
        let ((verdict, text), holder) = (self.verdict(), self.holder());
        let node = |(id, vote): &(NodeId, Vote)| {
            let (holder, remaining) = holder_of(vote).unzip();
            let says = match holder {
                Some(holder) => format!("held by {}", fingerprint(holder.owner)),
                None if *vote == Vote::Absent => "free".to_owned(),
                None => vote.to_string(),
            };
            let token = holder.and_then(|holder| holder.token);
            InspectedNode {
                id: id.to_string(),
                says,
                remaining_ms: remaining.flatten().map(millis_up),
                token,
            }
        };
        InspectResponse {
            verdict,
            text,
            holder: holder.map(|holder| fingerprint(holder.owner)),
            token: holder.and_then(|holder| holder.token),
            nodes: self.0.iter().map(node).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use everlock::protocol::{Fault, FaultKind};

    use super::*;

    /// Each character is a node: `-` is free, `?` is down, and a digit is an acquisition. The lease
    /// ends after one second on the first node, after two on the second, and so on.
    fn verdict(nodes: &str) -> (&'static str, String) {
        let vote = |(at, char): (u64, char)| match char.to_digit(10) {
            Some(since) => {
                let remaining = Some(Duration::from_secs(at));
                let since = Some(u64::from(since) * TOKEN_STEP);
                Vote::Holder { owner: "u".into(), remaining, since }
            }
            None if char == '-' => Vote::Absent,
            None => Vote::Failed(Fault::maybe_executed(FaultKind::Timeout, "")),
        };
        let votes = (1..).zip(nodes.chars()).map(vote);
        Inspection(votes.map(|vote| (NodeId::new("n"), vote)).collect()).verdict()
    }

    #[test]
    fn only_a_quorum_gives_a_verdict() {
        for (nodes, expected) in [
            ("11-", "held"),
            ("1--", "split"),
            ("12-", "split"),
            ("1-?", "unknown"),
            ("??-", "unknown"),
            ("--?", "free"),
        ] {
            assert_eq!(verdict(nodes).0, expected, "{nodes}");
        }
        assert_eq!(verdict("111").1, "Held on 3 of 3 nodes, for 2 s");
    }
}
