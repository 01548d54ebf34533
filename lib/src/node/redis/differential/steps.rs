//! Draws the steps of one seed.
//!
//! Most rules apply only to a rare state, or only to equal numbers. So each seed has few owners, one main lock and a
//! theme, and most arguments are taken from the node's present data, or are one more or less than that.
//!
//! [`Steps`] first draws the [`Kind`] of a step by the seed's [`Theme`], and then an operation or a request of that
//! kind.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use everlock_testkit::Dice;
use strum::VariantArray as _;

use super::cases::{self, Case};
use super::format1::{LastGrant, OldData};
use super::main_lock;
use super::pair::millis;
use super::server::ChannelKind;
use crate::names::{OwnerId, Resource};
use crate::node::memory::state::{Contents, Record, StoredValue};
use crate::node::recovery::{RecoveryOp, RecoveryOpDiscriminants};
use crate::protocol::clocks::{Baseline, ClockRecord};
use crate::protocol::healing::rebuild::tombstone::HolderId;
use crate::protocol::healing::rebuild::{EndedShare, StoredLock, StoredShare, shared_value};
use crate::protocol::locks::job;
use crate::protocol::members::generation::Generations;
use crate::protocol::members::marker::change::{
    CLAIM_LIFE, Change, ChangeDiscriminants, OldServer,
};
use crate::protocol::members::marker::evictions::EvictionRecord;
use crate::protocol::members::marker::pause_record::Gap;
use crate::protocol::members::marker::{
    Claim, ClusterInfo, DataLoss, HEADROOM, Marker, MarkerCommand, Phase, Recovery, ServerRun,
    StoredMarker,
};
use crate::protocol::members::settings::{ClusterSettings, TOKEN_LEAD};
use crate::protocol::op::{ANY_TIME, AcquireMode, MAX_QUEUE, NewLease, Op, OpDiscriminants, Turn};
use crate::protocol::shared::{Access, PermitNumbers, Take, UPGRADABLE_PERMIT};
use crate::protocol::stored::{
    self, Entry, GREATEST_AGE, MOST_AHEAD, NextOwner, RoundId, StoredOwner,
};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Blocker;
use crate::time::{WallTime, micros, millis_ceil};

/// The instants of one seed. Most have one step.
const TICKS: u64 = 40;
const MAX_LEASE: Duration = Duration::from_secs(8);
/// The first request and ticket of the waiters that only fill a queue.
pub(super) const FILLERS: u64 = 1_000;
/// Their lengths differ, since `Debug` shows only that.
const OWNERS: [&str; 4] = ["o", "o 2", "s:*\u{e4}", "owner#4"];

/// The id of the claim in the marker, if that has one.
pub(super) const CLAIM: u64 = 7;

#[derive(Clone, Debug)]
pub(super) enum TestStep {
    /// Only shows the time in the history.
    Time(#[expect(dead_code, reason = "it is printed")] WallTime),
    Op(Op),
    /// Releases or renewals of different locks, in one script call.
    Together(Vec<Op>),
    Request(RecoveryOp),
    /// Replaces the marker if the client has read the current one, and `latest` has not passed.
    WriteMarker {
        marker: Box<StoredMarker>,
        is_current: bool,
        latest: WallTime,
    },
    DeleteMarker,
    /// Deletes old tokens.
    Trim,
    /// The server's hash loses the entries that have expired, and its index keeps them.
    EvictExpiredEntries,
    /// Adds this many waiters to the queue.
    FillQueue(u64),
    UpgradeFormat1(Box<OldData>),
}

impl TestStep {
    pub(super) fn name(&self) -> String {
        match self {
            Self::Op(op) => format!("{:?}", OpDiscriminants::from(op)),
            Self::Together(ops) => format!("{:?} together", OpDiscriminants::from(&ops[0])),
            Self::Request(request) => format!("{:?}", RecoveryOpDiscriminants::from(request)),
            Self::Time(_) => "time".to_owned(),
            Self::Trim => "Trim".to_owned(),
            _ => "other".to_owned(),
        }
    }
}

/// The kind of the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Op(OpDiscriminants),
    Request(RecoveryOpDiscriminants),
    Marker,
    Trim,
    Evict,
    OldPermit,
    Together,
}

/// The subject of a seed. It decides which kinds of steps are frequent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
enum Theme {
    Exclusive,
    Queues,
    Permits,
    /// Permits with several totals, several permits for one owner, and reservations.
    Totals,
    /// Holders that come and go as they do in most applications, which the scripts have a shorter way for.
    Usual,
    Conversions,
    OldPermits,
    Placeholders,
    Stale,
    Tokens,
    /// The node has format 4 or 5, and mostly waits.
    Reclaims,
    Anything,
    /// Releases and renewals that share a script call. Each eleventh seed has this theme, which is the last one.
    Together,
}

