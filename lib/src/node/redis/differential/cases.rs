//! Fixed sequences of operations, for the states that random steps seldom reach. They kill mutants that the seeds don't.

use std::sync::Arc;
use std::time::Duration;

use super::main_lock;
use super::steps::{CLAIM, TestStep};
use crate::names::OwnerId;
use crate::node::recovery::RecoveryOp;
use crate::protocol::healing::rebuild::StoredLock;
use crate::protocol::locks::job;
use crate::protocol::op::{ANY_TIME, AcquireMode, Hold, NewLease, Op, Turn};
use crate::protocol::shared::{Access, PermitNumbers, Take, UPGRADABLE_PERMIT};
use crate::protocol::stored::{self, Entry, RoundId, StoredOwner};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Blocker;

/// The nodes' time when a case begins, in microseconds.
pub(super) const START: u64 = 1_800_000_000_000_000;
const SECOND: Duration = Duration::from_secs(1);
const PERMIT: Access = Access::Permits { count: 1, total: 5 };

/// The steps of a case, each with the seconds that pass before it. The node is in its pause if there is a reclaim, and is
/// being rebuilt during a request.
pub(super) type Case = Vec<(u64, TestStep)>;

/// The reading of the clients' token clock at this small position.
const fn number(position: u64) -> u64 {
    START - 1_024 * (100 - position)
}

/// An owner of the whole lock, or of one permit. Its methods take the position of their [`number`].
#[derive(Clone, Copy)]
struct Client {
    owner: &'static str,
    share: Option<(Access, u16)>,
    lease: Duration,
}

impl Client {
    const WHOLE: Self = Self { owner: "o", share: None, lease: SECOND };

    /// A higher permit has a longer lease.
    fn permit(owner: &'static str, permit: u16) -> Self {
        Self { owner, share: Some((PERMIT, permit)), lease: SECOND * permit.into() }
    }

    fn with(access: Access) -> Self {
        Self { share: Some((access, UPGRADABLE_PERMIT)), ..Self::WHOLE }
    }

    fn id(self) -> OwnerId {
        OwnerId::new(self.owner).unwrap()
    }

