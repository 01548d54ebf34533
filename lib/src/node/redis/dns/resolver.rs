//! Finds the IP addresses of host names with the system's resolver, which blocks a thread for each call.
//!
//! A call can't be cancelled, and takes 5 s if one packet is lost. So a name that usually resolves quickly is asked for
//! again while the first call still runs.
//!
//! Invariants: each answer comes from a call that began after it was asked for, unless DNS is slow and the node has a
//! [previous answer](super::previous_answer). Only a few calls for one name run at once.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::delay::{DnsWait, Stopwatch};
use super::previous_answer::{PATIENCE, PreviousAnswer};

/// The most calls that run at once for one name.
const MOST_CALLS: usize = 6;
/// Repetitions leave room for so many first calls.
const RESERVED_CALLS: usize = 2;
/// Beyond this number, names without a call are forgotten. The servers of a Redis Cluster may get new ones for ever.
const MANY_NAMES: usize = 256;
/// A call is repeated after this time, which is within the shortest time for a connection. Further repetitions follow
/// at twice this interval.
const REPEAT_AFTER: Duration = Duration::from_millis(900);

type Resolve = fn(&str, u16) -> io::Result<Vec<SocketAddr>>;
type Answer = Arc<[SocketAddr]>;

/// Clones share their limits.
#[derive(Clone)]
pub(crate) struct Resolver {
    call: Resolve,
    names: Arc<Mutex<HashMap<String, Arc<Name>>>>,
    previous: PreviousAnswer,
}

struct Name {
    calls: Arc<Semaphore>,
    /// Whether the last answer came from a slow call. A repetition would then be no faster.
    is_slow: AtomicBool,
    /// The address of the last connection.
    last_good: Mutex<Option<IpAddr>>,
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

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use futures_util::future::join_all;
    use parking_lot::RwLock;

    use super::*;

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
}