impl Theme {
    /// The frequent kinds, each as many times as it should be drawn.
    #[expect(clippy::too_many_lines, reason = "it has an arm for each theme")]
    fn kinds(self) -> Vec<Kind> {
        use crate::node::recovery::RecoveryOpDiscriminants as R;
        use crate::protocol::op::OpDiscriminants as O;
        let (ops, requests, others): (&[(O, usize)], &[R], &[Kind]) = match self {
            Self::Exclusive => (
                &[
                    (O::Acquire, 5),
                    (O::Extend, 3),
                    (O::Copy, 2),
                    (O::Release, 2),
                    (O::StoreTombstone, 1),
                    (O::Finish, 2),
                    (O::Undo, 1),
                    (O::Revoke, 1),
                    (O::RecordRun, 1),
                    (O::CutOff, 1),
                    (O::CutOffOwner, 1),
                ],
                &[R::Shorten],
                &[],
            ),
            Self::Queues => (
                &[
                    (O::Acquire, 4),
                    (O::AcquireShare, 3),
                    (O::RenewTicket, 2),
                    (O::LeaveQueue, 2),
                    (O::Release, 1),
                    (O::SetReservation, 2),
                    (O::RemoveReservation, 1),
                ],
                &[R::Survey],
                &[],
            ),
            Self::Permits => (
                &[
                    (O::AcquireShare, 6),
                    (O::ExtendShare, 2),
                    (O::CopyShare, 2),
                    (O::ReleaseShare, 2),
                    (O::UndoShare, 1),
                    (O::InspectShare, 1),
                ],
                &[R::Survey],
                &[Kind::Evict],
            ),
            Self::Totals => (
                &[
                    (O::AcquireShare, 6),
                    (O::ExtendShare, 1),
                    (O::CopyShare, 3),
                    (O::ReleaseShare, 2),
                    (O::SetReservation, 1),
                    (O::DeleteStale, 1),
                ],
                &[],
                &[Kind::Evict],
            ),
            Self::Usual => (
                &[(O::AcquireShare, 8), (O::ReleaseShare, 6), (O::ExtendShare, 7)],
                &[R::Survey],
                &[Kind::Evict],
            ),
            Self::Conversions => (
                &[
                    (O::AcquireShare, 10),
                    (O::Acquire, 1),
                    (O::ExtendShare, 3),
                    (O::ReleaseShare, 2),
                    (O::CopyShare, 1),
                    (O::Revoke, 1),
                ],
                &[R::Shorten],
                &[],
            ),
            Self::OldPermits => (
                &[(O::AcquireShare, 4), (O::Acquire, 3), (O::ReleaseShare, 2)],
                &[],
                &[Kind::OldPermit; 2],
            ),
            Self::Placeholders => (
                &[
                    (O::Extend, 3),
                    (O::AcquireShare, 1),
                    (O::ExtendShare, 1),
                    (O::Release, 1),
                    (O::ReleaseShare, 1),
                    (O::DeleteStale, 3),
                ],
                &[R::Store, R::Store, R::Store, R::Store, R::DeleteShares, R::Read],
                &[],
            ),
            Self::Stale => (
                &[
                    (O::Acquire, 3),
                    (O::AcquireShare, 3),
                    (O::CopyShare, 1),
                    (O::CutOff, 3),
                    (O::CutOffOwner, 2),
                    (O::DeleteStale, 3),
                    (O::DeleteOvertaken, 2),
                    (O::Extend, 1),
                    (O::ExtendShare, 1),
                ],
                &[R::Store],
                &[],
            ),
            Self::Tokens => (
                &[
                    (O::AcquireShare, 8),
                    (O::ReleaseShare, 3),
                    (O::UndoShare, 1),
                    (O::Acquire, 1),
                    (O::Release, 1),
                ],
                &[],
                &[Kind::Trim],
            ),
            Self::Reclaims => (
                &[
                    (O::Reclaim, 10),
                    (O::Acquire, 1),
                    (O::AcquireShare, 3),
                    (O::CopyShare, 1),
                    (O::Release, 2),
                    (O::ReleaseShare, 2),
                    (O::Finish, 1),
                    (O::Revoke, 1),
                ],
                &[],
                &[],
            ),
            Self::Together => {
                (&[(O::Revoke, 1), (O::CutOff, 1), (O::RecordStep, 3)], &[], &[Kind::Together; 20])
            }
            Self::Anything => return all_kinds(),
        };
        let ops = ops.iter().flat_map(|(op, times)| std::iter::repeat_n(Kind::Op(*op), *times));
        ops.chain(requests.iter().copied().map(Kind::Request))
            .chain(others.iter().copied())
            .collect()
    }
}

fn all_kinds() -> Vec<Kind> {
    let ops = OpDiscriminants::VARIANTS.iter().copied().map(Kind::Op);
    let requests = RecoveryOpDiscriminants::VARIANTS.iter().copied().map(Kind::Request);
    ops.chain(requests).chain([Kind::Marker, Kind::Marker, Kind::Trim, Kind::Evict]).collect()
}

pub(super) struct Steps {
    pub(super) channels: ChannelKind,
    dice: Dice,
    theme: Theme,
    /// Those of the theme, and all.
    kinds: [Vec<Kind>; 2],
    has_format_1: bool,
    run_id: String,
    ticks: u64,
    now: WallTime,
    /// The last reading of the clients' token clock.
    last_number: Cell<u64>,
    /// The total of most permits.
    total: u16,
    /// The clock moves at one in so many ticks.
    haste: u64,
    /// The operations, if they are not drawn.
    case: Option<Case>,
}

impl Steps {
    pub(super) fn new(seed: u64, run_id: &str) -> Self {
        let dice = Dice::new(seed);
        let drawn = Theme::VARIANTS[dice.index(Theme::VARIANTS.len() - 1)];
        let (theme, format) =
            (if seed % 11 == 10 { Theme::Together } else { drawn }, dice.below(40));
        let has_format_1 =
            format < 3 && matches!(theme, Theme::Exclusive | Theme::Queues | Theme::Anything);
        // Nodes of format 1 have no prefix.
        let channels = ChannelKind::VARIANTS[if has_format_1 { 0 } else { dice.index(4) }];
        Self {
            channels,
            theme,
            kinds: [theme.kinds(), all_kinds()],
            has_format_1,
            run_id: run_id.to_owned(),
            ticks: 0,
            now: WallTime::from_micros(1_800_000_000_000_000 + dice.below(1_000) * 1_000),
            last_number: Cell::new(0),
            total: [1, 2, 3, 3, 4, 5][dice.index(6)],
            haste: [3, 5, 12][dice.index(3)],
            dice,
            case: None,
        }
    }

    pub(super) fn of_case(case: Case, run_id: &str) -> Self {
        let now = WallTime::from_micros(cases::START);
        let reclaims =
            case.iter().any(|(_, step)| matches!(step, TestStep::Op(Op::Reclaim { .. })));
        let theme = if reclaims { Theme::Reclaims } else { Theme::Anything };
        Self { theme, has_format_1: false, now, case: Some(case), ..Self::new(0, run_id) }
    }

    /// The step of a fixed case at this tick. The first tick writes the marker.
    fn fixed(&self) -> Option<&(u64, TestStep)> {
        self.case.as_ref()?.get(usize::try_from(self.ticks.saturating_sub(2)).unwrap())
    }

    pub(super) fn locks(&self) -> [Resource; 2] {
        [main_lock(), Resource::new(if self.has_format_1 { "r" } else { "r*" }).unwrap()]
    }

    /// Whether the server should be full for this step.
    pub(super) fn is_full(&self) -> bool {
        self.case.is_none() && self.dice.one_in(6)
    }

    fn pick<T: Clone>(&self, of: &[T]) -> T {
        of[self.dice.index(of.len())].clone()
    }

    /// Picks one item at random. Returns `None` if there is none.
    fn any<T>(&self, of: impl IntoIterator<Item = T>) -> Option<T> {
        let mut all: Vec<_> = of.into_iter().collect();
        (!all.is_empty()).then(|| all.swap_remove(self.dice.index(all.len())))
    }

    /// Mostly this number, or else the one before or after it.
    fn near(&self, number: u64) -> u64 {
        number + self.pick(&[0, 1, 1, 1, 2]) - 1
    }

