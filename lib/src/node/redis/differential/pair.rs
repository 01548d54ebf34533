//! A real server and a node in memory with the same clock, and the comparison of the two after each step.
//!
//! The comparison is exact, with these exceptions:
//!
//! - A server has whole milliseconds, and a key lasts through the last one. The clock hides that ([`Steps::tick`]).
//! - A server counts an expired ticket until the next waiter joins, so these are removed before a step that counts
//!   them.
//! - Each kind of node has its own hash of the holders in a refusal.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use redis::Value;

use super::server::{ChannelKind, TestServer};
use super::steps::{FILLERS, Steps, TestStep};
use super::{format1, main_lock, same};
use crate::clock::{Clock, Moment, WallTime};
use crate::names::Resource;
use crate::node::memory::MemoryNode;
use crate::node::memory::state::{Contents, NodeState, Record};
use crate::node::recovery::{RecoveryClient, RecoveryOp, Response};
use crate::node::redis::codec;
use crate::node::redis::marker::SHORTEST_ALLOWANCE;
use crate::node::redis::ops::{self, field};
use crate::node::{Node as _, Subscription};
use crate::protocol::healing::rebuild::StoredShare;
use crate::protocol::members::marker::StoredMarker;
use crate::protocol::op::{Op, TICKET_LIFE};
use crate::protocol::quorum::Details;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Blocker, Reply, Vote};
use crate::time::millis_ceil;

const REMOVE_EXPIRED_TICKETS: &str = "
    for _, request in ipairs(redis.call('ZRANGEBYSCORE', KEYS[2], '-inf', ARGV[1])) do
      redis.call('ZREM', KEYS[1], request)
      redis.call('ZREM', KEYS[2], request)
    end";
/// Their permits go, too: the server could not find them any more, and would count them as taken.
const EVICT_EXPIRED_ENTRIES: &str = "
    for _, member in ipairs(redis.call('ZRANGEBYSCORE', KEYS[2], 60000, '(' .. ARGV[1])) do
      local field = string.match(member, '^%d+(.*)')
      local expiry, permits = string.match(redis.call('HGET', KEYS[1], field) or '', '^%S+ (%d+) %d+ (.*)')
      if expiry and expiry .. field == member and redis.call('HLEN', KEYS[1]) > 1 then
        redis.call('HDEL', KEYS[1], field)
        for permit in string.gmatch(permits, '%d+') do redis.call('ZREM', KEYS[2], permit .. field) end
      end
    end";

pub(super) struct Pair<'a> {
    server: &'a mut TestServer,
    memory: MemoryNode,
    clock: Arc<StoppedClock>,
    /// The releases that the node in memory has published, as lines.
    published: Arc<Mutex<Vec<String>>>,
    _subscription: Option<Subscription>,
    steps: Steps,
    contents: Contents,
    /// The data at the last comparison.
    lines: Vec<String>,
    history: Vec<TestStep>,
}

impl<'a> Pair<'a> {
    /// Two nodes without data.
    pub(super) async fn new(server: &'a mut TestServer, steps: Steps) -> Self {
        server.reset(steps.channels).await;
        let (clock, published) = (Arc::<StoppedClock>::default(), Arc::<Mutex<Vec<_>>>::default());
        // Otherwise the times in a marker would depend on the round trip.
        server.connection.clock = clock.clone();
        let memory = MemoryNode::new(&server.connection.run_id, clock.clone());
        let lines = Arc::clone(&published);
        let on_release = Arc::new(move |number| lines.lock().push(format!("published {number:?}")));
        let is_heard = steps.channels != ChannelKind::Unheard;
        let subscription = is_heard.then(|| memory.subscribe(&main_lock(), on_release));
        published.lock().clear();
        let (contents, lines, history) = (Contents::default(), Vec::new(), Vec::new());
        Self {
            server,
            memory,
            clock,
            published,
            _subscription: subscription,
            steps,
            contents,
            lines,
            history,
        }
    }

    pub(super) fn into_history(self) -> Vec<TestStep> {
        self.history
    }

    /// Takes all steps, up to the first difference.
    #[allow(clippy::result_large_err, reason = "a run has one result")]
    pub(super) async fn run(&mut self) -> Result<(), Difference> {
        while let Some(now) = self.steps.tick(&self.contents) {
            *self.clock.0.lock() = now;
            self.server.stop_clock_at(now);
            self.history.push(TestStep::Time(now));
            self.contents = self.memory.read(NodeState::contents);
            for step in self.steps.next(&self.contents) {
                self.history.push(step.clone());
                let replies = self.take(step).await.err();
                let before = std::mem::take(&mut self.lines);
                let data = self.compare_data().await.err();
                if replies.is_some() || data.is_some() {
                    let what = replies.into_iter().chain(data).collect::<Vec<_>>().join("\n");
                    return Err(Difference {
                        step: self.history.last().unwrap().clone(),
                        now,
                        before,
                        what,
                    });
                }
            }
        }
        Ok(())
    }

