//! Draws a request of each kind: the steps of rebuilds and lists, and the changes of the marker.

use std::sync::Arc;
use std::time::Duration;

use strum::VariantArray as _;

use super::{MAX_LEASE, Steps, TestStep, main_lock};
use crate::names::Resource;
use crate::node::recovery::{RecoveryOp, RecoveryOpDiscriminants};
use crate::protocol::members::marker::change::{CLAIM_LIFE, Change, ChangeDiscriminants};
use crate::protocol::members::marker::old_server::OldServer;
use crate::protocol::members::marker::pause_record::Gap;
use crate::protocol::members::marker::stored::{Claim, Phase};
use crate::protocol::members::marker::{DataLoss, MarkerCommand};
use crate::protocol::node_state::contents::{Contents, Record};
use crate::protocol::rebuild::shares::{EndedShare, StoredShare};
use crate::protocol::rebuild::{StoredLock, shared_value};
use crate::protocol::stored::codes::StoredOwner;
use crate::protocol::stored::entry::Entry;
use crate::protocol::stored::heir::NextOwner;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::blocker::Blocker;
use crate::time::WallTime;

/// The id of the claim in the marker, if that has one.
const CLAIM: u64 = 7;

impl Steps {
    /// The request, with the markers that it needs before and after it.
    pub(super) fn request(&self, kind: RecoveryOpDiscriminants, data: &Contents) -> Vec<TestStep> {
        use RecoveryOpDiscriminants as R;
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
        use ChangeDiscriminants as C;
        let recovery = [C::Renew, C::Number, C::Announce, C::Wait, C::Claim, C::Progress];
        let first = recovery.into_iter().take(self.pick(&[0, 0, 0, 1, 2, 4, 5, 6]));
        let kinds = first.chain([self.pick(C::VARIANTS)]);
        kinds.map(|kind| TestStep::Request(RecoveryOp::Mark(self.change(kind)))).collect()
    }

    fn change(&self, kind: ChangeDiscriminants) -> Change {
        use ChangeDiscriminants as C;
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
