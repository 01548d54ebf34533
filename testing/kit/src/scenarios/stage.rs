//! Plays scenarios: the nodes, the rival and the operator, and what they must see at each step.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::time::Duration;

use crate::InitialiseNew;
use everlock::internal::DEFAULT_IDENTITY;
use everlock::operator::Holder;
use everlock::testing::DEFAULT_GLOBAL_PREFIX;
use everlock::{Error, Grant, Redlock, RedlockBuilder};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::{NOTE, Request, Scenario, TABLE};
use crate::redis::RedisCluster;

/// No node is that slow, even on a busy machine.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time between two looks at the nodes. Many scenarios look at once.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Why a client has not got a lock.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// Others held it until the wait was over.
    Contended,
    /// Another error, with its message.
    Other(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Contended { .. } => Self::Contended,
            error => Self::Other(error.to_string()),
        }
    }
}

/// A client that plays one scenario.
#[allow(async_fn_in_trait, reason = "all scenarios run in the task of their test")]
pub trait Client {
    /// Work that holds the lock.
    type Work;

    /// Asks for the lock with the options of the scenario, and begins the work.
    async fn acquire(&self, scenario: &Scenario, wait: Duration) -> Result<Self::Work, Failure>;

    /// The present fencing token of the work.
    fn token(&self, work: &Self::Work) -> u64;

    /// Makes the reader the writer. After [`Failure::Contended`], the work must still have its read lock.
    async fn upgrade(&self, work: &mut Self::Work, wait: Duration) -> Result<(), Failure>;

    /// Makes the writer a reader.
    async fn downgrade(&self, work: &mut Self::Work) -> Result<(), Failure>;

    /// Restarts the client's proxy, or else breaks its connections to the nodes.
    async fn restart(&self);

    /// Waits until the work has the signal of a loss.
    async fn signalled(&self, work: &mut Self::Work);

    /// Ends the work in this way, and waits until the client has nothing left to send. Returns whether the client has
    /// reported a loss.
    async fn end(&self, work: Self::Work, ending: &str) -> bool;
}

/// Three initialised nodes, and the client of the rival and the operator.
#[derive(Debug)]
pub struct Stage {
    nodes: RedisCluster,
    rival: Redlock,
}

impl Stage {
    /// Starts the nodes.
    pub async fn start() -> Self {
        let nodes = RedisCluster::start(3);
        let rival = Self::builder(nodes.urls()).initialise_new(None).connect().await;
        Self { nodes, rival: rival.expect("the nodes are new") }
    }

    /// The builder of a client that tolerates a busy machine.
    pub fn builder(urls: impl IntoIterator<Item = String>) -> RedlockBuilder {
        let builder = Redlock::builder().node_urls(urls);
        builder.node_timeout(NODE_TIMEOUT).patience(TABLE.times.patience)
    }

    /// The nodes.
    pub const fn nodes(&self) -> &RedisCluster {
        &self.nodes
    }

    /// Plays all scenarios of the client with this name at the same time. Panics with the names of those that fail.
    pub async fn play<C: Client>(&self, name: &str, client_for: impl AsyncFn(&Scenario) -> C) {
        let all = TABLE.of(name).into_iter().map(async |scenario| {
            let playing = async { self.play_one(scenario, &client_for(scenario).await).await };
            let panic = AssertUnwindSafe(Box::pin(playing)).catch_unwind().await.err()?;
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
            Some(format!("{}: {}", scenario.name(), message.unwrap_or_default()))
        });
        let failed: Vec<_> = join_all(all).await.into_iter().flatten().collect();
        assert!(failed.is_empty(), "these scenarios have failed:\n{}", failed.join("\n"));
    }

    async fn play_one(&self, scenario: &Scenario, client: &impl Client) {
        let failure = self.hold(scenario, client).await.err();
        match (&scenario.refused, failure) {
            (None, None) => {}
            (Some(refusal), Some(Failure::Other(message))) => {
                assert!(message.contains(&refusal.message), "the refusal is \"{message}\"");
            }
            (refusal, failure) => panic!("the failure is {failure:?} instead of {refusal:?}"),
        }
        let (keys, times) = (scenario.keys(), &TABLE.times);
        if scenario.stays {
            let holders = self.holders(&keys[0]).await;
            let stays = holders.iter().any(|holder| holder.remaining > Some(times.long_lease));
            assert!(stays, "the lock does not stay: {holders:?}");
        } else {
            let options = Request::default().options().wait(times.patience);
            let free = self.rival.acquire_all(keys, options).await;
            drop(free.expect("the lock is free in the end"));
        }
    }

