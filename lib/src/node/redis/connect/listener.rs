//! Passes the releases that one server publishes to their subscribers.
//!
//! With RESP3, they arrive on the connection that carries the locks. Otherwise there is a second connection while
//! anything is subscribed to.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use redis::{Msg, PushInfo, PushKind};
use tokio::sync::mpsc;

use super::feed::{Feed, Heard};
use crate::names::Resource;
use crate::node::redis::dns::delay::timeout_beside_dns;
use crate::node::subscribers::{OnRelease, Subscribers};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The back-off before the second connection is opened again. It doubles until a subscription succeeds.
const SHORTEST_BACK_OFF: Duration = Duration::from_millis(50);
const LONGEST_BACK_OFF: Duration = Duration::from_secs(10);
/// It is closed after this time without a subscription.
const KEEP_IDLE: Duration = Duration::from_secs(20);

/// Opens a second connection to the server; `None` if that fails.
pub(crate) type OpenFeed = Box<dyn Fn() -> BoxFuture<'static, Option<Feed>> + Send + Sync>;

/// The callback for each channel.
#[derive(Clone, Default)]
struct Routes(Arc<Mutex<HashMap<String, OnRelease>>>);

impl Routes {
    fn notify(&self, channel: &str, release: Option<u64>) {
        let on_release = self.0.lock().get(channel).cloned();
        if let Some(on_release) = on_release {
            on_release(release);
        }
    }

    fn channels(&self) -> Vec<String> {
        self.0.lock().keys().cloned().collect()
    }

    fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }
}

/// Clones share their subscriptions. The second connection ends with the last one.
#[derive(Clone)]
pub(crate) struct Listener {
    routes: Routes,
    way: Subscribing,
    is_closed: Arc<AtomicBool>,
}

#[derive(Clone)]
enum Subscribing {
    None,
    SameConnection,
    SecondConnection(Arc<SecondConnection>),
}

struct SecondConnection {
    open: Arc<OpenFeed>,
    is_sharded: bool,
    /// Tells its task of the channels that were added or removed. The first subscription starts the task.
    changed: OnceLock<mpsc::UnboundedSender<String>>,
}

impl Listener {
    /// For a connection that can't subscribe.
    pub(crate) fn none() -> Self {
        Self { routes: Routes::default(), is_closed: Arc::default(), way: Subscribing::None }
    }

    /// For a connection that passes its push messages to [`push`](Self::push).
    pub(crate) fn same_connection() -> Self {
        Self {
            routes: Routes::default(),
            is_closed: Arc::default(),
            way: Subscribing::SameConnection,
        }
    }

    /// With `is_sharded`, it uses sharded channels if the server has them.
    pub(crate) fn second_connection(open: OpenFeed, is_sharded: bool) -> Self {
        let second =
            SecondConnection { open: Arc::new(open), is_sharded, changed: OnceLock::new() };
        Self {
            routes: Routes::default(),
            is_closed: Arc::default(),
            way: Subscribing::SecondConnection(Arc::new(second)),
        }
    }

    /// Whether the server is known to have closed the connection that carries the locks.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    pub(crate) fn is_sharded(&self) -> bool {
        matches!(&self.way, Subscribing::SecondConnection(second) if second.is_sharded)
    }

    pub(crate) fn push(&self, push: PushInfo) {
        self.is_closed.fetch_or(push.kind == PushKind::Disconnection, Ordering::Relaxed);
        if let Some(message) = Msg::from_push_info(push) {
            let release = message.get_payload::<String>().ok();
            let release = release.and_then(|number| number.parse().ok());
            self.routes.notify(message.get_channel_name(), release);
        }
    }

    fn set(&self, channel: String, on_release: Option<OnRelease>) {
        let mut routes = self.routes.0.lock();
        match on_release {
            Some(on_release) => routes.insert(channel.clone(), on_release),
            None => routes.remove(&channel),
        };
        drop(routes);
        if let Subscribing::SecondConnection(second) = &self.way {
            let start = || {
                let (sender, changed) = mpsc::unbounded_channel();
                let (routes, is_sharded) = (self.routes.clone(), second.is_sharded);
                let task =
                    ListenerTask { routes, changed, is_sharded, back_off: SHORTEST_BACK_OFF };
                tokio::spawn(task.run(Arc::clone(&second.open)));
                sender
            };
            let _ = second.changed.get_or_init(start).send(channel);
        }
    }
}

