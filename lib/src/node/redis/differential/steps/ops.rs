//! Draws an operation of each kind, and the sequence numbers, leases and permits for it.

use std::sync::Arc;
use std::time::Duration;

use super::{MAX_LEASE, OWNERS, Steps, Theme, main_lock};
use crate::names::{OwnerId, Resource};
use crate::node::redis::differential::contents::millis;
use crate::protocol::members::marker::stored::StoredMarker;
use crate::protocol::members::settings::TOKEN_LEAD;
use crate::protocol::node_state::contents::{Contents, Record, StoredValue};
use crate::protocol::op::{ANY_TIME, AcquireMode, NewLease, Op, OpDiscriminants, Turn};
use crate::protocol::rebuild::tombstone::HolderId;
use crate::protocol::run;
use crate::protocol::shared::{Access, PermitNumbers, Take, UPGRADABLE_PERMIT};
use crate::protocol::stored::entry::{Entry, RoundId};
use crate::protocol::stored::heir::NextOwner;
use crate::protocol::stored::revocation;
use crate::protocol::stored::stale::{GREATEST_AGE, MOST_AHEAD};
use crate::protocol::stored::unconverted;
use crate::protocol::token::FencingToken;
use crate::time::{micros, millis_ceil};

/// The owner that a step is about, and what it has on the node.
pub(super) struct Subject {
    pub(super) lock: Resource,
    pub(super) owner: OwnerId,
    pub(super) entry: Option<Entry>,
    permits: Option<PermitNumbers>,
}

/// The owner id in a stored value. That may be the next owner of a placeholder, or a job that has finished.
pub(super) fn owner_in(held: &StoredValue) -> Option<(OwnerId, Entry)> {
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

impl Steps {
    /// Whether the next lease ends last, or the next subject is the holder whose lease does. Scripts keep that one apart.
    fn favours_the_newest(&self) -> bool {
        self.theme == Theme::Usual && self.haste > 3 && !self.dice.one_in(4)
    }

    /// Mostly a holder of the whole lock or of an entry, as asked for.
    pub(super) fn subject(&self, data: &Contents, has_entry: bool) -> Subject {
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
    pub(super) fn number(&self, data: &Contents, entry: Option<Entry>) -> u64 {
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
    pub(super) fn lease(&self, data: &Contents) -> Duration {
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

    pub(super) fn permits(&self) -> PermitNumbers {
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
    pub(super) fn old_permit(&self, data: &Contents) -> Op {
        let lock = Resource::new(main_lock().companion(unconverted::SUFFIX)).unwrap();
        let (owner, acquired_at) = (OwnerId::new("3").unwrap(), self.fresh());
        let number = if self.dice.one_in(2) { unconverted::CONVERTED } else { acquired_at };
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
    pub(super) fn op(&self, kind: OpDiscriminants, data: &Contents) -> Option<Op> {
        use OpDiscriminants as O;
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
                key: revocation::key(&lock, owner.as_str()),
                number,
                acquired_at,
                life: self.lease(data),
            },
            O::RecordRun => Op::RecordRun {
                key: run::key(&lock).unwrap(),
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