    /// The next time, or `None` at the end. It is often the last millisecond of a lease, or the one after that.
    ///
    /// Each tick is one microsecond earlier within its millisecond than the last one. So a lease that a node in memory
    /// ends to the microsecond lasts through the same ticks as on a server.
    pub(super) fn tick(&mut self, data: &Contents) -> Option<WallTime> {
        self.ticks += 1;
        let mut now = millis(self.now);
        if self.case.is_some() {
            now += self.fixed()?.0 * 1_000;
        } else if self.dice.one_in(self.haste) {
            let keys = data.keys.iter().chain(data.shares.iter().map(|(share, _)| share));
            let next_owners = data
                .keys
                .iter()
                .filter_map(|it| Some(it.expires.minus(NextOwner::of(&it.owner)?.time)));
            let waiters = data.waiters.iter().take(4).map(|it| it.expires);
            let ends = keys.map(|it| it.expires).chain(next_owners).chain(waiters).map(millis);
            let mut ends: Vec<_> = ends.filter(|end| *end >= now).collect();
            ends.sort_unstable();
            ends.truncate(self.pick(&[1, 1, 2, 9]));
            now = match (self.dice.below(5), self.any(ends)) {
                (0..3, Some(end)) => end + self.pick(&[0, 0, 1]),
                _ => now + self.pick(&[1, 1, 30, 400, 2_100]),
            };
        }
        self.now = WallTime::from_micros(now * 1_000 + 999 - self.ticks);
        // A full queue takes long to compare.
        let ticks = if data.waiters.len() > MAX_QUEUE / 2 { 8 } else { TICKS };
        (self.ticks <= ticks).then_some(self.now)
    }

    /// The steps of the present tick. At most one of them begins or reads a lease.
    pub(super) fn next(&self, data: &Contents) -> Vec<TestStep> {
        if self.ticks == 1 {
            return self.first();
        }
        match self.fixed().map(|(_, step)| step.clone()) {
            Some(step @ TestStep::Request(_)) => {
                return vec![self.begin_rebuild(), step, self.write(self.marker())];
            }
            Some(step) => return vec![step],
            None => {}
        }
        let mut steps = Vec::new();
        match &data.marker {
            // Clients keep the highest time ahead of the clock.
            Some(stored) if stored.marker.highest_time < self.now => {
                steps.push(self.write(self.marker()));
            }
            Some(stored)
                if stored.not_voting(&self.run(), self.now).is_none()
                    && self.theme != Theme::Reclaims => {}
            _ if self.dice.one_in(3) => steps.push(self.write(self.marker())),
            _ => {}
        }
        match self.pick(&self.kinds[usize::from(self.dice.one_in(7))]) {
            Kind::Op(kind) => steps.extend(self.op(kind, data).map(TestStep::Op)),
            Kind::Request(kind) => steps.extend(self.request(kind, data)),
            Kind::Marker => steps.push(self.change_of_marker(data)),
            Kind::Trim => steps.push(TestStep::Trim),
            Kind::Evict => steps.push(TestStep::EvictExpiredEntries),
            Kind::Together => steps.extend(self.together(data)),
            Kind::OldPermit => steps.push(TestStep::Op(self.old_permit(data))),
        }
        steps
    }

    fn first(&self) -> Vec<TestStep> {
        if self.has_format_1 {
            let fence = |lock| {
                let (token, floor) = (self.fresh(), self.fresh());
                let lease = self.dice.one_in(2).then_some(MAX_LEASE);
                let recorded = self.dice.one_in(3).then(|| self.fresh());
                LastGrant { lock, floor, token, owner: self.owner(), lease, recorded }
            };
            let (marker, fences) = (self.marker(), self.locks().map(fence).into());
            return vec![TestStep::UpgradeFormat1(Box::new(OldData {
                marker,
                fences,
                is_full: self.dice.one_in(2),
            }))];
        }
        let fills = self.theme == Theme::Queues && self.dice.one_in(12);
        let fill = fills.then(|| TestStep::FillQueue(MAX_QUEUE as u64 - self.dice.below(2)));
        [self.write(self.marker())].into_iter().chain(fill).collect()
    }

    fn run(&self) -> ServerRun {
        ServerRun::new(&self.run_id)
    }

    fn owner(&self) -> OwnerId {
        let count = if matches!(self.theme, Theme::Exclusive | Theme::Conversions) { 2 } else { 4 };
        OwnerId::new(self.pick(&OWNERS[..count])).unwrap()
    }

    /// The next reading of the clients' token clock. It is even, and a little behind the node's clock.
    fn fresh(&self) -> u64 {
        let number =
            (self.last_number.get() + 66 + self.dice.below(200)).max(self.now.as_micros() - 20_000);
        self.last_number.set(number & !1);
        number & !1
    }

    fn cluster() -> ClusterInfo {
        ClusterInfo { id: "cluster".to_owned(), nodes: 3, max_lease: MAX_LEASE }
    }

    fn settings() -> ClusterSettings {
        ClusterSettings::new(MAX_LEASE, MAX_LEASE, vec![1, 2, 3])
    }

    /// The marker of a node that votes. Its clock may be behind those of the others.
    fn marker(&self) -> StoredMarker {
        let behind = Baseline { offset: -300_000, width: 10, at: self.now };
        let baseline = (!self.has_format_1 && self.dice.one_in(4)).then_some(behind);
        let mut marker = Marker {
            cluster: Self::cluster(),
            nonce: None,
            run_id: self.run_id.clone(),
            voting_from: WallTime::default(),
            floor_base: FencingToken::ZERO,
            highest_time: self.now.plus(HEADROOM),
            durable: false,
            clock: ClockRecord { first: None, baseline },
            cause: None,
        };
        let mut recovery = Recovery {
            generations: Arc::new(Generations::first(0, 3)),
            phase: Phase::VotesFrom { time: WallTime::default(), claim: None },
            settings: Self::settings(),
            promotion: None,
            evictions: EvictionRecord::default(),
            reclaims_from: None,
            pause: None,
        };
        if self.theme == Theme::Reclaims {
            // The next tick is a microsecond earlier within its millisecond.
            let end = if self.dice.one_in(6) {
                self.near(self.now.as_micros() - 1)
            } else {
                self.now.plus(MAX_LEASE).as_micros()
            };
            recovery.phase = Phase::VotesFrom { time: WallTime::from_micros(end), claim: None };
            recovery.settings = recovery.settings.in_format_4();
            recovery.settings.records_pauses = self.dice.one_in(2);
            recovery.reclaims_from = Some(if self.dice.one_in(6) {
                self.now.plus(HEADROOM)
            } else {
                self.now.minus(HEADROOM)
            });
            marker.floor_base = FencingToken::new(self.now.plus(MAX_LEASE).as_micros());
        }
        StoredMarker { marker, recovery: Some(recovery) }
    }

