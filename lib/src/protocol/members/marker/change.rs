//! The changes of a stored marker. Each is a pure function, like those of `command.rs`.
//!
//! Invariant: a change that depends on an earlier reading names the generation or the claim that it has seen. So
//! it has no effect after another loss of data.

use std::sync::Arc;
use std::time::Duration;

use super::clock_behind::{allow_for_clock, shows_clock_behind};
use super::evidence::{Evidence, conclude};
use super::old_server::OldServer;
use super::pause_record::{Gap, Outcome};
use super::stored::{AT_ONCE, Claim, NO_POSITION, Phase, Recovery, ServerRun, StoredMarker};
use super::{Cause, ClusterInfo, DataLoss, HEADROOM, Marker, MarkerCommand, NotVoting};
use crate::protocol::clocks::Baseline;
use crate::protocol::members::generation::{Generations, generation_at};
use crate::protocol::members::settings::{ClusterSettings, SHORT_DISCOVERY, TOKEN_LEAD};
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// A client must renew its claim within this time. Otherwise another one takes over.
pub(crate) const CLAIM_LIFE: Duration = Duration::from_secs(2);
/// The recorded promotion of a server that has returned. Its successor may still run, like an old primary.
const RETURNED: &str = "returned";

#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    test,
    derive(strum::EnumDiscriminants),
    strum_discriminants(derive(strum::VariantArray))
)]
pub(crate) enum Change {
    /// A command that needs no settings. A node that it makes active gets those of a cluster with default limits.
    Command(MarkerCommand),
    /// Guards the node, and gives it these settings if it has lost its own.
    Guard(DataLoss, ClusterSettings),
    /// Like [`Change::Guard`], but a single node without a recovery wait then votes at once, with a floor above its
    /// earlier tokens.
    VoteAtOnce(DataLoss, ClusterSettings),
    /// Like [`Change::Guard`], but an empty single server also begins its wait.
    WaitAtOnce(DataLoss, ClusterSettings),
    /// Gives an emptied server its earlier marker, if [`StoredMarker::may_restore`] allows that.
    Restore(Box<StoredMarker>),
    /// Activates a prepared node.
    Activate { nonce: String, position: usize, settings: ClusterSettings },
    /// Treats a server as one that has lost data.
    Renew { generation: u64 },
    /// Like [`Change::Renew`], for a server that was replaced, and that its node's address leads to again.
    Returned { generation: u64 },
    /// Like [`Change::Returned`], for a server that would vote before the leases of its predecessor end. All servers of
    /// its cluster with a generation below `first_valid` count as replaced, since they lack those locks, too. Otherwise
    /// a client could rebuild this one from them.
    Outlast { generation: u64, leases_end: WallTime, first_valid: u64 },
    /// Gives a server that has lost data its new generation.
    Number { position: usize, generation: u64 },
    /// Adds the generations and settings that other nodes know. Unless a quorum of voting nodes has these
    /// settings, they `were_lost`, and a wait that has begun with older ones may be too short.
    Announce { known: Vec<u64>, settings: ClusterSettings, were_lost: bool },
    /// Begins the wait, after the generation was announced on a quorum.
    Wait { generation: u64, wait: Duration, floor_base: FencingToken },
    /// Begins a rebuild, unless another client is at work.
    Claim { generation: u64, id: u64 },
    /// Renews a claim.
    Progress { id: u64, copied: u64 },
    /// Gives up a claim, so that another client can begin at once.
    Abandon { id: u64 },
    /// Ends a rebuild: the node votes.
    Finish { id: u64, known: Vec<u64>, floor_base: FencingToken },
    /// Ends the wait without a rebuild.
    Resume { generation: u64 },
    /// Records what a client has found out about the old server. Evidence shortens the wait.
    Conclude { generation: u64, finding: Result<Evidence, Gap> },
    /// Applies another change, and in the same write lengthens the wait for an old server that may still grant locks.
    Outwaiting(Box<Change>, OldServer),
}

impl Change {
    pub(crate) const READ: Self = Self::Command(MarkerCommand::Read);
    pub(crate) const RAISE: Self = Self::Command(MarkerCommand::Raise);

    /// Extends this change so that a node that is waiting also waits for the leases of this old server.
    pub(crate) fn outwaiting(self, old: Option<OldServer>) -> Self {
        match old {
            Some(old) => Self::Outwaiting(Box::new(self), old),
            None => self,
        }
    }

