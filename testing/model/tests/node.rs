//! Hazard: the models explore other rules than the library has.
//!
//! Executes random commands on a node of the model and on a node of the library, and compares the
//! replies. The library's own tests compare its scripts on real servers with the same rules.

#![allow(clippy::unwrap_used, reason = "a test may panic when something is missing")]

use std::collections::BTreeSet;
use std::time::Duration;

use everlock::clock::WallTime;
use everlock::internal::{Entropy, NewLease};
use everlock::protocol::Vote;
use everlock::testing::{ANY_TIME, AcquireMode, NodeState, Op, Turn};
use everlock::{FencingToken, OwnerId, Resource};
use everlock_model::node::{
    Acquired, Copied, Extended, Extension, Floor, HEADROOM, Key, Marker, Released, RoundId,
    TICKET_LIFE, Time,
};
use everlock_testkit::Dice;

const SECOND: Time = 1_000_000;
const MAX_LEASE: Time = 10 * SECOND;
/// How long the library keeps floors.
const KEEP_FLOORS: Time = 3_600 * SECOND;
const TOMBSTONE_LIFE: Time = 30 * SECOND;
const START: Time = 1_000_000 * SECOND;
const RUN: &str = "run";
const OWNERS: [&str; 3] = ["a", "b", "c"];

/// One node, in the model and in the library.
struct Both {
    now: Time,
    key: Key,
    /// For each owner, the number of its tombstone and its expiry.
    tombstones: [(Floor, Time); 3],
    marker: Marker,
    library: NodeState,
}

/// The arguments of a command.
struct Terms {
    owner: usize,
    lease: Time,
    round_id: RoundId,
    token: u64,
    /// The ticket, and whether a quorum has accepted it.
    turn: (RoundId, bool),
}

impl Both {
    /// A node that lost its data, when the median of the nodes' clocks is `ahead` of its own.
    fn after_loss(now: Time, ahead: Time) -> Self {
        let marker = Marker::after_loss(now, now + ahead, MAX_LEASE, KEEP_FLOORS);
        let (highest, base, from, lease) =
            (marker.highest_time, marker.floor_base, marker.voting_from, MAX_LEASE / 1_000);
        // The baseline makes the lead of its tokens as long as the maximum lease.
        let text = format!(
            "3 {highest} 2000 {base} {from} - {RUN} 0 cluster 1 - -8000000:0:1 lost {lease} - 0 1 1 1 - 1 {lease} {lease} 0 1 0"
        );
        let library = NodeState::default().with_marker_text(&text);
        Self { now, key: Key::default(), tombstones: Default::default(), marker, library }
    }

    fn check_marker(&self) {
        let marker = self.library.marker().unwrap();
        let theirs = (marker.floor_base.as_u64(), marker.highest_time.as_micros());
        let own = &self.marker;
        assert_eq!(theirs, (own.floor_base, own.highest_time), "{marker:?}");
    }

    /// Time has passed: floors are trimmed, and the highest time is raised.
    fn catch_up(&mut self) {
        if self.marker.highest_time < self.now {
            self.marker.raise(self.now);
        }
        let oldest = self.marker.oldest_token();
        self.key.floor.trim(oldest);
        self.key.queue.floor.trim(oldest);
        self.key.queue.expire(self.now);
    }

    /// `None` if the node's replies count.
    fn guarded(&self, taken: bool) -> Option<Vote> {
        let votes = self.marker.votes(self.now, self.marker.highest_time);
        let remaining = self.marker.voting_from.checked_sub(self.now);
        let remaining = remaining.map(Duration::from_micros);
        (!votes).then_some(Vote::Guarded { remaining, taken })
    }

    fn covers_token(&self, token: u64, greater: bool) -> bool {
        greater && self.marker.covers_token(self.now, token)
    }

    fn taken(&self, token: u64, greater: bool) -> Vote {
        let vote = if self.covers_token(token, greater) {
            Vote::Granted
        } else {
            Vote::Unfenced { floor: None }
        };
        self.guarded(true).unwrap_or(vote)
    }

    /// The vote if the owner does not have the lock.
    fn other(&self) -> Vote {
        self.key.lock.as_ref().map_or(Vote::Absent, |lock| {
            let remaining = Duration::from_micros(lock.expires - self.now);
            Vote::Held { remaining: Some(remaining), since: None }
        })
    }

