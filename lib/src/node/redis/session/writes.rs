//! Sends the queued requests of a node in *writes*, and turns the answers into replies. A write is one pipeline of Redis
//! commands.
//!
//! If any answer may count for a lock, the write begins with a read of the server's time and ends with a read of
//! its marker. These show whether the answers count. So the write for one acquire is `TIME`, `SET`, `ZADD`, and `GET` for
//! the marker. Some sections of `INFO` may follow.
//!
//! Invariant: the marker, the replication history and the number of evictions are read after the commands, so a
//! loss of data before or between them is noticed.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::iter::repeat_n;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use foldhash::fast::FixedState;
use futures_util::future::{BoxFuture, Fuse, FusedFuture as _, FutureExt};
use redis::{Pipeline, RedisResult, Value};
use smallvec::SmallVec;
use tokio::sync::mpsc;

use super::WakeFilter;
use crate::clock::Moment;
use crate::names::note;
use crate::node::redis::codec::{self, Keys, is_renewal};
use crate::node::redis::connect::connection::{Connection, Sections};
use crate::node::redis::marker::CachedMarker;
use crate::node::redis::ops::{self, KnownState};
use crate::node::redis::scripts::begin;
use crate::node::{Purpose, ReplyReceiver, ReplySender};
use crate::protocol::members::marker::{MAX_MAX_LEASE, ServerRun, StoredMarker};
use crate::protocol::members::moving::TRUSTED_FOR;
use crate::protocol::op::{AcquireMode, Op};
use crate::protocol::quorum::Details;
use crate::protocol::reading::Reading;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote};
use crate::time::WallTime;

/// The most writes that are not answered. The redis crate queues 50. If it had to wait, a later write could overtake.
const MAX_WRITES: usize = 40;
/// While the last write is unanswered, the next one follows it after this time at the earliest, so that more commands
/// are sent together. Very few commands [don't wait](Pacing) for that, and neither do many.
const BATCH_DELAY: Duration = Duration::from_millis(1);
/// A server is asked this often whether it has got a replica or another eviction policy. It can't fail over and back
/// sooner.
const INFO_AGE: Duration = Duration::from_secs(1);
/// Acquires share no `ZADD` for this time after one was refused. So a contended lock seldom costs others a round.
const OWN_TOKENS_FOR: Duration = Duration::from_secs(10);
/// The memory for so many requests is kept for the next write. An idle client should not keep more.
const FEW_REQUESTS: usize = 4;
/// The most commands in one write.
const MAX_BATCH: usize = 128;
/// The fewest commands that get a write of their own on a single node.
const FEWEST_ON_ONE_NODE: usize = 8;
/// The fewest commands that get a write of their own if the client has several nodes. It then already works for one
/// while another is busy.
const FEWEST_ON_SEVERAL_NODES: usize = 64;
/// While a client has at most so many commands, none waits for an earlier write. On a network, that wait would add up to a
/// round trip, and would save the server little.
const LIGHT_LOAD: usize = 8;
/// A write does not [read the holder](HolderReads) after so many attempts in a row have found their lock free.
const FREE_IN_A_ROW: u32 = 16;
/// It reads the holder all the same if the last attempt is longer ago than this.
const LONG_INTERVAL: Duration = Duration::from_millis(50);
/// A session is idle after this time without a request for a lock, unless its client holds one.
const IDLE_AFTER: Duration = Duration::from_secs(3);

/// A submitted command.
pub(crate) struct QueuedOp {
    pub(crate) op: Op,
    pub(crate) not_after: Moment,
    pub(crate) sender: ReplySender,
    /// Whether the server has refused a script call for it, so that it is sent again.
    pub(crate) is_repeated: bool,
}

impl QueuedOp {
    /// The fault if it is too late to send this request.
    pub(super) fn timeout(&self, now: Moment) -> Option<Fault> {
        (now >= self.not_after)
            .then(|| Fault::unsent(FaultKind::Timeout, "waited too long to be sent"))
    }
}

/// Whether a command is a request for a lock or a ticket. Its answer needs a marker with a recent highest time.
pub(super) fn asks_for_vote(op: &Op) -> bool {
    op.needs_marker() && !matches!(op, Op::Ping)
}

pub(super) const fn is_release(op: &Op) -> bool {
    matches!(op, Op::Release { .. } | Op::Finish { .. } | Op::ReleaseShare { .. })
}

/// The requests of a node that are not sent yet. The queue outlasts each connection.
pub(crate) struct Queue {
    channel: mpsc::Receiver<QueuedOp>,
    /// The requests that were taken from the channel, and wait for the next write.
    waiting: Vec<QueuedOp>,
}

impl Queue {
    pub(crate) const fn new(channel: mpsc::Receiver<QueuedOp>) -> Self {
        Self { channel, waiting: Vec::new() }
    }

    /// Takes the next request from the channel. Returns `None` once the node was dropped.
    pub(super) fn recv(&mut self) -> impl Future<Output = Option<QueuedOp>> {
        self.channel.recv()
    }

    /// Whether any request waits for the next write.
    pub(super) const fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn waiting_ops(&self) -> impl Iterator<Item = &Op> {
        ops(&self.waiting)
    }

