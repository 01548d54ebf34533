//! Hazard: wrong metrics. The observer must get each event once, also if the caller drops the future.

use everlock::observer::{CommandTrace, Trace};

use crate::support::prelude::*;

const NODES: usize = 3;

/// Texts about events, in order.
#[derive(Clone, Debug, Default)]
struct Texts(Arc<Mutex<Vec<String>>>);

impl Texts {
    fn add(&self, text: String) {
        self.0.lock().unwrap().push(text);
    }

    fn count(&self, what: &str) -> usize {
        let texts = self.0.lock().unwrap();
        texts.iter().filter(|text| text.starts_with(what)).count()
    }
}

impl Observer for Texts {
    fn event(&self, event: &Event<'_>) {
        self.add(match event {
            Event::Opened { nodes, quorum } => format!("opened {} {quorum}", nodes.len()),
            Event::Attempted { outcome, .. } => format!("attempted {outcome:?}"),
            Event::Waiting => "waiting".to_owned(),
            Event::Acquired { outcome, waited, .. } => format!("acquired {outcome:?} {waited}"),
            Event::Released { outcome, held, .. } => {
                format!("released {outcome:?} {}", held.is_some())
            }
            Event::Extended { outcome, .. } => format!("extended {outcome:?}"),
            // Background commands are not counted.
            Event::Answered { operation, .. } if !["mark", "ping"].contains(operation) => {
                "answered".to_owned()
            }
            _ => return,
        });
    }
}

async fn observed_by(observer: impl Observer + 'static) -> Redlock {
    let builder = Redlock::builder().memory_nodes(NODES);
    let redlock = builder.observer(Arc::new(observer)).connect().await;
    redlock.unwrap()
}

async fn observed() -> (Redlock, Texts) {
    let log = Texts::default();
    (observed_by(log.clone()).await, log)
}

#[tokio::test]
async fn each_command_to_each_node_is_reported_once() {
    let (redlock, log) = observed().await;
    assert_eq!(log.count("opened 3 2"), 1);
    let grant = redlock.acquire("a", AcquireOptions::new()).await.unwrap();
    assert_eq!(log.count("answered"), NODES);
    redlock.extend(&grant, SECOND).await.unwrap();
    assert_eq!(log.count("answered"), 2 * NODES);
    redlock.release(&grant).await.unwrap();
    assert!(redlock.drained(SLOW_STEP).await);
    // In memory, a quorum responds before the last node gets the command, which may then be repeated.
    let released = log.count("answered") - 2 * NODES;
    assert!((NODES..=2 * NODES).contains(&released), "{released}");
    for (event, times) in [
        ("attempted Won", 1),
        ("acquired Acquired false", 1),
        ("extended Done", 1),
        ("released Some(Done) true", 1),
        ("waiting", 0),
    ] {
        assert_eq!(log.count(event), times, "{event}");
    }
}

#[tokio::test]
async fn a_wait_and_its_end_are_reported_once() {
    for fifo in [false, true] {
        let (redlock, log) = observed().await;
        let _held = redlock.acquire("a", AcquireOptions::new()).await.unwrap();
        let patient = AcquireOptions::new().retries(5).delay(ms(5)).fifo(fifo);
        assert_contended(&redlock.acquire("a", patient.clone()).await);
        assert_eq!(log.count("waiting"), 1, "fifo {fifo}");
        assert_eq!(log.count("acquired Contended true"), 1, "fifo {fifo}");

        let waiting = redlock.acquire("a", patient.delay(MINUTE));
        assert!(timeout(ms(200), waiting).await.is_err());
        assert_eq!(log.count("waiting"), 2, "fifo {fifo}");
        assert_eq!(log.count("acquired Cancelled true"), 1, "fifo {fifo}");
    }
}

#[tokio::test]
async fn a_permit_is_reported_like_one_lock() {
    let (redlock, log) = observed().await;
    let options = AcquireOptions::new().permits(1);
    let held = redlock.acquire("s", options.clone()).await.unwrap();
    assert_eq!(log.count("acquired Acquired false"), 1);
    assert_contended(&redlock.acquire("s", options.wait(ms(50))).await);
    assert_eq!(log.count("waiting"), 1);
    assert_eq!(log.count("acquired Contended true"), 1);
    redlock.release(&held).await.unwrap();
    assert_eq!(log.count("released Some(Done) true"), 1);
    let exclusive = AcquireOptions::new().exclusive();
    let _grant = redlock.acquire("s", exclusive).await.unwrap();
    assert_eq!(log.count("acquired"), 3, "{log:?}");
}

#[tokio::test]
async fn each_release_is_reported_with_its_outcome() {
    let (redlock, log) = observed().await;
    let (resource, owner) = (Resource::new("a").unwrap(), OwnerId::new("b").unwrap());
    assert_not_held(&redlock.release((&resource, &owner)).await);
    assert_eq!(log.count("released Some(NotHeld) false"), 1);
    drop(redlock.lock("a", AcquireOptions::new()).await.unwrap());
    assert_eq!(log.count("released None true"), 1);
}

/// Traces operations, and numbers them.
#[derive(Clone, Debug, Default)]
struct Follower {
    begun: Arc<AtomicU64>,
    events: Texts,
}

/// An operation, by its number, or one of its commands.
#[derive(Debug)]
struct Followed(String, Texts);

impl Observer for Follower {
    fn follow(&self) -> Option<Arc<dyn Trace>> {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        Some(Arc::new(Followed(number.to_string(), self.events.clone())))
    }
}

impl Trace for Followed {
    fn command(&self, _: &NodeId, operation: &'static str) -> Option<Box<dyn CommandTrace>> {
        let name = format!("{} {operation}", self.0);
        self.1.add(format!("{name}."));
        Some(Box::new(Self(name, self.1.clone())))
    }
}

impl CommandTrace for Followed {
    fn answered(self: Box<Self>, vote: &Vote) {
        self.1.add(format!("{}: {vote:?}", self.0));
    }
}

#[tokio::test]
async fn each_command_is_traced_under_its_own_operation() {
    let follower = Follower::default();
    let redlock = observed_by(follower.clone()).await;
    let count = |what: &str| follower.events.count(what);
    let grant = redlock.acquire("a", AcquireOptions::new()).await.unwrap();
    assert_eq!(count("0 acquire."), NODES);
    assert_eq!(count("0 acquire: Granted"), NODES);

    let (waiter, waits) = (redlock.clone(), AcquireOptions::new().delay(MINUTE));
    let waiter = tokio::spawn(async move { waiter.acquire("a", waits).await });
    let has_tried = async || count("1 acquire: ") >= NODES;
    assert!(eventually(SETTLED, has_tried).await);
    redlock.extend(&grant, SECOND).await.unwrap();
    assert_eq!(count("2 extend: Extended"), NODES);
    redlock.release(&grant).await.unwrap();
    let _grant = waiter.await.unwrap().unwrap();
    // The release acquires the lock for the waiter. These commands belong to the waiter's trace.
    assert!(count("1 acquire: Granted") > NODES / 2);
    assert_eq!(count("3 acquire."), 0);
    assert_eq!(count("3 release.") + count("3 pass-on."), NODES);
    assert_eq!(follower.begun.load(Ordering::Relaxed), 4);
}
