//! Sends the waiting commands of a session in one write, and reads the replies.
//!
//! If any answer may count for a lock, the write begins with a read of the server's time and ends with a read of
//! its marker. These show whether the answers count.
//!
//! Invariant: the marker, the replication history and the number of evictions are read after the commands, so a
//! loss of data before or between them is noticed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FusedFuture as _, FutureExt};
use redis::{Pipeline, RedisResult, Value};

use super::batch::{Batch, Sharing};
use super::idle::asks_for_vote;
use super::late::LateReply;
use super::task::QueuedOp;
use super::{Session, retirement};
use crate::clock::Moment;
use crate::node::redis::codec::errors;
use crate::node::redis::connect::info::Sections;
use crate::node::redis::ops::{KnownState, commands, replies, shares};
use crate::node::redis::scripts::begin;
use crate::node::{Purpose, ReplySender};
use crate::protocol::members::marker::MAX_MAX_LEASE;
use crate::protocol::members::marker::stored::{Marked, StoredMarker};
use crate::protocol::members::succession::SEEN_TO_MOVE;
use crate::protocol::node_state::Reading;
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::Details;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote};
use crate::time::WallTime;

/// A server is asked this often whether it has got a replica or another eviction policy. It can't fail over and back
/// sooner.
const INFO_AGE: Duration = Duration::from_secs(1);
/// Acquires share no `ZADD` for this time after one was refused. So a contended lock seldom costs others a round.
const OWN_TOKENS_FOR: Duration = Duration::from_secs(10);
/// The memory for so many requests is kept for the next write. An idle client should not keep more.
const FEW_REQUESTS: usize = 4;

/// The answers to one write.
pub(super) struct Answered {
    sent_at: Moment,
    requests: Vec<QueuedOp>,
    /// The Redis commands of these requests.
    write: Option<Pipeline>,
    batch: Batch,
    answers: RedisResult<Vec<Value>>,
    /// The marker's highest time, as it was known before the write. `None` if no answer can count.
    highest_time: Option<WallTime>,
    /// The last answers are those of `INFO`.
    sections: Sections,
    /// The number of answers with [holders](super::refusals). They follow those of the requests.
    holders: usize,
    /// Whether the marker was read only to find a [retirement](super::retirement).
    ends_with_marker: bool,
    /// Gets its reply after all earlier writes.
    barrier: Option<Box<ReplySender>>,
}

