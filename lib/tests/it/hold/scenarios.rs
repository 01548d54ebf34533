//! Hazard: options, conversions and endings work alone, but not together. `testing/scenarios` has the table.

use std::panic::resume_unwind;

use everlock::{Guard, blocking, sync};
use everlock_testkit::scenarios::{Client, Failure, NOTE, Request, Scenario, Stage, TABLE};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::support::prelude::*;

const OPTIONS: &[&str] = &["minHold", "maxHold", "fifo", "note", "wait"];
const CONVERSIONS: &[&str] = &["upgrade", "downgrade"];
const ENDINGS: &[&str] = &["release", "error", "abort", "revoke", "loss", "restart", "overrun"];

#[test]
fn each_client_plays_each_pair_that_it_can_ask_for() {
    let kinds: Vec<_> = TABLE.kinds.keys().map(String::as_str).collect();
    let groups = [&kinds[..], OPTIONS, CONVERSIONS, ENDINGS];
    let labels = groups.concat();
    // A scenario has one kind and one ending.
    let exclude_each_other = |pair: &[&str]| {
        [&kinds[..], ENDINGS].iter().any(|it| pair.iter().all(|one| it.contains(one)))
    };
    let pairs = labels
        .iter()
        .enumerate()
        .flat_map(|(index, one)| labels[..index].iter().map(move |other| [*other, *one]));
    let pairs: Vec<_> = pairs.filter(|pair| !exclude_each_other(pair)).collect();
    // A refused scenario does not get to its ending.
    let covers = |scenario: &Scenario, pair: &[&str; 2]| {
        pair.iter().all(|label| scenario.has(label))
            && (scenario.refused.is_none() || scenario.labels()[..2] == *pair)
    };
    for client in ["handles", "blocking", "sdk", "cli"] {
        for pair in &pairs {
            let mut all = TABLE.scenarios.iter().filter(|scenario| covers(scenario, pair));
            let is_refused = all.all(|scenario| scenario.refused.is_some());
            let labels: Vec<_> =
                pair.iter().copied().chain(is_refused.then_some("refused")).collect();
            let is_played = TABLE.of(client).iter().any(|scenario| covers(scenario, pair));
            assert!(is_played || TABLE.is_gap(client, &labels), "{client} lacks {pair:?}");
        }
    }
    let mut names = std::collections::HashSet::new();
    for scenario in &TABLE.scenarios {
        assert!(names.insert(scenario.name()), "{} is there twice", scenario.name());
        let is_known = |label: &&str| labels.contains(label) || *label == "refused";
        assert!(scenario.labels().iter().all(is_known), "{}", scenario.name());
    }
}

#[tokio::test]
async fn the_handles_play_the_table() {
    let stage = Stage::start().await;
    let shared = Stage::builder(stage.nodes().urls()).connect().await.unwrap();
    let client_for = async |scenario: &Scenario| {
        let links = Links::of(scenario, &stage).await;
        let redlock = match links.builder() {
            Some(builder) => builder.connect().await.unwrap(),
            None => shared.clone(),
        };
        Runner { api: Handles(redlock), links }
    };
    stage.play("handles", client_for).await;
}

#[tokio::test]
async fn the_blocking_handles_play_the_table() {
    let stage = Stage::start().await;
    let connect = |builder: RedlockBuilder| on_thread(|| builder.connect_blocking().unwrap());
    let shared = connect(Stage::builder(stage.nodes().urls())).await;
    let client_for = async |scenario: &Scenario| {
        let links = Links::of(scenario, &stage).await;
        let redlock = match links.builder() {
            Some(builder) => connect(builder).await,
            None => shared.clone(),
        };
        Runner { api: Blocking(redlock), links }
    };
    stage.play("blocking", client_for).await;
}

/// Connections to the nodes that only one scenario uses, if it breaks them.
struct Links(Vec<FaultProxy>);

impl Links {
    async fn of(scenario: &Scenario, stage: &Stage) -> Self {
        let servers = stage.nodes().servers().iter().filter(|_| scenario.has("restart"));
        Self(join_all(servers.map(FaultProxy::in_front_of)).await)
    }

    fn builder(&self) -> Option<RedlockBuilder> {
        (!self.0.is_empty()).then(|| Stage::builder(self.0.iter().map(FaultProxy::url)))
    }

