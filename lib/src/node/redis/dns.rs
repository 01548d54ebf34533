//! Finds the IP addresses of host names, and keeps a slow name server from delaying locks.
//!
//! The [`Resolver`] asks the system. While DNS is slow, a [`PreviousAnswer`] lets look-ups go on, and [`DnsDelay`]
//! keeps the wait out of the timeout of an attempt to connect.
//!
//! Each new connection needs this, so it lies below both `connect` and `look_up`.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::clock::{Clock, Moment, RuntimeClock, SystemClock};
use crate::protocol::vote::{Fault, FaultKind, slow_dns};

/// The most calls that run at once for one name.
const MOST_CALLS: usize = 6;
/// Repetitions leave room for so many first calls.
const RESERVED_CALLS: usize = 2;
/// Beyond this number, names without a call are forgotten. The servers of a Redis Cluster may get new ones for ever.
const MANY_NAMES: usize = 256;
/// A call is repeated after this time, which is within the shortest time for a connection. Further repetitions follow
/// at twice this interval.
const REPEAT_AFTER: Duration = Duration::from_millis(900);

/// A call that takes longer is slow. A look-up waits this long for a new answer, unless the last call was slow.
const PATIENCE: Duration = Duration::from_millis(500);
/// While calls are slow, this many begin within the life of an answer.
const CALLS_IN_A_LIFE: u32 = 6;

const WARNING: &str = "DNS is slow, so this client uses its previous answers: check that all name servers in \
    /etc/resolv.conf answer";

/// The most time that DNS can add to a timeout. It is enough for two names of 5 s each, such as those of a Sentinel and
/// of its primary.
pub(crate) const LONGEST_DNS_DELAY: Duration = Duration::from_secs(12);
/// How often a late attempt looks whether it waits for DNS.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

type Resolve = fn(&str, u16) -> io::Result<Vec<SocketAddr>>;

type Answer = Arc<[SocketAddr]>;

/// Finds the IP addresses of host names with the system's resolver, which blocks a thread for each call. Clones share
/// their limits.
///
/// A call can't be cancelled, and takes 5 s if one packet is lost. So a name that usually resolves quickly is asked for
/// again while the first call still runs.
///
/// Invariants: each answer comes from a call that began after it was asked for, unless DNS is slow and the node has a
/// [`PreviousAnswer`]. Only a few calls for one name run at once.
#[derive(Clone)]
pub(crate) struct Resolver {
    call: Resolve,
    names: Arc<Mutex<HashMap<String, Arc<Name>>>>,
    previous: PreviousAnswer,
}

impl Resolver {
    pub(crate) fn new() -> Self {
        let call: Resolve = |host, port| Ok((host, port).to_socket_addrs()?.collect());
        Self { call, names: Arc::default(), previous: PreviousAnswer::default() }
    }

    /// For a resolver that is only asked for one name.
    pub(crate) fn using(self, previous: PreviousAnswer) -> Self {
        Self { previous, ..self }
    }

    /// The address at which the last connection has reached this host.
    pub(crate) fn last_good(&self, host: &str) -> Option<IpAddr> {
        *self.names.lock().get(host)?.last_good.lock()
    }

    /// Notes the address at which a connection has reached this host.
    pub(crate) fn note_good(&self, host: &str, address: IpAddr) {
        if let Some(name) = self.names.lock().get(host) {
            *name.last_good.lock() = Some(address);
        }
    }

