//! The rules by which a client chooses a wait, and those that 0.10.0 lacks.

rules! {
    /// A restart is a loss of data, although the server has loaded its disk.
    distrusts_disk,
    /// A client guards a server with an earlier generation than the last one that it has seen.
    guards_returned,
    /// A new client takes a marker of the present run as proof only if the server has voted with it.
    proof_needs_vote,
    /// With a short list of Sentinels, a successor gets the long wait.
    doubts_sentinels,
    /// Its reclaims count only when no client believes a Sentinel that is cut off.
    delays_reclaims,
    /// A promotion is evidence of an old server that may run on.
    doubts_promotion,
    /// Another place is such evidence.
    doubts_address,
    /// The place is the peer address of the socket, and not the set of addresses that DNS returns.
    places_by_peer,
    /// A client that finds a new run at another address of the name tries the last good address again.
    retries_place,
    /// An answer of the earlier server on its old connection is such evidence.
    asks_old_connection,
    /// A process that began before the earlier one's last answer is such evidence.
    compares_start,
    /// A fence does not cover a server that other Sentinels name.
    compares_deployment,
    /// A client remembers only the ids of the Sentinels that have named its server.
    remembers_only_namers,
    /// A new client does not rely on the fence of a deployment if the server has no marker.
    doubts_unmarked,
    /// Nor does it while the settings protect the leases of an old server.
    doubts_protected,
    /// The long wait also covers the age of a previous answer of DNS.
    covers_answer_age,
    /// The return of an old server is such evidence.
    doubts_return,
    /// A client with such evidence makes no reclaims.
    evidence_stops_reclaims,
    /// It closes the reclaims in the marker.
    closes_reclaims,
    /// A new run at the same address gets the long wait if the client has seen a sign of a replica.
    doubts_restart_with_replica,
    /// A new client begins a long wait if it has a host name or sees a promotion.
    ignorance_waits,
    /// Such a client makes no reclaims.
    ignorance_stops_reclaims,
    /// A new client with an IP address begins a long wait if it sees a sign of a replica.
    newcomer_doubts_replica,
    /// A doubt stays until the client sees the node vote.
    keeps_doubt,
    /// The stale time begins again for each server that the client finds without a vote.
    counts_per_server,
    /// A client with evidence lengthens a wait that has begun.
    lengthens,
    /// The end of a long wait is in the settings, which outlast a further loss in the marker or in a client.
    keeps_protection,
    /// Without a recent look-up, a renewal counts only if its lease ends within the recovery wait.
    limits_renewal,
    /// With a replica, such a renewal gets half of the wait.
    halves_renewal,
}

impl Rules {
    /// The rules of 0.10.0.
    pub(super) fn former() -> Self {
        Self {
            places_by_peer: false,
            asks_old_connection: false,
            compares_start: false,
            compares_deployment: false,
            doubts_unmarked: false,
            doubts_protected: false,
            covers_answer_age: false,
            ..Self::default()
        }
    }
}