    async fn break_for_a_moment(&self) {
        let all = self.0.iter().map(async |link| {
            link.door(Door::Closed).await;
            link.reset_connections();
            sleep(SECOND).await;
            link.heal().await;
        });
        join_all(all).await;
    }
}

/// The async or the blocking handles.
trait Api {
    /// A guard of any kind.
    type Guard;

    fn held(guard: &Self::Guard) -> Held;

    fn redlock(&self) -> &Redlock;

    async fn lock(&self, scenario: &Scenario, wait: Duration) -> Result<Self::Guard, Error>;

    /// Returns the guard of the writer, or else that of the reader.
    async fn upgrade(reader: Self::Guard, wait: Duration) -> (Self::Guard, Result<(), Error>);

    async fn downgrade(writer: Self::Guard) -> Result<Self::Guard, Error>;

    async fn release(guard: Self::Guard) -> Result<(), Error>;

    /// Drops the guard, as work does that fails.
    async fn fail(guard: Self::Guard);

    /// Stops work that has the guard.
    async fn abort(guard: Self::Guard);
}

struct Runner<A> {
    api: A,
    links: Links,
}

/// A guard, and what the work has kept of it.
struct Work<G> {
    /// `None` after a downgrade that has failed.
    guard: Option<G>,
    /// The lock and its signal from before the conversions.
    first: Held,
    lost: CancellationToken,
}

impl<A: Api> Client for Runner<A> {
    type Work = Work<A::Guard>;

    async fn acquire(&self, scenario: &Scenario, wait: Duration) -> Result<Self::Work, Failure> {
        let guard = Box::pin(self.api.lock(scenario, wait)).await?;
        let first = A::held(&guard);
        Ok(Work { guard: Some(guard), lost: first.lost_token(), first })
    }

    fn token(&self, work: &Self::Work) -> u64 {
        A::held(work.guard.as_ref().unwrap()).token().as_u64()
    }

    async fn upgrade(&self, work: &mut Self::Work, wait: Duration) -> Result<(), Failure> {
        let (guard, result) = A::upgrade(work.guard.take().unwrap(), wait).await;
        work.guard = Some(guard);
        Ok(result?)
    }

    async fn downgrade(&self, work: &mut Self::Work) -> Result<(), Failure> {
        work.guard = Some(A::downgrade(work.guard.take().unwrap()).await?);
        Ok(())
    }

    async fn restart(&self) {
        self.links.break_for_a_moment().await;
    }

    async fn signalled(&self, work: &mut Self::Work) {
        work.lost.cancelled().await;
    }

    async fn end(&self, Work { guard, first, lost }: Self::Work, ending: &str) -> bool {
        match (guard, ending) {
            (None, _) => {}
            (Some(guard), "error") => A::fail(guard).await,
            (Some(guard), "abort") => A::abort(guard).await,
            (Some(guard), _) if lost.is_cancelled() => {
                assert_lost(&A::release(guard).await);
                let reason =
                    if ending == "overrun" { LossReason::HeldTooLong } else { LossReason::Gone };
                assert_eq!((first.lost().await, first.is_revoked()), (reason, ending == "revoke"));
            }
            (Some(guard), _) => A::release(guard).await.unwrap(),
        }
        self.api.redlock().drained(SLOW_STEP).await;
        lost.is_cancelled()
    }
}

/// Gives a handle of either module the options of a scenario.
macro_rules! configured {
    ($handle:expr, $scenario:expr, $wait:expr) => {{
        let handle = $handle.lease($scenario.lease()).max_wait($wait).fifo($scenario.has("fifo"));
        let handle = handle.min_hold($scenario.min_hold().unwrap_or_default());
        let handle = handle.note(if $scenario.has("note") { NOTE } else { "" });
        match $scenario.max_hold() {
            Some(max_hold) => handle.max_hold(max_hold),
            None => handle,
        }
    }};
}

struct Handles(Redlock);

enum AsyncGuard {
    Mutex(sync::MutexGuard),
    Permit(sync::SemaphorePermit),
    Read(sync::RwLockReadGuard),
    Upgradable(sync::RwLockUpgradableReadGuard),
    Write(sync::RwLockWriteGuard),
    /// For the conversions that the other types don't have.
    LowLevel(Guard),
}

