//! Numbered calls: the caller begins a call, may cancel it, and collects its result later. No method waits for Redis.
//!
//! The *caller* is the package in the other language. It takes and releases a lock in these steps:
//!
//! 1. It creates [`Calls`], and passes a function to [`listen`](Calls::listen) that wakes it.
//! 2. It creates a [`client`](Calls::client).
//! 3. It chooses a number, and [begins](Calls::begin) the operation `lock` with the body `{"key":"invoices"}`.
//! 4. When it is woken, it [collects](Calls::collect) the result. The lock now has the number of that call.
//! 5. It chooses another number, and begins the [change](Calls::change) `release` of that lock.
//!
//! Bodies and results are JSON. They are those of the HTTP API, unless a method says otherwise.
//!
//! Invariants:
//! - The library's thread never waits for the caller, so renewals go on while the caller is blocked.
//! - A grant that the caller does not collect is released.
//! - Only a release ends a lock that the caller has collected. Neither an exit nor a dropped client does.
//! - Only the library's thread drops a grant or a guard, since that may send commands.

mod acquire;
mod by_key;
mod client;
mod lock;
mod outcome;
mod queue;
mod session;
mod tasks;

use std::collections::HashMap;
use std::fmt::Write as _;
use std::io;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::LossCause;
use everlock::internal::prelude::*;
use everlock::{Error, RunOutcome};
use everlock_http_api::{Code, Ending};
use foldhash::fast::RandomState;
use parking_lot::Mutex;
use serde_json::json;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::acquire::duration;
pub use self::client::Client;
use self::lock::Lock;
use self::outcome::{Failure, Outcome, Success, parse, text};
pub use self::queue::Wake;
use self::queue::{Event, Queue};
use self::tasks::{Orders, Task};
use crate::{Connection, Question, start_thread};

/// How long an exit waits for the releases that are under way. Each client then has its own time to drain.
const CALLS_END_WITHIN: Duration = Duration::from_secs(2);

const TOO_LATE: &str =
    "the lock has ended before the event loop had time for it: choose a longer lease or time limit";

/// The calls and the locks of one caller, by the numbers that it has given them.
pub struct Calls {
    runtime: Handle,
    queue: Arc<Queue>,
    orders: Orders,
    /// The calls whose outcome the caller has not collected, and whether it has cancelled them.
    running: HashMap<u32, bool, RandomState>,
    locks: HashMap<u32, Lock, RandomState>,
    clients: Vec<Weak<Connection>>,
    /// The questions for credentials that the caller has collected, and the number of the last one.
    questions: HashMap<u32, Question, RandomState>,
    last_question: u32,
}

impl Calls {
    /// The first `Calls` of a process starts the library's thread, and fails if that is not possible.
    pub fn new() -> io::Result<Self> {
        let (runtime, queue) = (shared_thread()?, Arc::default());
        let (running, locks) = (HashMap::default(), HashMap::default());
        let orders = Orders::new(&runtime, Arc::clone(&queue));
        let (clients, questions) = (Vec::new(), HashMap::default());
        Ok(Self { runtime, queue, orders, running, locks, clients, questions, last_question: 0 })
    }

    /// Sets the function that tells of events to collect. Without one, the events wait.
    pub fn listen(&self, wake: Option<Wake>) {
        self.queue.listen(wake);
    }

    /// A client whose warnings and questions have this number. The options are JSON, with the fields of `Options` in
    /// `calls/client.rs`. The error is the message for the user.
    pub fn client(&self, number: u32, options: &str) -> Result<Client, String> {
        Client::new(&self.runtime, &self.queue, number, options)
    }