    fn acquire(&mut self, terms: &Terms, ticket: Option<RoundId>) -> Vote {
        let (token, lease) = (terms.token, terms.lease);
        let marker = self.marker;
        let acquired = self.key.acquire(
            self.now,
            &marker,
            terms.round_id,
            terms.owner,
            (token, lease),
            ticket,
        );
        match acquired {
            Acquired::Taken { fenced } => self.taken(token, fenced),
            Acquired::Refused { ahead: 0 } => self.guarded(false).unwrap_or_else(|| self.other()),
            Acquired::Refused { ahead } => self.guarded(false).unwrap_or(self.queued(ahead)),
        }
    }

    fn queued(&self, ahead: usize) -> Vote {
        Vote::Queued {
            position: u32::try_from(ahead).unwrap(),
            length: u32::try_from(self.key.queue.tickets.len()).unwrap(),
        }
    }

    /// Whether the node accepts the ticket, if it is new.
    fn accepts(&mut self, (ticket, accepted): (RoundId, bool)) -> bool {
        let highest = self.marker.highest_token(self.now);
        let floor = &mut self.key.queue.floor;
        if !accepted {
            floor.lower_to(highest);
        }
        let greater = !accepted && floor.raise_if_greater(ticket.number);
        self.guarded(false).is_none() && self.covers_token(ticket.number, greater)
    }

    /// Executes a command in the model. Returns the vote, and whether a ticket was accepted.
    fn run(&mut self, kind: u64, terms: &Terms) -> (Vote, bool) {
        self.catch_up();
        let (now, marker, owner) = (self.now, self.marker, terms.owner);
        let (number, expiry) = self.tombstones[owner];
        let released = if expiry > now { number } else { Floor(0) };
        self.key.released = if kind == 7 { Floor(0) } else { released };
        let vote = match kind {
            0 => {
                let round_id = terms.round_id;
                let taken = self.key.set_if_absent(now, round_id, owner, terms.lease);
                let greater = self.key.floor.raise_if_greater(terms.token);
                if taken {
                    self.taken(terms.token, greater)
                } else {
                    self.guarded(false).unwrap_or(Vote::Exists)
                }
            }
            1 => self.acquire(terms, None),
            2 => {
                let accepted = self.accepts(terms.turn);
                return (self.acquire(terms, Some(terms.turn.0)), accepted);
            }
            3 => {
                let accepted = self.accepts(terms.turn);
                let ahead = self.key.queue.join(now, terms.turn.0);
                return (self.queued(ahead), accepted);
            }
            4 | 5 => {
                let extension = if kind == 4 {
                    Extension::AtLeast(terms.lease)
                } else {
                    Extension::By(terms.lease)
                };
                let number = terms.round_id.number;
                let extended = self.key.extend(now, &marker, owner, number, extension);
                let vote = match extended {
                    Extended::For(remaining) => {
                        Vote::Extended { remaining: Duration::from_micros(remaining), since: None }
                    }
                    Extended::TooLong(remaining) => {
                        Vote::TooLong { remaining: Duration::from_micros(remaining) }
                    }
                    Extended::Nothing { held: true } => self.other(),
                    Extended::Nothing { held: false } => Vote::Absent,
                };
                self.guarded(false).unwrap_or(vote)
            }
            6 => {
                let (number, lease) = (terms.round_id.number, terms.lease);
                match self.key.store_copy(now, owner, number, lease) {
                    Copied::Stored => Vote::Granted,
                    Copied::Other => Vote::Exists,
                    Copied::Refused => Vote::Absent,
                }
            }
            7 => match self.key.release(now, owner, terms.round_id.number) {
                Released::Deleted => Vote::Released { since: None },
                Released::Newer(number) => Vote::Newer { number },
                Released::Nothing => self.other(),
            },
            8 => Vote::Undone { deleted: self.key.undo(now, terms.round_id, owner) },
            _ => {
                let request = terms.turn.0.request;
                let first = self.key.queue.tickets.first();
                let first = first.is_some_and(|(ticket, _)| ticket.request == request);
                self.key.queue.leave(request);
                let free = self.key.lock.is_none_or(|lock| lock.expires <= now);
                Vote::LeftQueue { wakes: first && free }
            }
        };
        if kind == 7 && (1..=now + MAX_LEASE).contains(&self.key.released.0) {
            self.tombstones[owner] = (released.max(self.key.released), now + TOMBSTONE_LIFE);
        }
        (vote, false)
    }
}