/// The subscriptions of one session. They end with it.
pub(crate) struct Channels {
    listener: Listener,
    own: HashSet<String>,
}

impl Channels {
    pub(crate) fn new(listener: Listener) -> Self {
        Self { listener, own: HashSet::new() }
    }

    /// Passes the messages of this channel to the lock's subscribers, if it has any. Returns the command that the session
    /// must send for the channel on its own connection.
    pub(crate) fn update(
        &mut self,
        channel: &str,
        lock: &Resource,
        subscribers: &Subscribers,
    ) -> Option<&'static str> {
        let command = if subscribers.has(lock) {
            let (lock, subscribers) = (lock.clone(), subscribers.clone());
            let on_release = move |release| _ = subscribers.notify(lock.as_str(), release);
            self.own.insert(channel.to_owned());
            self.listener.set(channel.to_owned(), Some(Arc::new(on_release)));
            "SUBSCRIBE"
        } else {
            self.listener.set(self.own.take(channel)?, None);
            "UNSUBSCRIBE"
        };
        matches!(self.listener.way, Subscribing::SameConnection).then_some(command)
    }
}

impl Drop for Channels {
    fn drop(&mut self) {
        for channel in self.own.drain() {
            self.listener.set(channel, None);
        }
    }
}

/// Owns the second connection.
struct ListenerTask {
    routes: Routes,
    changed: mpsc::UnboundedReceiver<String>,
    is_sharded: bool,
    back_off: Duration,
}

impl ListenerTask {
    /// Runs until the listener is dropped.
    async fn run(mut self, open: Arc<OpenFeed>) -> Option<()> {
        loop {
            while self.routes.is_empty() {
                self.changed.recv().await?;
            }
            let feed = timeout_beside_dns(CONNECT_TIMEOUT, open()).await;
            while self.changed.try_recv().is_ok() {}
            if let Ok(Some(feed)) = feed {
                self.serve(feed).await?;
            }
            if !self.routes.is_empty() {
                tokio::time::sleep(self.back_off).await;
                self.back_off = LONGEST_BACK_OFF.min(self.back_off * 2);
            }
        }
    }

    /// Runs until the connection breaks or is not needed. `None` once the listener was dropped.
    async fn serve(&mut self, mut feed: Feed) -> Option<()> {
        self.update(&feed, &self.routes.channels());
        loop {
            tokio::select! {
                channel = self.changed.recv() => self.update(&feed, &[channel?]),
                heard = feed.next() => match heard {
                    Some(Heard::Message { channel, text }) => {
                        self.routes.notify(&channel, text.parse().ok());
                    }
                    // The lock may have been released before, or on another server.
                    Some(Heard::Changed { channel }) => {
                        self.back_off = SHORTEST_BACK_OFF;
                        self.routes.notify(&channel, None);
                    }
                    Some(Heard::Error(error)) => {
                        let is_refused = matches!(error.code(), "ERR" | "NOPERM");
                        if is_refused && std::mem::take(&mut self.is_sharded) {
                            self.update(&feed, &self.routes.channels());
                        }
                    }
                    Some(Heard::Other) => {}
                    None => return Some(()),
                },
                () = tokio::time::sleep(KEEP_IDLE), if self.routes.is_empty() => return Some(()),
            }
        }
    }

    fn update(&self, feed: &Feed, channels: &[String]) {
        for channel in channels {
            let is_needed = self.routes.0.lock().contains_key(channel);
            let mut command = redis::cmd(match (is_needed, self.is_sharded) {
                (true, true) => "SSUBSCRIBE",
                (true, false) => "SUBSCRIBE",
                (false, true) => "SUNSUBSCRIBE",
                (false, false) => "UNSUBSCRIBE",
            });
            command.arg(channel);
            feed.send(command);
        }
    }
}