    /// The addresses of a host, which may be an IP address itself. There is at least one.
    pub(crate) async fn addresses(&self, host: &str, port: u16) -> io::Result<Answer> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok([(address, port).into()].into());
        }
        let _wait = DnsWait::begin();
        self.answer(host, port).await
    }

    async fn answer(&self, host: &str, port: u16) -> io::Result<Answer> {
        let name = self.name(host);
        if let Some(previous) = self.previous.get().filter(|_| self.previous.is_slow()) {
            if (name.calls.available_permits() == MOST_CALLS || self.previous.is_call_due())
                && let Ok(permit) = Arc::clone(&name.calls).try_acquire_owned()
            {
                // Its thread runs on, and keeps the answer for a later look-up.
                drop(self.call(host, port, permit));
            }
            return Ok(previous);
        }
        let mut asking = std::pin::pin!(self.ask(&name, host, port));
        loop {
            if let Ok(answer) = timeout(PATIENCE, &mut asking).await {
                return answer;
            }
            if let Some(previous) = self.previous.instead_of_slow_call() {
                return Ok(previous);
            }
        }
    }

    /// Waits for a new answer.
    async fn ask(&self, name: &Name, host: &str, port: u16) -> io::Result<Answer> {
        let permit = Arc::clone(&name.calls).acquire_owned().await.map_err(io::Error::other)?;
        let mut calls = FuturesUnordered::new();
        calls.push(self.call(host, port, permit));
        let mut patience = REPEAT_AFTER;
        loop {
            if let Ok(Some(answer)) = timeout(patience, calls.next()).await {
                let (addresses, took) = answer?;
                name.is_slow.store(took > REPEAT_AFTER, Ordering::Relaxed);
                return Ok(addresses);
            }
            patience = 2 * REPEAT_AFTER;
            if !name.is_slow.load(Ordering::Relaxed)
                && name.calls.available_permits() > RESERVED_CALLS
                && let Ok(permit) = Arc::clone(&name.calls).try_acquire_owned()
            {
                calls.push(self.call(host, port, permit));
            }
        }
    }

    fn name(&self, host: &str) -> Arc<Name> {
        let mut names = self.names.lock();
        if names.len() > MANY_NAMES {
            names.retain(|_, name| name.calls.available_permits() < MOST_CALLS);
        }
        let new = || Name {
            calls: Arc::new(Semaphore::new(MOST_CALLS)),
            is_slow: false.into(),
            last_good: None.into(),
        };
        Arc::clone(names.entry(host.to_owned()).or_insert_with(|| Arc::new(new())))
    }

    /// Begins a call, which keeps its permit until its thread is free. The result has the time that it took.
    fn call(
        &self,
        host: &str,
        port: u16,
        permit: OwnedSemaphorePermit,
    ) -> impl Future<Output = io::Result<(Answer, Duration)>> + use<> {
        let (call, host, stopwatch) = (self.call, host.to_owned(), Stopwatch::start());
        let keep = self.previous.begin_call();
        let thread = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let answer = call(&host, port).and_then(|addresses| match &addresses[..] {
                [] => Err(io::Error::other("the host has no address")),
                addresses => Ok(Answer::from(addresses)),
            });
            keep(answer.as_ref().ok());
            answer
        });
        async move { Ok((thread.await??, stopwatch.time())) }
    }
}

struct Name {
    calls: Arc<Semaphore>,
    /// Whether the last answer came from a slow call. A repetition would then be no faster.
    is_slow: AtomicBool,
    /// The address of the last connection.
    last_good: Mutex<Option<IpAddr>>,
}

/// Keeps the last answer of DNS for a node's host name, so that look-ups go on while a name server is slow.
///
/// A single node counts for only 2 s after the start of a look-up, and a dead name server delays each answer by 5 s.
///
/// Invariant: an answer is used for at most a fifth of the stale time after its call began, by a clock that also counts
/// the time in which the machine is suspended. A successor waits for that age, too.
///
/// Clones share the answer. By default, none is ever used.
#[derive(Clone, Default)]
pub(crate) struct PreviousAnswer(Arc<Mutex<AnswerState>>);

impl PreviousAnswer {
    /// For answers that may be used for this `life`.
    pub(crate) fn within(life: Duration) -> Self {
        Self(Arc::new(Mutex::new(AnswerState { life, ..AnswerState::default() })))
    }

    /// A node with a short wait does not outwait the stale time, so it needs new answers.
    pub(crate) fn forbid(&self, is_forbidden: bool) {
        self.0.lock().is_forbidden = is_forbidden;
    }