impl Answered {
    pub(super) const fn commands(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn without_requests(answers: RedisResult<Vec<Value>>) -> Self {
        let sent_at = Moment::default();
        Self {
            sent_at,
            requests: Vec::new(),
            write: None,
            batch: Batch::default(),
            answers,
            highest_time: None,
            sections: Sections::NONE,
            holders: 0,
            ends_with_marker: false,
            barrier: None,
        }
    }
}

/// Makes an attempt send another round, which waits until the node has its marker again.
fn to_ask_again(op: &Op, vote: Vote) -> Vote {
    match vote {
        Vote::Guarded { taken: true, .. } if op.acquires() => Vote::Unfenced { floor: None },
        Vote::Guarded { .. } if op.acquires() => Vote::Exists,
        vote => vote,
    }
}

/// The fault of a request with these answers, if it is not sent again.
fn not_repeated(answers: &[Value]) -> Fault {
    if answers.iter().any(errors::lacks_script) {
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

/// `note` is that of a holder that other commands have read.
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
        permits: shares::permits(op, answers, vote).map(Arc::new),
        number: replies::number_of(op, answers, reading),
        note: note.or_else(|| replies::note_of(op, answers)),
    }
}

impl Session<'_> {
    /// Sends all waiting commands in one write.
    pub(super) fn send_waiting(&mut self, now: Moment) {
        let mut requests = std::mem::take(&mut self.task.waiting);
        (self.last_sent_at, self.last_count) = (now, requests.len());
        let own = self.task.context.cluster();
        let mut index = 0;
        while let Some(request) = requests.get(index) {
            match self.refusal(request, own.as_deref()) {
                None => index += 1,
                Some(fault) => {
                    self.task.back_off.note_refused(&request.op, request.sender.is_awaited());
                    requests.remove(index).sender.fail(fault);
                }
            }
        }
        if requests.is_empty() {
            return;
        }
        if requests.len() == 1 && requests[0].sender.purpose == Purpose::Barrier {
            let barrier = requests.pop().map(|request| request.sender.into());
            let answered = Answered { barrier, ..Answered::without_requests(Ok(Vec::new())) };
            return self.writes.begin(std::future::ready(answered).boxed());
        }
        let needs_marker = requests.iter().any(|request| request.op.needs_marker());
        let sections = if needs_marker { self.sections(&requests) } else { Sections::NONE };
        let known = self.marker.marker.as_ref();
        let max_lease = known.map_or(MAX_MAX_LEASE, StoredMarker::max_lease);
        let highest_time = known.map_or(WallTime::default(), |stored| stored.marker.highest_time);
        // A ping shows whether the node would vote. An idle client raises the highest time only for a real vote.
        let is_idle =
            self.is_idle(self.last_sent_at) && !requests.iter().any(|it| asks_for_vote(&it.op));
        let highest_time = if is_idle { WallTime::from_micros(u64::MAX) } else { highest_time };
        let together = requests.len();
        let spare = self.spare_write.take_if(|_| together <= FEW_REQUESTS);
        let mut write = spare.unwrap_or_else(|| Pipeline::with_capacity(2 + 2 * together));
        if needs_marker {
            begin(&mut write, "TIME");
        }
        let keys = &self.connection.keys;
        let shares_tokens = self.own_tokens_until <= self.last_sent_at;
        let batch = Batch::arrange(&mut requests, Sharing { tokens: shares_tokens, max_lease });
        let may_be_paused = self.marker.may_be_paused(self.last_sent_at);
        batch.add_to(&mut write, keys, &requests, KnownState { max_lease, may_be_paused });
        let holders = self.refusals.ask(&mut write, keys, &requests, self.last_sent_at);
        let ends_with_marker = !needs_marker && self.may_be_retired(&requests);
        if needs_marker || ends_with_marker {
            begin(&mut write, "GET").arg(keys.marker());
        }
        sections.add_to(&mut write);
        for request in &mut requests {
            request.sender.sent(together);
        }
        let (sent_at, mut sender) = (self.last_sent_at, self.connection.sender());
        let highest_time = needs_marker.then_some(highest_time);
        self.overlap.sent(together);
        self.writes.begin(Box::pin(async move {
            let answers = sender.send(&write).await;
            Answered {
                sent_at,
                requests,
                write: Some(write),
                batch,
                answers,
                highest_time,
                sections,
                holders,
                ends_with_marker,
                barrier: None,
            }
        }));
    }

    /// The parts of `INFO` that this write needs.
    fn sections(&mut self, requests: &[QueuedOp]) -> Sections {
        let (marker, now) = (self.marker.marker.as_ref(), self.last_sent_at);
        let is_old = |at: Option<Moment>| at.is_none_or(|at| at + INFO_AGE <= now);
        if is_old(self.info_asked_at)
            && marker.is_none_or(|stored| stored.recovery.is_some())
            && requests.iter().any(|request| request.op.can_grant())
            && is_old(self.connection.latest().asked_with_vote_at)
        {
            self.info_asked_at = Some(now);
            let persistence = self.connection.latest().appends;
            return Sections::Watched { asked_at: now, persistence };
        }
        self.connection.sections_for(marker)
    }

