//! The marker: a key on each node that records the node's cluster, and from when on the node's votes count.
//!
//! [`Marker`] has what all markers share. [`StoredMarker`] adds the [`Recovery`] of an active node, and [`Marked`] the
//! clock of the node. [`change`] has the changes that clients make.
//!
//! Invariant: a node that may have forgotten locks and tokens, or let leases expire early, does not vote until the
//! maximum lease has passed, or until it is rebuilt ([`Recovery`]). New nodes get a *prepared* marker first. Otherwise,
//! if several clients initialise the nodes at once, a node that has voted and lost its data could vote again at once.
//! `docs/internals/nodes.md` has the reasons for each rule.
//!
//! A node does not vote, or its vote does not count, for one of these reasons. [`not_voting`] decides the
//! first five:
//!
//! - **Never initialised**: it has no marker, or `everlock cluster init` did not complete
//!   ([`NotVoting::Unmarked`], [`NotVoting::Prepared`]).
//! - **Lost data**: the marker is missing ([`NotVoting::Unmarked`]). Clients guard the node.
//! - **Restarted**: another run of the server wrote the marker ([`NotVoting::MayHaveLostData`]). Clients guard the
//!   node. But if the server writes everything to disk before it answers, it votes at once.
//! - **Clock set back**: its clock is further behind the marker's times than is normal ([`NotVoting::SteppedBack`]).
//!   Clients guard the node.
//! - **Guarded**: the maximum lease has not passed yet ([`NotVoting::Guarded`]). [`Cause`] is the reason for
//!   the guard.
//! - **Clock jumped or unknown**: its clock disagrees with those of the other nodes, or its baseline is missing
//!   or old ([`clocks`](crate::protocol::clocks)). The vote does not count. At the next comparison,
//!   [`clock_monitor`](super::clock_monitor) guards the node or renews the baseline.
//! - **Evicted**: its statistics differ from those in the marker ([`evictions`]). Clients guard the node.
//! - **Replaced**: another answer knows a higher [generation](super::generation) of the node.
//! - **Outdated marker**: its clock has passed the marker's highest time, as the client knew it before the
//!   command ([`Reading`](crate::protocol::reading::Reading)). The client raises the highest time.
//! - **Not admitted**: it belongs to another cluster, is a replica, may evict any key, or can't be a node for
//!   another reason ([`admission`](super::admission)). Clients send it no commands. They don't ask a node for
//!   locks either until a quorum of nodes names the same cluster.

pub(crate) mod change;
mod command;
pub(crate) mod evictions;
pub(crate) mod pause_record;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

pub use command::{DataLoss, MarkerCommand, MarkerState};

use self::evictions::{EVICTED, EvictionRecord, RESET, Statistics};
use self::pause_record::{PauseRecord, Proof, ServerId};
use crate::protocol::clocks::{Baseline, ClockRecord};
use crate::protocol::members::generation::{Generations, time_of};
use crate::protocol::members::settings::{ClusterSettings, TOKEN_LEAD, discovery_time};
use crate::protocol::token::FencingToken;
use crate::time::{WallTime, millis_ceil};

/// The highest token of each lock is kept for this long.
pub(crate) const KEEP_TOKENS: Duration = Duration::from_hours(1);
/// Clients raise a marker's highest time this far above the node's clock.
pub const HEADROOM: Duration = Duration::from_secs(10);
/// They raise it when it is less than this far above the node's clock.
const ENOUGH_HEADROOM: Duration = HEADROOM.saturating_sub(Duration::from_millis(2_500));
/// The tolerance for clocks that seem to have stepped back. A clock has stepped back if it is behind the
/// highest time by more than [`HEADROOM`] and this. The same holds if a guard has more than the maximum lease
/// and this left, since guards are set to end a little later than needed.
const CLOCK_BEHIND: Duration = Duration::from_secs(2);

/// The shortest maximum lease a cluster can have.
pub const MIN_MAX_LEASE: Duration = Duration::from_millis(100);
/// The maximum lease that a client assumes while it does not know the cluster's.
pub const MAX_MAX_LEASE: Duration = Duration::from_hours(12);
/// The maximum lease of a new cluster, if none is given.
pub const DEFAULT_MAX_LEASE: Duration = Duration::from_mins(5);
/// The position of a server that does not know which node it is.
pub(crate) const NO_POSITION: usize = usize::MAX;
/// When reclaims count from, if a server that voted has evicted keys. The marker has zero for a wait without reclaims.
const AT_ONCE: WallTime = WallTime::from_micros(1);
/// A pause remembers the stopped servers of the last one if it begins within this time. An idle client may miss one of
/// several quick failovers.
const STOPPED_FOR: Duration = Duration::from_mins(10);

/// The properties of a cluster, on which all its nodes and clients agree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterInfo {
    /// The cluster's random id.
    pub id: String,
    /// The number of nodes.
    pub nodes: usize,
    /// The longest lease that a client may ask for.
    pub max_lease: Duration,
}

