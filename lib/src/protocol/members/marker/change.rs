//! The changes of a stored marker. Each is a pure function, like those of `command.rs`.
//!
//! [`Change`] lists the changes. An [`OldServer`] lengthens the wait of its successor, and [`Evidence`] shortens it
//! again.
//!
//! Invariant: a change that depends on an earlier reading names the generation or the claim that it has seen. So
//! it has no effect after another loss of data.

use std::sync::Arc;
use std::time::Duration;

use super::pause_record::{Gap, Outcome, Proof, ServerId, Suspects};
use super::{
    AT_ONCE, Cause, Claim, ClusterInfo, DEFAULT_MAX_LEASE, DataLoss, HEADROOM, Marker,
    MarkerCommand, NO_POSITION, NotVoting, Phase, Recovery, ServerRun, StoredMarker,
};
use crate::protocol::clocks::Baseline;
use crate::protocol::members::generation::{Generations, generation_at, time_of};
use crate::protocol::members::settings::{
    ClusterSettings, SHORT_DISCOVERY, TOKEN_LEAD, short_wait,
};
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
                apply_evidence(stored, finding, now);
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

/// Gives a node that has just lost data a full pause in place of a [short one](crate::protocol::members::settings), if
/// its clock `is_behind` that of the old server.
///
/// Tokens follow the clock. If the old primary granted a token at 12:00:20, and its successor's clock shows 12:00:05, a
/// pause of 5 s would end with lower tokens. The floor base would also be below that token, so its holder could not
/// reclaim the lock.
fn allow_for_clock(stored: &mut StoredMarker, is_behind: bool, now: WallTime) {
    let StoredMarker { marker, recovery: Some(recovery) } = stored else { return };
    let settings = &mut recovery.settings;
    if recovery.phase != Phase::Lost || short_wait(settings).is_none() {
        return;
    }
    if is_behind {
        // With a maximum lease of a day, a clock that is a second behind must not stop locks for a day.
        let wait = settings.max_lease.min(DEFAULT_MAX_LEASE);
        settings.protected_until = settings.protected_until.max(now.plus(wait));
    }
    // A second loss of data during the longer wait must not lower the floor base again.
    let floor_base = FencingToken::new(settings.protected_until.as_micros());
    marker.floor_base = marker.floor_base.max(floor_base);
}

/// Whether a marker that has survived a loss of data shows that the server's clock is behind the one that wrote it. A
/// healthy marker is up to [`HEADROOM`] ahead.
fn shows_clock_behind(stored: &StoredMarker, run: &ServerRun, now: WallTime) -> bool {
    stored.marker.highest_time > now.plus(HEADROOM)
        && stored.not_voting(run, now).is_some_and(NotVoting::needs_guard)
        && !stored.has_only_evicted(run, now)
}

/// A client's reason to believe that an old server may still grant locks.
///
/// It lengthens the wait of that server's successor.
///
/// A stale address leads clients to the old server for up to the stale time, and the leases that it grants then last
/// for up to the recovery wait. With a stale time of 150 s and a recovery wait of 30 s:
///
/// ```text
/// 0 s                                  150 s  152 s             182 s
/// ├─ look-ups may find the old server ─┼──────┼─ its leases end ─┼─▶ the successor votes
/// ```
///
/// That end is stored as `protected_until`, which delays each wait of any node. A new field would
/// avoid that, but 0.10.0 would drop it, whereas it obeys, keeps and restores this one. In format 5,
/// [`Evidence`] may lower it again.
///
/// Invariant: the end of those leases is stored in the settings. Clients of each release compute all waits from these,
/// and restore them after a flush. So a further loss of data does not shorten the wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OldServer {
    /// When the client first saw the present server without a vote, by that server's clock.
    pub(crate) since: WallTime,
    /// For how long look-ups may find the old server, also by a previous answer of DNS.
    pub(crate) stale_time: Duration,
    /// Whether the client has seen the change itself. Otherwise it only can't rule one out, and it leaves a wait alone
    /// that another client has begun.
    pub(crate) is_seen: bool,
    /// For how long no reclaim may count. `None` if none may count at all.
    pub(crate) reclaims_after: Option<Duration>,
    /// What evidence must cover. `None` with Sentinels, where none counts.
    pub(crate) suspects: Option<Suspects>,
}

