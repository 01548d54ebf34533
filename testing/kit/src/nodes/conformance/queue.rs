//! Rules for the queue. A node accepts a ticket if it is higher than all earlier tickets.

use std::time::Duration;

use everlock::FencingToken;
use everlock::protocol::Vote;
use everlock::testing::{AcquireMode, HEADROOM, MAX_QUEUE, Op, RoundId, TICKET_LIFE, Turn};

use super::{Bench, LEASE, MAX_LEASE, Make, Releases, SLACK, owner};

/// A short time.
const MOMENT: Duration = Duration::from_millis(20);

const fn queued(position: u32, length: u32) -> Vote {
    Vote::Queued { position, length }
}

impl Bench {
    const fn turn(&self, request: u64, ticket: u64, accepted: bool) -> Turn {
        Turn { request, ticket: self.token(ticket), accepted }
    }

    /// Sends a new ticket. Returns the vote, and whether the node accepts the ticket.
    async fn propose(&self, request: u64, ticket: u64) -> (Vote, bool) {
        self.stand(self.turn(request, ticket, false)).await
    }

    /// Renews a ticket that a quorum has accepted.
    async fn renew(&self, request: u64, ticket: u64) -> Vote {
        self.stand(self.turn(request, ticket, true)).await.0
    }

    async fn stand(&self, turn: Turn) -> (Vote, bool) {
        let resource = self.resource.clone();
        let reply = self.reply(Op::RenewTicket { lock: resource, turn }).await;
        (reply.vote, reply.accepted)
    }

    /// Acquires with a ticket. The owner has the name of the request.
    async fn acquire_in_turn(&self, turn: Turn, step: u64) -> Vote {
        let by = turn.request.to_string();
        self.acquire_in_turn_as(&by, turn, step).await
    }

    async fn acquire_in_turn_as(&self, by: &str, turn: Turn, step: u64) -> Vote {
        self.ask(Op::Acquire {
            lock: self.resource.clone(),
            owner: owner(by),
            lease: LEASE,
            round_id: RoundId::new(self.number(step), turn.request),
            token: self.token(step),
            mode: AcquireMode::Adopt,
            turn: Some(turn),
            min_hold: Duration::ZERO,
        })
        .await
    }

    async fn leave(&self, request: u64, ticket: u64) -> Vote {
        let (resource, turn) = (self.resource.clone(), self.turn(request, ticket, true));
        self.ask(Op::LeaveQueue { lock: resource, turn }).await
    }

    async fn length(&self) -> u32 {
        let resource = self.resource.clone();
        match self.ask(Op::CountQueue { lock: resource }).await {
            Vote::Queue { length } => length,
            other => panic!("not a queue length: {other:?}"),
        }
    }
}

pub async fn only_the_lowest_ticket_is_granted(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let (first, second) = (bench.turn(1, 10, true), bench.turn(2, 20, true));
    bench.propose(1, 10).await;
    bench.propose(2, 20).await;
    assert_eq!(bench.acquire_in_turn(second, 21).await, queued(1, 2));
    assert_eq!(bench.acquire_in_turn(first, 22).await, Vote::Granted);
    // The ticket stays in the queue after a release. It leaves with `LeaveQueue`.
    assert_eq!(bench.acquire_in_turn(second, 23).await, queued(1, 2));
    bench.release("1", 24).await;
    assert_eq!(bench.acquire_in_turn(second, 25).await, queued(1, 2));
    bench.leave(1, 10).await;
    // An acquire without a ticket ignores the queue.
    assert_eq!(bench.set("fast", 3, 26).await, Vote::Granted);
    let vote = bench.acquire_in_turn(second, 27).await;
    assert!(matches!(vote, Vote::Held { .. }), "{vote:?}");
    bench.undo("fast", 3, 26).await;
    assert_eq!(bench.acquire_in_turn(second, 28).await, Vote::Granted);
}

pub async fn a_ticket_must_be_higher_than_all_earlier_ones(make: Make<'_>) {
    let bench = Bench::open(make).await;
    assert_eq!(bench.propose(1, 10).await, (queued(0, 1), true));
    assert_eq!(bench.propose(2, 10).await, (queued(1, 2), false));
    assert_eq!(bench.propose(3, 9).await, (queued(0, 3), false));
    bench.leave(1, 10).await;
    bench.leave(2, 10).await;
    bench.leave(3, 9).await;
    assert_eq!(bench.length().await, 0);
    let again = bench.propose(2, 10).await;
    assert_eq!(again, (queued(0, 1), false), "also with an empty queue");
    assert_eq!(bench.propose(2, 11).await, (queued(0, 1), true));
    // Tickets do not affect tokens.
    assert_eq!(bench.set("any", 4, 5).await, Vote::Granted);
}