/// A node's marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marker {
    /// The cluster.
    pub cluster: ClusterInfo,
    /// The nonce of a prepared marker, new with each preparation. `None` if the node is active: it votes, from
    /// `voting_from` on.
    pub nonce: Option<String>,
    /// The run of the server for which the marker is valid.
    pub run_id: String,
    /// When the node may vote again, by its own clock.
    pub voting_from: WallTime,
    /// Tokens up to this one may have been forgotten.
    pub floor_base: FencingToken,
    /// No answer of the node has counted after this time.
    pub highest_time: WallTime,
    /// Whether the server writes everything to disk before it answers.
    pub durable: bool,
    /// How the node's clock compares with the others.
    pub clock: ClockRecord,
    /// The reason for the last guard.
    pub cause: Option<Cause>,
}

impl Marker {
    /// Whether the node has fenced `token`, if that was higher than all before it. `time` is the node's clock
    /// before the command. The marker must have been read after the command.
    pub fn covers_token(&self, time: WallTime, token: FencingToken) -> bool {
        self.covers_token_within(time, token, self.cluster.max_lease)
    }

    /// Like [`Marker::covers_token`], if tokens may be ahead of the node's clock by `lead`.
    fn covers_token_within(&self, time: WallTime, token: FencingToken, lead: Duration) -> bool {
        let number = WallTime::from_micros(token.as_u64());
        self.floor_base < token
            && self.highest_time < number.plus(KEEP_TOKENS)
            && number <= time.plus(lead)
    }

    /// Tokens up to this one can't count any more, so they may be deleted.
    pub(crate) fn oldest_token(&self) -> FencingToken {
        FencingToken::new(self.highest_time.minus(KEEP_TOKENS).as_micros())
    }

    /// Whether the highest time should be raised soon.
    fn needs_raise(&self, now: WallTime) -> bool {
        self.nonce.is_none() && self.highest_time < now.plus(ENOUGH_HEADROOM)
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_common_words(f, PREPARED, self)
    }
}

/// Why a node was guarded, so that it does not vote for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Cause {
    /// It had no marker: it is new, or lost its data.
    #[display("it is new, or lost its data")]
    Lost,
    /// The server was restarted, and may have lost data.
    #[display("the server was restarted or replaced")]
    Restarted,
    /// Its clock stepped back.
    #[display("its clock stepped back")]
    SteppedBack,
    /// Its clock jumped, compared with those of the other nodes.
    #[display("its clock jumped by {}", seconds(*by))]
    Jumped {
        /// By how many microseconds; forward if positive.
        by: i64,
    },
}

fn seconds(micros: i64) -> String {
    let sign = if micros < 0 { '-' } else { '+' };
    format!("{sign}{:.3} s", Duration::from_micros(micros.unsigned_abs()).as_secs_f64())
}

/// Why a node does not vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotVoting {
    /// It has no marker: it is new, or lost its data.
    Unmarked,
    /// It is prepared, and not activated yet.
    Prepared,
    /// Another run of the server wrote the marker, or the server was promoted or has evicted keys since.
    MayHaveLostData,
    /// Its clock is further behind the marker's times than is normal: it stepped back, or was wrong before.
    SteppedBack,
    /// It is guarded for this long.
    Guarded(Duration),
}

impl NotVoting {
    /// Whether a client must guard the node before it can vote again.
    pub(crate) const fn needs_guard(self) -> bool {
        !matches!(self, Self::Guarded(_) | Self::Prepared)
    }
}

/// Why a node with this marker does not vote at `now`. `None` if it does.
pub(crate) fn not_voting(
    marker: Option<&Marker>,
    run_id: &str,
    now: WallTime,
) -> Option<NotVoting> {
    let Some(marker) = marker else {
        return Some(NotVoting::Unmarked);
    };
    if marker.nonce.is_some() {
        return Some(NotVoting::Prepared);
    }
    if marker.run_id != run_id {
        return Some(NotVoting::MayHaveLostData);
    }
    let latest = now.plus(CLOCK_BEHIND);
    if marker.highest_time > latest.plus(HEADROOM)
        || marker.voting_from > latest.plus(marker.cluster.max_lease)
    {
        return Some(NotVoting::SteppedBack);
    }
    let left = marker.voting_from.saturating_since(now);
    (!left.is_zero()).then_some(NotVoting::Guarded(left))
}

// The text of a marker is the value of `everlock~marker`. It has words that are separated by spaces.
//
// A prepared marker has only the words of `write`. An active one has more, which `StoredMarker` writes.

/// The first word of a prepared marker. Clients of 0.10.0 initialise nodes with the same one.
const PREPARED: &str = "2";
/// Stands for a missing value.
const NONE: &str = "-";

