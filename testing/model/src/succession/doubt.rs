//! What a client concludes from a server that does not vote.

use super::client::Client;
use super::server::{Marker, Server};
use super::{Config, DISCOVERY, Rules, Url};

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

impl Rules {
    /// Where a client with these rules locates a server.
    pub(super) const fn place(self, server: &Server) -> u8 {
        if self.places_by_peer { server.identity.address } else { server.listing }
    }

    /// Whether one of the three signs of a restart in place is missing.
    fn sees_move(self, client: &Client, server: &Server) -> bool {
        let is_elsewhere = client.predecessor.is_some_and(|it| it.place != self.place(server));
        let other = client.last.filter(|it| it.identity.run != server.identity.run);
        // A cold standby never shows an overlap, as if each one were within the tolerance.
        let overlaps =
            other.is_some_and(|it| server.is_warm || server.identity.run < it.identity.run);
        self.doubts_address && (is_elsewhere || client.has_detoured)
            || self.asks_old_connection && other.is_some_and(|it| it.is_connected)
            || self.compares_start && overlaps
    }

    /// Whether the old server may belong to another deployment, which the fence does not cover.
    fn doubts_deployment(self, client: &Client, server: &Server) -> bool {
        if client.predecessor.is_some() {
            let is_new =
                client.last.is_some_and(|it| it.identity.deployment != server.identity.deployment);
            return self.compares_deployment && is_new && !client.has_glimpsed;
        }
        let is_protected = |it: Marker| self.doubts_protected && it.protection > DISCOVERY;
        server.marker.map_or(self.doubts_unmarked, is_protected)
    }
}

impl Config {
    /// The first case that fits applies.
    pub(super) fn doubt(
        self,
        rules: Rules,
        client: &Client,
        server: &Server,
        has_returned: bool,
    ) -> Doubt {
        let has_proof = match client.predecessor {
            Some(predecessor) => predecessor.identity == server.identity,
            None => server.own_marker().is_some_and(|it| it.has_voted || !rules.proof_needs_vote),
        };
        let has_returned = has_returned && rules.doubts_return;
        let is_fenced = self.url == Url::Fenced
            || self.url == Url::Deployment && !rules.doubts_deployment(client, server);
        if is_fenced || has_proof && !has_returned {
            return Doubt::default();
        }
        if self.url == Url::FewSentinels {
            return Doubt::waits(rules.doubts_sentinels, LongWait::Always);
        }
        let is_promoted = server.identity.promotion.is_some() && rules.doubts_promotion;
        let has_moved = rules.sees_move(client, server);
        match client.predecessor {
            Some(_) if is_promoted || has_moved || has_returned => Doubt {
                long_wait: LongWait::Always,
                stops_reclaims: rules.evidence_stops_reclaims,
                closes_reclaims: rules.closes_reclaims,
            },
            Some(_) => Doubt::waits(
                client.has_seen_replica && rules.doubts_restart_with_replica,
                LongWait::Always,
            ),
            None if self.url != Url::Ip || is_promoted => Doubt {
                stops_reclaims: rules.ignorance_stops_reclaims,
                ..Doubt::waits(rules.ignorance_waits, LongWait::IfFirst)
            },
            None => Doubt::waits(
                client.has_seen_replica && rules.newcomer_doubts_replica,
                LongWait::IfFirst,
            ),
        }
    }
}