    /// Drops the answer, since its server has failed or has become a replica.
    pub(crate) fn forget(&self) {
        let mut state = self.0.lock();
        (state.addresses, state.asked_at) = (None, SystemClock.now());
    }

    /// While DNS is slow: the longest time between two look-ups with which the answer stays young enough.
    pub(crate) fn refresh_within(&self) -> Option<Duration> {
        let state = self.0.lock();
        let is_used = state.is_slow && !state.is_forbidden && !state.life.is_zero();
        is_used.then(|| state.life / CALLS_IN_A_LIFE)
    }

    pub(crate) fn warning(&self) -> Option<&'static str> {
        self.refresh_within().map(|_| WARNING)
    }

    /// The answer, if it may be used now.
    fn get(&self) -> Option<Arc<[SocketAddr]>> {
        let state = self.0.lock();
        let is_young = SystemClock.now() < state.asked_at + state.life;
        state.addresses.clone().filter(|_| is_young && !state.is_forbidden)
    }

    fn is_slow(&self) -> bool {
        self.0.lock().is_slow
    }

    /// The answer, for a look-up whose own call is slow.
    fn instead_of_slow_call(&self) -> Option<Arc<[SocketAddr]>> {
        self.get().inspect(|_| self.0.lock().is_slow = true)
    }

    /// Whether another call should begin beside those that still run.
    fn is_call_due(&self) -> bool {
        let state = self.0.lock();
        state.last_call + state.life / CALLS_IN_A_LIFE <= SystemClock.now()
    }

    /// Notes the start of a call. Returns the function that takes its addresses, if it finds any.
    fn begin_call(&self) -> impl FnOnce(Option<&Arc<[SocketAddr]>>) + use<> {
        let (shared, began) = (self.clone(), SystemClock.now());
        self.0.lock().last_call = began;
        move |addresses| {
            let mut state = shared.0.lock();
            // An earlier call may end after a later one.
            if state.asked_at <= began {
                state.is_slow = began + PATIENCE < SystemClock.now();
                if let Some(addresses) = addresses {
                    (state.addresses, state.asked_at) = (Some(Arc::clone(addresses)), began);
                }
            }
        }
    }
}

#[derive(Default)]
struct AnswerState {
    life: Duration,
    is_forbidden: bool,
    addresses: Option<Arc<[SocketAddr]>>,
    /// When the call for those addresses began, or when they were dropped.
    asked_at: Moment,
    last_call: Moment,
    is_slow: bool,
}

tokio::task_local! {
    /// That of the innermost attempt. The resolver is called from within the redis crate, so this can't be an argument.
    static MEASURED: DnsDelay;
}

/// A stopwatch that runs while an attempt waits for at least one name. Clones share it.
///
/// If the first of two name servers is dead, the system still finds each address, but only after 5 s. A timeout for the
/// whole attempt would have to be that long, and a dead Redis server would then be noticed late. So a timeout stands
/// still while its attempt waits for DNS.
///
/// Safety does not depend on this stopwatch: a look-up counts from its start, however long it takes.
#[derive(Clone, Default)]
pub(crate) struct DnsDelay(Arc<Mutex<DelayState>>);