    /// Adds a ping, whose answer shows whether the connection works, and whether the marker was lost.
    pub(super) fn add_heartbeat(&mut self, not_after: Moment) {
        let sender = ReplyReceiver::new().sender(0);
        self.waiting.push(QueuedOp { op: Op::Ping, not_after, sender, is_repeated: false });
    }

    pub(super) fn fail_waiting(&mut self, fault: &Fault) {
        for request in self.waiting.drain(..) {
            request.sender.fail(fault.clone());
        }
    }

    fn len(&self) -> usize {
        self.waiting.len() + self.channel.len()
    }
}

/// Builds and sends the writes of one session, and replies to their requests.
///
/// For each write, the session calls [`collect`](Self::collect), [`take_requests`](Self::take_requests) and
/// [`send`](Self::send). When [`events`](Self::events) has the answers, it calls [`unpack`](Self::unpack) and
/// [`reply`](Self::reply).
pub(super) struct Writes {
    in_flight: InFlight<Answered>,
    pacing: Pacing,
    holder_reads: HolderReads,
    activity: Activity,
    /// The memory of an earlier write, for the next one.
    spare_pipeline: Option<Pipeline>,
    /// When the last write was sent; the origin of the clock if it was answered.
    last_sent_at: Moment,
    /// The number of requests for the last write.
    last_count: usize,
    /// When a write last asked for the watched sections of `INFO`.
    info_asked_at: Option<Moment>,
    /// Until then, each acquire has a `ZADD` of its own, since a shared one was refused.
    own_tokens_until: Moment,
    /// Loads the scripts that the server has lost. No command is sent meanwhile, since that may take two writes.
    loading: Fuse<BoxFuture<'static, Result<(), Fault>>>,
}