    /// Notes answers that point to another server. Returns the fault if the slot moves: the next check treats its
    /// generation as lost.
    fn note_redirection(&mut self, answers: &[Value]) -> Option<Fault> {
        if answers.iter().any(errors::is_read_only) {
            self.needs_check = true;
            self.task.moves.signal();
        }
        let fault = answers.iter().find_map(errors::redirection)?;
        let generations = self.marker.marker.as_ref().and_then(StoredMarker::generations);
        let redirected = &mut self.task.hints.lock().redirected;
        *redirected = generations.map(|generations| generations.own).or(*redirected);
        Some(fault)
    }

    /// Notes the server between two checks: the end of its wait, or a promotion just before a reclaim.
    fn note_server(&self, reading: Option<&Reading<'_>>, requests: &[QueuedOp]) {
        let reclaims = |request: &QueuedOp| matches!(request.op, Op::Reclaim { .. });
        if let Some(&Reading { marker: Some(stored), run, time, .. }) = reading
            && (self.voting.is_none() || requests.iter().any(reclaims))
            && !self.is_unchecked()
        {
            let marked = Marked { time, run: run.clone(), stored: Some(stored.clone()) };
            self.task.lineage.see(&self.connection, &marked);
            self.task.lineage.succession().admit(&marked, self.now());
        }
    }

    /// Restricts a vote to what is safe beside another primary. Returns whether it must wait for a look-up.
    fn restrict(&self, op: &Op, vote: &mut Vote, is_late: bool, now: Moment) -> bool {
        if let Some(fault) = self.reclaim_refusal(op) {
            *vote = Vote::Failed(Fault { maybe_done: true, ..fault });
        } else if matches!(op, Op::Reclaim { .. }) && self.marker.has_closed_reclaims() {
            *vote = Vote::Failed(Fault::maybe_executed(FaultKind::FailedOver, SEEN_TO_MOVE));
        }
        self.withhold(op, vote, now);
        if is_late && self.look_ups.covers(op, now) && !self.look_ups.is_outlasted(op, vote, now) {
            self.look_ups.limit(vote, now);
            return false;
        }
        if is_late && retirement::is_release(op) {
            // Another proxy may have got the lock from a successor. After a denial, its holder would not try again.
            let is_denial = matches!(vote, Vote::Absent | Vote::Held { .. });
            return is_denial && self.look_ups.may_lack_locks(now);
        }
        is_late && op.can_grant() && vote.is_confirmation()
    }

    fn load_scripts(&mut self) {
        if self.loading.is_terminated() {
            let mut connection = self.connection.clone();
            self.loading = async move { Ok(connection.load_scripts().await?) }.boxed().fuse();
        }
    }

    /// Notes that a write with so many commands is answered, so that the next one need not wait for it.
    fn note_answered(&mut self, sent_at: Moment, commands: usize) {
        self.overlap.answered(commands);
        if sent_at == self.last_sent_at {
            self.last_sent_at = Moment::default();
        }
    }

    /// Lets the next write use the memory of a small one, whose `requests` have all been taken out.
    fn keep_memory(&mut self, requests: Vec<QueuedOp>, write: Option<Pipeline>) {
        if let Some(mut write) = write.filter(|_| requests.capacity() <= FEW_REQUESTS) {
            write.clear();
            self.spare_write = Some(write);
            if self.task.waiting.capacity() == 0 {
                self.task.waiting = requests;
            }
        }
    }