    fn write(&self, marker: StoredMarker) -> TestStep {
        TestStep::WriteMarker {
            marker: Box::new(marker),
            is_current: true,
            latest: self.now.plus(HEADROOM),
        }
    }

    fn change_of_marker(&self, data: &Contents) -> TestStep {
        if self.dice.one_in(5) {
            return TestStep::DeleteMarker;
        }
        let mut marker = Box::new(self.marker());
        marker.marker.floor_base = FencingToken::new(self.number(data, None));
        let latest = WallTime::from_micros(self.near(self.now.as_micros()));
        TestStep::WriteMarker { marker, is_current: !self.dice.one_in(5), latest }
    }
}

/// Draws an operation of each kind, and the sequence numbers, leases and permits for it.
impl Steps {
    /// Whether the next lease ends last, or the next subject is the holder whose lease does. Scripts keep that one
    /// apart.
    fn favours_the_newest(&self) -> bool {
        self.theme == Theme::Usual && self.haste > 3 && !self.dice.one_in(4)
    }

    /// Mostly a holder of the whole lock or of an entry, as asked for.
    fn subject(&self, data: &Contents, has_entry: bool) -> Subject {
        let rarity = if self.theme == Theme::Together { 2 } else { 15 };
        let lock = self.locks()[usize::from(self.dice.one_in(rarity))].clone();
        let keys = data.keys.iter().filter(|_| !has_entry).map(|it| (it, None));
        let shares =
            data.shares.iter().filter(|_| has_entry).map(|(it, permits)| (it, Some(permits)));
        let holders = keys.chain(shares).filter(|(it, _)| it.lock == lock);
        let holder = if self.favours_the_newest() {
            holders.max_by_key(|(it, _)| it.expires)
        } else {
            self.any(holders)
        };
        match holder.and_then(|(held, permits)| Some((owner_in(held)?, permits.cloned()))) {
            Some(((owner, entry), permits)) if !self.dice.one_in(5) => {
                Subject { lock, owner, entry: Some(entry), permits }
            }
            _ => Subject { lock, owner: self.owner(), entry: None, permits: None },
        }
    }

    /// A new sequence number, or one that is close to those of this entry or to any other that the node has.
    fn number(&self, data: &Contents, entry: Option<Entry>) -> u64 {
        let entries = data.keys.iter().chain(data.shares.iter().map(|(it, _)| it));
        let entries = entries.flat_map(|it| [it.entry.number(), it.entry.since()]);
        let records = data.records.iter().map(|(_, _, number)| *number);
        let records = records.chain(data.tombstones.iter().map(|it| it.entry.number()));
        let base = data.marker.as_ref().map(|it| it.marker.floor_base.as_u64());
        let known = match self.dice.below(if self.theme == Theme::Usual { 40 } else { 10 }) {
            0 | 1 => entry.map(|it| self.pick(&[it.number(), it.number(), it.since()])),
            2 => self.any(entries.chain(base)),
            3 | 4 => self.any(records),
            _ => None,
        };
        // The others are codes, or tokens from wrong clocks.
        let is_plausible = |it: &u64| it.abs_diff(self.now.as_micros()) < 60_000_000;
        known.filter(is_plausible).map_or_else(|| self.fresh(), |it| self.near(it))
    }

    /// Mostly the sequence number of its round. Others are at the limits of what the node accepts or keeps.
    fn token(&self, data: &Contents, number: u64) -> u64 {
        let marker = data.marker.as_ref();
        let records = data.records.iter().map(|(_, _, number)| *number);
        let token = match self.dice.below(match self.theme {
            Theme::Tokens => 14,
            Theme::Usual => 200,
            _ => 50,
        }) {
            0 => marker.map(|it| self.near(it.highest_token(self.now).as_u64())),
            1 => marker.map(|it| self.near(it.marker.oldest_token().as_u64())),
            2..6 => self.any(records).map(|it| self.near(it)),
            6..8 => Some(self.fresh() + self.pick(&[0, 400])),
            _ => None,
        };
        token.unwrap_or(number)
    }

    /// Often, it ends in the same millisecond as another lease, or in one that begins a second.
    fn lease(&self, data: &Contents) -> Duration {
        if self.favours_the_newest() {
            return Duration::from_millis(6_000 + self.ticks);
        }
        let (now, held) =
            (millis(self.now), data.keys.iter().chain(data.shares.iter().map(|(it, _)| it)));
        let lease = match (self.dice.below(8), self.any(held)) {
            (0 | 1, Some(held)) => self.near(millis(held.expires) + 1).saturating_sub(now + 1),
            (2, _) => self.pick(&[1_000, 2_000]) - now % 1_000,
            _ => self.pick(&[
                1,
                40,
                500,
                1_000,
                2_500,
                2_500,
                4_000,
                6_000,
                millis_ceil(MAX_LEASE) + 1,
            ]),
        };
        Duration::from_millis(lease.max(1))
    }

    fn new_lease(&self, data: &Contents) -> NewLease {
        let lease = self.lease(data);
        self.pick(&[NewLease::AtLeast(lease), NewLease::AtLeast(lease), NewLease::LongerBy(lease)])
    }

    /// Mostly another round of the request that has this entry.
    fn round_id(&self, data: &Contents, entry: Option<Entry>) -> RoundId {
        let own = RoundId::of_client(0, 1);
        let request = match entry {
            Some(Entry::Unpinned(round_id)) if round_id.is_copy() && !self.dice.one_in(3) => {
                own.request()
            }
            Some(Entry::Unpinned(round_id)) if !self.dice.one_in(3) => round_id.request(),
            _ => self.pick(&[0, 1, u64::MAX, own.request(), own.copied().request()]),
        };
        RoundId::new(self.number(data, entry), request)
    }

    /// Mostly that of a present ticket or reservation, with the limit of the reservation.
    fn turn(&self, data: &Contents, is_reservation: bool) -> (Turn, u16) {
        let waiters =
            data.waiters.iter().rev().take(6).filter(|it| it.limit.is_some() == is_reservation);
        let (accepted, ticket) = (self.dice.one_in(2), self.number(data, None));
        let (request, ticket, limit) = match self.any(waiters).filter(|_| self.dice.one_in(2)) {
            Some(it) if is_reservation || self.dice.one_in(2) => {
                (it.request, it.ticket.as_u64(), it.limit)
            }
            Some(it) => (it.request, ticket, None),
            None => (self.dice.below(4), self.token(data, ticket), None),
        };
        let limit = limit.unwrap_or_else(|| self.pick(&[0, 0, 1, 2, 3]));
        (Turn { request, ticket: FencingToken::new(ticket), accepted }, limit)
    }