    fn now(&self) -> WallTime {
        self.clock.wall()
    }

    fn edit_memory(&self, edit: impl FnOnce(&mut NodeState)) {
        let mut state = self.memory.read(|state, _| state.clone());
        edit(&mut state);
        self.memory.load(state, None);
    }

    async fn compare_data(&mut self) -> Result<(), String> {
        self.contents = self.memory.read(NodeState::contents);
        let mut expected = lines(&self.contents, self.server.connection.keys.prefix());
        expected.append(&mut self.published.lock());
        let mut found = self.server.lines().await;
        expected.sort_unstable();
        found.sort_unstable();
        if expected == found {
            self.lines = found;
            return Ok(());
        }
        let only = |lines: &[String], others: &[String]| {
            let own = lines.iter().filter(|line| others.binary_search(line).is_err());
            own.map(|line| format!("\n    {line}")).collect::<Vec<_>>().concat()
        };
        Err(format!(
            "  only in memory:{}\n  only on the server:{}",
            only(&expected, &found),
            only(&found, &expected)
        ))
    }

    /// Takes a step on both nodes, and compares their replies.
    async fn take(&mut self, step: TestStep) -> Result<(), String> {
        let (now, lock) = (self.now(), main_lock());
        match step {
            TestStep::Time(_) => {}
            TestStep::Op(op) => return self.execute(&op).await,
            TestStep::Together(ops) => return self.execute_together(&ops).await,
            TestStep::Request(request) => return self.recover(request).await,
            TestStep::WriteMarker { marker, is_current, latest } => {
                return self.write_marker(*marker, is_current, latest).await;
            }
            TestStep::DeleteMarker => {
                self.edit_memory(|state| state.set_marker(None));
                let marker = self.server.connection.keys.marker().to_owned();
                self.server.prepare(redis::pipe().del(marker)).await;
            }
            TestStep::Trim => {
                self.remove_expired_tickets().await;
                self.edit_memory(|state| state.trim_like_a_server(now));
                let left = self.call_on_full_server(&ops::trim(&self.server.connection.keys)).await;
                return same(&Value::Int(0), &left);
            }
            TestStep::EvictExpiredEntries => {
                self.server
                    .edit(&lock, &["~holders", "~slots"], EVICT_EXPIRED_ENTRIES, millis(now))
                    .await;
            }
            TestStep::FillQueue(count) => self.fill_queue(&lock, count).await,
            TestStep::UpgradeFormat1(old) => {
                self.edit_memory(|state| old.load(state, now));
                return format1::upgrade(self.server, &old).await;
            }
        }
        Ok(())
    }

    async fn execute(&mut self, op: &Op) -> Result<(), String> {
        if matches!(op, Op::LeaveQueue { .. } | Op::CountQueue { .. }) {
            self.remove_expired_tickets().await;
        }
        let expected = self.memory.execute(op);
        // A full server must still let holders keep their locks and end them.
        let is_full = self.steps.is_full()
            && !matches!(op, Op::CutOff { .. } | Op::CutOffOwner { .. })
            && matches!(expected.0.vote, Vote::Extended { .. } | Vote::Released { .. });
        if is_full {
            self.server.set_full(true).await;
        }
        let found = self.server.execute(op, self.contents.marker.as_ref(), self.clock.wall()).await;
        if is_full {
            self.server.set_full(false).await;
        }
        same(&essence(op, expected), &essence(op, found))
    }

    async fn execute_together(&mut self, ops: &[Op]) -> Result<(), String> {
        let expected: Vec<_> = ops.iter().map(|op| self.memory.execute(op)).collect();
        let is_full = self.steps.is_full()
            && (expected.iter())
                .all(|(it, _)| matches!(it.vote, Vote::Extended { .. } | Vote::Released { .. }));
        if is_full {
            self.server.set_full(true).await;
        }
        let marker = self.contents.marker.as_ref();
        let found = self.server.execute_together(ops, marker, self.clock.wall()).await;
        if is_full {
            self.server.set_full(false).await;
        }
        let essences = |replies: Vec<_>| -> Vec<_> {
            ops.iter().zip(replies).map(|(op, reply)| essence(op, reply)).collect()
        };
        same(&essences(expected), &essences(found))
    }

