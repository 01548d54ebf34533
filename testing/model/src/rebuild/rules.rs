//! The rules of the model.

rules! {
    /// A peer is read only after the announcement there.
    announce_first,
    /// A copy replaces whatever the new server has.
    overwrite,
    /// A copy has the longest lease of its sources.
    longest_lease,
    /// If the peers have different entries of one owner, the copy is held.
    mixed_entries_hold,
    /// It has the highest number of these entries.
    highest_number,
    /// Several candidates get a placeholder, not the value of one of them.
    placeholder,
    /// A placeholder on a peer is a candidate.
    copy_placeholders,
    /// A peer with a placeholder counts for each owner.
    count_placeholders,
    /// The copies are compared with a second witness before the server votes.
    second_witness,
    /// Each write is followed by another witness.
    witness_after_write,
    /// A call is still on a peer if a held entry there began with it.
    since_keeps_call,
    /// A repair of the owner's key does not change the call that it began with.
    repair_keeps_since,
    /// A rebuilder writes only while the server does not vote.
    write_before_voting,
    /// A rebuilder writes only while its claim is the last one.
    write_with_claim,
    /// A loss of data during the rebuild ends the claim.
    loss_ends_claim,
    /// A command does not count if it began before the server voted.
    time_first,
    /// A successful attempt is never undone on a server of a position that was counted for it.
    undo_spares_quorum,
}