impl Handles {
    async fn lock_with_options(&self, scenario: &Scenario, wait: Duration) -> Result<Guard, Error> {
        let options = scenario.request().options().lease(scenario.lease()).wait(wait);
        let options = options.min_hold(scenario.min_hold().unwrap_or_default());
        let mut options = options.max_hold(scenario.max_hold().unwrap_or(Duration::MAX));
        if scenario.has("note") {
            options = options.owner(OwnerId::fresh().with_note(NOTE)?);
        }
        match &scenario.keys()[..] {
            [key] => self.0.lock(key, options.fifo(scenario.has("fifo"))).await,
            keys => self.0.lock_all(keys, options).await,
        }
    }
}

impl Api for Handles {
    type Guard = AsyncGuard;

    fn held(guard: &AsyncGuard) -> Held {
        match guard {
            AsyncGuard::Mutex(guard) => guard.held(),
            AsyncGuard::Permit(guard) => guard.held(),
            AsyncGuard::Read(guard) => guard.held(),
            AsyncGuard::Upgradable(guard) => guard.held(),
            AsyncGuard::Write(guard) => guard.held(),
            AsyncGuard::LowLevel(guard) => guard.held(),
        }
    }

    fn redlock(&self) -> &Redlock {
        &self.0
    }

    async fn lock(&self, scenario: &Scenario, wait: Duration) -> Result<AsyncGuard, Error> {
        let (redlock, keys) = (&self.0, scenario.keys());
        if TABLE.is_gap("blocking", &scenario.labels()) {
            return self.lock_with_options(scenario, wait).await.map(AsyncGuard::LowLevel);
        }
        let rw_lock = configured!(redlock.rw_lock(&keys[0]), scenario, wait);
        match scenario.request() {
            Request { permits: Some(total), take, .. } => {
                let semaphore = configured!(redlock.semaphore(&keys[0], total), scenario, wait);
                semaphore.acquire_many(take.unwrap_or(1)).await.map(AsyncGuard::Permit)
            }
            Request { shared: true, .. } => rw_lock.read().await.map(AsyncGuard::Read),
            Request { exclusive: true, .. } => rw_lock.write().await.map(AsyncGuard::Write),
            Request { upgradable: true, .. } => {
                rw_lock.upgradable_read().await.map(AsyncGuard::Upgradable)
            }
            Request { .. } => {
                let mutex = keys[1..].iter().fold(redlock.mutex(&keys[0]), sync::Mutex::also);
                configured!(mutex, scenario, wait).lock().await.map(AsyncGuard::Mutex)
            }
        }
    }

    async fn upgrade(reader: AsyncGuard, wait: Duration) -> (AsyncGuard, Result<(), Error>) {
        match reader {
            AsyncGuard::Upgradable(reader) => upgraded(
                reader.upgrade_within(wait).await,
                AsyncGuard::Write,
                AsyncGuard::Upgradable,
            ),
            AsyncGuard::LowLevel(guard) => upgraded(
                guard.upgrade_within(wait).await,
                AsyncGuard::LowLevel,
                AsyncGuard::LowLevel,
            ),
            _ => panic!("this guard has no upgrade"),
        }
    }

    async fn downgrade(writer: AsyncGuard) -> Result<AsyncGuard, Error> {
        match writer {
            AsyncGuard::Write(writer) => writer.downgrade().await.map(AsyncGuard::Read),
            AsyncGuard::LowLevel(guard) => guard.downgrade().await.map(AsyncGuard::LowLevel),
            _ => panic!("this guard has no downgrade"),
        }
    }

    async fn release(guard: AsyncGuard) -> Result<(), Error> {
        match guard {
            AsyncGuard::Mutex(guard) => guard.release().await,
            AsyncGuard::Permit(guard) => guard.release().await,
            AsyncGuard::Read(guard) => guard.release().await,
            AsyncGuard::Upgradable(guard) => guard.release().await,
            AsyncGuard::Write(guard) => guard.release().await,
            AsyncGuard::LowLevel(guard) => guard.release().await,
        }
    }

    async fn fail(guard: AsyncGuard) {
        drop(guard);
    }