pub async fn a_ticket_far_in_the_future_is_rejected(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let wild = Turn { ticket: FencingToken::MAX, ..bench.turn(1, 0, false) };
    assert_eq!(bench.stand(wild).await, (queued(0, 1), false));
    // The next ticket lowers the highest ticket to one that the tickets of clients reach soon.
    assert!(!bench.propose(2, 10).await.1);
    bench.pass(HEADROOM + MAX_LEASE + SLACK).await;
    let now = Turn { ticket: FencingToken::new(bench.now().await.as_micros()), ..wild };
    assert_eq!(bench.stand(now).await, (queued(0, 1), true));
}

pub async fn a_late_ticket_keeps_its_position(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.propose(2, 20).await;
    assert_eq!(bench.renew(1, 10).await, queued(0, 2));
    let second = bench.turn(2, 20, true);
    assert_eq!(bench.acquire_in_turn(second, 30).await, queued(1, 2));
    // A higher ticket of a request replaces the lower one. A lower ticket never replaces a higher one.
    assert_eq!(bench.propose(1, 30).await, (queued(1, 2), true));
    assert_eq!(bench.renew(1, 10).await, queued(1, 2));
    // Equal tickets are ordered by request.
    assert_eq!(bench.renew(u64::MAX, 40).await, queued(2, 3));
    assert_eq!(bench.renew(9, 40).await, queued(2, 4));
    assert_eq!(bench.renew(10, 40).await, queued(3, 5));
}

pub async fn a_ticket_expires_unless_it_is_renewed(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.propose(1, 10).await;
    bench.pass(TICKET_LIFE / 2).await;
    assert_eq!(bench.propose(2, 20).await.0, queued(1, 2));
    bench.pass(TICKET_LIFE / 2 + MOMENT).await;
    assert_eq!(bench.renew(2, 20).await, queued(0, 1));
    bench.pass(TICKET_LIFE + MOMENT).await;
    assert_eq!(bench.length().await, 0);
}

pub async fn a_full_queue_rejects_new_tickets(make: Make<'_>) {
    let bench = Bench::open(make).await;
    let most = u32::try_from(MAX_QUEUE).expect("a small number");
    // All at once, since the first tickets would expire otherwise on a slow machine.
    let all = (1..=u64::from(most)).map(|number| bench.propose(number, 10 + number));
    for (place, _) in futures_util::future::join_all(all).await {
        assert!(matches!(place, Vote::Queued { .. }), "{place:?}");
    }
    let late = u64::from(most) + 1;
    let full = Vote::QueueFull { length: most };
    assert_eq!(bench.propose(late, 10 + late).await, (full.clone(), false));
    let turn = bench.turn(late, 10 + late, false);
    assert_eq!(bench.acquire_in_turn(turn, 5_000).await, full);
    let (place, accepted) = bench.propose(1, 20 + late).await;
    assert_eq!((place, accepted), (queued(most - 1, most), true), "it is in the queue already");
    assert_eq!(bench.renew(late, 10 + late).await, queued(most - 1, most + 1));
}

pub async fn the_holder_does_not_wait(make: Make<'_>) {
    let bench = Bench::open(make).await;
    bench.set("me", 7, 5).await;
    bench.propose(1, 10).await;
    let turn = bench.turn(8, 20, false);
    let again = bench.acquire_in_turn_as("me", turn, 21).await;
    assert_eq!(again, Vote::Granted);
    assert_eq!(bench.renew(8, 20).await, queued(1, 2));
    let other = bench.acquire_in_turn(bench.turn(9, 30, false), 31).await;
    assert_eq!(other, queued(2, 3));
    // An earlier attempt of this request is being undone, so the request does not skip the queue.
    bench.release("me", 32).await;
    let turn = bench.turn(1, 10, true);
    assert_eq!(bench.acquire_in_turn(turn, 33).await, Vote::Granted);
    bench.renew(2, 5).await;
    assert_eq!(bench.acquire_in_turn(turn, 34).await, queued(1, 4));
}

pub async fn leaving_the_queue_of_a_free_lock_wakes_the_next_waiter(make: Make<'_>) {
    const QUIET: Vote = Vote::LeftQueue { wakes: false };
    let bench = Bench::open(make).await;
    let mut releases = Releases::subscribe(&bench).await;
    for request in 1..=4 {
        bench.renew(request, request * 10).await;
    }
    assert_eq!(bench.leave(3, 30).await, QUIET, "it was not first");
    bench.set("fast", 9, 50).await;
    assert_eq!(bench.leave(1, 10).await, QUIET, "the lock is held");
    bench.undo("fast", 9, 50).await;
    assert_eq!(bench.leave(2, 20).await, Vote::LeftQueue { wakes: true });
    assert_eq!(bench.leave(2, 20).await, QUIET, "it has left already");
    // Messages arrive in order, so any other message would arrive first.
    assert_eq!(releases.next().await, Some(bench.number(20)));
}