/// Writes the words that all markers have.
fn write_common_words(f: &mut fmt::Formatter<'_>, version: &str, marker: &Marker) -> fmt::Result {
    let micros = WallTime::as_micros;
    let word = |word: Option<String>| word.unwrap_or_else(|| NONE.to_owned());
    let baseline = |baseline: Baseline| {
        let Baseline { offset, width, at } = baseline;
        format!("{offset}:{width}:{}", micros(at))
    };
    let cause = |cause| match cause {
        Cause::Lost => "lost".to_owned(),
        Cause::Restarted => "restarted".to_owned(),
        Cause::SteppedBack => "stepped-back".to_owned(),
        Cause::Jumped { by } => format!("jumped:{by}"),
    };
    write!(
        f,
        "{version} {} {} {} {} {} {} {} {} {} {} {} {}",
        micros(marker.highest_time),
        millis_ceil(marker.cluster.max_lease),
        marker.floor_base,
        micros(marker.voting_from),
        word(marker.nonce.clone()),
        marker.run_id,
        u8::from(marker.durable),
        marker.cluster.id,
        marker.cluster.nodes,
        word(marker.clock.first.map(baseline)),
        word(marker.clock.baseline.map(baseline)),
        word(marker.cause.map(cause)),
    )
}

/// Reads the value of `everlock~marker`. `None` unless it is a prepared marker.
fn parse_prepared(text: &str) -> Option<Marker> {
    let mut words = text.split(' ');
    (words.next()? == PREPARED)
        .then(|| read_common_words(&mut words))?
        .filter(|marker| marker.nonce.is_some())
}

/// Reads the words that all markers have, after the version.
pub(crate) fn read_common_words<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<Marker> {
    let mut word = || words.next();
    let time = |word: &str| word.parse().ok().map(WallTime::from_micros);
    // Fields are evaluated in the order in which they are written here.
    let highest_time = time(word()?)?;
    let max_lease = Duration::from_millis(word()?.parse().ok()?);
    Some(Marker {
        highest_time,
        floor_base: FencingToken::new(word()?.parse().ok()?),
        voting_from: time(word()?)?,
        nonce: Some(word()?.to_owned()).filter(|nonce| nonce != NONE),
        run_id: word()?.to_owned(),
        durable: word()? == "1",
        cluster: ClusterInfo { id: word()?.to_owned(), nodes: word()?.parse().ok()?, max_lease },
        clock: ClockRecord { first: read_baseline(word()?), baseline: read_baseline(word()?) },
        cause: match word()? {
            NONE => None,
            "lost" => Some(Cause::Lost),
            "restarted" => Some(Cause::Restarted),
            "stepped-back" => Some(Cause::SteppedBack),
            jumped => Some(Cause::Jumped { by: jumped.strip_prefix("jumped:")?.parse().ok()? }),
        },
    })
}

fn read_baseline(word: &str) -> Option<Baseline> {
    let (offset, rest) = word.split_once(':')?;
    let (width, at) = rest.split_once(':')?;
    Some(Baseline {
        offset: offset.parse().ok()?,
        width: width.parse().ok()?,
        at: WallTime::from_micros(at.parse().ok()?),
    })
}

/// One run of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerRun {
    pub(crate) id: Arc<str>,
    /// Its replication id, if it was promoted from a replica. A server keeps its run id when it becomes a replica
    /// and is promoted again, but it may lose data.
    pub(crate) promotion: Option<Arc<str>>,
    /// `None` if they were not read, since the server evicts no keys.
    pub(crate) statistics: Option<Statistics>,
}

impl ServerRun {
    /// A run of a server that never was a replica.
    pub(crate) fn new(id: &str) -> Self {
        Self { id: id.into(), promotion: None, statistics: None }
    }
}

/// A marker as a node stores it.
///
/// An active marker has a [`Recovery`]. After a loss of data, the node passes through the [`Phase`]s, and a rebuild
/// ends its wait early.
///
/// Invariant: a server that may have lost data votes only with a new generation, after that was announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredMarker {
    /// Its `voting_from` is zero, and its maximum lease is the first one of the cluster.
    pub(crate) marker: Marker,
    /// `None` while the marker is only prepared.
    pub(crate) recovery: Option<Recovery>,
}

/// These methods apply the rules of a marker.
impl StoredMarker {
    /// Whether this is a single node with reclaims that waits. Holders can then reclaim their locks.
    pub(crate) fn is_paused(&self, now: WallTime) -> bool {
        let phase = self.recovery.as_ref().map(|recovery| recovery.phase);
        matches!(phase, Some(Phase::VotesFrom { time, .. }) if now < time) && self.has_reclaims()
    }

    /// Whether such a node takes no reclaims, since some client has seen a sign that an old server still grants locks.
    pub(crate) fn has_closed_reclaims(&self, now: WallTime) -> bool {
        let is_closed =
            |it: &Recovery| it.reclaims_from.is_none() && now < it.settings.protected_until;
        self.is_paused(now) && self.recovery.as_ref().is_some_and(is_closed)
    }

    /// See [`ClusterSettings::has_reclaims`].
    pub(crate) fn has_reclaims(&self) -> bool {
        self.settings().is_some_and(ClusterSettings::has_reclaims)
    }