    fn turn_if_any(&self, data: &Contents) -> Option<Turn> {
        let waits =
            if self.theme == Theme::Queues { !self.dice.one_in(4) } else { self.dice.one_in(25) };
        waits.then(|| self.turn(data, false).0)
    }

    fn total(&self) -> u16 {
        let is_mixed = matches!(
            self.theme,
            Theme::Totals | Theme::Stale | Theme::Reclaims | Theme::OldPermits | Theme::Anything
        );
        if self.dice.one_in(if is_mixed { 2 } else { 20 }) {
            self.pick(&[1, 2, 3, 4, 5, 12])
        } else {
            self.total
        }
    }

    fn access(&self) -> Access {
        let reads = self.theme == Theme::Conversions || self.total == 1 || self.dice.one_in(20);
        match self.dice.below(6) {
            0..6 if reads && self.theme == Theme::Usual => Access::Read,
            0 | 1 if reads => Access::Upgrade,
            2 | 3 if reads => Access::UpgradableRead,
            4 | 5 if reads => Access::Read,
            several => {
                let total = self.total();
                let count = if several == 0 && self.theme != Theme::Usual {
                    self.pick(&[2, 2, 3])
                } else {
                    1
                };
                Access::Permits { count: count.min(total), total }
            }
        }
    }

    /// Permits that a request with this access may get.
    fn numbers(&self, access: Access) -> Vec<u16> {
        let mut numbers = Vec::new();
        while numbers.len() < access.count().into() {
            numbers.push(match access {
                Access::Read => self.pick(&[1, 2, 3, 99, 100, 101]),
                _ => access.permit(self.dice.below(60)),
            });
            numbers.sort_unstable();
            numbers.dedup();
        }
        numbers
    }

    fn permits(&self) -> PermitNumbers {
        let access = self.access();
        PermitNumbers { numbers: self.numbers(access), total: access.total() }
    }

    /// Often the subject's own permits, or the first of them.
    fn permits_of(&self, subject: &Subject) -> Arc<PermitNumbers> {
        let mut permits = subject
            .permits
            .clone()
            .filter(|_| !self.dice.one_in(3))
            .unwrap_or_else(|| self.permits());
        if self.dice.one_in(3) {
            permits.numbers.truncate(1);
        }
        Arc::new(permits)
    }

    /// Mostly a sequence number that the node takes as a cutoff, and else one at the limits of that.
    fn cutoff(&self, data: &Contents, entry: Option<Entry>) -> u64 {
        let lead = data.marker.as_ref().map_or(TOKEN_LEAD, StoredMarker::token_lead);
        let now = self.now.plus(lead.saturating_sub(TOKEN_LEAD)).as_micros();
        match self.dice.below(16) {
            0 => self.near(now + micros(MOST_AHEAD)),
            1 => self.near(now - micros(GREATEST_AGE)),
            2..5 => self.fresh() + 600,
            _ => self.number(data, entry),
        }
    }

    /// The sign of unconverted permits, with or without the mark of an upgrade.
    fn old_permit(&self, data: &Contents) -> Op {
        let lock = Resource::new(main_lock().companion(stored::SUFFIX)).unwrap();
        let (owner, acquired_at) = (OwnerId::new("3").unwrap(), self.fresh());
        let number = if self.dice.one_in(2) { stored::CONVERTED } else { acquired_at };
        Op::Copy {
            lock,
            owner,
            number,
            acquired_at,
            lease: self.lease(data),
            min_hold: Duration::ZERO,
        }
    }

    fn acquire_share(&self, data: &Contents) -> Op {
        let converts = self.theme == Theme::Conversions || self.dice.one_in(25);
        let mut subject = self.subject(data, !(converts && data.shares.is_empty()));
        if !converts && !self.dice.one_in(if self.theme == Theme::Usual { 10 } else { 3 }) {
            let has_entry =
                |owner: &OwnerId| data.shares.iter().any(|(it, _)| *it.owner == *owner.as_str());
            let owner =
                (0..3).map(|_| self.owner()).find(|it| !has_entry(it)).unwrap_or(subject.owner);
            subject = Subject { lock: subject.lock, owner, entry: None, permits: None };
        }
        let is_writer = subject.entry.is_some()
            && subject.permits.as_ref().is_none_or(PermitNumbers::is_exclusive);
        let is_downgrade = converts && self.dice.one_in(if is_writer { 2 } else { 8 });
        let may_upgrade =
            subject.permits.as_ref().is_some_and(|it| it.numbers.contains(&UPGRADABLE_PERMIT));
        let access = match () {
            () if is_downgrade => self.pick(&[Access::Read, Access::UpgradableRead]),
            () if may_upgrade && self.dice.one_in(2) => Access::Upgrade,
            () => self.access(),
        };
        let is_conversion = is_downgrade || access == Access::Upgrade;
        let rarity = match self.theme {
            Theme::Tokens => 2,
            Theme::Usual => 40,
            _ => 7,
        };
        let reservations = data.waiters.iter().rev().take(6).map(|it| it.ticket.as_u64());
        let numbers = self.dice.one_in(rarity).then(|| self.numbers(access));
        let take = Take {
            access,
            start: if access == Access::Read {
                self.pick(&[1, 2, 100, 10_000])
            } else {
                access.permit(self.dice.below(60))
            },
            is_above_floors: numbers.is_some() && !self.dice.one_in(8),
            taken: numbers,
            priority: self
                .any(reservations)
                .filter(|_| self.dice.one_in(3))
                .map_or_else(|| self.fresh(), |it| self.near(it)),
            is_downgrade,
            adopts: self.dice.one_in(if subject.entry.is_some() { 2 } else { 10 }),
            follows: (is_conversion && self.dice.one_in(2))
                .then(|| self.number(data, subject.entry)),
        };
        let round_id = self.round_id(data, subject.entry);
        let token = self.token_of_share(data, round_id, take.is_above_floors);
        let (Subject { lock, owner, .. }, lease) = (subject, self.lease(data));
        Op::AcquireShare {
            lock,
            owner,
            take: Arc::new(take),
            lease,
            round_id,
            token,
            turn: self.turn_if_any(data),
        }
    }

    /// Rounds for taken permits have odd tokens, which the node records. At a multiple of 61, it forgets old ones.
    fn token_of_share(&self, data: &Contents, round_id: RoundId, is_odd: bool) -> FencingToken {
        let token = self.token(data, round_id.number());
        let is_kept =
            |(_, record, _): &&(_, Record, _)| matches!(record, Record::Base | Record::Recent);
        FencingToken::new(match (is_odd, self.dice.below(6)) {
            (false, _) => token & !1,
            (true, 0) => self.any(data.records.iter().filter(is_kept)).map_or(token, |it| it.2) | 1,
            (true, 1 | 2) => token / 122 * 122 + 183,
            (true, _) => token | 1,
        })
    }