    /// Begins a call of a client. No other running call and no lock may have its number.
    ///
    /// | operation | what it does |
    /// |---|---|
    /// | `lock` | It takes the body of `acquire`, and gets a lock that the library renews. Its result is an array of the owner, the token, the attempts, the lease, the permits, the tokens of several keys, and whether its release may pass it on with that owner. |
    /// | `acquire`, `extend`, `release`, `status`, `list`, `revoke` | They do the same as the routes of the HTTP API. |
    /// | `connect` | It connects, which each other call also does if necessary. |
    /// | `settle` | It waits until the nodes have the releases that run in the background. |
    /// | `close` | It does the same, and the client disconnects after its last call and lock. |
    ///
    /// A call with another operation fails with the code `panic`.
    pub fn begin(&mut self, number: u32, client: &mut Client, operation: String, body: String) {
        let session = client.session(|connection| self.add_client(connection));
        match operation.as_str() {
            "lock" => {
                let queue = Arc::clone(&self.queue);
                self.spawn(number, true, move || async move {
                    acquire::lock(session, &body, queue, number).await
                });
            }
            "close" => {
                client.leave_session();
                self.spawn(number, false, move || async move {
                    session.close().await;
                    Ok(Success::empty())
                });
            }
            _ => self.spawn(number, operation == "acquire", move || async move {
                let connection = &session.connection;
                match operation.as_str() {
                    "acquire" => acquire::acquire(&session, &body).await,
                    "extend" => by_key::extend(connection, &body).await,
                    "release" => by_key::release(connection, &body).await,
                    "status" => by_key::status(connection, &body).await,
                    "list" => by_key::list(connection, &body).await,
                    "revoke" => by_key::revoke(connection, &body).await,
                    "connect" => {
                        connection.redlock(Duration::ZERO).await?;
                        Ok(Success::empty())
                    }
                    "settle" => {
                        connection.settle().await;
                        Ok(Success::empty())
                    }
                    _ => unreachable!("{operation} is no operation of a client"),
                }
            }),
        }
    }

    /// Begins a call of a lock. Some operations take a time in milliseconds.
    ///
    /// | operation | its time |
    /// |---|---|
    /// | `extend` | the new lease |
    /// | `setTimeLimit` | the new time limit |
    /// | `upgrade` | the longest wait |
    /// | `downgrade`, `release`, `releaseOnNodes`, `undo` | none |
    ///
    /// `releaseOnNodes` is for a lock whose owner id the program has seen, so that no later holder may have that id.
    ///
    /// `undo` is for a lock under which no work has run. It releases it in the background, with its minimum hold.
    ///
    /// # Panics
    ///
    /// If the operation is none of these.
    pub fn change(&mut self, number: u32, lock: u32, operation: &str, millis: f64) {
        if operation == "releaseOnNodes" {
            // A guard whose owner id was read passes nothing on.
            let _ = self.locks.get(&lock).map(|it| it.held.owner());
        }
        if matches!(operation, "release" | "releaseOnNodes") {
            return self.release(number, lock, RunOutcome::Ended);
        }
        if operation == "undo" {
            let found = self.locks.remove(&lock);
            return self.spawn(number, false, move || async move {
                found.ok_or(Error::Lost)?.undo().await;
                Ok(Success::empty())
            });
        }
        let (found, time) = (self.locks.get(&lock).cloned(), duration(millis));
        let found = move || found.ok_or(Error::Lost);
        match operation {
            "extend" => self.spawn(number, false, move || async move {
                found()?.held.extend(time).await.map_err(Failure::of_lock)?;
                Ok(Success::empty())
            }),
            "setTimeLimit" => self.spawn(number, false, move || async move {
                found()?.held.set_time_limit(time).await.map_err(Failure::of_lock)?;
                Ok(Success::empty())
            }),
            "upgrade" => self.spawn(number, true, move || async move {
                let term = found()?.upgrade(time).await.map_err(Failure::of_lock)?;
                Ok(Success::converted(lock, term))
            }),
            "downgrade" => self.spawn(number, false, move || async move {
                let term = found()?.downgrade().await.map_err(Failure::of_lock)?;
                Ok(Success::converted(lock, term))
            }),
            _ => unreachable!("{operation} is no operation of a lock"),
        }
    }

    /// Begins the release of a job's lock. The body has `outcome`, `exitCode` and `reason`, as a release over HTTP does.
    /// If it is invalid, no call begins, and the error is the message for the user.
    pub fn end_run(&mut self, number: u32, lock: u32, body: &str) -> Result<(), String> {
        let outcome = parse::<Ending>(body).and_then(Ending::check);
        let outcome = outcome.map_err(|invalid| invalid.message)?;
        self.release(number, lock, outcome.unwrap_or(RunOutcome::Ended));
        Ok(())
    }

    /// Drops the future of a call, or the grant that it has returned. An upgrade that has succeeded stays. The call
    /// still ends with an event.
    pub fn cancel(&mut self, number: u32) {
        if let Some(is_cancelled) = self.running.get_mut(&number) {
            *is_cancelled = true;
            self.orders.give(move |tasks| tasks.abort(number));
        }
    }