    /// Applies the change to the marker of a server. It is written by `now` at the latest.
    pub(crate) fn apply(self, stored: &mut Option<StoredMarker>, run: &ServerRun, now: WallTime) {
        match self {
            Self::Command(command) => apply_command(command, stored, None, run, now),
            Self::Guard(loss, settings) => {
                let evicted = stored.clone().filter(|it| it.has_only_evicted(run, now));
                let is_behind = stored.as_ref().is_some_and(|it| shows_clock_behind(it, run, now));
                apply_command(MarkerCommand::Guard(loss), stored, Some(settings), run, now);
                let Some(stored) = stored else { return };
                allow_for_clock(stored, is_behind, now);
                if let Some(before) = evicted.and_then(|it| it.recovery) {
                    wait_again(stored, &before, run, now);
                }
            }
            Self::VoteAtOnce(loss, settings) => {
                Self::Guard(loss, settings).apply(stored, run, now);
                if let Some(stored) = stored.as_mut().filter(|it| it.may_skip_wait(run, now)) {
                    skip_wait(stored, now);
                }
            }
            Self::WaitAtOnce(loss, settings) => {
                let was_empty = stored.is_none() && loss.cluster.nodes == 1;
                Self::Guard(loss, settings).apply(stored, run, now);
                if let Some(stored) = stored.as_mut().filter(|_| was_empty) {
                    begin_first_wait(stored, run, now);
                }
            }
            Self::Outwaiting(change, old) => {
                let is_first = stored.as_ref().is_none_or(|it| !it.is_of(run));
                change.apply(stored, run, now);
                if let Some(stored) = stored {
                    old.outwait(stored, is_first, run, now);
                }
            }
            Self::Restore(mut earlier) if stored.is_none() => {
                // The server has forgotten its tokens, but none of them was further ahead.
                let floor_base = token_at(now.plus(earlier.token_lead()));
                earlier.marker.floor_base = earlier.marker.floor_base.max(floor_base);
                earlier.marker.highest_time = now.plus(HEADROOM);
                if let Some(recovery) = &mut earlier.recovery {
                    recovery.evictions.begin(run.statistics);
                }
                *stored = Some(*earlier);
            }
            Self::Activate { nonce, position, settings } => {
                let is_prepared = |it: &StoredMarker| it.marker.nonce.is_some();
                let was_prepared = stored.as_ref().is_some_and(is_prepared);
                apply_command(MarkerCommand::Activate { nonce }, stored, None, run, now);
                if let Some(stored) = stored.as_mut().filter(|it| was_prepared && !is_prepared(it))
                {
                    stored.recovery = Some(Recovery::new(position, settings, run));
                }
            }
            change => {
                // A loss of data must be recorded first.
                let is_current = |stored: &&mut StoredMarker| {
                    matches!(stored.not_voting(run, now), None | Some(NotVoting::Guarded(_)))
                };
                if let Some(stored) = stored.as_mut().filter(is_current) {
                    change.apply_to_current(stored, run, now);
                }
            }
        }
    }