    /// Why the node does not vote at `now`. `None` if it does.
    pub(crate) fn not_voting(&self, run: &ServerRun, now: WallTime) -> Option<NotVoting> {
        not_voting(Some(&self.marker), &run.id, now).or_else(|| {
            let recovery = self.recovery.as_ref()?;
            if recovery.is_promoted(run) || self.has_evicted(run) {
                return Some(NotVoting::MayHaveLostData);
            }
            let left = recovery.wait_left(now);
            (!left.is_zero()).then_some(NotVoting::Guarded(left))
        })
    }

    /// The record of evictions and the server's statistics, if they are of one run.
    fn evictions(&self, run: &ServerRun) -> Option<(&EvictionRecord, Statistics)> {
        let statistics = run.statistics.filter(|_| *self.marker.run_id == *run.id)?;
        Some((&self.recovery.as_ref()?.evictions, statistics))
    }

    /// Whether the server may have evicted keys since it got its generation, and the client does not allow that.
    pub(crate) fn has_evicted(&self, run: &ServerRun) -> bool {
        self.evictions(run)
            .is_some_and(|(record, seen)| !seen.is_allowed && record.shows_loss(seen.counters))
    }

    /// Whether a node with reclaims has evicted keys, and its server is otherwise unchanged.
    pub(crate) fn has_only_evicted(&self, run: &ServerRun, now: WallTime) -> bool {
        self.has_reclaims()
            && self.has_evicted(run)
            && not_voting(Some(&self.marker), &run.id, now).is_none()
            && self.recovery.as_ref().is_some_and(|it| !it.is_promoted(run))
    }

    /// Whether the marker is active, and was written for this run of the server after its last promotion.
    pub(crate) fn is_of(&self, run: &ServerRun) -> bool {
        *self.marker.run_id == *run.id
            && self.recovery.as_ref().is_some_and(|it| !it.is_promoted(run))
    }

    /// Whether the server has voted since its start and its last promotion, and at most evictions have made it wait.
    pub(crate) fn has_voted(&self, run: &ServerRun, now: WallTime) -> bool {
        let is_over =
            |it: &Recovery| it.wait_left(now).is_zero() || it.reclaims_from == Some(AT_ONCE);
        self.is_of(run) && self.recovery.as_ref().is_some_and(is_over)
    }

    /// The number of evictions that the server counts, if its statistics have shown its last loss of data. It is zero
    /// if they were only reset.
    pub(crate) fn evicted_keys(&self, run: &ServerRun) -> Option<u64> {
        if self.has_evicted(run) {
            return run.statistics.map(|seen| seen.counters.evicted_keys);
        }
        let record = &self.recovery.as_ref()?.evictions;
        record.is_cause.then_some(record.counters.evicted_keys)
    }

    /// Whether the marker should be written soon, since the server's eviction policy has changed.
    pub(crate) fn lacks_statistics(&self, run: &ServerRun, now: WallTime) -> bool {
        self.evictions(run).is_some_and(|(record, seen)| record.is_behind(seen, now))
    }

    /// Records the server's statistics, unless they show a loss. The higher the recorded counters are, the longer a
    /// reset of the statistics can be noticed.
    pub(crate) fn follow_statistics(&mut self, run: &ServerRun, now: WallTime) {
        let seen = self.evictions(run).map(|(_, seen)| seen);
        if let (Some(seen), Some(recovery)) = (seen, &mut self.recovery) {
            recovery.evictions.follow(seen, now);
        }
    }

    /// Whether this marker may be written again after its server was emptied. That needs a single node whose operator
    /// has given up the recovery wait, and the same server, so that no earlier one can still answer.
    pub(crate) fn may_restore(&self, run: &ServerRun, now: WallTime) -> bool {
        self.is_unprotected(now)
            && not_voting(Some(&self.marker), &run.id, now).is_none()
            && self.recovery.as_ref().is_some_and(|it| !it.is_promoted(run))
    }

    /// Whether the node does not vote, and a client with `init=test` may change that.
    pub(crate) fn may_skip_wait(&self, run: &ServerRun, now: WallTime) -> bool {
        self.is_unprotected(now) && self.not_voting(run, now).is_some()
    }

    /// Whether this is a single node on whose recovery wait no lease relies.
    fn is_unprotected(&self, now: WallTime) -> bool {
        let has_none =
            |it: &ClusterSettings| it.recovery_wait.is_zero() && it.protected_until <= now;
        self.marker.cluster.nodes == 1 && self.settings().is_some_and(has_none)
    }

    /// The generations that go with the node's replies.
    pub(crate) fn generations(&self) -> Option<&Arc<Generations>> {
        self.recovery.as_ref()?.numbered()
    }

    pub(crate) fn settings(&self) -> Option<&ClusterSettings> {
        self.recovery.as_ref().map(|recovery| &recovery.settings)
    }

    pub(crate) fn max_lease(&self) -> Duration {
        self.settings().map_or(self.marker.cluster.max_lease, |settings| settings.max_lease)
    }

    pub(crate) fn discovery_time(&self) -> Duration {
        self.settings()
            .map_or_else(|| discovery_time(self.max_lease()), ClusterSettings::discovery_time)
    }

