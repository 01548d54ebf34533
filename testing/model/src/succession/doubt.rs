//! What a client concludes from a server that does not vote.

use super::client::Client;
use super::server::Server;
use super::{Config, Url};

/// When a client asks for the long wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum LongWait {
    #[default]
    Never,
    /// It only lacks proof, so it leaves the wait alone that another client has begun.
    IfFirst,
    /// It has evidence.
    Always,
}

/// The consequences of a doubt that the old server has stopped. The default is no doubt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Doubt {
    pub(super) long_wait: LongWait,
    /// Whether this client makes no reclaims.
    pub(super) stops_reclaims: bool,
    /// Whether it closes them for all clients.
    pub(super) closes_reclaims: bool,
}

impl Doubt {
    fn waits(is_on: bool, long_wait: LongWait) -> Self {
        Self { long_wait: if is_on { long_wait } else { LongWait::Never }, ..Self::default() }
    }

    /// The consequences of both doubts.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            long_wait: self.long_wait.max(other.long_wait),
            stops_reclaims: self.stops_reclaims || other.stops_reclaims,
            closes_reclaims: self.closes_reclaims || other.closes_reclaims,
        }
    }
}

impl Config {
    /// The first case that fits applies.
    pub(super) fn doubt(self, client: &Client, server: &Server, has_returned: bool) -> Doubt {
        let rules = self.rules;
        let has_proof = match client.predecessor {
            Some(predecessor) => predecessor == server.identity,
            None => server.own_marker().is_some_and(|it| it.has_voted || !rules.proof_needs_vote),
        };
        let has_returned = has_returned && rules.doubts_return;
        if self.url == Url::Fenced || has_proof && !has_returned {
            return Doubt::default();
        }
        if self.url == Url::FewSentinels {
            return Doubt::waits(rules.doubts_sentinels, LongWait::Always);
        }
        let is_promoted = server.identity.promotion.is_some() && rules.doubts_promotion;
        let has_moved = client.predecessor.is_some_and(|it| it.address != server.identity.address);
        match client.predecessor {
            Some(_) if is_promoted || has_moved && rules.doubts_address || has_returned => Doubt {
                long_wait: LongWait::Always,
                stops_reclaims: rules.evidence_stops_reclaims,
                closes_reclaims: rules.closes_reclaims,
            },
            Some(_) => Doubt::waits(
                client.has_seen_replica && rules.doubts_restart_with_replica,
                LongWait::Always,
            ),
            None if self.url == Url::Name || is_promoted => Doubt {
                stops_reclaims: rules.ignorance_stops_reclaims,
                ..Doubt::waits(rules.ignorance_waits, LongWait::IfFirst)
            },
            None => Doubt::waits(
                client.has_seen_replica && rules.newcomer_doubts_replica,
                LongWait::IfFirst,
            ),
        }
    }

    /// The doubt of 0.9.0, which only keeps it from reclaims after a failover.
    pub(super) fn former_doubt(
        self,
        client: &Client,
        server: &Server,
        has_returned: bool,
    ) -> Doubt {
        let is_known = match client.last {
            Some(last) => last.identity == server.identity,
            None => server.own_marker().is_some_and(|it| it.has_voted),
        };
        let is_failover = server.identity.promotion.is_some() && !is_known || has_returned;
        let is_unfenced = matches!(self.url, Url::Name | Url::Ip);
        Doubt { stops_reclaims: is_failover && is_unfenced, ..Doubt::default() }
    }
}
