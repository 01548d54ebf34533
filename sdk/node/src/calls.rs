//! The calls and the locks of one port, by the numbers that JavaScript has given them.
//!
//! Invariant: only the library's thread drops a grant or a guard, since that may send commands.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::LossCause;
use everlock::internal::binding::{Connection, Question};
use everlock::internal::prelude::*;
use everlock_http_api::Code;
use foldhash::fast::RandomState;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::lock::Lock;
use crate::outcome::{Failure, Outcome, Success, text};
use crate::queue::{Event, Queue};
use crate::tasks::{Orders, Task};

/// How long an exit waits for the releases that are under way. Each client then has its own time to drain.
const CALLS_END_WITHIN: Duration = Duration::from_secs(2);

const TOO_LATE: &str =
    "the lock has ended before the event loop had time for it: choose a longer lease or time limit";

pub(crate) struct Calls {
    pub(crate) runtime: Handle,
    pub(crate) queue: Arc<Queue>,
    orders: Orders,
    /// The calls whose outcome JavaScript has not collected, and whether it has cancelled them.
    running: HashMap<u32, bool, RandomState>,
    locks: HashMap<u32, Lock, RandomState>,
    clients: Vec<Weak<Connection>>,
    /// The questions for credentials that JavaScript has collected, and the number of the last one.
    questions: HashMap<u32, Question, RandomState>,
    last_question: u32,
}

impl Calls {
    pub(crate) fn new(runtime: Handle, queue: Arc<Queue>) -> Self {
        let (running, locks) = (HashMap::default(), HashMap::default());
        let orders = Orders::new(&runtime, Arc::clone(&queue));
        let (clients, questions) = (Vec::new(), HashMap::default());
        Self { runtime, queue, orders, running, locks, clients, questions, last_question: 0 }
    }

    /// Remembers a client for the exit.
    pub(crate) fn add_client(&mut self, connection: &Arc<Connection>) {
        if self.clients.len() == self.clients.capacity() {
            self.clients.retain(|client| client.strong_count() > 0);
        }
        self.clients.push(Arc::downgrade(connection));
    }

    pub(crate) fn begin<F>(
        &mut self,
        number: u32,
        is_wait: bool,
        start: impl FnOnce() -> F + Send + 'static,
    ) where
        F: Future<Output = Outcome> + Send,
    {
        self.running.insert(number, false);
        self.orders.give(move |tasks| tasks.spawn(number, is_wait, start));
    }

    /// Drops the future of a call, or the grant that it has returned. An upgrade that has succeeded stays.
    pub(crate) fn cancel(&mut self, number: u32) {
        if let Some(is_cancelled) = self.running.get_mut(&number) {
            *is_cancelled = true;
            self.orders.give(move |tasks| tasks.abort(number));
        }
    }

    pub(crate) fn lock(&self, number: u32) -> Option<&Lock> {
        self.locks.get(&number)
    }

    pub(crate) fn take_lock(&mut self, number: u32) -> Option<Lock> {
        self.locks.remove(&number)
    }

    /// Ends the renewals of a lock, and leaves it to its lease.
    pub(crate) fn disown(&mut self, number: u32) {
        if let Some(lock) = self.locks.remove(&number) {
            self.orders.give(move |_| lock.disown());
        }
    }

    /// See [`Self::disown`].
    pub(crate) fn disown_all(&mut self) {
        for (_, lock) in self.locks.drain() {
            self.orders.give(move |_| lock.disown());
        }
    }

    pub(crate) fn has_locks(&self) -> bool {
        !self.locks.is_empty()
    }