    fn op(self, choose: impl FnOnce(Hold<'_>) -> Op) -> Op {
        let permits = self.share.map(|(access, permit)| {
            Arc::new(PermitNumbers {
                numbers: vec![permit; access.count().into()],
                total: access.total(),
            })
        });
        let (lock, owner) = (&main_lock(), &self.id());
        choose(Hold { lock, owner, share: permits.as_ref(), min_hold: Duration::ZERO })
    }

    fn acquire(self, at: u64) -> Op {
        self.request(at, number(at), false)
    }

    fn request(self, at: u64, token: u64, is_downgrade: bool) -> Op {
        let (lock, owner, lease) = (main_lock(), self.id(), self.lease);
        let (round_id, token) = (RoundId::of_client(number(at), at), FencingToken::new(token));
        let Some((access, start)) = self.share else {
            let (min_hold, mode) = (Duration::ZERO, AcquireMode::Script);
            return Op::Acquire { lock, owner, lease, min_hold, round_id, token, mode, turn: None };
        };
        let take = Arc::new(Take {
            access,
            start,
            taken: None,
            is_above_floors: false,
            priority: number(at),
            is_downgrade,
            adopts: false,
            follows: None,
        });
        Op::AcquireShare { lock, owner, take, lease, round_id, token, turn: None }
    }

    fn extend(self, at: u64) -> Op {
        self.op(|hold| hold.extend(number(at), ANY_TIME, NewLease::AtLeast(self.lease)))
    }

    fn add(self, at: u64, time: Duration) -> Op {
        self.op(|hold| hold.extend(number(at), ANY_TIME, NewLease::LongerBy(time)))
    }

    fn release(self, at: u64) -> Op {
        self.op(|hold| hold.release(number(at), true, true))
    }

    fn copy(self, at: u64, acquired_at: u64) -> Op {
        self.op(|hold| hold.copy(number(at), number(acquired_at), self.lease, false))
    }

    fn reclaim(self, at: u64) -> Op {
        self.op(|hold| Op::Reclaim {
            lock: main_lock(),
            owner: self.id(),
            permits: hold.share.cloned(),
            number: number(at),
            acquired_at: number(at),
            lease: self.lease,
        })
    }

    fn delete_stale(self, at: u64) -> Op {
        self.op(|hold| Op::DeleteStale {
            lock: main_lock(),
            owner: self.id(),
            permits: hold.share.cloned(),
            cutoff: number(at),
            acquired_at: number(at),
        })
    }

    fn revoke(self, at: u64) -> Op {
        let key = stored::revocation_key(&main_lock(), self.owner);
        Op::Revoke { key, number: number(at), acquired_at: number(at), life: 8 * SECOND }
    }
}

/// Raises the lock's highest token.
fn record(at: u64) -> Op {
    Op::RecordStep { lock: main_lock(), number: number(at) }
}

fn revocations() -> Vec<Vec<Op>> {
    let (whole, reader) = (Client::WHOLE, Client::with(Access::UpgradableRead));
    let mut cases = vec![
        vec![whole.acquire(1), whole.revoke(1), reader.request(2, number(2), true)],
        vec![reader.acquire(1), reader.revoke(1), Client::with(Access::Upgrade).acquire(2)],
    ];
    for it in [whole, Client::permit("o", 1)] {
        // The second extension takes the short path. Only the last copy is of a later acquisition.
        let revoked = [it.acquire(1), it.extend(2), it.revoke(2), it.extend(3)];
        cases.push([&revoked[..], &[it.copy(4, 2), it.copy(6, 5), it.extend(7)]].concat());
    }
    cases
}

/// The maximum lease is 8 s.
fn added_times() -> Vec<Vec<Op>> {
    let (reader, writer) = (Client::with(Access::UpgradableRead), Client::with(Access::Upgrade));
    let (most, more) = (7 * SECOND, 7 * SECOND + Duration::from_millis(1));
    let fills = |it: Client| vec![it.acquire(1), it.add(2, more), it.add(3, most)];
    let reader = Client { lease: 5 * SECOND, ..reader };
    vec![
        fills(Client::WHOLE),
        fills(Client::permit("o", 1)),
        // The lease of the reader counts, and a refusal leaves its entry.
        vec![
            reader.acquire(1),
            writer.acquire(2),
            writer.add(3, 4 * SECOND),
            writer.add(4, SECOND),
        ],
    ]
}

fn whole_locks() -> Vec<Vec<Op>> {
    let (it, minute) = (Client::WHOLE, 60_000_000);
    let job = Client { lease: 60 * SECOND, ..it };
    let finish = job.op(|hold| Hold { min_hold: job.lease, ..hold }.release(number(2), true, true));
    vec![
        // A late renewal must not lower the highest token.
        vec![it.acquire(1), it.extend(2), record(4), Client { lease: 2 * SECOND, ..it }.extend(3)],
        // Two tokens come from wrong clocks.
        vec![
            it.request(1, START + 2 * minute, false),
            it.release(1),
            it.request(2, START + minute, false),
        ],
        // Only the tombstone of a finished job lasts as long as its key would.
        vec![job.acquire(1), finish, job.release(3)],
        vec![job.acquire(1), job.extend(2), job.release(3)],
    ]
}

fn shared_locks() -> Vec<Vec<Op>> {
    let [a, b, c] =
        [("o", 1), ("o 2", 2), ("owner#4", 3)].map(|(of, permit)| Client::permit(of, permit));
    let (reader, writer) = (Client::with(Access::UpgradableRead), Client::with(Access::Upgrade));
    let turn = Turn { request: 1, ticket: FencingToken::new(number(2)), accepted: false };
    let (lock, fewer) = (main_lock(), Some((Access::Permits { count: 1, total: 2 }, 1)));
    let cut_off = Op::CutOffOwner { lock: lock.clone(), owner: a.id(), cutoff: number(2) };
    let earlier = a.op(|hold| hold.extend(number(4), number(1), NewLease::AtLeast(SECOND)));
    let undo = b.op(|hold| hold.undo(RoundId::of_client(number(2), 2), true));
    let mut cases = vec![
        vec![a.acquire(1), Op::SetReservation { lock, turn, limit: 0 }, b.acquire(3)],
        vec![a.acquire(1), Client { share: fewer, ..a }.copy(2, 1)],
        vec![
            cut_off,
            Client::with(Access::Permits { count: 2, total: 5 }).request(1, number(3), false),
        ],
        vec![a.acquire(2), a.extend(3), earlier],
        vec![a.acquire(1), b.acquire(2), undo],
        vec![
            Client { lease: 5 * SECOND, ..reader }.acquire(1),
            writer.acquire(2),
            writer.extend(1),
        ],
    ];
    // The entry of `c` is then in the field `newest`.
    let newest = [a.acquire(1), b.acquire(2), b.release(2), c.acquire(4), record(6)];
    for last in [c.release(3), c.release(5), c.extend(7), b.acquire(7)] {
        cases.push([&newest[..], &[last]].concat());
    }
    // The release of the newest entry raises the highest token. An entry with a shorter lease does not become the newest.
    cases.push([&newest[..4], &[c.release(5)]].concat());
    let brief = Client { lease: SECOND, ..b };
    cases.push(vec![
        Client { lease: 2 * SECOND, ..a }.acquire(1),
        c.acquire(2),
        c.release(2),
        brief.acquire(3),
    ]);
    cases
}

/// The server stores a queue of this length in another form.
fn long_queue() -> Vec<Op> {
    let join = |request| {
        let turn = Turn { request, ticket: FencingToken::new(number(request)), accepted: false };
        Op::RenewTicket { lock: main_lock(), turn }
    };
    (1..=20).map(join).chain([Op::CountQueue { lock: main_lock() }]).collect()
}

/// The second record has the version of the first.
fn repeated_record() -> Vec<Op> {
    let (key, version) = (job::record_key(&main_lock()).unwrap(), number(1));
    let record = Op::RecordRun { key, version, started: version, text: "o".into(), life: SECOND };
    vec![record.clone(), record]
}

/// The cutoff is exactly the placeholder's sequence number.
fn replaced_placeholder(holder: Client) -> Case {
    let head =
        Entry::Pinned { number: number(1), since: Blocker::Placeholder.acquired_at() }.head();
    let value = (head + StoredOwner::PLACEHOLDER).into_bytes();
    let locks = [(main_lock(), Some(StoredLock { value, lease: SECOND, shares: None }))].into();
    let store = TestStep::Request(RecoveryOp::Store { claim: CLAIM, locks });
    vec![(0, store), (0, TestStep::Op(holder.delete_stale(1)))]
}

fn reclaims() -> [Case; 2] {
    let (a, highest) = (Client::permit("o", 1), Client::permit("owner#4", 5));
    let of_more = Client { share: Some((Access::Permits { count: 1, total: 6 }, 5)), ..highest };
    let reclaim = |after, it: Client, at| (after, TestStep::Op(it.reclaim(at)));
    [
        // The reclaim replaces one holder, and spares another that has the last permit which it knows of.
        vec![reclaim(0, of_more, 1), reclaim(0, Client::permit("o 2", 1), 2), reclaim(0, a, 3)],
        // The owner's expired entry has another permit, which must leave the index.
        vec![reclaim(0, a, 1), reclaim(0, highest, 2), reclaim(2, Client::permit("o", 2), 3)],
    ]
}

pub(super) fn all() -> Vec<Case> {
    let at_once =
        |ops: Vec<Op>| -> Case { ops.into_iter().map(|op| (0, TestStep::Op(op))).collect() };
    let [a, b, c] =
        [("o", 1), ("o 2", 1), ("owner#4", 5)].map(|(of, permit)| Client::permit(of, permit));
    // The entry of `a` expires beside that of `c`.
    let before = at_once(vec![a.acquire(1), a.extend(2), c.acquire(3)]);
    let expired = |last| [&before[..], &[(2, TestStep::Op(last))]].concat();
    let others = vec![long_queue(), repeated_record()];
    let cases = [revocations(), added_times(), whole_locks(), shared_locks(), others].concat();
    cases
        .into_iter()
        .map(at_once)
        .chain([a.extend(4), b.copy(4, 4), a.release(4)].map(expired))
        .chain([Client::WHOLE, a].map(replaced_placeholder))
        .chain(reclaims())
        .collect()
}