    async fn abort(guard: AsyncGuard) {
        let task = tokio::spawn(async move {
            let _guard = guard;
            std::future::pending::<()>().await;
        });
        yield_now().await;
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }
}

fn upgraded<W, R, G>(
    result: Result<W, everlock::UpgradeError<R>>,
    as_writer: fn(W) -> G,
    as_reader: fn(R) -> G,
) -> (G, Result<(), Error>) {
    match result {
        Ok(writer) => (as_writer(writer), Ok(())),
        Err(error) => {
            let cause = error.cause().clone();
            (as_reader(error.into_reader()), Err(cause))
        }
    }
}

struct Blocking(blocking::Redlock);

enum BlockingGuard {
    Mutex(blocking::MutexGuard),
    Permit(blocking::SemaphorePermit),
    Read(blocking::RwLockReadGuard),
    Upgradable(blocking::RwLockUpgradableReadGuard),
    Write(blocking::RwLockWriteGuard),
}

async fn on_thread<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    spawn_blocking(call).await.unwrap()
}

impl Api for Blocking {
    type Guard = BlockingGuard;

    fn held(guard: &BlockingGuard) -> Held {
        match guard {
            BlockingGuard::Mutex(guard) => guard.held(),
            BlockingGuard::Permit(guard) => guard.held(),
            BlockingGuard::Read(guard) => guard.held(),
            BlockingGuard::Upgradable(guard) => guard.held(),
            BlockingGuard::Write(guard) => guard.held(),
        }
    }

    fn redlock(&self) -> &Redlock {
        self.0.as_async()
    }

    async fn lock(&self, scenario: &Scenario, wait: Duration) -> Result<BlockingGuard, Error> {
        let (redlock, keys, request) = (&self.0, scenario.keys(), scenario.request());
        let mutex = keys[1..].iter().fold(redlock.mutex(&keys[0]), blocking::Mutex::also);
        let mutex = configured!(mutex, scenario, wait);
        let rw_lock = configured!(redlock.rw_lock(&keys[0]), scenario, wait);
        let semaphore = redlock.semaphore(&keys[0], request.permits.unwrap_or(1));
        let semaphore = configured!(semaphore, scenario, wait);
        let lock = move || match request {
            Request { permits: Some(_), take, .. } => {
                semaphore.acquire_many(take.unwrap_or(1)).map(BlockingGuard::Permit)
            }
            Request { shared: true, .. } => rw_lock.read().map(BlockingGuard::Read),
            Request { exclusive: true, .. } => rw_lock.write().map(BlockingGuard::Write),
            Request { upgradable: true, .. } => {
                rw_lock.upgradable_read().map(BlockingGuard::Upgradable)
            }
            Request { .. } => mutex.lock().map(BlockingGuard::Mutex),
        };
        on_thread(lock).await
    }

    async fn upgrade(reader: BlockingGuard, wait: Duration) -> (BlockingGuard, Result<(), Error>) {
        let BlockingGuard::Upgradable(reader) = reader else { panic!("this guard has no upgrade") };
        let result = on_thread(move || reader.upgrade_within(wait)).await;
        upgraded(result, BlockingGuard::Write, BlockingGuard::Upgradable)
    }

    async fn downgrade(writer: BlockingGuard) -> Result<BlockingGuard, Error> {
        let BlockingGuard::Write(writer) = writer else { panic!("this guard has no downgrade") };
        on_thread(|| writer.downgrade()).await.map(BlockingGuard::Read)
    }

    async fn release(guard: BlockingGuard) -> Result<(), Error> {
        let release = || match guard {
            BlockingGuard::Mutex(guard) => guard.release(),
            BlockingGuard::Permit(guard) => guard.release(),
            BlockingGuard::Read(guard) => guard.release(),
            BlockingGuard::Upgradable(guard) => guard.release(),
            BlockingGuard::Write(guard) => guard.release(),
        };
        on_thread(release).await
    }

    async fn fail(guard: BlockingGuard) {
        on_thread(|| drop(guard)).await;
    }

    async fn abort(guard: BlockingGuard) {
        let thread = spawn_blocking(move || {
            let _guard = guard;
            resume_unwind(Box::new("the work panics"));
        });
        assert!(thread.await.is_err_and(|error| error.is_panic()));
    }
}