    async fn recover(&mut self, request: RecoveryOp) -> Result<(), String> {
        let now = self.now();
        match request {
            RecoveryOp::Survey(_) => self.remove_expired_tickets().await,
            // A client changes the marker as of the latest time at which the server may write it.
            RecoveryOp::Mark(_) => *self.clock.0.lock() = now.plus(SHORTEST_ALLOWANCE),
            _ => {}
        }
        let client =
            RecoveryClient { node: &self.memory, timeout: Duration::from_mins(1), run_id: None };
        let expected = client.send(request.clone()).await;
        *self.clock.0.lock() = now;
        let found = self.server.recover(request).await;
        same(&expected.map(essence_of_response), &found.map(essence_of_response))
    }

    async fn call_on_full_server(&mut self, call: &redis::Pipeline) -> Value {
        if !self.steps.is_full() {
            return self.server.call(call).await;
        }
        self.server.set_full(true).await;
        let answer = self.server.call(call).await;
        self.server.set_full(false).await;
        answer
    }

    async fn write_marker(
        &mut self,
        marker: StoredMarker,
        is_current: bool,
        latest: WallTime,
    ) -> Result<(), String> {
        let present = self.contents.marker.as_ref().map_or_default(ToString::to_string);
        let (before, after) = (if is_current { &present } else { "another" }, marker.to_string());
        let call = ops::mark(&self.server.connection.keys, before, &after, latest);
        let is_written = is_current && self.now() <= latest;
        if is_written {
            self.edit_memory(|state| state.set_marker(Some(marker)));
        }
        let answer = self.call_on_full_server(&call).await;
        let found = answer
            .as_sequence()
            .and_then(|it| codec::text(it.first()?).zip(codec::time(it.last()?)));
        same(&Some((if is_written { &*after } else { &present }, self.now())), &found)
    }

    async fn remove_expired_tickets(&mut self) {
        for lock in self.steps.locks() {
            self.server
                .edit(&lock, &["~queue", "~beats"], REMOVE_EXPIRED_TICKETS, self.now().as_micros())
                .await;
        }
    }

    async fn fill_queue(&mut self, lock: &Resource, count: u64) {
        let (numbers, expires) = (FILLERS..FILLERS + count, self.now().plus(TICKET_LIFE));
        self.edit_memory(|state| state.fill_queue(lock, numbers.clone(), expires));
        let mut fill = redis::pipe();
        for (key, expiry) in
            [(lock.queue_key(), None), (lock.expiry_key(), Some(expires.as_micros()))]
        {
            let key = &*self.server.connection.keys.of(&key);
            let members = numbers.clone().map(|it| (expiry.unwrap_or(it), format!("{it:016x}")));
            fill.cmd("ZADD").arg(key).arg(members.collect::<Vec<_>>());
            fill.cmd("PEXPIRE").arg(key).arg(millis_ceil(TICKET_LIFE));
        }
        self.server.prepare(&fill).await;
    }
}

/// A step after which the nodes differ.
#[derive(Debug)]
pub(super) struct Difference {
    step: TestStep,
    now: WallTime,
    /// The data after the step before, which both had.
    before: Vec<String>,
    what: String,
}

impl Difference {
    /// This is the same for most differences that have the same cause.
    pub(super) fn kind(&self) -> String {
        let first_words = |line: &str| {
            let words = line.split(|it: char| !it.is_alphabetic()).filter(|it| !it.is_empty());
            let count = if line.starts_with("    ") && !line.contains("broken") { 1 } else { 5 };
            words.take(count).collect::<Vec<_>>().join(" ")
        };
        let mut lines: Vec<_> = self.what.lines().map(first_words).collect();
        lines.dedup();
        format!("{}: {}", self.step.name(), lines.join(", "))
    }
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { step, now, before, what } = self;
        writeln!(f, "  before:")?;
        for line in before.iter().take(25) {
            writeln!(f, "    {line}")?;
        }
        write!(f, "  at {}: {step:?}\n{what}", now.as_micros())
    }
}

#[derive(Debug, Default)]
struct StoppedClock(Mutex<WallTime>);

impl Clock for StoppedClock {
    fn now(&self) -> Moment {
        Moment::default()
    }

    fn wall(&self) -> WallTime {
        *self.0.lock()
    }
}

fn round_down(time: &mut Duration) {
    *time -= Duration::from_nanos(u64::from(time.subsec_nanos() % 1_000_000));
}

fn round_up(time: &mut Duration) {
    *time = Duration::from_millis(millis_ceil(*time));
}