impl Writes {
    /// `nodes` is the number of the client's nodes.
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            in_flight: InFlight::new(),
            pacing: Pacing::new(nodes),
            holder_reads: HolderReads::default(),
            activity: Activity::default(),
            spare_pipeline: None,
            last_sent_at: Moment::default(),
            last_count: 0,
            info_asked_at: None,
            own_tokens_until: Moment::default(),
            loading: Fuse::terminated(),
        }
    }

    /// Whether another write may be sent.
    pub(super) fn has_room(&self) -> bool {
        self.in_flight.len() < MAX_WRITES && self.loading.is_terminated()
    }

    pub(super) fn are_all_answered(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Notes that the client requests a lock, so that the session is not idle.
    pub(super) fn note_demand(&mut self, now: Moment) {
        self.activity.asked(now);
    }

    /// Whether the client holds no lock, and has not requested one for some time.
    pub(super) fn is_unused(&self, now: Moment) -> bool {
        self.activity.is_idle(now)
    }

    /// Returns two futures, whose drop loses nothing. The first has the answers to the oldest write, or `None` if there
    /// is no write. The second completes when [`load_scripts`](Self::load_scripts) has ended.
    pub(super) fn events(
        &mut self,
    ) -> (impl Future<Output = Option<Answered>>, impl Future<Output = Result<(), Fault>>) {
        (self.in_flight.next(), &mut self.loading)
    }

    /// Makes this request the first of the next write, which will probably be as large as the last one.
    pub(super) fn begin_with(&self, request: QueuedOp, queue: &mut Queue) {
        queue.waiting.reserve(self.last_count);
        queue.waiting.push(request);
    }

    /// How long the next write should wait for more requests.
    pub(super) fn delay(&self, queue: &Queue, now: Moment) -> Duration {
        if self.pacing.sends_at_once(queue.len(), self.in_flight.len()) {
            return Duration::ZERO;
        }
        BATCH_DELAY.saturating_sub(now.saturating_since(self.last_sent_at))
    }

    /// Takes as many requests from the channel as the next write should have.
    pub(super) fn collect(&self, queue: &mut Queue) {
        let size = self.pacing.write_size(queue.len());
        let Queue { channel, waiting } = queue;
        if !channel.is_empty() {
            let room = size.saturating_sub(waiting.len());
            tokio::task::unconstrained(channel.recv_many(waiting, room)).now_or_never();
        }
    }

    /// Takes the waiting requests for a write that is sent `now`. Each one for which there is a `refusal` fails with it.
    pub(super) fn take_requests(
        &mut self,
        queue: &mut Queue,
        now: Moment,
        mut refusal: impl FnMut(&QueuedOp) -> Option<Fault>,
    ) -> Vec<QueuedOp> {
        let mut requests = std::mem::take(&mut queue.waiting);
        (self.last_sent_at, self.last_count) = (now, requests.len());
        let mut index = 0;
        while let Some(request) = requests.get(index) {
            match refusal(request) {
                None => index += 1,
                Some(fault) => requests.remove(index).sender.fail(fault),
            }
        }
        requests
    }

    /// Sends the requests that were just [taken](Self::take_requests) in one write.
    pub(super) fn send(
        &mut self,
        mut requests: Vec<QueuedOp>,
        connection: &Connection,
        cached: &CachedMarker,
        is_idle: bool,
    ) {
        if requests.is_empty() {
            return;
        }
        if requests.len() == 1 && requests[0].sender.purpose == Purpose::Barrier {
            let barrier = requests.pop().map(|request| request.sender.into());
            let answered = Answered { barrier, ..Answered::without_requests(Ok(Vec::new())) };
            return self.in_flight.begin(std::future::ready(answered).boxed());
        }
        let (sent_at, known) = (self.last_sent_at, cached.marker.as_ref());
        let needs_marker = requests.iter().any(|request| request.op.needs_marker());
        let sections = if needs_marker {
            self.info_sections(&requests, connection, known)
        } else {
            Sections::NONE
        };
        let max_lease = known.map_or(MAX_MAX_LEASE, StoredMarker::max_lease);
        let highest_time = known.map_or(WallTime::default(), |stored| stored.marker.highest_time);
        // A ping shows whether the node would vote. An idle client raises the highest time only for a real vote.
        let is_idle = is_idle && !ops(&requests).any(asks_for_vote);
        let highest_time = if is_idle { WallTime::from_micros(u64::MAX) } else { highest_time };
        let together = requests.len();
        let spare = self.spare_pipeline.take_if(|_| together <= FEW_REQUESTS);
        let mut pipeline = spare.unwrap_or_else(|| Pipeline::with_capacity(2 + 2 * together));
        if needs_marker {
            begin(&mut pipeline, "TIME");
        }
        let keys = &connection.keys;
        let shares_tokens = self.own_tokens_until <= sent_at;
        let batch = Batch::arrange(&mut requests, Sharing { tokens: shares_tokens, max_lease });
        let may_be_paused = cached.may_be_paused(sent_at);
        batch.add_to(&mut pipeline, keys, &requests, KnownState { max_lease, may_be_paused });
        let holders = self.holder_reads.add_to(&mut pipeline, keys, &requests, sent_at);
        let ends_with_marker =
            !needs_marker && may_be_retired(&requests, connection, cached, sent_at);
        if needs_marker || ends_with_marker {
            begin(&mut pipeline, "GET").arg(keys.marker());
        }
        sections.add_to(&mut pipeline);
        for request in &mut requests {
            request.sender.sent(together);
        }
        let mut sender = connection.sender();
        let highest_time = needs_marker.then_some(highest_time);
        self.pacing.sent(together);
        self.in_flight.begin(Box::pin(async move {
            let answers = sender.send(&pipeline).await;
            let write = SentWrite {
                sent_at,
                highest_time,
                sections,
                requests,
                pipeline: Some(pipeline),
                batch,
                holders,
                ends_with_marker,
            };
            Answered { write, answers, barrier: None }
        }));
    }

    /// Sends commands that no request has asked for, in their order among the other writes.
    pub(super) fn send_without_requests(
        &mut self,
        commands: impl Future<Output = RedisResult<Vec<Value>>> + Send + 'static,
    ) {
        self.in_flight.begin(commands.map(Answered::without_requests).boxed());
    }

    /// The sections of `INFO` that a write with these requests needs.
    fn info_sections(
        &mut self,
        requests: &[QueuedOp],
        connection: &Connection,
        marker: Option<&StoredMarker>,
    ) -> Sections {
        let now = self.last_sent_at;
        let is_old = |at: Option<Moment>| at.is_none_or(|at| at + INFO_AGE <= now);
        if is_old(self.info_asked_at)
            && marker.is_none_or(|stored| stored.recovery.is_some())
            && requests.iter().any(|request| request.op.can_grant())
            && is_old(connection.latest().asked_with_vote_at)
        {
            self.info_asked_at = Some(now);
            let persistence = connection.latest().appends;
            return Sections::Watched { asked_at: now, persistence };
        }
        connection.sections_for(marker)
    }

    /// Notes that a write is answered, and reads its `INFO`. If the connection has failed, so do the write's requests.
    pub(super) fn unpack(
        &mut self,
        Answered { write, answers, barrier }: Answered,
        connection: &Connection,
    ) -> Result<(SentWrite, Answers), Fault> {
        self.pacing.answered(write.requests.len());
        if write.sent_at == self.last_sent_at {
            // The next write need not wait.
            self.last_sent_at = Moment::default();
        }
        if let Some(barrier) = barrier {
            barrier.reply(Reply::without_clock(Vote::Pong));
        }
        let mut values = match answers {
            Ok(values) => values,
            Err(error) => return Err(fail_all(write.requests, error.into())),
        };
        let run = connection.run(write.sections, &mut values, write.sent_at).ok();
        if let (Some(asked_at), Some(_)) = (write.sections.policy_asked_at(), &run) {
            connection.known.note_vote(asked_at);
        }
        let arrived_at = connection.clock.now();
        let start = usize::from(write.highest_time.is_some());
        if write.batch.split(&mut values, start, &write.requests) {
            self.own_tokens_until = arrived_at + OWN_TOKENS_FOR;
        }
        Ok((write, Answers { values, run, arrived_at }))
    }

    /// Replies to each request of a write, or queues it again if the server has refused its script.
    ///
    /// `restrict` may change a reply, and returns whether it must wait for a look-up. Such replies are returned instead.
    pub(super) fn reply(
        &mut self,
        write: SentWrite,
        parts: &AnswerParts<'_>,
        reading: Option<&Reading<'_>>,
        queue: &mut Queue,
        now: Moment,
        restrict: impl Fn(&Op, &mut Reply) -> bool,
    ) -> Vec<LateReply> {
        let SentWrite { mut requests, pipeline, batch, .. } = write;
        let (mut answers, mut holders) = (parts.requests, parts.holders);
        let (mut repeated, mut late) = (Vec::new(), Vec::new());
        for (index, request) in requests.drain(..).enumerate() {
            let count = ops::count(&request.op).min(answers.len());
            let (own, others) = answers.split_at(count);
            answers = others;
            if request.is_repeated || !own.iter().any(|answer| batch.must_repeat(index, answer)) {
                let mut reply = ops::reply(&request.op, own, reading);
                let note = self.holder_reads.read(&request, &mut reply.vote, &mut holders, now);
                let must_wait = restrict(&request.op, &mut reply);
                self.activity.answered(&request.op, &reply.vote, now);
                let details = details(&request.op, own, reading, &reply.vote, note);
                let sender = request.sender;
                if must_wait {
                    late.push(LateReply { arrived_at: now, sender, reply, details });
                } else {
                    sender.reply_with(reply, details);
                }
            } else if !request.op.can_grant() || request.sender.is_awaited() {
                repeated.push(QueuedOp { is_repeated: true, ..request });
            } else {
                // The caller has gone away and undone the command. It must not arrive after the undo.
                request.sender.fail(not_repeated(own));
            }
        }
        // The next write uses the memory of a small one.
        if let Some(mut pipeline) = pipeline.filter(|_| requests.capacity() <= FEW_REQUESTS) {
            pipeline.clear();
            self.spare_pipeline = Some(pipeline);
            if queue.waiting.capacity() == 0 {
                queue.waiting = requests;
            }
        }
        if !repeated.is_empty() {
            queue.waiting.splice(..0, repeated);
        }
        late
    }

    /// Lets the callers of so many `answered` requests submit their next ones.
    pub(super) async fn yield_to_callers(&mut self, answered: usize, queue: &mut Queue) {
        if self.pacing.are_many(answered) {
            // Their commands leave before the answers to the other write are delivered.
            after_woken_tasks().await;
            if queue.waiting.is_empty() {
                queue.waiting.extend(queue.channel.try_recv().ok());
            }
        } else if self.last_count > 1 && !queue.waiting.is_empty() {
            // Otherwise, they and those that wait would take turns, with twice as many writes.
            tokio::task::yield_now().await;
        }
    }

    /// Begins to load the scripts into the server, unless that is running.
    pub(super) fn load_scripts(&mut self, connection: &Connection) {
        if self.loading.is_terminated() {
            let mut connection = connection.clone();
            self.loading = async move { Ok(connection.load_scripts().await?) }.boxed().fuse();
        }
    }
}