/// The library's command of this kind.
fn command(kind: u64, terms: &Terms) -> Op {
    let resource = Resource::new("r").unwrap();
    let owner = OwnerId::new(OWNERS[terms.owner]).unwrap();
    let lease = Duration::from_micros(terms.lease);
    let round_id = everlock::testing::RoundId::new(terms.round_id.number, terms.round_id.request);
    let token = FencingToken::new(terms.token);
    let number = terms.round_id.number;
    let (ticket, accepted) = terms.turn;
    let turn = Turn { request: ticket.request, ticket: FencingToken::new(ticket.number), accepted };
    match kind {
        0 | 1 => Op::Acquire {
            lock: resource,
            owner,
            lease,
            round_id,
            token,
            mode: if kind == 0 { AcquireMode::Plain } else { AcquireMode::Adopt },
            turn: None,
            min_hold: Duration::ZERO,
        },
        2 => Op::Acquire {
            lock: resource,
            owner,
            lease,
            round_id,
            token,
            mode: AcquireMode::Adopt,
            turn: Some(turn),
            min_hold: Duration::ZERO,
        },
        3 => Op::RenewTicket { lock: resource, turn },
        4 | 5 => Op::Extend {
            lock: resource,
            owner,
            number,
            lease: if kind == 4 { NewLease::AtLeast(lease) } else { NewLease::LongerBy(lease) },
            began_by: ANY_TIME,
        },
        6 => Op::Copy {
            lock: resource,
            owner,
            number,
            acquired_at: number,
            lease,
            min_hold: Duration::ZERO,
        },
        7 => Op::Release { lock: resource, owner, up_to: number, publish: false, tombstone: true },
        8 => Op::Undo { lock: resource, owner, round_id, publish: false },
        _ => Op::LeaveQueue { lock: resource, turn },
    }
}

/// Removes the details that the model does not have: since when a lock is held, and the floor.
fn known(vote: Vote) -> Vote {
    let since = None;
    match vote {
        Vote::Held { remaining, .. } => Vote::Held { remaining, since },
        Vote::Extended { remaining, .. } => Vote::Extended { remaining, since },
        Vote::Released { .. } => Vote::Released { since },
        Vote::Unfenced { .. } => Vote::Unfenced { floor: None },
        vote => vote,
    }
}

#[test]
fn the_library_replies_like_the_model() {
    let mut seen = BTreeSet::new();
    for seed in 0..3_000 {
        let entropy = Dice::new(seed);
        let draw = |below: u64| entropy.bits() % below;
        let mut both = Both::after_loss(START, draw(3) * SECOND);
        for step in 0..100 {
            both.now += match draw(40) {
                0..20 => 0,
                20..30 => 1,
                30..39 => draw(4) * SECOND,
                _ => KEEP_FLOORS,
            };
            if draw(100) == 0 {
                both = Both::after_loss(both.now, draw(3) * SECOND);
            }
            // Few different numbers, so that equal and late ones are frequent. Some are far ahead.
            let number = || match draw(30) {
                0 => both.now + MAX_LEASE + draw(2),
                1 => both.now + 100 * MAX_LEASE,
                _ => both.now - draw(3) * SECOND + draw(3),
            };
            let round_id = || RoundId { number: number(), request: draw(3) };
            let terms = Terms {
                owner: usize::try_from(draw(3)).unwrap(),
                lease: (1 + draw(10)) * SECOND,
                round_id: round_id(),
                token: number(),
                turn: (round_id(), draw(2) == 0),
            };
            let kind = draw(10);
            let command = command(kind, &terms);
            let (vote, accepted) = both.run(kind, &terms);
            let now = WallTime::from_micros(both.now);
            let reply = both.library.apply(now, RUN, &command);
            let theirs = (known(reply.vote), reply.accepted);
            assert_eq!(theirs, (vote.clone(), accepted), "{seed}, {step}: {command:?}");
            both.check_marker();
            // Only the text before the first number.
            let mut vote = format!("{vote:?}");
            vote.truncate(vote.find(char::is_numeric).unwrap_or(vote.len()));
            seen.insert((kind, vote, accepted));
        }
    }
    // Each kind of command had each of its possible replies.
    assert_eq!(seen.len(), 39, "{seen:#?}");
}

#[test]
fn the_library_and_the_model_have_the_same_limits() {
    assert_eq!(Duration::from_micros(HEADROOM), everlock::testing::HEADROOM);
    assert_eq!(Duration::from_micros(TICKET_LIFE), everlock::testing::TICKET_LIFE);
}