    /// `None` if a client would not send it to this node.
    #[expect(clippy::too_many_lines, reason = "it has an arm for each operation")]
    fn op(&self, kind: OpDiscriminants, data: &Contents) -> Option<Op> {
        use crate::protocol::op::OpDiscriminants as O;
        let has_entry = match kind {
            O::ExtendShare | O::CopyShare | O::ReleaseShare | O::UndoShare | O::InspectShare => {
                true
            }
            O::Revoke | O::CutOff | O::CutOffOwner | O::DeleteStale | O::Reclaim => {
                !data.shares.is_empty()
            }
            _ => false,
        };
        let subject = self.subject(data, has_entry);
        let is_upgrade = subject
            .permits
            .as_ref()
            .map_or_else(|| self.dice.one_in(8), PermitNumbers::is_exclusive);
        let (lock, owner, entry) = (subject.lock.clone(), subject.owner.clone(), subject.entry);
        let number = self.number(data, entry);
        let acquired_at = entry
            .filter(|_| !self.dice.one_in(4))
            .map_or(number - self.pick(&[0, 500, 2_000]), Entry::since);
        let (publish, tombstone) = (!self.dice.one_in(4), self.dice.one_in(2));
        let min_hold = if self.dice.one_in(4) { self.lease(data) } else { Duration::ZERO };
        let exact_round_id = || match entry {
            Some(Entry::Unpinned(round_id)) if !self.dice.one_in(3) => round_id,
            _ => self.round_id(data, entry),
        };
        let began_by = || if self.dice.one_in(3) { self.near(acquired_at) } else { ANY_TIME };
        let rival = || if self.dice.one_in(4) { owner.clone() } else { self.owner() };
        Some(match kind {
            // A client takes the maximum lease from the marker.
            O::Extend | O::ExtendShare | O::StoreTombstone if data.marker.is_none() => return None,
            // In the last millisecond of a lease, a server has no time left for the finished entry.
            O::Finish if data.keys.iter().any(|it| millis(it.expires) == millis(self.now)) => {
                return None;
            }
            // A server counts such a permit twice, so it may refuse a request although a permit is free.
            O::AcquireShare if has_a_permit_twice(data) => return None,
            O::Acquire => {
                let (round_id, turn) = (self.round_id(data, entry), self.turn_if_any(data));
                let token = FencingToken::new(self.token(data, round_id.number()));
                let mode = if turn.is_none() && self.dice.one_in(5) {
                    AcquireMode::Plain
                } else {
                    self.pick(&[AcquireMode::Script, AcquireMode::Adopt, AcquireMode::Adopt])
                };
                Op::Acquire {
                    lock,
                    owner,
                    lease: self.lease(data),
                    min_hold,
                    round_id,
                    token,
                    mode,
                    turn,
                }
            }
            O::Extend => Op::Extend {
                lock,
                owner,
                number,
                began_by: began_by(),
                lease: self.new_lease(data),
            },
            O::Reclaim => {
                let permits = (has_entry != self.dice.one_in(4)).then(|| self.permits_of(&subject));
                let floor = data
                    .marker
                    .as_ref()
                    .map(|it| it.marker.floor_base.as_u64())
                    .filter(|it| *it > 0);
                let acquired_at = match (self.dice.below(12), floor) {
                    (0, Some(floor)) => self.near(floor),
                    (..6, _) => self.near(acquired_at),
                    _ => number,
                };
                let owner = if self.dice.one_in(2) { self.owner() } else { owner };
                Op::Reclaim {
                    lock,
                    owner,
                    permits,
                    number: number.max(acquired_at),
                    acquired_at,
                    lease: self.lease(data),
                }
            }
            O::Copy => {
                Op::Copy { lock, owner, number, acquired_at, lease: self.lease(data), min_hold }
            }
            O::Release => {
                let lead = data.marker.as_ref().map_or(TOKEN_LEAD, StoredMarker::token_lead);
                let edge = self.now.plus(self.pick(&[TOKEN_LEAD, lead])).as_micros();
                let up_to = if self.dice.one_in(20) { self.near(edge) } else { number };
                Op::Release { lock, owner, up_to, publish, tombstone }
            }
            O::StoreTombstone => {
                let edge = self.now.plus(TOKEN_LEAD).as_micros();
                let up_to = self.pick(&[number, number, number, edge, edge + 1]);
                Op::StoreTombstone { key: HolderId::of_lock(owner.as_str()).key(&lock), up_to }
            }
            O::Finish => {
                Op::Finish { lock, owner, up_to: number, publish, min_hold: self.lease(data) }
            }
            O::Undo => Op::Undo { lock, owner, round_id: exact_round_id(), publish },
            O::Inspect => Op::Inspect { lock },
            O::RecordStep => Op::RecordStep { lock, number },
            O::Revoke => Op::Revoke {
                key: stored::revocation_key(&lock, owner.as_str()),
                number,
                acquired_at,
                life: self.lease(data),
            },
            O::RecordRun => Op::RecordRun {
                key: job::record_key(&lock).unwrap(),
                version: number,
                started: acquired_at,
                text: owner.as_str().into(),
                life: self.lease(data),
            },
            O::AcquireShare => self.acquire_share(data),
            O::ExtendShare => Op::ExtendShare {
                lock,
                owner,
                is_upgrade,
                number,
                began_by: began_by(),
                lease: self.new_lease(data),
            },
            O::CopyShare => {
                let (permits, trims) = (self.permits_of(&subject), self.dice.one_in(2));
                let owner = if self.dice.one_in(4) { self.owner() } else { owner };
                Op::CopyShare {
                    lock,
                    owner,
                    permits,
                    trims,
                    number,
                    acquired_at,
                    lease: self.lease(data),
                }
            }
            O::ReleaseShare => {
                Op::ReleaseShare { lock, owner, is_upgrade, up_to: number, publish, tombstone }
            }
            O::UndoShare => {
                Op::UndoShare { lock, owner, is_upgrade, round_id: exact_round_id(), publish }
            }
            O::InspectShare => Op::InspectShare { lock, owner, is_upgrade },
            O::CutOff => {
                let permits =
                    (has_entry != self.dice.one_in(10)).then(|| self.permits_of(&subject));
                Op::CutOff { lock, owner, permits, cutoff: self.cutoff(data, entry) }
            }
            O::CutOffOwner => {
                let owner = if self.dice.one_in(2) { owner } else { self.owner() };
                Op::CutOffOwner { lock, owner, cutoff: self.cutoff(data, entry) }
            }
            O::DeleteStale => {
                let permits = (has_entry != self.dice.one_in(4)).then(|| self.permits_of(&subject));
                let permits = permits
                    .map(|its| if self.dice.one_in(2) { its } else { Arc::new(self.permits()) });
                Op::DeleteStale {
                    lock,
                    owner: rival(),
                    permits,
                    cutoff: self.cutoff(data, entry),
                    acquired_at,
                }
            }
            O::DeleteOvertaken => Op::DeleteOvertaken {
                lock,
                owner: rival(),
                token: FencingToken::new(self.cutoff(data, entry)),
                acquired_at,
            },
            O::RenewTicket => Op::RenewTicket { lock, turn: self.turn(data, false).0 },
            O::LeaveQueue => Op::LeaveQueue { lock, turn: self.turn(data, false).0 },
            O::CountQueue => Op::CountQueue { lock },
            O::SetReservation | O::RemoveReservation => {
                let (turn, limit) = self.turn(data, true);
                if kind == O::SetReservation {
                    Op::SetReservation { lock, turn, limit }
                } else {
                    Op::RemoveReservation { lock, turn, limit }
                }
            }
            O::CountReservations => Op::CountReservations { lock },
            O::Ping => Op::Ping,
        })
    }
}