/// Whether the releases among these requests need a read of the marker.
///
/// A release must fail on a node that a move has retired. The new nodes may have a copy of the lock, so the caller must
/// repeat the release there.
///
/// Invariant: a release is followed by a read of the marker, unless the node was in use a moment ago. A move waits
/// longer than that before it copies any lock.
fn may_be_retired(
    requests: &[QueuedOp],
    connection: &Connection,
    cached: &CachedMarker,
    sent_at: Moment,
) -> bool {
    let arrival = sent_at + connection.known.round_trip();
    (cached.marker.is_none() || cached.read_at + TRUSTED_FOR < arrival)
        && ops(requests).any(is_release)
}

/// The fault of a request with these answers, if it is not sent again.
fn not_repeated(answers: &[Value]) -> Fault {
    if answers.iter().any(codec::lacks_script) {
        return Fault::unsent(FaultKind::Unexpected, "the server did not know the script");
    }
    Fault::maybe_executed(FaultKind::Unexpected, "a script for several locks has failed")
}

fn fail_all(requests: Vec<QueuedOp>, fault: Fault) -> Fault {
    for request in requests {
        request.sender.fail(fault.clone());
    }
    fault
}

/// The details of a reply. `note` is the holder's note, if [`HolderReads`] has read it.
fn details(
    op: &Op,
    answers: &[Value],
    reading: Option<&Reading<'_>>,
    vote: &Vote,
    note: Option<Arc<str>>,
) -> Details {
    let generations = reading.and_then(|it| it.marker?.generations());
    Details {
        generations: generations.filter(|_| op.needs_marker()).cloned(),
        permits: ops::permits(op, answers, vote).map(Arc::new),
        number: ops::number_of(op, answers, reading),
        note: note.or_else(|| ops::note_of(op, answers)),
    }
}

/// A write that was sent, with all that is needed to read its answers.
pub(super) struct SentWrite {
    pub(super) sent_at: Moment,
    /// The marker's highest time, as it was known before the write. `None` if no answer can count.
    pub(super) highest_time: Option<WallTime>,
    /// The sections of `INFO` with which the write ends.
    pub(super) sections: Sections,
    requests: Vec<QueuedOp>,
    /// The Redis commands of these requests.
    pipeline: Option<Pipeline>,
    batch: Batch,
    /// The number of commands that [read holders](HolderReads). They follow those of the requests.
    holders: usize,
    /// Whether the marker was read only because the node [may be retired](may_be_retired).
    ends_with_marker: bool,
}

impl SentWrite {
    pub(super) fn ops(&self) -> impl Iterator<Item = &Op> {
        ops(&self.requests)
    }

