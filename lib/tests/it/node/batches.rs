//! Hazard: commands that share a write get other replies than they would alone.
//!
//! A Redis node gets random commands at once, and a node in memory one after the other. `src/node/redis/differential.rs`
//! compares single operations.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

use everlock::testing::{MarkerCommand, MemoryNode, Reply, ReplyReceiver};
use everlock_testkit::ManualClock;
use everlock_testkit::nodes::conformance::{extend, open, redis_node, release, submit};

use crate::support::prelude::*;

const STEPS: u64 = 20_000;
/// The clocks of both nodes advance by this between two rounds, and are stopped during a round.
const TICK: Duration = Duration::from_millis(100);
/// All leases end between two ticks, because the nodes may differ at the exact end of a lease.
const MAX_LEASE: Duration = Duration::from_millis(20_002);
const PAST_TICK: Duration = Duration::from_millis(2);
/// The steps between two rounds in which tokens are forgotten and the nodes are guarded.
const RARELY: u64 = 2_500;

/// Generates commands whose numbers are close to one another.
struct Commands {
    dice: Dice,
    /// The number of resources for each name.
    spread: u64,
    /// The last acquires, so that they can be undone or repeated.
    sent: RefCell<VecDeque<Op>>,
}

impl Commands {
    fn below(&self, sides: u64) -> u64 {
        self.dice.below(sides)
    }

    fn pick<T: Copy>(&self, of: &[T]) -> T {
        of[self.dice.index(of.len())]
    }

    fn ticks(&self, most: u64) -> Duration {
        TICK * u32::try_from(1 + self.below(most)).unwrap()
    }

    /// A reading of the token clock of some client.
    fn number(&self, now: WallTime) -> u64 {
        now.minus(TICK * 10).plus(self.ticks(20)).as_micros()
    }

    fn token(&self, now: WallTime) -> FencingToken {
        const HOUR: Duration = Duration::from_hours(1);
        let (earlier, later) = ([HOUR / 2, HOUR, 2 * HOUR], [MAX_LEASE / 2, MAX_LEASE, HOUR]);
        FencingToken::new(match self.below(60) {
            0 => now.minus(self.pick(&earlier)).as_micros(),
            1 => now.plus(self.pick(&later)).as_micros(),
            2 => self.pick(&[0, u64::MAX]),
            _ => self.number(now),
        })
    }

    fn resource(&self) -> Resource {
        let name = self.pick(&["r", "a:r", "a:b\n {}", "🔒"]);
        match self.below(self.spread) {
            0 => Resource::new(name).unwrap(),
            number => Resource::new(format!("{name}{number}")).unwrap(),
        }
    }

    fn command(&self, now: WallTime) -> Op {
        let resource = self.resource();
        let owner = OwnerId::new(self.pick(&["one", "two words", "a\0b", "*"])).unwrap();
        let (number, token) = (self.number(now), self.token(now));
        let request = self.pick(&[0, 1, 2, 3, u64::MAX]);
        let round_id = RoundId::new(number, request);
        let lease = (self.ticks(40) + PAST_TICK).min(MAX_LEASE);
        let turn = Turn { request, ticket: self.token(now), accepted: self.below(2) == 0 };
        let publish = self.below(2) == 0;
        let kind = self.below(40);
        let command = match kind {
            0..=14 => Op::Acquire {
                lock: resource,
                owner,
                lease,
                round_id,
                token,
                mode: if kind < 10 && self.below(2) == 0 {
                    AcquireMode::Plain
                } else {
                    AcquireMode::Adopt
                },
                turn: (kind >= 10).then_some(turn),
                min_hold: Duration::ZERO,
            },
            15..=21 => return self.about_a_sent_command(now, publish),
            22 | 23 => extend(resource, owner, number, NewLease::AtLeast(lease)),
            24 | 25 => {
                let longer = NewLease::LongerBy(self.ticks(40));
                extend(resource, owner, number, longer)
            }
            26..=28 => Op::Copy {
                lock: resource,
                owner,
                number,
                acquired_at: self.number(now),
                lease,
                min_hold: Duration::ZERO,
            },
            29..=31 => release(resource, owner, number, publish),
            32 | 33 => Op::RenewTicket { lock: resource, turn },
            34 | 35 => Op::LeaveQueue { lock: resource, turn },
            36 => Op::CountQueue { lock: resource },
            37 | 38 => Op::Inspect { lock: resource },
            _ => Op::Ping,
        };
        if command.can_grant() {
            let mut sent = self.sent.borrow_mut();
            sent.truncate(12);
            sent.push_front(command.clone());
        }
        command
    }