/// Draws a request of each kind: the steps of rebuilds and lists, and the changes of the marker.
impl Steps {
    /// The request, with the markers that it needs before and after it.
    fn request(&self, kind: RecoveryOpDiscriminants, data: &Contents) -> Vec<TestStep> {
        use crate::node::recovery::RecoveryOpDiscriminants as R;
        let claim = if self.dice.one_in(15) { CLAIM + 1 } else { CLAIM };
        let request = match kind {
            R::Mark => return self.changes(),
            R::Scan => RecoveryOp::Scan(0),
            R::Read => {
                let others = data.keys.iter().chain(&data.tombstones).map(|it| it.lock.clone());
                RecoveryOp::Read(self.locks().into_iter().chain(others).collect())
            }
            R::Find => RecoveryOp::Find {
                start: self.pick(&["", "a", "r*", "*", "everlock~"]).to_owned(),
                cursor: 0,
            },
            R::Lacking => RecoveryOp::Lacking(self.locks()[..=self.dice.index(2)].into()),
            R::Shorten => {
                let subject = self.subject(data, !data.shares.is_empty());
                let owner = subject.owner.as_str().to_owned();
                RecoveryOp::Shorten { lock: subject.lock, owner, most: self.lease(data) }
            }
            R::Survey => RecoveryOp::Survey(self.locks().into()),
            R::Store => {
                let locks = self.locks().into_iter().take(self.pick(&[1, 1, 1, 2]));
                RecoveryOp::Store {
                    claim,
                    locks: locks.map(|lock| (lock, self.stored_lock(data))).collect(),
                }
            }
            R::DeleteShares => RecoveryOp::DeleteShares { claim, ended: self.ended(data) },
            R::HighestToken => {
                let up_to = self.pick(&[u64::MAX, self.number(data, None)]);
                RecoveryOp::HighestToken(FencingToken::new(up_to))
            }
            // These are about a client's connection. They neither read nor change the data.
            R::LookUp | R::Confirm => return Vec::new(),
        };
        if !matches!(kind, R::Store | R::DeleteShares) {
            return vec![TestStep::Request(request)];
        }
        let after = (!self.dice.one_in(10)).then(|| self.write(self.marker()));
        [self.begin_rebuild(), TestStep::Request(request)].into_iter().chain(after).collect()
    }

    /// Writes a marker with a claim. The node may be about to vote, or may have just begun to.
    fn begin_rebuild(&self) -> TestStep {
        let mut marker = self.marker();
        if let Some(recovery) = &mut marker.recovery {
            let soon = WallTime::from_micros(self.near(self.now.as_micros()));
            let time = if self.dice.one_in(10) { soon } else { self.now.plus(MAX_LEASE) };
            let claim = Claim { id: CLAIM, until: self.now.plus(CLAIM_LIFE), copied: 0 };
            recovery.phase = Phase::VotesFrom { time, claim: Some(claim) };
        }
        self.write(marker)
    }

    fn pinned_entry(&self, data: &Contents) -> Entry {
        let number = self.number(data, None);
        Entry::Pinned { number, since: number - self.pick(&[0, 300]) }
    }

    /// An exclusive lock, a shared one, a placeholder with or without a next owner, or nothing.
    fn stored_lock(&self, data: &Contents) -> Option<StoredLock> {
        let (entry, owner, lease) = (self.pinned_entry(data), self.owner(), self.lease(data));
        let share = |_| StoredShare {
            owner: self.owner().as_str().into(),
            entry: self.pinned_entry(data),
            permits: self.permits(),
            lease: self.lease(data),
        };
        let mut shares: Vec<_> = (0..self.dice.below(4)).map(share).collect();
        shares.sort_by_key(StoredShare::id);
        shares.dedup_by_key(|share| share.id());
        // Under a placeholder, a server would forget the recent tokens at some time after the last entry.
        let has_recent =
            data.records.iter().any(|(_, it, _)| matches!(it, Record::Base | Record::Recent));
        let shares = (has_recent || !self.dice.one_in(3)).then_some(shares);
        let head =
            Entry::Pinned { number: entry.number(), since: Blocker::Placeholder.acquired_at() }
                .head();
        let time = self.pick(&[lease / 2, lease, lease + Duration::from_millis(1)]);
        let of_readers = shared_value();
        let (its_entry, its_owner) = Entry::parse(&of_readers).unwrap();
        let (value, shares) = match self.dice.below(9) {
            0 => return None,
            1 => (entry.value(&owner), None),
            2 | 3 => (shared_value(), shares),
            4 => (head + StoredOwner::PLACEHOLDER, shares),
            5 | 6 => (
                head + &NextOwner { entry: its_entry, owner: its_owner, time }.placeholder(),
                shares,
            ),
            _ => {
                let next_owner = NextOwner { entry, owner: owner.as_str(), time };
                (head + &next_owner.placeholder(), shares.filter(|_| self.dice.one_in(3)))
            }
        };
        Some(StoredLock { value: value.into_bytes(), lease, shares })
    }

    fn ended(&self, data: &Contents) -> Vec<(Resource, Vec<EndedShare>)> {
        let present = data.shares.iter().filter(|_| self.dice.one_in(2)).map(|(it, permits)| {
            let kept = permits.numbers.iter().copied().filter(|_| self.dice.one_in(2));
            ((Arc::clone(&it.owner), permits.is_exclusive()), kept.collect())
        });
        let any = self.dice.one_in(2).then(|| ((self.owner().as_str().into(), false), Vec::new()));
        vec![(main_lock(), present.chain(any).collect())]
    }

