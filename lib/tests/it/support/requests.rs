//! Requests with usual options, and assertions about their results.

use std::fmt::Debug;
use std::pin::Pin;

use super::prelude::*;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_mins(1);
/// Longer than any step takes on a slow machine.
pub(crate) const SLOW_STEP: Duration = Duration::from_secs(20);

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// One attempt, for a lease that outlasts the test.
pub(crate) fn once() -> AcquireOptions {
    AcquireOptions::new().lease(MINUTE).retries(0)
}

/// Waits for a minute between attempts, so a waiter that is not woken fails the test.
pub(crate) fn patient() -> AcquireOptions {
    once().retries(10).delay(MINUTE).jitter(Duration::ZERO)
}

/// Acquires the lock `r` in a task of its own.
pub(crate) fn acquiring(
    client: &Redlock,
    options: AcquireOptions,
) -> JoinHandle<Result<Grant, Error>> {
    let client = client.clone();
    tokio::spawn(async move { client.acquire("r", options).await })
}

/// The grant of a waiter, which must get the lock soon.
pub(crate) async fn woken(waiting: JoinHandle<Result<Grant, Error>>) -> Grant {
    let won = timeout(SLOW_STEP, waiting).await;
    won.expect("the waiter is woken").unwrap().unwrap()
}

/// Polls a future up to this many times. Other tasks run during `pause`.
pub(crate) async fn polled<T, P: Future<Output = ()>>(
    mut future: Pin<&mut impl Future<Output = T>>,
    times: u64,
    pause: impl Fn() -> P,
) -> Option<T> {
    for _ in 0..times {
        tokio::select! {
            biased;
            done = &mut future => return Some(done),
            () = pause() => {}
        }
    }
    None
}

/// Polls a future until it waits.
pub(crate) async fn until_it_waits<T>(future: Pin<&mut impl Future<Output = T>>) {
    let done = polled(future, 20, yield_now).await;
    assert!(done.is_none(), "the lock is held");
}

#[track_caller]
pub(crate) fn assert_contended<T: Debug>(result: &Result<T, Error>) {
    assert!(matches!(result, Err(Error::Contended { .. })), "{result:?}");
}

#[track_caller]
pub(crate) fn assert_unavailable<T: Debug>(result: &Result<T, Error>) {
    let is_so = matches!(result, Err(Error::Unavailable { .. }));
    assert!(is_so, "{result:?}");
}

#[track_caller]
pub(crate) fn assert_not_held<T: Debug>(result: &Result<T, Error>) {
    assert!(matches!(result, Err(Error::NotHeld { .. })), "{result:?}");
}

#[track_caller]
pub(crate) fn assert_lost<T: Debug>(result: &Result<T, Error>) {
    assert!(matches!(result, Err(Error::Lost)), "{result:?}");
}

/// Asserts that the options were refused.
#[track_caller]
pub(crate) fn assert_refused<T: Debug>(result: &Result<T, Error>) {
    assert!(matches!(result, Err(Error::Config(_))), "{result:?}");
}

pub(crate) fn is_acquire(op: &Op) -> bool {
    op.name() == "acquire"
}

pub(crate) fn is_extension(op: &Op) -> bool {
    op.name() == "extend"
}

pub(crate) fn is_release(op: &Op) -> bool {
    op.name() == "release"
}

pub(crate) fn is_undo(op: &Op) -> bool {
    op.name() == "undo"
}

pub(crate) fn is_copy(op: &Op) -> bool {
    op.name() == "repair"
}

pub(crate) fn is_inspection(op: &Op) -> bool {
    op.name() == "inspect"
}

/// A plan for a node: the commands that `which` selects have this fault.
pub(crate) fn only(which: fn(&Op) -> bool, mishap: Mishap) -> impl FnMut(&Op) -> Option<Mishap> {
    move |command| which(command).then_some(mishap)
}

/// A command that takes a free lock, as a client's first attempt does.
pub(crate) fn acquire_command(name: &str, owner: &str, number: u64) -> Op {
    Op::Acquire {
        lock: Resource::new(name).unwrap(),
        owner: OwnerId::new(owner).unwrap(),
        lease: MINUTE,
        round_id: RoundId::new(number, 1),
        token: FencingToken::new(number),
        mode: AcquireMode::Plain,
        turn: None,
        min_hold: Duration::ZERO,
    }
}

/// The command that undoes [`acquire_command`], without notifying waiters.
pub(crate) fn undo_command(name: &str, owner: &str, number: u64) -> Op {
    Op::Undo {
        lock: Resource::new(name).unwrap(),
        owner: OwnerId::new(owner).unwrap(),
        round_id: RoundId::new(number, 1),
        publish: false,
    }
}

/// Counts the events of one kind.
pub(crate) struct Counter(fn(&Event<'_>) -> bool, AtomicUsize);

impl Counter {
    pub(crate) fn of(counts: fn(&Event<'_>) -> bool) -> Arc<Self> {
        Arc::new(Self(counts, AtomicUsize::new(0)))
    }

    pub(crate) fn count(&self) -> usize {
        self.1.load(Ordering::Relaxed)
    }
}

impl Observer for Counter {
    fn event(&self, event: &Event<'_>) {
        self.1.fetch_add((self.0)(event).into(), Ordering::Relaxed);
    }
}

/// The same plan, but the node also refuses copies of locks.
pub(crate) fn without_copies(
    mut plan: impl FnMut(&Op) -> Option<Mishap> + Send + 'static,
) -> impl FnMut(&Op) -> Option<Mishap> + Send + 'static {
    move |command| match command {
        _ if is_copy(command) => Some(Mishap::Refused(FaultKind::Refused)),
        _ => plan(command),
    }
}