    /// Divides the [values](Answers::values) that the server has answered.
    pub(super) fn parts<'a>(&self, values: &'a [Value]) -> AnswerParts<'a> {
        let (time, rest, marker) = match values {
            [time, rest @ .., marker] if self.highest_time.is_some() => {
                (Some(time), rest, Some(marker))
            }
            [rest @ .., marker] if self.ends_with_marker => (None, rest, Some(marker)),
            rest => (None, rest, None),
        };
        let (requests, holders) = rest.split_at(rest.len().saturating_sub(self.holders));
        AnswerParts { time, requests, holders, marker }
    }
}

/// A write and what the connection has returned for it.
pub(super) struct Answered {
    write: SentWrite,
    answers: RedisResult<Vec<Value>>,
    /// A request that sends no command, and gets its reply after all earlier writes.
    barrier: Option<Box<ReplySender>>,
}

impl Answered {
    pub(super) const fn request_count(&self) -> usize {
        self.write.requests.len()
    }

    fn without_requests(answers: RedisResult<Vec<Value>>) -> Self {
        let write = SentWrite {
            sent_at: Moment::default(),
            highest_time: None,
            sections: Sections::NONE,
            requests: Vec::new(),
            pipeline: None,
            batch: Batch::default(),
            holders: 0,
            ends_with_marker: false,
        };
        Self { write, answers, barrier: None }
    }
}

/// The server's answers to one write.
pub(super) struct Answers {
    /// All answers but those to `INFO`. Each request has the answers that it would have got outside a [`Batch`].
    pub(super) values: Vec<Value>,
    /// The run of the server; `None` if `INFO` has failed.
    pub(super) run: Option<ServerRun>,
    pub(super) arrived_at: Moment,
}

/// The parts of a write's answers, in their order.
pub(super) struct AnswerParts<'a> {
    pub(super) time: Option<&'a Value>,
    requests: &'a [Value],
    holders: &'a [Value],
    pub(super) marker: Option<&'a Value>,
}

/// A reply that counts only if a look-up shows that its server was the node's when it arrived.
pub(super) struct LateReply {
    pub(super) arrived_at: Moment,
    pub(super) sender: ReplySender,
    pub(super) reply: Reply,
    pub(super) details: Details,
}

/// The writes that are not answered yet.
///
/// A server answers in order, so only the oldest write is polled. Each write must therefore be one message to the
/// connection, which its first poll sends.
struct InFlight<T> {
    writes: VecDeque<BoxFuture<'static, T>>,
    /// Polls the oldest write.
    oldest: WakeFilter,
}

impl<T: Send + 'static> InFlight<T> {
    fn new() -> Self {
        Self { writes: VecDeque::new(), oldest: WakeFilter::new() }
    }

    fn len(&self) -> usize {
        self.writes.len()
    }

    fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Hands a write to the connection now, and not only when the earlier ones have been answered.
    fn begin(&mut self, mut write: BoxFuture<'static, T>) {
        let mut sending = tokio::task::unconstrained(&mut write);
        let polled = if self.writes.is_empty() {
            self.oldest.poll_now(|context| sending.poll_unpin(context))
        } else {
            sending.poll_unpin(&mut Context::from_waker(Waker::noop()))
        };
        if let Poll::Ready(answered) = polled {
            write = std::future::ready(answered).boxed();
        }
        self.writes.push_back(write);
    }

    /// The answers to the oldest write, or `None` if there is no write. Dropping the future loses nothing.
    fn next(&mut self) -> impl Future<Output = Option<T>> {
        poll_fn(|context| {
            let Some(oldest) = self.writes.front_mut() else { return Poll::Ready(None) };
            let answered = ready!(self.oldest.poll(context, |it| oldest.poll_unpin(it)));
            self.writes.pop_front();
            Poll::Ready(Some(answered))
        })
    }
}

/// Keeps two writes in flight, so that the server works on one while the client works on the answers to the other.
///
/// With all commands in one write, the two take turns, and one of them is always idle. Each write costs both some system
/// calls, so only a client with many commands divides them.
///
/// Invariant: this only decides when commands are sent. Their order stays the same.
struct Pacing {
    /// The fewest commands that get a write of their own.
    fewest: usize,
    /// The commands of the writes that are not answered yet.
    unanswered: usize,
}

impl Pacing {
    const fn new(nodes: usize) -> Self {
        let fewest = if nodes == 1 { FEWEST_ON_ONE_NODE } else { FEWEST_ON_SEVERAL_NODES };
        Self { fewest, unanswered: 0 }
    }

    const fn sent(&mut self, commands: usize) {
        self.unanswered += commands;
    }

    const fn answered(&mut self, commands: usize) {
        self.unanswered -= commands;
    }

    /// Whether so many commands are worth a write of their own.
    const fn are_many(&self, commands: usize) -> bool {
        commands >= self.fewest
    }

    /// Whether the `waiting` commands are sent at once, beside so many unanswered `writes`.
    const fn sends_at_once(&self, waiting: usize, writes: usize) -> bool {
        self.unanswered + waiting <= LIGHT_LOAD || writes < 2 && self.are_many(waiting)
    }

    /// The most commands for the next write: half of all that the callers have submitted, if these are many.
    fn write_size(&self, waiting: usize) -> usize {
        let half = (self.unanswered + waiting).div_ceil(2);
        if self.are_many(half) { half.min(MAX_BATCH) } else { MAX_BATCH }
    }
}