impl OldServer {
    /// Lengthens the wait of a node, unless it votes or its operator has chosen a short wait. `is_first` says whether
    /// this client has just begun that wait.
    fn outwait(
        mut self,
        stored: &mut StoredMarker,
        is_first: bool,
        run: &ServerRun,
        now: WallTime,
    ) {
        if !matches!(stored.not_voting(run, now), Some(NotVoting::Guarded(_))) {
            return;
        }
        let StoredMarker { marker, recovery: Some(recovery) } = stored else { return };
        if recovery.settings.is_opt_out() {
            return;
        }
        if let (Some(suspects), Some(record)) = (&self.suspects, &mut recovery.pause) {
            // A client that has seen the address move knows more than one that has just started.
            self.is_seen |= suspects.has_moved && !suspects.servers.is_empty();
            if record.answers(suspects) || !is_first && !self.is_seen {
                return;
            }
            record.note(suspects);
            self.reclaims_after = self.reclaims_after.filter(|_| !self.is_seen);
        }
        if !is_first && !self.is_seen {
            return;
        }
        // The address had already moved when the generation began. So a client that notices the move late does not
        // lengthen the wait further.
        let since = recovery.numbered().map_or(self.since, |it| time_of(it.own).min(self.since));
        let settings = &mut recovery.settings;
        match self.reclaims_after {
            None => recovery.reclaims_from = None,
            Some(Duration::ZERO) => {}
            Some(delay) => {
                let from = since.plus(delay + SHORT_DISCOVERY);
                settings.old_discovery_end = settings.old_discovery_end.map(|it| it.max(from));
                recovery.reclaims_from = recovery.reclaims_from.map(|it| it.max(from));
            }
        }
        let leases_end = since.plus(self.stale_time + settings.recovery_wait);
        // An operator may have ended a wait that was long enough.
        if leases_end <= settings.protected_until {
            return;
        }
        settings.protected_until = leases_end;
        let last_token = now.plus(settings.old_tokens_end(now));
        if let Phase::VotesFrom { time, .. } = &mut recovery.phase {
            let end = leases_end.plus(settings.discovery_left(now));
            if end <= *time {
                return;
            }
            *time = end;
        }
        marker.floor_base = marker.floor_base.max(FencingToken::new(last_token.as_micros()));
    }
}

/// A client's evidence that some servers have stopped granting locks.
///
/// It shortens the long wait of a single node.
///
/// Invariant: evidence never shortens what remains of an earlier wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Evidence {
    pub(crate) proof: Proof,
    pub(crate) stopped: Vec<ServerId>,
    /// The hashes of the addresses of the replicas that follow the present server.
    pub(crate) followers: Vec<u32>,
    /// The old server's tokens were not above this one. After a handover, it is the old server's floor base instead.
    pub(crate) floor_base: FencingToken,
    /// After a handover: the wait that makes up for the difference of the clocks.
    pub(crate) settling: Duration,
    /// An operator has ended the wait for leases that could last until then.
    pub(crate) resumed_until: WallTime,
}

