//! The rules of the model.

rules! {
    /// Each attempt has a new round id.
    new_round_ids,
    /// An undo deletes a lock only if its entry is exactly this round id.
    exact_undo,
    /// A repeated request pins the lock's entry.
    repeated_holds,
    /// If an earlier attempt of the same request took the lock, the new attempt replaces it in the entry.
    retry_replaces,
    /// An attempt that arrives after a later one does not replace it.
    latest_attempt_stays,
    /// An extension pins the lock's entry.
    extension_holds,
    /// The entry of a pinned value has the sequence number of the request that changed it.
    pinned_has_number,
    /// This sequence number never falls.
    pinned_number_rises,
    /// Extensions on a full node raise it, too.
    full_node_raises,
    /// The marker is read after the other commands of a write, not before them.
    marker_last,
    /// A node that lost its data does not vote for the maximum lease.
    guard,
    /// A node counts only if it has both taken the lock and fenced the token.
    fences_where_taken,
    /// An attempt that is given up is undone also on nodes that have not replied.
    undo_unanswered,
    /// After a successful acquire, the attempt is undone on nodes that took the lock but don't count.
    undo_uncounted,
    /// After a successful acquire, the attempt is undone on nodes whose reply was lost.
    undo_lost,
    /// A release does not delete a lock that the owner took later.
    release_up_to,
    /// After the validity, a release of a grant goes up to the grant's own last sequence number.
    ended_release_spares,
    /// The grant's last sequence number is that of its last extension, even if no quorum confirmed it.
    extension_counts_when_sent,
    /// A release deletes pinned values, too.
    release_ends_pinned,
    /// A release that finds a later lock is repeated only until the caller has its result.
    release_repeats_end,
    /// A release raises the floor on nodes that don't have the lock.
    release_raises_floor,
    /// A lock is copied only to nodes whose release number allows it.
    copy_checks_release,
    /// The release number must be below the copy's sequence number, not equal to it.
    copy_needs_lower_release,
    /// A copy leaves the key of another owner alone.
    copy_spares_others,
    /// A copy never shortens the lease of the owner's key.
    copy_keeps_lease,
    /// A copy with a new sequence number is sent only if the nodes show that the lock may be on a quorum.
    copy_needs_evidence,
    /// The grant's last sequence number is at least that of its last copy.
    copy_counts_when_sent,
    /// Undos and releases are sent again on a new connection.
    resend,
}

/// Which lost connections a new one kills before anything else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kill {
    /// Each that may have unread commands: the rule.
    Every,
    /// Only the previous one.
    Last,
    /// None: the server forbids `CLIENT KILL`.
    None,
}

/// The cases in which a copy may stay until its lease ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// Another process has begun a release. Then the holder takes a sequence number, while a node still has the key
    /// or will get it.
    UnfinishedRelease,
    /// Another process releases an unpinned entry, which does not raise the release number. Then the copy
    /// arrives.
    ReleasedUnpinned,
    /// A node of format 3 loses the release number with its data. Then a copy arrives that was sent by
    /// another process than the release, or after it.
    LostReleaseNumber,
}