    fn apply_to_current(self, stored: &mut StoredMarker, run: &ServerRun, now: WallTime) {
        let generation = stored.generations().map(|generations| generations.own);
        let lead = stored.token_lead();
        let StoredMarker { marker, recovery } = stored;
        match (self, recovery) {
            (Self::Conclude { generation: seen, finding }, _) if Some(seen) == generation => {
                conclude(stored, finding, now);
            }
            (Self::Renew { generation: seen }, Some(recovery)) if Some(seen) == generation => {
                recovery.lose(run, now);
                marker.floor_base = marker.floor_base.max(token_at(now.plus(lead)));
                marker.cause = Some(Cause::Restarted);
            }
            (Self::Returned { generation: seen }, Some(recovery)) if Some(seen) == generation => {
                lose_to_rival(marker, recovery, run, now, lead);
            }
            (Self::Outlast { generation: seen, leases_end, first_valid }, Some(recovery))
                if seen == recovery.generations.own =>
            {
                lose_to_rival(marker, recovery, run, now, lead);
                recovery.learn(&vec![first_valid; marker.cluster.nodes]);
                let protected_until = &mut recovery.settings.protected_until;
                *protected_until = leases_end.max(*protected_until);
            }
            (Self::Finish { id, known, floor_base }, Some(recovery))
                if recovery.is_claimed(id, now) =>
            {
                recovery.learn(&known);
                recovery.phase = Phase::VotesFrom { time: now, claim: None };
                marker.floor_base = floor_base;
            }
            (Self::Wait { generation: seen, wait, floor_base }, Some(recovery))
                if Some(seen) == generation && recovery.phase == Phase::Numbered =>
            {
                // The node may have got newer settings since the client read it.
                let time = now.plus(wait.max(recovery.settings.wait(now)));
                recovery.phase = Phase::VotesFrom { time, claim: None };
                marker.floor_base = marker.floor_base.max(floor_base);
                if recovery.settings.has_reclaims() {
                    let last_vote = now.plus(recovery.settings.discovery_left(now));
                    recovery.reclaims_from = Some(last_vote);
                    marker.floor_base = marker.floor_base.max(token_at(last_vote.plus(lead)));
                }
            }
            (Self::Resume { generation: seen }, Some(recovery)) if Some(seen) == generation => {
                // Tokens that the node has forgotten may be ahead of the clocks.
                let soon = now.plus(TOKEN_LEAD);
                if matches!(recovery.phase, Phase::VotesFrom { time, .. } if time > soon) {
                    recovery.phase = Phase::VotesFrom { time: soon, claim: None };
                    marker.floor_base = marker.floor_base.min(token_at(now.plus(lead)));
                    let protected_until = recovery.settings.protected_until;
                    recovery.pause.iter_mut().for_each(|it| it.resume(protected_until));
                }
            }
            (change, Some(recovery)) => change.apply_to_recovery(recovery, now),
            _ => {}
        }
    }

    /// Applies a change that affects no other part of the marker than its [`Recovery`].
    fn apply_to_recovery(self, recovery: &mut Recovery, now: WallTime) {
        let (own, until) = (recovery.generations.own, now.plus(CLAIM_LIFE));
        match (self, recovery.phase) {
            (Self::Number { position, generation }, Phase::Lost) => {
                let generations = Arc::make_mut(&mut recovery.generations);
                if let Some(known) =
                    generations.known.get_mut(position).filter(|it| **it < generation)
                {
                    *known = generation;
                    (generations.position, generations.own) = (position, generation);
                    recovery.phase = Phase::Numbered;
                }
            }
            (Self::Announce { known, settings, were_lost }, _) => {
                recovery.learn(&known);
                if settings.version > recovery.settings.version {
                    if let Phase::VotesFrom { time, .. } = &mut recovery.phase
                        && were_lost
                        && now < *time
                        && settings.wait(now) > recovery.settings.wait(now)
                    {
                        *time = now.plus(settings.wait(now)).max(*time);
                    }
                    recovery.adopt(settings, now);
                }
            }
            (Self::Claim { generation, id }, Phase::VotesFrom { time, claim })
                if generation == own && now < time && claim.is_none_or(|it| it.until <= now) =>
            {
                recovery.phase =
                    Phase::VotesFrom { time, claim: Some(Claim { id, until, copied: 0 }) };
            }
            (Self::Progress { id, copied }, Phase::VotesFrom { time, .. })
                if recovery.is_claimed(id, now) =>
            {
                recovery.phase =
                    Phase::VotesFrom { time, claim: Some(Claim { id, until, copied }) };
            }
            (Self::Abandon { id }, Phase::VotesFrom { time, .. })
                if recovery.is_claimed(id, now) =>
            {
                recovery.phase = Phase::VotesFrom { time, claim: None };
            }
            _ => {}
        }
    }
}

/// Records that a server lacks the locks of another one, which may still run. Its tokens were at most `lead` ahead.
fn lose_to_rival(
    marker: &mut Marker,
    recovery: &mut Recovery,
    run: &ServerRun,
    now: WallTime,
    lead: Duration,
) {
    recovery.lose(run, now);
    recovery.promotion = run.promotion.clone().or_else(|| Some(RETURNED.into()));
    recovery.pause.iter_mut().for_each(|it| it.outcome = Outcome::Disputed);
    marker.floor_base = marker.floor_base.max(token_at(now.plus(lead)));
    marker.cause = Some(Cause::Restarted);
}

