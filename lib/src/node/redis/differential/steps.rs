//! Draws the steps of one seed.
//!
//! Most rules apply only to a rare state, or only to equal numbers. So each seed has few owners, one main lock and a
//! theme, and most arguments are taken from the node's present data, or are one more or less than that.

mod ops;
mod requests;
mod together;

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use everlock_testkit::Dice;
use strum::VariantArray as _;

use super::cases::{self, Case};
use super::contents::millis;
use super::format1::{LastGrant, OldData};
use super::main_lock;
use super::server::ChannelKind;
use crate::names::{OwnerId, Resource};
use crate::node::recovery::{RecoveryOp, RecoveryOpDiscriminants};
use crate::protocol::clocks::{Baseline, ClockRecord};
use crate::protocol::members::generation::Generations;
use crate::protocol::members::marker::evictions::EvictionRecord;
use crate::protocol::members::marker::stored::{Phase, Recovery, ServerRun, StoredMarker};
use crate::protocol::members::marker::{ClusterInfo, HEADROOM, Marker};
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::node_state::contents::Contents;
use crate::protocol::node_state::ticket_queue::MAX_QUEUE;
use crate::protocol::op::{Op, OpDiscriminants};
use crate::protocol::stored::heir::NextOwner;
use crate::protocol::token::FencingToken;
use crate::time::WallTime;

/// The instants of one seed. Most have one step.
const TICKS: u64 = 40;
const MAX_LEASE: Duration = Duration::from_secs(8);
/// The first request and ticket of the waiters that only fill a queue.
pub(super) const FILLERS: u64 = 1_000;
/// Their lengths differ, since `Debug` shows only that.
const OWNERS: [&str; 4] = ["o", "o 2", "s:*\u{e4}", "owner#4"];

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
        use OpDiscriminants as O;
        use RecoveryOpDiscriminants as R;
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
        Self {
            theme: Theme::Anything,
            has_format_1: false,
            now,
            case: Some(case),
            ..Self::new(0, run_id)
        }
    }

    /// The step of a fixed case at this tick. The first tick writes the marker.
    fn fixed(&self) -> Option<&(u64, Op)> {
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
        if let Some((_, op)) = self.fixed() {
            return vec![TestStep::Op(op.clone())];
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