    /// The changes of the marker from a loss of data to the next vote, up to any of them, and then any other one.
    fn changes(&self) -> Vec<TestStep> {
        use crate::protocol::members::marker::change::ChangeDiscriminants as C;
        let recovery = [C::Renew, C::Number, C::Announce, C::Wait, C::Claim, C::Progress];
        let first = recovery.into_iter().take(self.pick(&[0, 0, 0, 1, 2, 4, 5, 6]));
        let kinds = first.chain([self.pick(C::VARIANTS)]);
        kinds.map(|kind| TestStep::Request(RecoveryOp::Mark(self.change(kind)))).collect()
    }

    fn change(&self, kind: ChangeDiscriminants) -> Change {
        use crate::protocol::members::marker::change::ChangeDiscriminants as C;
        let (settings, position, generation, id) = (Self::settings(), 0, 1, CLAIM);
        let (known, floor_base) = (vec![1, 0, 2], FencingToken::new(self.fresh()));
        let loss =
            DataLoss { cluster: Self::cluster(), started: None, durable: false, nodes_time: None };
        match kind {
            C::Command => Change::Command(self.pick(&[
                MarkerCommand::Read,
                MarkerCommand::Raise,
                MarkerCommand::Guard(loss),
            ])),
            C::Guard => Change::Guard(loss, settings),
            C::VoteAtOnce => Change::VoteAtOnce(loss, settings),
            C::WaitAtOnce => Change::WaitAtOnce(loss, settings),
            C::Restore => Change::Restore(Box::new(self.marker())),
            C::Activate => Change::Activate { nonce: "nonce".to_owned(), position, settings },
            C::Renew => Change::Renew { generation: 0 },
            C::Returned => Change::Returned { generation: 0 },
            C::Outlast => Change::Outlast {
                generation: 0,
                leases_end: crate::clock::WallTime::default(),
                first_valid: 1,
            },
            C::Number => Change::Number { position, generation },
            C::Announce => Change::Announce { known, settings, were_lost: self.dice.one_in(2) },
            C::Wait => Change::Wait { generation, wait: MAX_LEASE, floor_base },
            C::Claim => Change::Claim { generation, id },
            C::Progress => Change::Progress { id, copied: 1 },
            C::Abandon => Change::Abandon { id },
            C::Finish => Change::Finish { id, known, floor_base },
            C::Resume => Change::Resume { generation },
            C::Conclude => Change::Conclude { generation, finding: Err(Gap::NoAnswer) },
            C::Outwaiting => Change::Returned { generation: 0 }.outwaiting(Some(OldServer {
                since: crate::clock::WallTime::default(),
                stale_time: MAX_LEASE,
                is_seen: true,
                reclaims_after: None,
                suspects: None,
            })),
        }
    }
}

/// Draws releases or renewals of all locks, which share one script call. Most of them take its short path.
impl Steps {
    /// The shared call. Mostly, a lock that is free is acquired instead.
    fn together(&self, data: &Contents) -> Option<TestStep> {
        // A client takes the maximum lease from the marker.
        data.marker.as_ref()?;
        let is_free = |lock: &Resource| !data.keys.iter().any(|it| it.lock == *lock);
        if let Some(lock) = self.locks().into_iter().find(is_free).filter(|_| !self.dice.one_in(8))
        {
            return Some(TestStep::Op(self.usual_acquire(lock)));
        }
        let releases = self.dice.one_in(3);
        let mut ops = self.locks().map(|lock| self.for_holder(data, lock, releases));
        ops.rotate_left(self.dice.index(2));
        Some(TestStep::Together(ops.into()))
    }

    fn usual_lease(&self) -> Duration {
        Duration::from_millis(6_000 + self.ticks)
    }

    fn usual_acquire(&self, lock: Resource) -> Op {
        let (owner, lease, number) = (self.owner(), self.usual_lease(), self.fresh());
        let (round_id, token) = (RoundId::of_client(number, 1), FencingToken::new(number));
        let (min_hold, mode) = (Duration::ZERO, AcquireMode::Plain);
        Op::Acquire { lock, owner, lease, min_hold, round_id, token, mode, turn: None }
    }

    fn for_holder(&self, data: &Contents, lock: Resource, releases: bool) -> Op {
        let held = data.keys.iter().find(|it| it.lock == lock).and_then(owner_in);
        let held = held.filter(|_| !self.dice.one_in(12));
        let entry = held.as_ref().map(|(_, entry)| *entry);
        let owner = held.map_or_else(|| self.owner(), |(owner, _)| owner);
        let number = match (entry.map(Entry::number), self.dice.below(8)) {
            (Some(own), 0) => own - 1,
            (Some(own), 1) => own,
            (Some(own), 2..5) if releases => own,
            (_, 5) => self.number(data, entry),
            _ => self.fresh(),
        };
        if releases {
            let (publish, tombstone) = (!self.dice.one_in(3), self.dice.one_in(2));
            return Op::Release { lock, owner, up_to: number, publish, tombstone };
        }
        let acquired_at = entry.map(Entry::since).filter(|_| self.dice.one_in(4));
        let began_by = acquired_at.map_or(number, |acquired_at| self.near(acquired_at));
        let lease = if self.dice.one_in(4) { self.lease(data) } else { self.usual_lease() };
        Op::Extend { lock, owner, number, began_by, lease: NewLease::AtLeast(lease.min(MAX_LEASE)) }
    }
}

/// The owner that a step is about, and what it has on the node.
struct Subject {
    lock: Resource,
    owner: OwnerId,
    entry: Option<Entry>,
    permits: Option<PermitNumbers>,
}

/// The owner id in a stored value. That may be the next owner of a placeholder, or a job that has finished.
fn owner_in(held: &StoredValue) -> Option<(OwnerId, Entry)> {
    let entry = NextOwner::of(&held.owner).map_or(held.entry, |next_owner| next_owner.entry);
    let is_its =
        |owner: &&str| *held.owner == **owner || held.owner.ends_with(&format!(" {owner}"));
    Some((OwnerId::new(OWNERS.into_iter().find(is_its)?).unwrap(), entry))
}

/// Whether a rebuild has stored two entries with the same permit.
fn has_a_permit_twice(data: &Contents) -> bool {
    let mut seen = std::collections::BTreeSet::new();
    let is_new = |(held, permits): &(StoredValue, PermitNumbers)| {
        permits.numbers.iter().all(|it| seen.insert((held.lock.clone(), *it)))
    };
    !data.shares.iter().all(is_new)
}