    /// How far a token may be ahead of the node's clock. Tokens follow the clocks of all nodes, and this one may be
    /// behind.
    pub(crate) fn token_lead(&self) -> Duration {
        let ahead = self.marker.clock.baseline.map_or(0, |baseline| baseline.offset);
        TOKEN_LEAD + Duration::from_millis(ahead.min(0).unsigned_abs().div_ceil(1_000))
    }

    /// Like [`Marker::covers_token`].
    pub(crate) fn covers_token(&self, time: WallTime, token: FencingToken) -> bool {
        self.marker.covers_token_within(time, token, self.token_lead())
    }

    /// The highest token that can have counted on this node.
    pub(crate) fn highest_token(&self, now: WallTime) -> FencingToken {
        let highest = self.marker.highest_time.max(now).plus(self.token_lead());
        FencingToken::new(highest.as_micros())
    }

    /// No token above this one has counted here. `highest` is the node's highest token, read before the marker.
    pub(crate) fn floor(&self, highest: FencingToken, now: WallTime) -> FencingToken {
        let counted = highest.min(self.highest_token(now));
        counted.max(self.marker.floor_base).max(self.marker.oldest_token())
    }

    /// The marker in its public form, for reports and for the comparison of clocks. The wait appears as a guard, which
    /// is no longer than the maximum lease.
    pub(crate) fn to_public(&self, run: &ServerRun, now: WallTime) -> Marker {
        let mut marker = self.marker.clone();
        if let Some(recovery) = &self.recovery {
            marker.cluster.max_lease = recovery.settings.max_lease;
            let left = recovery.wait_left(now).min(marker.cluster.max_lease);
            if !left.is_zero() {
                marker.voting_from = now.plus(left);
            }
            if recovery.is_promoted(run) || self.has_evicted(run) {
                marker.run_id.clear();
            }
        }
        marker
    }
}

impl From<Marker> for StoredMarker {
    fn from(marker: Marker) -> Self {
        Self { marker, recovery: None }
    }
}

// The text of an active marker has the words that all markers have, and those of `Recovery` after them.
//
// Scripts read the first six words. The third is the allowed lead of a token in milliseconds, the fifth the time from
// which the node votes, and the sixth the id of the claim.
//
// The first word is 3, or 4 with reclaims. Then two more words follow the settings: the end of the old discovery time,
// and the beginning of reclaims. Format 5 has the record of the last pause after these.

/// The word after the generations. An upgrade writes it last, and clients refuse a marker with another one.
const COMPLETE: &str = "1";

impl fmt::Display for StoredMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(Recovery {
            generations,
            phase,
            settings,
            promotion,
            evictions,
            reclaims_from,
            pause,
        }) = &self.recovery
        else {
            return self.marker.fmt(f);
        };
        let mut common = self.marker.clone();
        common.cluster.max_lease = self.token_lead();
        let phase = match *phase {
            Phase::Lost => "lost:0".to_owned(),
            Phase::Numbered => "numbered:0".to_owned(),
            Phase::VotesFrom { time, claim: None } => {
                common.voting_from = time;
                NONE.to_owned()
            }
            Phase::VotesFrom { time, claim: Some(Claim { id, until, copied }) } => {
                (common.voting_from, common.nonce) = (time, Some(id.to_string()));
                format!("rebuilding:{}:{copied}", until.as_micros())
            }
        };
        write_common_words(f, &settings.format().to_string(), &common)?;
        let position = Some(generations.position).filter(|position| *position != NO_POSITION);
        write!(
            f,
            " {} {phase} {} {} {} {COMPLETE} {} {} {} {} {} {} {}",
            millis_ceil(self.marker.cluster.max_lease),
            position.map_or_else(|| NONE.to_owned(), |position| position.to_string()),
            generations.own,
            joined(&generations.known),
            promotion.as_deref().unwrap_or(NONE),
            settings.version,
            millis_ceil(settings.max_lease),
            millis_ceil(settings.recovery_wait),
            settings.protected_until.as_micros(),
            joined(&settings.addresses),
            settings.nonce,
        )?;
        if let Some(end) = settings.old_discovery_end {
            write!(f, " {} {}", end.as_micros(), reclaims_from.unwrap_or_default().as_micros())?;
        }
        if settings.format() == 5 {
            write!(f, " {}", pause.as_ref().map_or_else(|| NONE.to_owned(), ToString::to_string))?;
        }
        // The marker is read with each write, so it is shorter on servers that evict no keys.
        match settings.old_leases_end {
            Some(end) => write!(f, " {evictions} {}", end.as_micros()),
            None if *evictions == EvictionRecord::default() => Ok(()),
            None => write!(f, " {evictions}"),
        }
    }
}