impl DnsDelay {
    /// Runs an attempt. Tasks that outlive it delay no outer attempt.
    pub(crate) async fn measure<T>(&self, attempt: impl Future<Output = T>) -> T {
        struct Detach<'a>(&'a DnsDelay);
        impl Drop for Detach<'_> {
            fn drop(&mut self) {
                let mut state = self.0.0.lock();
                if let Some(outer) = state.outer.take().filter(|_| state.waits > 0) {
                    outer.stop();
                }
            }
        }
        // With waits from an earlier attempt, the outer stopwatch would be stopped without having been started.
        let outer = MEASURED.try_with(Self::clone).ok().filter(|_| !self.is_running());
        self.0.lock().outer = outer;
        let _detach = Detach(self);
        MEASURED.scope(self.clone(), attempt).await
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.lock().waits > 0
    }

    /// Whether the attempt has needed DNS at all.
    pub(crate) fn has_run(&self) -> bool {
        let state = self.0.lock();
        state.waits > 0 || state.past.is_some()
    }

    fn total(&self) -> Duration {
        let state = self.0.lock();
        state.past.unwrap_or_default()
            + state.running.as_ref().map_or(Duration::ZERO, Stopwatch::time)
    }

    /// Returns once this `time` is over, and the attempt still waits for DNS, as it has for at least half of that time.
    pub(crate) async fn until_slow(&self, time: Duration) {
        sleep(time).await;
        while !self.is_running() || self.total() < time / 2 {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn start(&self) {
        let mut state = self.0.lock();
        state.waits += 1;
        if state.waits == 1 {
            state.running = Some(Stopwatch::start());
            state.outer.iter().for_each(Self::start);
        }
    }

    fn stop(&self) {
        let mut state = self.0.lock();
        state.waits -= 1;
        if state.waits == 0 {
            let time = state.running.take().map_or(Duration::ZERO, |it| it.time());
            *state.past.get_or_insert_default() += time;
            state.outer.iter().for_each(Self::stop);
        }
    }
}

#[derive(Default)]
struct DelayState {
    waits: usize,
    running: Option<Stopwatch>,
    /// The time of the waits that are over. `None` before the first one has ended.
    past: Option<Duration>,
    /// The stopwatch of the attempt that this one is a part of.
    outer: Option<DnsDelay>,
}

/// The present attempt waits for DNS until this is dropped.
pub(crate) struct DnsWait(Option<DnsDelay>);

impl DnsWait {
    pub(crate) fn begin() -> Self {
        Self(MEASURED.try_with(DnsDelay::clone).ok().inspect(DnsDelay::start))
    }
}

impl Drop for DnsWait {
    fn drop(&mut self) {
        self.0.iter().for_each(DnsDelay::stop);
    }
}

/// Follows tokio's time, as the timeouts do.
struct Stopwatch(RuntimeClock, Moment);

impl Stopwatch {
    fn start() -> Self {
        let clock = RuntimeClock::current();
        let started = clock.now();
        Self(clock, started)
    }

    fn time(&self) -> Duration {
        self.0.now().saturating_since(self.1)
    }
}

/// Gives an attempt this `time`, and up to [`LONGEST_DNS_DELAY`] more for its waits for DNS.
pub(crate) async fn timeout_beside_dns<T>(
    time: Duration,
    attempt: impl Future<Output = T>,
) -> Result<T, Fault> {
    let delay = DnsDelay::default();
    let expired = async {
        sleep(time).await;
        let mut added = Duration::ZERO;
        loop {
            let left = delay.total().min(LONGEST_DNS_DELAY).saturating_sub(added);
            let next = match (left.is_zero(), delay.is_running()) {
                (true, true) => return slow_dns(),
                (true, false) => return Fault::unsent(FaultKind::Timeout, "no connection in time"),
                (false, true) => left.max(POLL_INTERVAL),
                (false, false) => left,
            };
            sleep(next).await;
            added += next;
        }
    };
    tokio::select! {
        biased;
        result = delay.measure(Box::pin(attempt)) => Ok(result),
        fault = expired => Err(fault),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use parking_lot::RwLock;
    use tokio::time::Instant;

    use super::*;
    use crate::protocol::vote::is_slow_dns;

    fn found(port: u16) -> Vec<SocketAddr> {
        vec![([127, 0, 0, 1], port).into()]
    }

    #[tokio::test]
    async fn a_lost_packet_delays_an_answer_only_until_the_call_is_repeated() {
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        static FIRST_CALL: Semaphore = Semaphore::const_new(0);
        let call: Resolve = |_, port| {
            if CALLS.fetch_add(1, Ordering::Relaxed) == 0 {
                _ = tokio::runtime::Handle::current().block_on(FIRST_CALL.acquire());
            }
            Ok(found(port))
        };
        let resolver = Resolver { call, ..Resolver::new() };
        let answer = timeout(Duration::from_secs(20), resolver.addresses("redis-1", 7)).await;
        FIRST_CALL.close();
        assert_eq!(*answer.unwrap().unwrap(), found(7));
    }

    #[tokio::test]
    async fn a_previous_answer_stands_in_for_a_slow_call_only_while_it_is_young_and_allowed() {
        static IS_SLOW: AtomicBool = AtomicBool::new(false);
        static OUTAGE: Semaphore = Semaphore::const_new(0);
        let call: Resolve = |_, port| {
            if IS_SLOW.load(Ordering::Relaxed) {
                _ = tokio::runtime::Handle::current().block_on(OUTAGE.acquire());
            }
            Ok(found(port))
        };
        let answers = async |resolver: &Resolver| {
            timeout(2 * PATIENCE, resolver.addresses("redis-1", 7)).await.is_ok()
        };
        let previous = [30_000, 30_000, 30_000, 200]
            .map(|it| PreviousAnswer::within(Duration::from_millis(it)));
        let resolvers = previous.clone().map(|it| Resolver { call, ..Resolver::new() }.using(it));
        assert_eq!(join_all(resolvers.iter().map(answers)).await, [true; 4]);
        IS_SLOW.store(true, Ordering::Relaxed);
        previous[1].forget();
        previous[2].forbid(true);
        let answered = join_all(resolvers.iter().map(answers)).await;
        OUTAGE.close();
        assert_eq!(answered, [true, false, false, false]);
    }

    #[test]
    fn calls_that_were_given_up_do_not_pile_up() {
        static CALLS: AtomicUsize = AtomicUsize::new(0);
        static OUTAGE: RwLock<()> = RwLock::new(());
        let call: Resolve = |_, port| {
            CALLS.fetch_add(1, Ordering::Relaxed);
            drop(OUTAGE.read());
            Ok(found(port))
        };
        let resolver = Resolver { call, ..Resolver::new() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let outage = OUTAGE.write();
        for _ in 0..5 {
            let give_up =
                async |_| timeout(REPEAT_AFTER / 20, resolver.addresses("redis-1", 7)).await;
            assert!(runtime.block_on(join_all((0..10).map(give_up))).iter().all(Result::is_err));
        }
        drop(outage);
        assert_eq!(*runtime.block_on(resolver.addresses("redis-1", 7)).unwrap(), found(7));
        drop(runtime);
        assert_eq!(CALLS.load(Ordering::Relaxed), MOST_CALLS + 1);
    }

    const SECOND: Duration = Duration::from_secs(1);

    async fn resolve(seconds: u32) {
        let _wait = DnsWait::begin();
        sleep(SECOND * seconds).await;
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_time_for_dns_prolongs_a_timeout() {
        // The seconds for DNS and for the server, then when the attempt ends, and whether a failure names DNS.
        for (dns, server, ends, failure) in [
            (0, 1, 1, None),
            (5, 1, 6, None),
            (0, 60, 2, Some(false)),
            (5, 60, 7, Some(false)),
            (60, 1, 14, Some(true)),
        ] {
            let started = Instant::now();
            let attempt = async {
                // Two names at once count once, and so does an attempt within the attempt.
                let names = async { tokio::join!(resolve(dns), resolve(dns / 2)) };
                DnsDelay::default().measure(names).await;
                sleep(SECOND * server).await;
            };
            let result = timeout_beside_dns(2 * SECOND, attempt).await;
            let seen = (started.elapsed().as_secs(), result.err().map(|it| is_slow_dns(&it)));
            assert_eq!(seen, (ends, failure), "{dns} s for DNS, {server} s for the server");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_that_outlives_its_attempt_delays_no_other() {
        let started = Instant::now();
        let attempt = async {
            let leave_behind = async {
                let mut name = resolve(60).boxed();
                assert!((&mut name).now_or_never().is_none());
                tokio::spawn(name);
            };
            DnsDelay::default().measure(leave_behind).await;
            sleep(60 * SECOND).await;
        };
        assert!(timeout_beside_dns(2 * SECOND, attempt).await.is_err());
        assert_eq!(started.elapsed().as_secs(), 2);
    }
}