/// Goes to the end of the runtime's queue, behind the callers that were just answered. Tokio's `yield_now` would also
/// wait for the sockets to be polled.
async fn after_woken_tasks() {
    let mut has_waited = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// The kinds of requests that a [`Batch`] keeps together, in their order in the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Category {
    Releases,
    Acquires,
    Renewals,
    Others,
}

/// What the requests of a write may share.
#[derive(Clone, Copy)]
struct Sharing {
    /// Whether acquires share the `ZADD` for their tokens.
    tokens: bool,
    /// The cluster's maximum lease. A longer extension has a call of its own.
    max_lease: Duration,
}

/// Lets the requests of one write share Redis commands: one script call for the releases, one `ZADD` for the tokens of
/// plain acquires, and one script call for the renewals. It has the number of requests that share each of these.
///
/// That `ZADD` only tells how many tokens were the highest of their locks. Unless all were, none counts as such, and the
/// requests ask again.
///
/// Invariants: the commands for each lock keep their order, and no shared command has a lock twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Batch {
    releases: usize,
    acquires: usize,
    renewals: usize,
}

/// The category for this request, if no other one is for its lock.
fn category(request: &QueuedOp, sharing: Sharing) -> Category {
    match &request.op {
        _ if request.is_repeated => Category::Others,
        Op::Release { .. } | Op::RecordStep { .. } => Category::Releases,
        Op::Acquire { mode: AcquireMode::Plain, .. }
            if sharing.tokens && request.sender.may_share_token =>
        {
            Category::Acquires
        }
        Op::Extend { lease, .. } if is_renewal(*lease, sharing.max_lease) => Category::Renewals,
        _ => Category::Others,
    }
}

/// The category of each request. A request that would overtake an earlier one for its lock, or share a command with it,
/// goes to the last category.
fn categories(requests: &[QueuedOp], sharing: Sharing) -> SmallVec<Category, 16> {
    // A write has so few requests that chosen collisions do no harm.
    let mut last = HashMap::with_capacity_and_hasher(requests.len(), FixedState::default());
    let of = |request: &'_ QueuedOp, earlier: &mut Option<Category>| {
        let own = Some(category(request, sharing)).filter(|own| *earlier < Some(*own));
        *earlier.insert(own.unwrap_or(Category::Others))
    };
    requests.iter().map(|it| of(it, last.entry(it.op.lock()).or_default())).collect()
}

fn ops(requests: &[QueuedOp]) -> impl ExactSizeIterator<Item = &Op> + Clone {
    requests.iter().map(|it| &it.op)
}

/// Replaces the answer to a script call for several requests, which is at this `index`, by one for each.
fn split_call(answers: &mut Vec<Value>, index: usize, requests: &[QueuedOp]) {
    if let Some(answer) = answers.get_mut(index).filter(|_| requests.len() > 1) {
        let each = ops::for_each_lock(std::mem::replace(answer, Value::Nil), ops(requests));
        answers.splice(index..=index, each);
    }
}

impl Batch {
    /// Moves the requests that share commands to the front.
    fn arrange(requests: &mut Vec<QueuedOp>, sharing: Sharing) -> Self {
        use Category::{Acquires, Others, Releases, Renewals};
        if requests.len() < 2 {
            return Self::default();
        }
        let categories = categories(requests, sharing);
        if !categories.is_sorted() {
            let mut unsorted: Vec<_> = requests.drain(..).map(Some).collect();
            for wanted in [Releases, Acquires, Renewals, Others] {
                let own = unsorted.iter_mut().zip(&categories).filter(|(_, it)| **it == wanted);
                requests.extend(own.filter_map(|(request, _)| request.take()));
            }
        }
        let count = |wanted| categories.iter().filter(|category| **category == wanted).count();
        Self { releases: count(Releases), acquires: count(Acquires), renewals: count(Renewals) }
    }

    /// The indexes of the renewals among the requests.
    const fn renewals(self) -> Range<usize> {
        let first = self.releases + self.acquires;
        first..first + self.renewals
    }

    /// Adds the Redis commands for requests that were arranged for this batch.
    fn add_to(self, write: &mut Pipeline, keys: &Keys, requests: &[QueuedOp], known: KnownState) {
        let (releases, rest) = requests.split_at(self.releases);
        let (acquires, rest) = rest.split_at(self.acquires);
        let (renewals, others) = rest.split_at(self.renewals);
        if !releases.is_empty() {
            ops::release(write, keys, ops(releases), known);
        }
        if !acquires.is_empty() {
            ops::acquire_plainly(write, keys, ops(acquires));
        }
        if !renewals.is_empty() {
            ops::extend(write, keys, ops(renewals), known.max_lease);
        }
        for request in others {
            ops::add(write, keys, &request.op, known);
        }
    }

    /// Gives each request the answers that it would have got alone. Those of the batch begin at `start`. Returns whether
    /// tokens were refused that may have been the highest.
    fn split(self, answers: &mut Vec<Value>, start: usize, requests: &[QueuedOp]) -> bool {
        split_call(answers, start, &requests[..self.releases]);
        let is_refused = self.split_tokens(answers, start + self.releases);
        split_call(answers, start + self.releases + 2 * self.acquires, &requests[self.renewals()]);
        is_refused
    }