    /// The steps from the request to the end of the work.
    async fn hold(&self, scenario: &Scenario, client: &impl Client) -> Result<(), Failure> {
        let mut work = self.acquire(scenario, client).await?;
        let mut kind = scenario.kind.as_str();
        self.check(scenario, kind).await;
        for conversion in &scenario.conversions {
            let token = client.token(&work);
            let converted = if conversion == "upgrade" {
                kind = "write";
                self.upgrade(scenario, client, &mut work).await
            } else {
                kind = "read";
                client.downgrade(&mut work).await
            };
            if converted.is_err() {
                client.end(work, "error").await;
                return converted;
            }
            assert!(client.token(&work) > token, "the token does not rise");
            self.check(scenario, kind).await;
        }
        let keys = scenario.keys();
        match scenario.ending.as_str() {
            "revoke" => {
                self.rival.revoke(&keys[0], None).await.expect("the lock is revoked");
                soon("the signal", client.signalled(&mut work)).await;
            }
            "loss" => tokio::select! {
                () = soon("the signal", client.signalled(&mut work)) => {}
                () = self.keep_deleting(&keys[keys.len() - 1]) => {}
            },
            "overrun" => soon("the signal", client.signalled(&mut work)).await,
            "restart" => {
                client.restart().await;
                // After the signal, a rival that gets the lock is no second holder. The loss fails the test below.
                tokio::select! {
                    biased;
                    () = client.signalled(&mut work) => {}
                    () = sleep(TABLE.times.short_lease).then(|()| self.check(scenario, kind)) => {}
                }
            }
            _ => {}
        }
        let is_lost = soon("the end of the work", client.end(work, &scenario.ending)).await;
        assert_eq!(is_lost, scenario.lost, "whether the client reports a loss");
        Ok(())
    }

    async fn acquire<C: Client>(
        &self,
        scenario: &Scenario,
        client: &C,
    ) -> Result<C::Work, Failure> {
        let (keys, times) = (scenario.keys(), &TABLE.times);
        let acquiring = client.acquire(scenario, times.patience);
        if scenario.refused.is_some() || !(scenario.has("wait") || scenario.has("fifo")) {
            return acquiring.await;
        }
        let key = &keys[keys.len() - 1];
        let rival = self.take(key, Request::default()).await;
        if scenario.has("wait") {
            let bounded = soon("the end of a wait", client.acquire(scenario, times.short_wait));
            assert_eq!(bounded.await.err(), Some(Failure::Contended));
        }
        let is_queued = async {
            while scenario.has("fifo") && self.rival.queue_length(key).await.ok() != Some(1) {
                sleep(LOOK_EVERY).await;
            }
        };
        self.behind(&rival, soon("a place in the queue", is_queued), acquiring).await
    }

    async fn upgrade<C: Client>(
        &self,
        scenario: &Scenario,
        client: &C,
        work: &mut C::Work,
    ) -> Result<(), Failure> {
        let times = &TABLE.times;
        if !scenario.has("wait") {
            return client.upgrade(work, times.patience).await;
        }
        let rival = self.take(&scenario.name(), TABLE.kinds["read"].request).await;
        let bounded = soon("the end of a wait", client.upgrade(work, times.short_wait));
        assert_eq!(bounded.await, Err(Failure::Contended));
        self.check(scenario, &scenario.kind).await;
        self.behind(&rival, async {}, client.upgrade(work, times.patience)).await
    }

    /// Runs a request that must wait for the rival. The rival leaves a moment after `is_waiting`.
    async fn behind<T>(
        &self,
        rival: &Grant,
        is_waiting: impl Future<Output = ()>,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut request = pin!(request);
        tokio::select! {
            early = &mut request => panic!("the request does not wait: {:?}", early.err()),
            () = is_waiting.then(|()| sleep(TABLE.times.short_wait)) => {}
        }
        let (released, result) = tokio::join!(self.rival.release(rival), request);
        released.expect("the rival leaves");
        result
    }

    /// Checks that the client holds a lock of this kind.
    async fn check(&self, scenario: &Scenario, kind: &str) {
        if scenario.has("overrun") {
            return;
        }
        let kind = &TABLE.kinds[kind];
        for key in scenario.keys() {
            let refused = self.rival.acquire(&key, kind.refuses.options().retries(0)).await;
            assert!(matches!(refused, Err(Error::Contended { .. })), "a rival gets {refused:?}");
            if let Some(request) = kind.admits {
                let beside = self.take(&key, request).await;
                self.rival.release(&beside).await.expect("the rival leaves");
            }
            let holders = self.holders(&key).await;
            let has_note = holders.iter().any(|holder| holder.note.as_deref() == Some(NOTE));
            assert_eq!(has_note, scenario.has("note"), "the note in {holders:?}");
        }
    }

    async fn take(&self, key: &str, request: Request) -> Grant {
        let options = request.options().lease(TABLE.times.long_lease).wait(TABLE.times.patience);
        self.rival.acquire(key, options).await.expect("the rival gets the lock")
    }

    async fn holders(&self, key: &str) -> Vec<Holder> {
        let status = self.rival.status(key).await.expect("the nodes respond");
        status.holder.into_iter().chain(status.holders).collect()
    }

    /// A renewal between two deletions restores the key, so one round may not be enough.
    async fn keep_deleting(&self, key: &str) {
        let key = format!("{DEFAULT_GLOBAL_PREFIX}:{DEFAULT_IDENTITY}:{key}");
        loop {
            for server in self.nodes.servers() {
                server.command(&["DEL", &key]);
            }
            sleep(TABLE.times.short_lease / 5).await;
        }
    }
}

async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    let result = timeout(TABLE.times.patience, future).await;
    result.unwrap_or_else(|_| panic!("{what} does not come"))
}