/// These methods read the text of a marker.
impl StoredMarker {
    /// Reads the value of `everlock~marker`. `None` if clients can't use it.
    pub(crate) fn parse(value: &str) -> Option<Self> {
        let mut words = value.split(' ');
        let version = words.next()?;
        if !matches!(version, "3" | "4" | "5") {
            return parse_prepared(value).map(Self::from);
        }
        let mut marker = read_common_words(&mut words)?;
        let (from, claim) = (std::mem::take(&mut marker.voting_from), marker.nonce.take());
        let nodes = marker.cluster.nodes;
        let mut word = || words.next();
        marker.cluster.max_lease = millis(word()?)?;
        let phase = match word()?.split(':').collect::<Vec<_>>()[..] {
            // The number has no meaning, but stored markers may have any.
            ["lost", started] => time(started).and(Some(Phase::Lost))?,
            ["numbered", started] => time(started).and(Some(Phase::Numbered))?,
            [NONE] => Phase::VotesFrom { time: from, claim: None },
            ["rebuilding", until, copied] => {
                let (id, copied) = (claim?.parse().ok()?, copied.parse().ok()?);
                Phase::VotesFrom {
                    time: from,
                    claim: Some(Claim { id, until: time(until)?, copied }),
                }
            }
            _ => return None,
        };
        // Fields are evaluated in the order in which they are written here.
        let generations = Generations {
            position: match (word()?, phase) {
                (NONE, Phase::Lost) => NO_POSITION,
                (position, _) => position.parse().ok().filter(|position| *position < nodes)?,
            },
            own: word()?.parse().ok()?,
            known: numbers(word()?, nodes)?,
        };
        word().filter(|word| *word == COMPLETE)?;
        let mut recovery = Recovery {
            generations: Arc::new(generations),
            phase,
            promotion: Some(word()?).filter(|word| *word != NONE).map(Arc::from),
            settings: ClusterSettings {
                version: word()?.parse().ok()?,
                max_lease: millis(word()?)?,
                recovery_wait: millis(word()?)?,
                protected_until: time(word()?)?,
                addresses: numbers(word()?, nodes)?,
                nonce: word()?.parse().ok()?,
                old_leases_end: None,
                old_discovery_end: None,
                records_pauses: version == "5",
            },
            evictions: EvictionRecord::default(),
            reclaims_from: None,
            pause: None,
        };
        if version != "3" {
            recovery.settings.old_discovery_end = Some(time(word()?)?);
            recovery.reclaims_from = Some(time(word()?)?).filter(|it| *it != WallTime::default());
        }
        if version == "5" {
            recovery.pause = match word()? {
                NONE => None,
                record => Some(PauseRecord::parse(record)?),
            };
        }
        recovery.evictions = word().map_or(Some(recovery.evictions), EvictionRecord::parse)?;
        recovery.settings.old_leases_end = word().and_then(time);
        Some(Self { marker, recovery: Some(recovery) })
    }
}

fn joined(numbers: &[impl ToString]) -> String {
    numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn numbers<T: FromStr>(word: &str, count: usize) -> Option<Vec<T>> {
    let numbers: Vec<_> = word.split(',').map(|it| it.parse().ok()).collect::<Option<_>>()?;
    (numbers.len() == count).then_some(numbers)
}

fn time(word: &str) -> Option<WallTime> {
    word.parse().ok().map(WallTime::from_micros)
}

fn millis(word: &str) -> Option<Duration> {
    word.parse().ok().map(Duration::from_millis)
}

/// The part of a marker that an active node has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Recovery {
    /// The position is [`NO_POSITION`] if the server had no marker.
    pub(crate) generations: Arc<Generations>,
    pub(crate) phase: Phase,
    pub(crate) settings: ClusterSettings,
    /// The last promotion of the server that clients have noticed.
    pub(crate) promotion: Option<Arc<str>>,
    pub(crate) evictions: EvictionRecord,
    /// From then on until the end of the wait, reclaims count. `None` unless the wait has begun with reclaims.
    pub(crate) reclaims_from: Option<WallTime>,
    /// The doubts and the evidence of the last pause that has begun in format 5.
    pub(crate) pause: Option<PauseRecord>,
}

impl Recovery {
    /// The state of a node that has lost nothing.
    pub(crate) fn new(position: usize, settings: ClusterSettings, run: &ServerRun) -> Self {
        let mut evictions = EvictionRecord::default();
        evictions.begin(run.statistics);
        Self {
            generations: Arc::new(Generations::first(position, settings.addresses.len())),
            phase: Phase::VotesFrom { time: WallTime::default(), claim: None },
            settings,
            promotion: run.promotion.clone(),
            evictions,
            reclaims_from: None,
            pause: None,
        }
    }

    /// Records a loss of data.
    pub(crate) fn lose(&mut self, run: &ServerRun, now: WallTime) {
        // A restart must not hide the promotion that the node still waits for.
        let is_waiting = !self.wait_left(now).is_zero();
        let awaited = self.promotion.take().filter(|_| is_waiting);
        (self.phase, self.reclaims_from) = (Phase::Lost, None);
        self.promotion = run.promotion.clone().or(awaited);
        self.evictions.begin(run.statistics);
        match &mut self.pause {
            Some(record) if is_waiting => record.inherited = None,
            // The evidence of an earlier pause says nothing about this one.
            Some(record) => *record = PauseRecord::new(self.settings.protected_until, None, None),
            None => {}
        }
    }