/// Records what a client has found out about the old server, and shortens a wait that has begun by its evidence.
pub(super) fn apply_evidence(
    stored: &mut StoredMarker,
    finding: Result<Evidence, Gap>,
    now: WallTime,
) {
    let lead = stored.token_lead();
    let StoredMarker { marker, recovery: Some(recovery) } = stored else { return };
    let Phase::VotesFrom { time: long_end, .. } = recovery.phase else { return };
    let Some(record) = recovery.pause.as_mut().filter(|_| now < long_end) else { return };
    let Outcome::Missing(present) = record.outcome else { return };
    let prove = |it: Evidence| record.prove(it.proof, &it.stopped, &it.followers).map(|()| it);
    let evidence = match finding.and_then(prove) {
        Ok(evidence) => evidence,
        Err(gap) => return record.outcome = Outcome::Missing(gap.max(present)),
    };
    let earlier = Some(record.earlier).filter(|it| *it > evidence.resumed_until);
    let (old, protected_until) = (&recovery.settings, earlier.unwrap_or_default());
    // Clients keep the highest `protected_until` of a version, and would restore it after a flush.
    let new = ClusterSettings { version: old.version + 1, protected_until, ..old.clone() };
    recovery.settings = new.after(old, now);
    let wait = if evidence.proof == Proof::Handover {
        (marker.floor_base, recovery.reclaims_from) = (evidence.floor_base, None);
        evidence.settling
    } else {
        let ahead = recovery.settings.old_tokens_end(now).max(SHORT_DISCOVERY + lead);
        marker.floor_base = evidence.floor_base.max(FencingToken::new(now.plus(ahead).as_micros()));
        // The earlier wait may be for a server that this evidence does not cover.
        recovery.reclaims_from = (protected_until <= now).then(|| now.plus(SHORT_DISCOVERY));
        recovery.settings.wait(now)
    };
    recovery.phase = Phase::VotesFrom { time: now.plus(wait).min(long_end), claim: None };
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::generation::generation_at;
    use crate::protocol::members::init::Init;
    use crate::protocol::members::marker::{ClusterInfo, DataLoss};
    use crate::protocol::members::settings::ClusterSettings;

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

    const LEASE: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> WallTime {
        WallTime::from_micros(1_800_000_000_000_000).plus(Duration::from_secs(seconds))
    }

    fn old(since: u64, is_seen: bool) -> OldServer {
        let reclaims_after = (!is_seen).then_some(Duration::ZERO);
        OldServer {
            since: at(since),
            stale_time: Duration::from_secs(150),
            is_seen,
            reclaims_after,
            suspects: None,
        }
    }

    /// A single node whose server has this run id.
    struct Node(Option<StoredMarker>, &'static str);

    impl Node {
        fn apply(&mut self, change: Change, old: Option<OldServer>, now: u64) {
            change.outwaiting(old).apply(&mut self.0, &ServerRun::new(self.1), at(now));
        }

        /// Records a loss of data, and begins the wait.
        fn lose(&mut self, settings: ClusterSettings, old: Option<OldServer>, now: u64) {
            let cluster = ClusterInfo { id: "id".to_owned(), nodes: 1, max_lease: LEASE };
            let loss = DataLoss { cluster, started: None, durable: false, nodes_time: None };
            let (generation, floor_base) = (generation_at(at(now)), FencingToken::ZERO);
            self.apply(Change::Guard(loss, settings), old, now);
            self.apply(Change::Number { position: 0, generation }, None, now);
            self.apply(Change::Wait { generation, wait: Duration::ZERO, floor_base }, None, now);
        }

        fn lost(old: Option<OldServer>) -> Self {
            let mut node = Self(None, "first");
            node.lose(ClusterSettings::new(LEASE, LEASE, vec![0]).in_format_4(), old, 0);
            node
        }

        fn settings(&self) -> ClusterSettings {
            self.0.as_ref().unwrap().settings().unwrap().clone()
        }

        /// The seconds at which it votes, and from which reclaims count.
        fn times(&self) -> (u64, Option<u64>) {
            let recovery = self.0.as_ref().unwrap().recovery.as_ref().unwrap();
            let from = recovery.reclaims_from.map(|it| it.saturating_since(at(0)).as_secs());
            (recovery.wait_left(at(0)).as_secs(), from)
        }
    }

    #[test]
    fn the_wait_and_the_floor_base_outlast_the_old_server() {
        assert_eq!(Node::lost(None).times(), (32, Some(2)));
        let node = Node::lost(Some(old(0, false)));
        assert_eq!(node.times(), (182, Some(2)));
        assert_eq!(node.0.unwrap().marker.floor_base.as_u64(), at(154).as_micros());
    }

    #[test]
    fn only_a_client_that_has_seen_the_change_lengthens_a_wait_that_has_begun() {
        let mut node = Node::lost(None);
        node.apply(Change::READ, Some(old(10, false)), 10);
        assert_eq!(node.times(), (32, Some(2)));
        for late in [10, 100] {
            node.apply(Change::READ, Some(old(late, true)), late);
            assert_eq!(node.times(), (182, None));
        }
    }

    #[test]
    fn a_further_loss_of_data_does_not_shorten_the_wait() {
        for is_emptied in [false, true] {
            let first = Node::lost(Some(old(0, true)));
            let settings = first.settings();
            let mut second = Node(first.0.filter(|_| !is_emptied), "second");
            second.lose(settings, None, 20);
            assert_eq!(second.times().0, 182);
        }
    }

    #[test]
    fn an_operator_can_end_the_longer_wait() {
        let mut node = Node::lost(Some(old(0, true)));
        node.apply(Change::Resume { generation: generation_at(at(0)) }, None, 10);
        node.apply(Change::READ, Some(old(0, true)), 11);
        assert_eq!(node.times().0, 12);
    }

    #[test]
    fn reclaims_wait_for_a_sentinel_that_was_cut_off() {
        let reclaims_after = Some(Duration::from_secs(5));
        assert_eq!(
            Node::lost(Some(OldServer { reclaims_after, ..old(0, true) })).times().1,
            Some(7)
        );
    }

    #[test]
    fn a_short_pause_stays_short() {
        let mut node = Node(None, "first");
        let init = Init::with_pause(LEASE, Duration::from_secs(5)).unwrap();
        node.lose(init.settings(0, at(0)), Some(old(0, true)), 0);
        assert_eq!(node.times(), (5, Some(2)));
    }
}

#[cfg(test)]
mod evidence_tests {
    use super::*;
    use crate::protocol::members::generation::generation_at;
    use crate::protocol::members::marker::pause_record::Suspects;
    use crate::protocol::members::marker::{ClusterInfo, DataLoss, Recovery, ServerRun};

    const LEASE: Duration = Duration::from_secs(30);

    fn at(seconds: u64) -> WallTime {
        WallTime::from_micros(1_800_000_000_000_000).plus(Duration::from_secs(seconds))
    }

    fn ids(runs: &str) -> Vec<ServerId> {
        runs.split_whitespace().map(|it| ServerId::new(it, None)).collect()
    }

    fn met(runs: &str) -> Suspects {
        Suspects { servers: ids(runs), replicas: vec![2], has_moved: true }
    }

    fn evidence(proof: Proof, runs: &str) -> Evidence {
        Evidence {
            proof,
            stopped: ids(runs),
            followers: vec![1],
            floor_base: FencingToken::ZERO,
            settling: Duration::ZERO,
            resumed_until: WallTime::default(),
        }
    }

    /// A single node whose server has this run id.
    struct Node(Option<StoredMarker>, &'static str);

    impl Node {
        /// The server `b` has succeeded `a` at 0 s.
        fn failed_over() -> Self {
            let mut node = Self(None, "b");
            node.lose("b", met("a"), 0);
            node
        }

        fn recovery(&self) -> &Recovery {
            self.0.as_ref().unwrap().recovery.as_ref().unwrap()
        }

        fn apply(&mut self, change: Change, now: u64) {
            change.apply(&mut self.0, &ServerRun::new(self.1), at(now));
        }

        fn doubt(&mut self, change: Change, suspects: Suspects, now: u64) {
            let old = OldServer {
                since: at(now),
                stale_time: Duration::from_secs(150),
                is_seen: true,
                reclaims_after: Some(Duration::ZERO),
                suspects: Some(suspects),
            };
            self.apply(change.outwaiting(Some(old)), now);
        }

        /// Lets another server begin the long wait.
        fn lose(&mut self, run: &'static str, suspects: Suspects, now: u64) {
            let cluster = ClusterInfo { id: "id".to_owned(), nodes: 1, max_lease: LEASE };
            let loss = DataLoss { cluster, started: None, durable: false, nodes_time: None };
            let settings = ClusterSettings::new(LEASE, LEASE, vec![0]).in_format_4();
            let settings = ClusterSettings { records_pauses: true, ..settings };
            let (generation, floor_base) = (generation_at(at(now)), FencingToken::ZERO);
            self.1 = run;
            self.doubt(Change::Guard(loss, settings), suspects.clone(), now);
            self.apply(Change::Number { position: 0, generation }, now);
            self.apply(Change::Wait { generation, wait: Duration::ZERO, floor_base }, now);
            self.doubt(Change::READ, suspects, now);
        }

        fn conclude(&mut self, evidence: Evidence, now: u64) {
            let generation = self.recovery().generations.own;
            self.apply(Change::Conclude { generation, finding: Ok(evidence) }, now);
        }

        /// The outcome, and the seconds at which the node votes and from which reclaims count.
        fn state(&self) -> (&'static str, u64, Option<u64>) {
            let recovery = self.recovery();
            let from = recovery.reclaims_from.map(|it| it.saturating_since(at(0)).as_secs());
            let outcome = recovery.pause.as_ref().unwrap().outcome.texts().0;
            (outcome, recovery.wait_left(at(0)).as_secs(), from)
        }
    }

    #[test]
    fn evidence_shortens_the_wait_from_its_own_time_on() {
        assert_eq!(Node::failed_over().state(), ("no-client", 182, None));
        for (proof, state, floor) in [
            (Proof::Demotion, ("demotion", 37, Some(7)), at(9)),
            (Proof::Handover, ("handover", 5, None), WallTime::default()),
        ] {
            let mut node = Node::failed_over();
            node.conclude(evidence(proof, "a"), 5);
            node.doubt(Change::READ, met("a"), 5);
            assert_eq!(node.state(), state);
            assert_eq!(node.0.unwrap().marker.floor_base.as_u64(), floor.as_micros());
        }
    }

    #[test]
    fn evidence_must_cover_the_doubts_of_all_clients() {
        let mut node = Node::failed_over();
        node.doubt(Change::READ, met("a x"), 1);
        node.conclude(evidence(Proof::Handover, "a"), 5);
        assert_eq!(node.state(), ("third-server", 182, None));

        let mut node = Node::failed_over();
        node.conclude(Evidence { followers: vec![2], ..evidence(Proof::Restart, "a") }, 5);
        assert_eq!(node.state(), ("third-server", 182, None));
    }

    #[test]
    fn a_later_client_that_knows_more_restores_the_long_wait_for_good() {
        for suspects in [met("a x"), Suspects { replicas: vec![2, 3], ..met("a") }] {
            let mut node = Node::failed_over();
            node.conclude(evidence(Proof::Demotion, "a"), 5);
            node.doubt(Change::READ, suspects, 6);
            node.conclude(evidence(Proof::Demotion, "a x"), 7);
            assert_eq!(node.state(), ("disputed", 182, None));
        }
    }

    #[test]
    fn evidence_has_no_effect_after_a_further_loss() {
        let mut node = Node::failed_over();
        let generation = node.recovery().generations.own;
        node.lose("c", met("a"), 10);
        let finding = Ok(evidence(Proof::Handover, "a"));
        node.apply(Change::Conclude { generation, finding }, 11);
        assert_eq!(node.state(), ("no-client", 192, None));
    }

    #[test]
    fn a_later_pause_of_the_same_server_has_a_record_of_its_own() {
        let mut node = Node::failed_over();
        node.conclude(evidence(Proof::Handover, "a"), 1);
        node.apply(Change::Renew { generation: node.recovery().generations.own }, 10);
        assert_eq!(node.state().0, "no-doubt");
    }

    #[test]
    fn what_remains_of_an_earlier_wait_stays_unless_an_operator_has_ended_it() {
        for (resumed_until, votes, reclaims) in [(0, 182, None), (180, 52, Some(22))] {
            let mut node = Node::failed_over();
            node.lose("c", met("b"), 20);
            let resumed_until = at(resumed_until);
            node.conclude(Evidence { resumed_until, ..evidence(Proof::Demotion, "b") }, 20);
            assert_eq!(node.state(), ("demotion", votes, reclaims));
        }
    }

    #[test]
    fn settings_from_another_server_do_not_shorten_the_protection() {
        let (mut node, mut other) = (Node::failed_over(), Node::failed_over());
        other.conclude(evidence(Proof::Handover, "a"), 1);
        let settings = other.recovery().settings.clone();
        node.apply(Change::Announce { known: vec![0], settings, were_lost: true }, 2);
        assert_eq!(node.recovery().settings.protected_until, at(180));
    }

    #[test]
    fn a_client_that_has_missed_a_quick_handover_adds_no_doubt() {
        let mut node = Node::failed_over();
        node.conclude(evidence(Proof::Handover, "a"), 1);
        node.lose("c", met("a"), 3);
        node.conclude(evidence(Proof::Handover, "b"), 4);
        assert_eq!(node.state(), ("handover", 4, None));
    }
}