    pub(super) fn receive(&mut self, answered: Answered) -> Result<(), Fault> {
        let Answered { sent_at, mut requests, batch, answers, highest_time, sections, .. } =
            answered;
        self.note_answered(sent_at, requests.len());
        if let Some(barrier) = answered.barrier {
            barrier.reply(Reply::without_clock(Vote::Pong));
        }
        let mut answers = match answers {
            Ok(answers) => answers,
            Err(error) => return Err(fail_all(requests, error.into())),
        };
        let run = self.connection.run(sections, &mut answers, sent_at);
        if let (Some(asked_at), Ok(_)) = (sections.policy_asked_at(), &run) {
            self.connection.known.note_vote(asked_at);
        }
        let now = self.now();
        if batch.split(&mut answers, usize::from(highest_time.is_some()), &requests) {
            self.own_tokens_until = now + OWN_TOKENS_FOR;
        }
        let moved = self.note_redirection(&answers);
        let lacks_script = answers.iter().any(errors::lacks_script);
        let (time, answers, unread) = match &answers[..] {
            [time, answers @ .., marker] if highest_time.is_some() => {
                let time = self.marker.read(time, marker, now);
                let time = time.inspect(|time| self.note_reading(*time, [sent_at, now]));
                (time, answers, self.marker.marker.is_none().then_some(marker))
            }
            [answers @ .., marker] if answered.ends_with_marker => (None, answers, Some(marker)),
            answers => (None, answers, None),
        };
        let retired = unread.and_then(retirement::fault);
        let (mut answers, mut holders) =
            answers.split_at(answers.len().saturating_sub(answered.holders));
        // The server or its marker may have changed since the last write, so that more of `INFO` is needed.
        let marker = self.marker.marker.as_ref();
        let marker = marker
            .filter(|_| time.is_some() && sections.cover(self.connection.sections_for(marker)));
        let reading = time.zip(highest_time).zip(run.as_ref().ok());
        let reading =
            reading.map(|((time, highest_time), run)| Reading { time, marker, run, highest_time });
        self.needs_check |= self.marker.has_news
            || retired.is_some()
            || reading.as_ref().is_some_and(Reading::needs_check);
        self.note_server(reading.as_ref(), &requests);
        let is_emptied = time.is_some() && self.is_emptied();
        let is_restored = reading
            .filter(|_| is_emptied)
            .zip(self.voting.as_ref())
            .is_some_and(|(it, voting)| voting.may_restore(it.run, it.time));
        let is_urgent = is_emptied || reading.as_ref().is_some_and(Reading::shows_new_loss);
        if let Some(stored) = marker.filter(|it| it.has_reclaims() && !self.look_ups.has_reclaims())
        {
            // The next check would be too late after an upgrade.
            self.look_ups.follow(self.terms_of(stored), self.connection.latest().replicates);
        }
        let (mut repeated, is_late) = (Vec::new(), !self.look_ups.is_confirmed(now));
        for (index, request) in requests.drain(..).enumerate() {
            let count = commands::count(&request.op).min(answers.len());
            let (own, others) = answers.split_at(count);
            answers = others;
            if request.is_repeated || !own.iter().any(|answer| batch.must_repeat(index, answer)) {
                let mut reply = replies::reply(&request.op, own, reading.as_ref());
                if let (Some(unwritten), Some(clock)) = (self.unwritten, &mut reply.clock) {
                    unwritten.replace(&mut clock.baseline);
                }
                let note = self.refusals.explain(&request, &mut reply.vote, &mut holders, now);
                if let Some(fault) =
                    retired.as_ref().filter(|_| retirement::is_release(&request.op))
                {
                    reply.vote = Vote::Failed(fault.clone());
                }
                if is_restored {
                    reply.vote = to_ask_again(&request.op, reply.vote);
                }
                let must_wait = self.restrict(&request.op, &mut reply.vote, is_late, now);
                self.activity.answered(&request.op, &reply.vote, now);
                let details = details(&request.op, own, reading.as_ref(), &reply.vote, note);
                let sender = request.sender;
                if must_wait {
                    self.late.push(LateReply { arrived: now, sender, reply, details });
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
        self.keep_memory(requests, answered.write);
        if !repeated.is_empty() {
            self.task.waiting.splice(..0, repeated);
        }
        if is_late {
            self.pass_late_replies();
        }
        // An emptied server may vote again at once. After a reset of its statistics, the counters soon pass the recorded
        // ones again.
        if is_urgent && self.is_member() {
            self.begin_check();
        }
        if lacks_script {
            self.load_scripts();
        }
        moved.map_or(Ok(()), Err)
    }
}