    /// Gives each acquire the answers that it would have got alone. Theirs begin at `first`. Returns whether tokens
    /// were refused that may have been the highest.
    fn split_tokens(self, answers: &mut Vec<Value>, first: usize) -> bool {
        let last = first + self.acquires;
        let Some(raised) = answers.get_mut(last).filter(|_| self.acquires > 1) else {
            return false;
        };
        let is_refused =
            matches!(raised, Value::Int(count) if usize::try_from(*count) != Ok(self.acquires));
        if let Value::Int(count) = raised {
            *count = i64::from(!is_refused);
        }
        let raised = raised.clone();
        answers.splice(last..last, repeat_n(raised, self.acquires - 1));
        // Each answer to a `SET` gets one of these behind it.
        for index in (1..self.acquires).rev() {
            answers.swap(first + index, first + 2 * index);
        }
        is_refused
    }

    /// Whether the request with this index must be sent again. One lock may be the reason why the server refused the
    /// call for all of them.
    fn must_repeat(self, index: usize, answer: &Value) -> bool {
        let shares_script = self.releases > 1 && index < self.releases
            || self.renewals > 1 && self.renewals().contains(&index);
        matches!(answer, Value::ServerError(_)) && (shares_script || codec::lacks_script(answer))
    }
}

/// Reads the holder in the same write as a single attempt, so that a refusal takes one round trip.
///
/// That costs the server two more commands. So a client that finds one free lock after another leaves them out, and its
/// first refusal takes a second round.
#[derive(Default)]
struct HolderReads {
    /// The number of attempts in a row that have found their lock free.
    free: u32,
    /// When the last attempt was answered.
    last_at: Moment,
}

/// The inspection that shows the holder, if the request wants that.
fn holder_inspection(request: &QueuedOp) -> Option<Op> {
    match &request.op {
        Op::Acquire { mode: AcquireMode::Plain, lock, .. }
            if request.sender.purpose == Purpose::Holder =>
        {
            Some(Op::Inspect { lock: lock.clone() })
        }
        _ => None,
    }
}

impl HolderReads {
    /// Adds the commands that read the holders for all of these requests, or for none. Returns their number.
    fn add_to(
        &self,
        write: &mut Pipeline,
        keys: &Keys,
        requests: &[QueuedOp],
        now: Moment,
    ) -> usize {
        let before = write.len();
        if self.free < FREE_IN_A_ROW || self.last_at + LONG_INTERVAL < now {
            for op in requests.iter().filter_map(holder_inspection) {
                ops::add(write, keys, &op, KnownState::default());
            }
        }
        write.len() - before
    }

    /// Takes a request's part from the `answers` to these commands. If another owner holds the lock, it changes the
    /// `vote` to say so, and returns that owner's note.
    fn read(
        &mut self,
        request: &QueuedOp,
        vote: &mut Vote,
        answers: &mut &[Value],
        now: Moment,
    ) -> Option<Arc<str>> {
        let (Some(op), Op::Acquire { owner: own, .. }) = (holder_inspection(request), &request.op)
        else {
            return None;
        };
        let is_refused = *vote == Vote::Exists;
        (self.free, self.last_at) = (if is_refused { 0 } else { self.free.saturating_add(1) }, now);
        if let Some(answers) = answers.split_off(..ops::count(&op)).filter(|_| is_refused)
            && let Vote::Holder { owner, remaining, since: acquired_at } =
                ops::reply(&op, answers, None).vote
            && *owner != *own.as_str()
        {
            *vote = Vote::Held { remaining, since: acquired_at };
            return acquired_at.and(note(&owner)).map(Arc::from);
        }
        None
    }
}

/// Whether the client uses a node. The count of its locks is an estimate, since other processes may release them.
#[derive(Default)]
struct Activity {
    /// The last request for a lock keeps the session active until then.
    asks_until: Moment,
    /// The number of locks that the client holds.
    held: u32,
    /// The end of the last lease.
    held_until: Moment,
}

impl Activity {
    fn is_idle(&self, now: Moment) -> bool {
        self.asks_until <= now && (self.held == 0 || self.held_until <= now)
    }

    fn asked(&mut self, now: Moment) {
        self.asks_until = now + IDLE_AFTER;
        if self.held_until <= now {
            self.held = 0;
        }
    }