    /// Undoes, repeats, extends or releases one of the last acquires.
    fn about_a_sent_command(&self, now: WallTime, publish: bool) -> Op {
        let sent = self.sent.borrow();
        let of = self.dice.index(sent.len().max(1));
        let Some(again) = sent.get(of).cloned() else {
            return Op::Ping;
        };
        let Op::Acquire { lock: resource, owner, round_id, .. } = again.clone() else {
            return again;
        };
        match self.below(8) {
            0 => again,
            1 => extend(resource, owner, self.number(now), NewLease::AtLeast(PAST_TICK)),
            2 => release(resource, owner, self.number(now), publish),
            _ => Op::Undo { lock: resource, owner, round_id, publish },
        }
    }
}

/// Two nodes with the same time and the same marker.
struct Pair {
    server: RedisServer,
    clock: Arc<ManualClock>,
    redis: Arc<dyn Node>,
    memory: Arc<MemoryNode>,
    run_id: String,
}

impl Pair {
    async fn open() -> Self {
        let server = RedisServer::builder().with_clock().start();
        let millis = SystemClock.wall().as_micros() / 1_000;
        let clock = Arc::new(ManualClock::at(WallTime::from_micros(millis * 1_000)));
        server.stop_clock_at(clock.wall().as_micros());
        let redis = redis_node(&server.url()).unwrap();
        let memory = Arc::new(MemoryNode::new("memory", clock.clone()));
        open(&*redis, MAX_LEASE, false).await;
        open(&*memory, MAX_LEASE, false).await;
        let run_id = redis.mark(MarkerCommand::Read).await.unwrap().run_id;
        let pair = Self { server, clock, redis, memory, run_id };
        pair.copy_marker().await;
        pair
    }

    fn set_clock(&self, to: WallTime) {
        self.clock.step_wall(to);
        self.server.stop_clock_at(to.as_micros());
    }

    /// Changes the marker of both nodes.
    async fn mark(&self, command: MarkerCommand) {
        let before = self.memory.mark(MarkerCommand::Read).await.unwrap();
        let after = self.memory.mark(command).await.unwrap();
        if after.marker != before.marker {
            self.copy_marker().await;
        }
    }

    /// Copies the marker of the in-memory node to the server. With a marker of its own, the server would
    /// have slightly different times.
    async fn copy_marker(&self) {
        let marker = self.marker_with(6, &self.run_id);
        let set = ["SET", "everlock~marker", &marker];
        self.server.command(&set);
        // The client reads it with the next reply.
        submit(&*self.redis, Op::Ping).await;
    }

    /// The marker of the in-memory node, with another word at this index.
    fn marker_with(&self, index: usize, word: &str) -> String {
        let marker = self.memory.read(|data, _| data.marker_text()).unwrap();
        let mut words: Vec<_> = marker.split(' ').collect();
        words[index] = word;
        words.join(" ")
    }

    /// Lets both nodes wait for the maximum lease.
    async fn guard(&self) {
        let marker =
            self.marker_with(4, &self.clock.wall().plus(MAX_LEASE).as_micros().to_string());
        let data = self.memory.read(|data, _| data.clone());
        self.memory.load(data.with_marker_text(&marker), None);
        self.copy_marker().await;
    }
}

