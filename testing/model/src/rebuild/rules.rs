//! The rules of the model.

rules! {
    /// A peer is read only after the announcement there.
    announce_first,
    /// A copy replaces whatever the new server has.
    overwrite,
    /// A copy has the longest lease of its sources.
    longest_lease,
    /// A copy is pinned, so that no undo deletes it.
    pinned_copies,
    /// It has the highest sequence number of the owner's entries.
    highest_number,
    /// Several candidates get a placeholder, not the value of one of them.
    placeholder,
    /// The next owner of a placeholder gets the lock only after the leases of the other candidates.
    next_owner_waits,
    /// Until then, the placeholder on a peer stands for them, and not only for its next owner.
    next_owner_shares,
    /// A placeholder on a peer is a candidate.
    copy_placeholders,
    /// A peer with a placeholder counts for each owner.
    count_placeholders,
    /// The copies are compared with a second witness before the server votes.
    second_witness,
    /// Each write is followed by another witness.
    witness_after_write,
    /// A copy stays while an entry of its owner began early enough, whichever sequence number that entry has now.
    compare_acquired_at,
    /// Early enough is up to the highest sequence number in the earlier witness, not only up to its earliest `acquired_at`.
    up_to_highest,
    /// That sequence number is at least the `acquired_at` of each entry. A slow clock may have written a lower one.
    at_least_acquired_at,
    /// A copy onto the owner's key does not change the round that it began with.
    copy_keeps_acquired_at,
    /// A rebuilder writes only while the server does not vote.
    write_before_voting,
    /// A rebuilder writes only while its claim is the last one.
    write_with_claim,
    /// A loss of data during the rebuild ends the claim.
    loss_ends_claim,
    /// A command does not count if it began before the server voted.
    time_first,
}