    /// All events, as a JSON array. Each is an array of its kind, its number and a value.
    pub(crate) fn collect(&mut self) -> String {
        let events = self.queue.take();
        let mut all = String::with_capacity(100 * events.len()) + "[";
        for event in events {
            let (kind, number, value) = match event {
                Event::Ended(number, outcome) => match self.end(number, outcome) {
                    Ok(body) => ("done", number, body),
                    Err(Failure(body)) => ("failed", number, body.to_string()),
                },
                Event::Lost(number) => ("lost", number, text(&self.lose(number).map(<&str>::from))),
                Event::Warning(number, line, since) => (
                    "warning",
                    number,
                    text(&(line, SystemClock.now().saturating_since(since).as_secs())),
                ),
                Event::Question(_, question) if !question.is_wanted() => continue,
                Event::Question(number, question) => ("question", number, self.keep(question)),
            };
            let comma = if all.len() > 1 { "," } else { "" };
            let _ = write!(all, "{comma}[\"{kind}\",{number},{value}]");
        }
        all + "]"
    }

    /// Returns its number and its server.
    fn keep(&mut self, question: Question) -> String {
        self.last_question = self.last_question.wrapping_add(1);
        let shown = text(&(self.last_question, question.server()));
        self.questions.retain(|_, earlier| earlier.is_wanted());
        self.questions.insert(self.last_question, question);
        shown
    }

    pub(crate) fn take_question(&mut self, number: u32) -> Option<Question> {
        self.questions.remove(&number)
    }

    fn end(&mut self, number: u32, outcome: Outcome) -> Result<String, Failure> {
        let is_cancelled = self.running.remove(&number).unwrap_or(true);
        match outcome? {
            Success::Body(body) => Ok(body),
            Success::Converted(number, held, body) => {
                if let Some(lock) = self.locks.get_mut(&number) {
                    lock.held = *held;
                }
                Ok(body)
            }
            grant if is_cancelled => {
                self.discard(grant);
                Err(Failure::new(Code::Unavailable.name(), "the wait was cancelled"))
            }
            Success::Timed(body) => Ok(body()),
            Success::Locked(lock, body) => match lock.collect() {
                Ok(lock) => {
                    self.locks.insert(number, lock);
                    Ok(body)
                }
                Err(ended) => {
                    self.discard(ended);
                    Err(Failure(
                        json!({ "acquired": false, "code": Code::Unavailable, "message": TOO_LATE, "isLate": true }),
                    ))
                }
            },
        }
    }

    /// Forgets a lock that is lost. One that is revoked keeps others out until its holder releases it.
    fn lose(&mut self, number: u32) -> Option<LossCause> {
        let cause = self.locks.get(&number)?.held.loss();
        if cause != Some(LossCause::Revoked) {
            let lock = self.locks.remove(&number);
            self.discard(lock);
        }
        cause
    }

    fn discard(&self, value: impl Send + 'static) {
        self.orders.give(move |_| drop(value));
    }

    /// Ends all waits, and drops the sender once the nodes have the releases. JavaScript gets no outcome of these calls.
    pub(crate) fn finish(&mut self, is_first: bool, sender: mpsc::Sender<()>) {
        self.running.clear();
        let clients = self.clients.clone();
        self.orders.give(move |tasks| {
            let finishing = finish(tasks.take_all(), Arc::clone(&tasks.queue), clients, is_first);
            let earlier = tasks.finishing.take();
            tasks.finishing = Some(tokio::spawn(async move {
                finishing.await;
                if let Some(earlier) = earlier {
                    let _ = earlier.await;
                }
                drop(sender);
            }));
        });
    }
}

async fn finish(
    tasks: Vec<Task>,
    queue: Arc<Queue>,
    clients: Vec<Weak<Connection>>,
    is_first: bool,
) {
    let waits =
        tasks.iter().filter(|task| task.is_wait).inspect(|task| task.handle.abort()).count();
    let deadline = Instant::now() + CALLS_END_WITHIN;
    for task in tasks {
        let _ = tokio::time::timeout_at(deadline, task.handle).await;
    }
    let is_grant = |event: &Event| {
        matches!(event, Event::Ended(_, Ok(Success::Locked(..) | Success::Timed(_))))
    };
    let has_grants = queue.take().iter().any(is_grant);
    // Once the clients have drained, only a wait leaves new work in the background.
    if is_first || waits > 0 || has_grants {
        let drains =
            clients.iter().filter_map(Weak::upgrade).map(|it| async move { it.drain().await });
        drains.collect::<JoinSet<()>>().join_all().await;
    }
}