    /// Begins the record of a pause, on a server that had this marker of another one, or none.
    fn begin_record(&mut self, before: Option<&StoredMarker>, now: WallTime) {
        let voting = before.and_then(|it| Some((&it.marker.run_id, it.recovery.as_ref()?)));
        let voting = voting.filter(|(_, it)| it.wait_left(now).is_zero());
        let inherited = voting
            .map(|(run, it)| (ServerId::new(run, it.promotion.as_deref()), it.generations.own));
        let recent = voting.filter(|(_, it)| now < time_of(it.generations.own).plus(STOPPED_FOR));
        let last = recent.and_then(|(_, it)| it.pause.as_ref());
        self.pause = Some(PauseRecord::new(self.settings.protected_until, inherited, last));
    }

    /// Takes newer settings.
    fn adopt(&mut self, mut settings: ClusterSettings, now: WallTime) {
        self.reclaims_from = self.reclaims_from.filter(|_| settings.has_reclaims());
        if settings.has_reclaims() && !self.settings.has_reclaims() {
            settings = settings.succeeding(&self.settings, now);
        }
        if let Some(record) = &mut self.pause {
            record.earlier = record.earlier.max(settings.protected_until);
            // Evidence about another server may have lowered it in these settings.
            settings.protected_until = settings.protected_until.max(self.settings.protected_until);
        }
        settings.records_pauses |= self.settings.records_pauses && settings.has_reclaims();
        self.settings = settings;
    }

    fn learn(&mut self, known: &[u64]) {
        for (own, other) in Arc::make_mut(&mut self.generations).known.iter_mut().zip(known) {
            *own = (*own).max(*other);
        }
    }

    fn is_claimed(&self, id: u64, now: WallTime) -> bool {
        self.claim(now).is_some_and(|claim| claim.id == id)
    }

    /// The time until the node votes without a rebuild.
    pub(crate) fn wait_left(&self, now: WallTime) -> Duration {
        match self.phase {
            Phase::VotesFrom { time, .. } => time.saturating_since(now),
            Phase::Lost | Phase::Numbered => self.settings.wait(now),
        }
    }

    /// The claim that may write copies at `now`. It may have expired, as long as no other client has noticed that.
    pub(crate) fn claim(&self, now: WallTime) -> Option<Claim> {
        match self.phase {
            Phase::VotesFrom { time, claim } if now < time => claim,
            _ => None,
        }
    }

    /// The generations, unless the server needs a new one.
    pub(crate) fn numbered(&self) -> Option<&Arc<Generations>> {
        (self.phase != Phase::Lost).then_some(&self.generations)
    }

    /// Whether the server was promoted since clients last noticed that.
    fn is_promoted(&self, run: &ServerRun) -> bool {
        run.promotion.is_some() && run.promotion != self.promotion
    }
}

/// The steps from a loss of data to the next vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The server needs a new generation.
    Lost,
    /// It has one, which must be announced.
    Numbered,
    /// It votes from this time on. Until then, a client may rebuild it.
    VotesFrom { time: WallTime, claim: Option<Claim> },
}

/// A client's rebuild of a node. Other clients leave it alone until the claim expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// A random number.
    pub(crate) id: u64,
    pub(crate) until: WallTime,
    /// The number of locks that were copied so far.
    pub(crate) copied: u64,
}

/// A node's clock and its marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Marked {
    pub(crate) time: WallTime,
    pub(crate) run: ServerRun,
    pub(crate) stored: Option<StoredMarker>,
}

impl Marked {
    /// Why the node does not vote. `None` if it does.
    pub(crate) fn not_voting(&self) -> Option<NotVoting> {
        let Some(stored) = &self.stored else { return Some(NotVoting::Unmarked) };
        stored.not_voting(&self.run, self.time)
    }

    pub(crate) fn marker(&self) -> Option<&Marker> {
        self.stored.as_ref().map(|stored| &stored.marker)
    }

    pub(crate) fn recovery(&self) -> Option<&Recovery> {
        self.stored.as_ref()?.recovery.as_ref()
    }

    /// The server that has answered. It forgets its promotion an hour after its last replica has left.
    pub(crate) fn server_id(&self) -> ServerId {
        let own = self.stored.as_ref().filter(|it| *it.marker.run_id == *self.run.id);
        let recorded = || own?.recovery.as_ref()?.promotion.as_deref();
        ServerId::new(&self.run.id, self.run.promotion.as_deref().or_else(recorded))
    }

    /// Whether the server has got all locks from the old primary, and has lost none since.
    pub(crate) fn is_handed_over(&self) -> bool {
        self.pause().is_some_and(|it| it.proof() == Some(Proof::Handover))
            && self.recovery().is_some_and(|it| {
                matches!(it.phase, Phase::VotesFrom { .. }) && it.reclaims_from.is_none()
            })
    }

    pub(crate) fn pause(&self) -> Option<&PauseRecord> {
        self.recovery()?.pause.as_ref()
    }

    /// The generations, unless the server needs a new one.
    pub(crate) fn generations(&self) -> Option<&Generations> {
        self.stored.as_ref()?.generations().map(|generations| &**generations)
    }

