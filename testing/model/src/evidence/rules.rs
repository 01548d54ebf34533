//! The conditions of evidence. P is the witness's predecessor, and N the present server.

rules! {
    /// Evidence counts only within the stale time after the last look-up that found P voting.
    is_recent,
    /// A follower counts only if its primary has heard it within half of the recovery wait.
    hears_followers,
    /// Rows A and C: P has the same run id.
    same_run,
    /// Rows A and C: P is a replica with the replication id of N.
    follows_successor,
    /// Row A: at most one known replica, which is taken for N, follows neither server.
    accounts_for_replicas,
    /// Rows A and C: each replica that P has served since the witness's last `INFO` counts as missing.
    counts_unnamed,
    /// Row A: N has had the marker that the witness saw voting.
    demotion_inherits,
    /// Row A: the former replication id of N is the one with which P voted.
    demotion_same_stream,
    /// Row B: each server that the witness has met is a restart in place.
    restarted_in_place,
    /// Row B: the witness has watched each of them to its end.
    watched_to_end,
    /// Row B: it has seen none of them as a replica.
    saw_no_demotion,
    /// Row B: it knows a replica.
    knows_replica,
    /// Row B: each known replica follows N.
    replicas_return,
    /// Row C: N has had the marker that the witness saw voting.
    handover_inherits,
    /// Row C: the former replication id of N is the one with which P voted.
    handover_same_stream,
    /// Row C: both servers have left that stream at the same offset.
    same_offset,
    /// Row C: P still has its backlog, so no full copy has rewound it.
    keeps_backlog,
    /// Row C: N has evicted no key.
    successor_kept_keys,
    /// Row C: P has evicted none that its marker does not record.
    predecessor_kept_keys,
    /// Row C: the clock of N is not ahead.
    clocks_agree,
    /// Row C: another replica than N may be missing only if it was heard within half of the recovery wait.
    excuses_only_recent,
    /// The write has no effect on another generation than the one that the witness has read first.
    names_generation,
    /// Nor has it if any client has doubted a server that the evidence does not cover.
    covers_doubts,
    /// It leaves what remains of the wait for an earlier loss.
    keeps_earlier,
    /// It opens no reclaims while that wait lasts.
    earlier_stops_reclaims,
    /// A client that has met a server which the evidence does not cover restores the long wait.
    disputes_servers,
    /// So does one that knows a replica which is no follower.
    disputes_replicas,
    /// If N votes already, such a client guards it while the wait of its last server lasts.
    guards_early_voter,
    /// After a restart beside a replica, reclaims count only from the evidence.
    restart_stops_reclaims,
    /// A client that has not watched its predecessor to the end takes no restart for harmless.
    forgets_unwatched,
}