    fn answered(&mut self, op: &Op, vote: &Vote, now: Moment) {
        let (held, lease) = match (op, vote) {
            (Op::Acquire { lease, .. } | Op::AcquireShare { lease, .. }, Vote::Granted) => {
                (self.held.saturating_add(1), *lease)
            }
            (_, Vote::Extended { remaining, .. }) => (self.held.max(1), *remaining),
            (_, Vote::Released { .. } | Vote::Undone { deleted: true }) => {
                (self.held.saturating_sub(1), Duration::ZERO)
            }
            _ => return,
        };
        (self.held, self.held_until) = (held, self.held_until.max(now + lease));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;
    use crate::names::{OwnerId, Resource};
    use crate::protocol::op::NewLease;
    use crate::protocol::stored::RoundId;
    use crate::protocol::token::FencingToken;

    #[test]
    fn writes_begin_at_once_and_end_in_their_order() {
        let (mut writes, (answer, answered)) = (InFlight::new(), oneshot::channel());
        let (begin, mut has_begun) = oneshot::channel();
        writes.begin(async { answered.await.unwrap() }.boxed());
        writes.begin(async { begin.send(()).map_or("lost", |()| "second") }.boxed());
        assert_eq!(has_begun.try_recv(), Ok(()));
        assert_eq!(writes.next().now_or_never(), None);
        answer.send("first").unwrap();
        for expected in [Some("first"), Some("second"), None] {
            assert_eq!(writes.next().now_or_never(), Some(expected));
        }
    }

    #[test]
    fn many_commands_are_divided_between_two_writes() {
        let mut pacing = Pacing::new(1);
        assert_eq!(pacing.write_size(64), 32);
        pacing.sent(32);
        assert!(pacing.sends_at_once(32, 1) && !pacing.sends_at_once(32, 2));
        assert_eq!(pacing.write_size(32), 32);
        pacing.answered(32);
        assert_eq!(pacing.write_size(20), 10);
        assert_eq!(pacing.write_size(10_000), MAX_BATCH);
    }

    #[test]
    fn under_a_light_load_no_command_waits() {
        let mut pacing = Pacing::new(1);
        pacing.sent(7);
        assert!(pacing.sends_at_once(1, 7) && !pacing.sends_at_once(2, 7));
    }

    #[test]
    fn few_commands_share_one_write() {
        for (nodes, waiting) in [(1, 7), (3, 63)] {
            let mut pacing = Pacing::new(nodes);
            pacing.sent(2);
            assert!(pacing.write_size(waiting) >= waiting && !pacing.sends_at_once(waiting, 1));
        }
    }

    fn request(word: &str) -> QueuedOp {
        let (lock, owner) = (Resource::new(&word[1..]).unwrap(), OwnerId::new("me").unwrap());
        let (round_id, token) = (RoundId::new(1, 1), FencingToken::new(1));
        let (lease, mode, turn) = (Duration::from_secs(1), AcquireMode::Plain, None);
        let op = match &word[..1] {
            "+" => {
                let min_hold = Duration::ZERO;
                Op::Acquire { lock, owner, lease, min_hold, round_id, token, mode, turn }
            }
            "-" => Op::Release { lock, owner, up_to: 1, publish: true, tombstone: false },
            "=" => {
                Op::Extend { lock, owner, number: 1, began_by: 1, lease: NewLease::AtLeast(lease) }
            }
            ">" => {
                Op::Extend { lock, owner, number: 1, began_by: 1, lease: NewLease::LongerBy(lease) }
            }
            _ => Op::Undo { lock, owner, round_id, publish: true },
        };
        let sender = ReplyReceiver::new().sender(0);
        QueuedOp { op, not_after: Moment::default(), sender, is_repeated: false }
    }

    fn requests(words: &str) -> Vec<QueuedOp> {
        words.split(' ').map(request).collect()
    }

    #[test]
    fn no_request_overtakes_an_earlier_one_for_its_lock() {
        for (given, tokens, expected, [releases, acquires, renewals]) in [
            ("+a -b +c -d", true, "-b -d +a +c", [2, 2, 0]),
            ("+a -b +c -d", false, "-b -d +a +c", [2, 0, 0]),
            ("+a -a +b", true, "+a +b -a", [0, 2, 0]),
            ("-a +a +a -a +b", true, "-a +a +b +a -a", [1, 2, 0]),
            ("?a +a -a +b -c", true, "-c +b ?a +a -a", [1, 1, 0]),
            ("-a -a -b", true, "-a -b -a", [2, 0, 0]),
            ("=a >b =c +d =d", true, "+d =a =c =d >b", [0, 1, 3]),
            ("=a =a -a ?b =b =c", true, "=a =c =a -a ?b =b", [0, 0, 2]),
        ] {
            let mut requests = requests(given);
            let sharing = Sharing { tokens, max_lease: Duration::from_secs(1) };
            let batch = Batch::arrange(&mut requests, sharing);
            assert!(ops(&requests).eq(ops(&self::requests(expected))), "{given}");
            assert_eq!(batch, Batch { releases, acquires, renewals }, "{given}");
        }
    }

    #[test]
    fn a_token_counts_only_if_all_of_the_batch_were_the_highest() {
        use Value::{Array, Int, Nil, Okay};
        let (batch, requests) =
            (Batch { releases: 2, acquires: 3, renewals: 2 }, requests("-a -b +c +d +e =f =g ?h"));
        for (raised, each) in [(3, 1), (2, 0), (0, 0)] {
            let (released, renewed) = (Array(vec![Int(7), Int(8)]), Array(vec![Int(4), Int(5)]));
            let mut answers = vec![Int(6), released, Okay, Nil, Okay, Int(raised), renewed, Int(9)];
            let is_refused = batch.split(&mut answers, 1, &requests);
            let acquired = [Okay, Int(each), Nil, Int(each), Okay, Int(each)];
            let expected = [&[6, 7, 8].map(Int)[..], &acquired, &[4, 5, 9].map(Int)].concat();
            assert_eq!((answers, is_refused), (expected, each == 0));
        }
    }
}