    /// The cause and the remedy, if the node does not vote because of its statistics.
    pub(crate) fn eviction_problem(&self) -> Option<&'static str> {
        let evicted = self.not_voting().and(self.stored.as_ref()?.evicted_keys(&self.run))?;
        Some(if evicted == 0 { RESET } else { EVICTED })
    }

    /// Whether the node's clock has a baseline. Without one, its votes don't count.
    pub(crate) fn has_baseline(&self) -> bool {
        self.marker().is_some_and(|marker| marker.clock.baseline.is_some())
    }

    pub(crate) fn to_public(&self) -> MarkerState {
        let marker = self.stored.as_ref().map(|stored| stored.to_public(&self.run, self.time));
        MarkerState { time: self.time, run_id: self.run.id.to_string(), marker }
    }
}

impl From<MarkerState> for Marked {
    fn from(state: MarkerState) -> Self {
        let stored = state.marker.map(StoredMarker::from);
        Self { time: state.time, run: ServerRun::new(&state.run_id), stored }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_are_read_as_they_were_written() {
        let baseline =
            Baseline { offset: -7, width: 12, at: WallTime::from_micros(1_797_546_840_000_000) };
        let marker = Marker {
            cluster: ClusterInfo {
                id: "0197c2f4".into(),
                nodes: 5,
                max_lease: Duration::from_mins(5),
            },
            nonce: None,
            run_id: "run".into(),
            voting_from: WallTime::from_micros(3),
            floor_base: FencingToken::new(4),
            highest_time: WallTime::from_micros(5),
            durable: true,
            clock: ClockRecord { first: None, baseline: Some(baseline) },
            cause: Some(Cause::Jumped { by: -3 }),
        };
        let prepared = Marker {
            nonce: Some("abc".into()),
            durable: false,
            cause: None,
            clock: ClockRecord::default(),
            ..marker.clone()
        };
        for marker in [marker, prepared] {
            let text = marker.to_string();
            assert_eq!(parse_prepared(&text).is_some(), marker.nonce.is_some(), "{text}");
            assert_eq!(read_common_words(&mut text.split(' ').skip(1)), Some(marker), "{text}");
        }
    }

    #[test]
    fn other_versions_and_parts_of_a_marker_are_refused() {
        for text in ["", "1 2 3", "3 1 1 1 1 - run 0 id 5 - - -", "2 1 1 1 1 - run"] {
            assert_eq!(parse_prepared(text), None, "{text}");
        }
    }

    const COMMON: &str = "run 0 id 3 - -1500:12:99 lost 300000";
    const SETTINGS: &str = "4 604800000 60000 77 11,12,13 99";

    #[test]
    fn markers_are_written_as_they_were_read() {
        for (head, recovery) in [
            ("3 5 2002 4 9 -", "- 2 7 0,0,7 1 -"),
            ("3 5 2002 4 9 42", "rebuilding:8:1000 2 7 0,0,7 1 f00d"),
            ("3 5 2002 4 0 -", "numbered:0 0 7 7,0,0 1 -"),
            ("3 5 2002 4 0 -", "lost:0 - 0 0,0,0 1 -"),
        ] {
            for evictions in ["", " 5:100:10:1:0:77", " 5:100:10:1:0:77 88"] {
                let text = format!("{head} {COMMON} {recovery} {SETTINGS}{evictions}");
                assert_eq!(StoredMarker::parse(&text).expect(&text).to_string(), text);
                for (format, times) in [
                    (4, "0 0"),
                    (4, "6 7"),
                    (5, "6 7 -"),
                    (5, "0 0 no-answer:8:a1:9:1:b2,c3:d4:"),
                    (5, "0 0 restart:0::0:0::d4,e5:f6,f6"),
                ] {
                    let text = format!(
                        "{format}{} {COMMON} {recovery} {SETTINGS} {times}{evictions}",
                        &head[1..]
                    );
                    assert_eq!(StoredMarker::parse(&text).expect(&text).to_string(), text);
                }
            }
        }
    }

    #[test]
    fn the_number_after_a_loss_is_ignored() {
        for phase in ["lost", "numbered"] {
            let parse = |started: u64| {
                let text =
                    format!("3 5 2002 4 0 - {COMMON} {phase}:{started} 0 7 7,0,0 1 - {SETTINGS}");
                StoredMarker::parse(&text).expect(&text)
            };
            assert_eq!(parse(6), parse(0));
        }
    }

    #[test]
    fn a_marker_with_impossible_generations_or_an_unfinished_upgrade_is_refused() {
        for recovery in [
            "- 2 7 0,0,7 0 -",
            "- 3 7 0,0,7 1 -",
            "- - 7 0,0,7 1 -",
            "- 2 7 0,7 1 -",
            "rebuilding:8:1 2 7 0,0,7 1 -",
        ] {
            let text = format!("3 5 2002 4 9 - {COMMON} {recovery} {SETTINGS}");
            assert_eq!(StoredMarker::parse(&text), None, "{text}");
        }
    }
}