    /// All events since the last time, as a JSON array. Each event is an array of its kind, a number and a value.
    ///
    /// | kind | number | value |
    /// |---|---|---|
    /// | `done` | the call | its result |
    /// | `failed` | the call | an object with `code` and `message` |
    /// | `lost` | the lock | the [cause](Self::loss), or `null` if the caller no longer has the lock |
    /// | `warning` | the client | the sentence, and its age in seconds |
    /// | `question` | the client | the [number of the question](Self::take_question), and the server that needs credentials |
    pub fn collect(&mut self) -> String {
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

    /// Hands over a question for credentials, so that the caller can answer it.
    pub fn take_question(&mut self, number: u32) -> Option<Question> {
        self.questions.remove(&number)
    }

    /// For how long a lock is still valid.
    pub fn remaining(&self, lock: u32) -> Duration {
        self.locks.get(&lock).map_or_default(|it| it.held.remaining())
    }

    /// Why a lock is lost, if it is: `expired`, `failed_over`, `gone`, `revoked`, `time_limit` or `max_hold`.
    pub fn loss(&self, lock: u32) -> Option<&'static str> {
        self.locks.get(&lock)?.held.loss().map(Into::into)
    }

    /// Whether the caller has collected a lock whose release it has not begun.
    pub fn has_locks(&self) -> bool {
        !self.locks.is_empty()
    }

    /// Ends the renewals of a lock, and leaves it to its lease.
    pub fn disown(&mut self, number: u32) {
        if let Some(lock) = self.locks.remove(&number) {
            self.orders.give(move |_| lock.disown());
        }
    }

    /// Does the same for all locks. Call it before the `Calls` are dropped.
    pub fn disown_all(&mut self) {
        for (_, lock) in self.locks.drain() {
            self.orders.give(move |_| lock.disown());
        }
    }

    /// Does the same for the locks whose lease is at most this long. Those that the caller has not collected are
    /// released, and their calls fail as too late.
    pub fn disown_leases_up_to(&mut self, longest: Duration) {
        for (_, lock) in self.locks.extract_if(|_, lock| lock.lease <= longest) {
            self.orders.give(move |_| lock.disown());
        }
        let is_due = |outcome: &Outcome| match outcome {
            Ok(Success::Locked(lock, _)) => lock.has_lease_up_to(longest),
            _ => false,
        };
        for grant in self.queue.withdraw(is_due, too_late) {
            self.discard(grant);
        }
    }

    /// Prepares the exit of the program: ends all waits, and drops the sender once the nodes have the releases. The
    /// caller gets no result of the running calls. `is_first` is false if it has called this method before.
    pub fn finish(&mut self, is_first: bool, sender: mpsc::Sender<()>) {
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

    /// Remembers a client for the exit.
    fn add_client(&mut self, connection: &Arc<Connection>) {
        if self.clients.len() == self.clients.capacity() {
            self.clients.retain(|client| client.strong_count() > 0);
        }
        self.clients.push(Arc::downgrade(connection));
    }

    /// Runs a call on the library's thread. An exit ends it if it `is_wait`.
    fn spawn<F>(&mut self, number: u32, is_wait: bool, start: impl FnOnce() -> F + Send + 'static)
    where
        F: Future<Output = Outcome> + Send,
    {
        self.running.insert(number, false);
        self.orders.give(move |tasks| tasks.spawn(number, is_wait, start));
    }

    fn release(&mut self, number: u32, lock: u32, outcome: RunOutcome) {
        let found = self.locks.remove(&lock);
        self.spawn(number, false, move || async move {
            found.ok_or(Error::Lost)?.release(outcome).await.map_err(Failure::of_lock)?;
            Ok(Success::empty())
        });
    }

    /// Keeps a question until it is answered, and returns its number and its server.
    fn keep(&mut self, question: Question) -> String {
        self.last_question = self.last_question.wrapping_add(1);
        let shown = text(&(self.last_question, question.server()));
        self.questions.retain(|_, earlier| earlier.is_wanted());
        self.questions.insert(self.last_question, question);
        shown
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
                    Err(too_late())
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
}

/// The failure of a call whose lock has ended before the caller has collected it.
fn too_late() -> Failure {
    Failure(
        json!({ "acquired": false, "code": Code::Unavailable, "message": TOO_LATE, "isLate": true }),
    )
}

/// The library's thread. All `Calls` of a process share it.
fn shared_thread() -> io::Result<Handle> {
    static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);
    match &mut *RUNTIME.lock() {
        Some(runtime) => Ok(runtime.clone()),
        none => Ok(none.insert(start_thread()?).clone()),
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