/// The parts of a reply that a client may rely on.
fn essence(op: &Op, (reply, details): (Reply, Details)) -> impl PartialEq + std::fmt::Debug {
    let Reply { mut vote, accepted, subscribers, clock: _ } = reply;
    match &mut vote {
        Vote::Held { remaining: Some(remaining), .. }
        | Vote::Holder { remaining: Some(remaining), .. }
        | Vote::Guarded { remaining: Some(remaining), .. }
        | Vote::TooLong { remaining }
        | Vote::Extended { remaining, .. } => round_down(remaining),
        _ => {}
    }
    // The hash of the holders is far below the sequence numbers of rounds.
    if let Vote::Held { since: Some(acquired_at), .. } = &mut vote
        && matches!(Blocker::of(*acquired_at), Blocker::Holder(..1_000_000_000_000_000))
    {
        *acquired_at = Blocker::digest(0).acquired_at();
    }
    // The vote of a guarded node in memory does not show whether it has extended the entry.
    let is_hidden = matches!((op, &vote), (Op::ExtendShare { .. }, Vote::Guarded { .. }));
    let has_found = matches!(vote, Vote::Extended { .. } | Vote::Holder { .. })
        || op.acquires() && matches!(vote, Vote::Queued { .. } | Vote::Held { .. });
    // A server gives the sequence number before an extension, and a node in memory the one after it.
    let number =
        details.number.filter(|_| has_found).map(|it| it.max(op.confirms().unwrap_or_default()));
    let subscribers = subscribers.filter(|_| matches!(vote, Vote::Released { .. }));
    (vote, accepted, subscribers, details.permits.filter(|_| !is_hidden), number)
}

fn essence_of_response(mut response: Response) -> String {
    match &mut response {
        Response::Marked(marked) => {
            return format!("{:?}", marked.stored.as_ref().map(ToString::to_string));
        }
        Response::Page { names, next } => {
            // The highest ticket of a queue is among the tokens. A client then finds that this key is no lock.
            names.retain(|name| !name.as_str().contains("~queue"));
            names.sort_unstable();
            return format!("{:?} {next}", names.iter().map(Resource::as_str).collect::<Vec<_>>());
        }
        Response::Locks(locks) => {
            for lock in locks.iter_mut().flatten() {
                round_up(&mut lock.lease);
                if let Some(shares) = &mut lock.shares {
                    shares.sort_by_key(StoredShare::id);
                    for share in shares {
                        round_up(&mut share.lease);
                    }
                }
            }
        }
        Response::Surveyed(locks) => {
            let holders = locks.iter_mut().flat_map(|lock| &mut lock.holders);
            holders.filter_map(|holder| holder.remaining.as_mut()).for_each(round_down);
        }
        // On a server, the score 1 only names a lock.
        Response::Token(token) => *token = FencingToken::new(token.as_u64().max(1)),
        Response::Unsupported | Response::Done(_) => {}
    }
    format!("{response:?}")
}

/// One line for each fact. `prefix` is that of the node's keys, which the names in the set of tokens have, too.
///
/// It describes the data of a node in memory in the words that `dump.lua` has for those of a server.
pub(super) fn lines(contents: &Contents, prefix: &str) -> Vec<String> {
    let mut lines = Vec::from_iter(contents.marker.as_ref().map(|it| format!("marker: {it}")));
    for key in contents.keys.iter().chain(&contents.tombstones) {
        let (name, head, expiry) = (key.lock.as_str(), key.entry.head(), millis(key.expires));
        lines.push(format!("key {name}: {head}{} until {expiry}", key.owner));
    }
    for (share, permits) in &contents.shares {
        let (lock, field) = (share.lock.as_str(), field(&share.owner, permits.is_exclusive()));
        let (head, expiry, numbers) =
            (share.entry.head(), millis(share.expires), PermitNumbers::text(&permits.numbers));
        lines.push(format!("entry {lock} {field}: {head}{expiry} {} {numbers}", permits.total));
    }
    for (lock, record, number) in &contents.records {
        let (name, released) = (lock.as_str(), "token everlock~released:");
        let subject = match record {
            Record::Token => format!("token {prefix}{name}"),
            Record::Ticket => format!("token {prefix}{}", lock.queue_key()),
            Record::Cutoff => format!("{released}everlock~cutoff:{prefix}{name}"),
            Record::Base => format!("base {name}"),
            Record::Recent => format!("recent {name}"),
        };
        lines.push(format!("{subject}: {number}"));
    }
    for waiter in &contents.waiters {
        let (request, ticket) = (waiter.request, waiter.ticket);
        lines.push(if let Some(limit) = waiter.limit {
            let (key, expiry) = (waiter.lock.companion("~marks"), millis(waiter.expires));
            format!("reservation {key} {ticket} {limit} {request:016x}: until {expiry}")
        } else {
            let (key, expiry) = (waiter.lock.queue_key(), waiter.expires.as_micros());
            format!("ticket {key} {request:016x}: {ticket} until {expiry}")
        });
    }
    lines
}

pub(super) const fn millis(time: WallTime) -> u64 {
    time.as_micros() / 1_000
}