/// Begins the wait of a single node in the same write that records an eviction. Separate steps would never finish while
/// the server keeps evicting. It is still the same server, so reclaims count from the same time as `before`, or at once
/// if it was voting.
fn wait_again(stored: &mut StoredMarker, before: &Recovery, run: &ServerRun, now: WallTime) {
    let Phase::VotesFrom { .. } = before.phase else { return };
    let (position, generation) = (before.generations.position, before.generations.own + 1);
    let (wait, floor_base) = (before.wait_left(now), FencingToken::ZERO);
    Change::Number { position, generation }.apply_to_current(stored, run, now);
    Change::Wait { generation, wait, floor_base }.apply_to_current(stored, run, now);
    if let Some(recovery) = &mut stored.recovery {
        recovery.reclaims_from = wait.is_zero().then_some(AT_ONCE).or(before.reclaims_from);
    }
}

/// Gives a single node its baseline and a new generation, which need no other node. Returns the generation.
fn number_alone(stored: &mut StoredMarker, phase: Phase, now: WallTime) -> Option<u64> {
    let StoredMarker { marker, recovery: Some(recovery) } = stored else { return None };
    let baseline = Some(Baseline { offset: 0, width: 0, at: now });
    (marker.clock.first, marker.clock.baseline) = (baseline, baseline);
    let own = (recovery.generations.own + 1).max(generation_at(now));
    recovery.generations = Arc::new(Generations { position: 0, own, known: vec![own] });
    recovery.phase = phase;
    Some(own)
}

/// Lets a single node vote now. Its tokens from before were not further ahead than the lead.
fn skip_wait(stored: &mut StoredMarker, now: WallTime) {
    number_alone(stored, Phase::VotesFrom { time: WallTime::default(), claim: None }, now);
    (stored.marker.cause, stored.marker.floor_base) = (None, token_at(now.plus(TOKEN_LEAD)));
}

/// Begins the wait of a server that `?init=` has found empty. The wait and the floor base are long enough for clients
/// that still know the node without reclaims. But reclaims begin after the short discovery time, because holders would
/// lose their locks during a longer one.
fn begin_first_wait(stored: &mut StoredMarker, run: &ServerRun, now: WallTime) {
    let Some(generation) = number_alone(stored, Phase::Numbered, now) else { return };
    let (wait, floor_base) = (Duration::ZERO, FencingToken::ZERO);
    Change::Wait { generation, wait, floor_base }.apply_to_current(stored, run, now);
    if let Some(from) = stored.recovery.as_mut().and_then(|it| it.reclaims_from.as_mut()) {
        *from = now.plus(SHORT_DISCOVERY);
    }
}

fn token_at(time: WallTime) -> FencingToken {
    FencingToken::new(time.as_micros())
}