/// Submits all commands before the first reply arrives.
pub(crate) async fn submit_together(node: &dyn Node, commands: &[Op]) -> Vec<Reply> {
    let mut receiver = ReplyReceiver::new();
    let not_after = SystemClock.now() + Duration::from_mins(1);
    for (index, command) in commands.iter().enumerate() {
        node.submit(command.clone(), not_after, receiver.sender(index).with_own_token());
    }
    let mut replies = vec![None; commands.len()];
    while replies.iter().any(Option::is_none) {
        let (index, reply) = receiver.next().await;
        replies[index] = Some(reply);
    }
    replies.into_iter().flatten().collect()
}

/// The parts of a reply that must be the same. The server counts an expired ticket until the next waiter
/// joins the queue or renews its ticket.
fn essence(reply: Reply) -> (Vote, bool) {
    let vote = match reply.vote {
        Vote::LeftQueue { .. } => Vote::LeftQueue { wakes: false },
        Vote::Queue { .. } => Vote::Queue { length: 0 },
        vote => vote,
    };
    (vote, reply.accepted)
}

/// Compares the replies of both nodes to random commands, of which up to `together` are sent at once.
async fn compare(seed: u64, together: u64) {
    let pair = Pair::open().await;
    let dice =
        Commands { dice: Dice::new(seed), spread: together.div_ceil(8), sent: RefCell::default() };
    let mut counts = BTreeMap::<String, u64>::new();
    let (mut accepted, mut history) = (0, Vec::new());
    let (mut step, mut next_rare) = (0, RARELY);
    while step < STEPS {
        let mut now = pair.clock.wall().plus(TICK);
        let rare = step >= next_rare;
        if rare {
            next_rare += RARELY;
            now = now.plus(TICK * 10_000);
        }
        pair.set_clock(now);
        pair.mark(MarkerCommand::Raise).await;
        if rare {
            pair.guard().await;
        }
        let count = 1 + dice.below(together);
        step += count;
        let commands: Vec<_> = (0..count).map(|_| dice.command(now)).collect();
        let mut expected = Vec::new();
        for command in &commands {
            expected.push(submit(&*pair.memory, command.clone()).await);
        }
        let found = submit_together(&*pair.redis, &commands).await;
        for ((command, expected), found) in commands.iter().zip(expected).zip(found) {
            history.push(format!("{command:?}\n    {expected:?}"));
            // The first word of the vote.
            let vote = format!("{:?}", expected.vote);
            let vote = vote.split(|c: char| !c.is_alphanumeric()).next().unwrap();
            let key = format!("{}: {vote}", command.name());
            *counts.entry(key).or_default() += 1;
            accepted += u64::from(expected.accepted);
            let recent = history.len().saturating_sub(40);
            assert_eq!(
                essence(expected),
                essence(found),
                "seed {seed}, step {step}: memory and Redis differ after\n{}",
                history[recent..].join("\n")
            );
        }
    }
    // The commands must have caused every kind of reply.
    for (command, votes) in [
        ("acquire", "Granted Unfenced Exists Held Queued Guarded"),
        ("renew_ticket", "Queued"),
        ("extend", "Extended Held Absent Guarded"),
        ("repair", "Granted Absent Exists"),
        ("release", "Released Newer Held Absent"),
        ("undo", "Undone"),
        ("inspect", "Holder Absent"),
    ] {
        for vote in votes.split(' ') {
            let count = counts.get(&format!("{command}: {vote}"));
            assert!(count >= Some(&20), "{command}: {vote} in {counts:#?}");
        }
    }
    assert!(accepted >= 20, "{accepted}");
}

#[tokio::test]
async fn both_nodes_reply_alike_to_commands_that_share_a_write() {
    compare(2, 9).await;
    compare(3, 100).await;
}