/// Applies a command. A new guard becomes a loss of data. `settings` are for a node that is not active yet.
fn apply_command(
    mut command: MarkerCommand,
    stored: &mut Option<StoredMarker>,
    settings: Option<ClusterSettings>,
    run: &ServerRun,
    now: WallTime,
) {
    let has_evicted = matches!(command, MarkerCommand::Guard(_))
        && stored.as_ref().is_some_and(|stored| stored.has_evicted(run));
    let is_other_server = stored.as_ref().is_none_or(|it| !it.is_of(run));
    let before = stored.clone().filter(|_| is_other_server);
    let (mut marker, mut recovery) = stored.take().map(|it| (it.marker, it.recovery)).unzip();
    let mut recovery = recovery.take().flatten();
    let is_new = marker.as_ref().is_none_or(|marker| marker.nonce.is_some());
    let settings = recovery.as_ref().map(|it| it.settings.clone()).or(settings.filter(|_| is_new));
    let defaults =
        |of: &ClusterInfo| ClusterSettings::new(of.max_lease, of.max_lease, vec![0; of.nodes]);
    let settings = match (settings, &command) {
        (Some(settings), _) => settings,
        (None, MarkerCommand::Guard(loss)) => defaults(&loss.cluster),
        (None, _) => {
            command.apply(&mut marker, &run.id, now);
            *stored = marker.map(|marker| {
                let recovery = marker
                    .nonce
                    .is_none()
                    .then(|| Recovery::new(0, defaults(&marker.cluster), run));
                StoredMarker { marker, recovery }
            });
            return;
        }
    };
    // The command puts the floor base one maximum lease after the loss. Tokens from before an upgrade may be that
    // far ahead, but the floor base must be over when the wait is.
    let mut cluster = marker.as_ref().filter(|_| !is_new).map(|marker| marker.cluster.clone());
    if let MarkerCommand::Guard(loss) = &mut command {
        cluster = cluster.or_else(|| Some(loss.cluster.clone()));
        if let (Some(marker), Some(recovery)) = (&mut marker, &recovery)
            && (recovery.is_promoted(run) || has_evicted)
        {
            marker.run_id.clear();
            loss.durable = false;
        }
        loss.started = None;
    }
    let first_lease = cluster.as_ref().map_or(settings.max_lease, |cluster| cluster.max_lease);
    let horizon = first_lease.min(settings.recovery_wait).max(TOKEN_LEAD);
    if let MarkerCommand::Guard(loss) = &mut command {
        loss.cluster.max_lease = horizon;
    }
    if let Some(marker) = &mut marker {
        marker.cluster.max_lease = horizon;
    }
    command.apply(&mut marker, &run.id, now);
    *stored = marker.map(|mut marker| {
        marker.cluster.max_lease = first_lease;
        if std::mem::take(&mut marker.voting_from) != WallTime::default() {
            let recovery =
                recovery.get_or_insert_with(|| Recovery::new(NO_POSITION, settings, run));
            recovery.lose(run, now);
            if recovery.settings.records_pauses && is_other_server {
                recovery.begin_record(before.as_ref(), now);
            }
            if has_evicted {
                // The public `Cause` has no variant for an eviction.
                (marker.cause, recovery.evictions.is_cause) = (None, true);
            }
        }
        StoredMarker { marker, recovery }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime::from_micros(1 << 50);
    const SHORT: Duration = Duration::from_mins(5);
    const LONG: Duration = Duration::from_hours(24);

    /// Whether a node with these settings waits long, after a short wait has arrived and then these changes.
    fn waits_long(settings: ClusterSettings, later: Option<Change>) -> bool {
        let (run, nonce) = (ServerRun::new("run"), "nonce".to_owned());
        let cluster = ClusterInfo { id: "cluster".to_owned(), nodes: 1, max_lease: SHORT };
        let mut stored = None;
        for change in [
            Change::Command(MarkerCommand::Prepare { cluster, nonce: nonce.clone(), over: None }),
            Change::Activate { nonce, position: 0, settings },
        ] {
            change.apply(&mut stored, &run, NOW);
        }
        let recovery = stored.as_mut().and_then(|it| it.recovery.as_mut()).unwrap();
        recovery.phase = Phase::Numbered;
        let (generation, floor_base) = (recovery.generations.own, FencingToken::ZERO);
        let wait = Change::Wait { generation, wait: SHORT, floor_base };
        for change in [wait].into_iter().chain(later) {
            change.apply(&mut stored, &run, NOW);
        }
        let phase = stored.unwrap().recovery.unwrap().phase;
        matches!(phase, Phase::VotesFrom { time, .. } if time > NOW.plus(LONG))
    }

    #[test]
    fn a_wait_that_was_computed_from_older_settings_lasts_for_those_of_the_node() {
        assert!(waits_long(ClusterSettings::new(LONG, LONG, vec![0]), None));
    }

    #[test]
    fn after_init_only_reclaims_ignore_the_discovery_time_without_reclaims() {
        let (init, mut stored) = (crate::protocol::members::init::Init::MaxLease(SHORT), None);
        let cluster = ClusterInfo { id: "cluster".to_owned(), nodes: 1, max_lease: SHORT };
        init.change(cluster, init.settings(0, NOW)).apply(&mut stored, &ServerRun::new("run"), NOW);
        let (StoredMarker { marker, recovery }, old) = (stored.unwrap(), Duration::from_secs(17));
        let recovery = recovery.unwrap();
        assert_eq!(recovery.reclaims_from, Some(NOW.plus(SHORT_DISCOVERY)));
        assert_eq!(recovery.wait_left(NOW), SHORT + old);
        assert!(marker.floor_base >= token_at(NOW.plus(old + TOKEN_LEAD)));
    }

    #[test]
    fn lost_limits_lengthen_a_wait_although_they_were_lowered_again() {
        let first = ClusterSettings::new(SHORT, SHORT, vec![0]);
        let lowered = first.with_limits(LONG, LONG, NOW).with_limits(SHORT, SHORT, NOW);
        for were_lost in [false, true] {
            let later = Change::Announce { known: vec![0], settings: lowered.clone(), were_lost };
            assert_eq!(waits_long(first.clone(), Some(later)), were_lost);
        }
    }
}
