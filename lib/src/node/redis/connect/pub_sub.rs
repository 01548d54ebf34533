//! Delivers the releases that one server publishes to their subscribers.
//!
//! With RESP3, they arrive on the connection that carries the locks. Otherwise there is a second connection while
//! anything is subscribed to.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use redis::{Cmd, Msg, PushInfo, PushKind, ServerError, Value, from_redis_value};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

use crate::node::OnRelease;
use crate::node::redis::dns::timeout_beside_dns;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The back-off before the second connection is opened again. It doubles until a subscription succeeds.
const SHORTEST_BACK_OFF: Duration = Duration::from_millis(50);
const LONGEST_BACK_OFF: Duration = Duration::from_secs(10);
/// The second connection is closed after this time without a subscription.
const KEEP_IDLE: Duration = Duration::from_secs(20);

/// Opens a second connection to the server; `None` if that fails.
pub(crate) type OpenPubSub =
    Box<dyn Fn() -> BoxFuture<'static, Option<PubSubConnection>> + Send + Sync>;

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

/// Calls the callback of a channel for each of its messages.
///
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
    open: Arc<OpenPubSub>,
    is_sharded: bool,
    /// Tells its task of the channels that were added or removed. The first subscription starts the task.
    changed: OnceLock<mpsc::UnboundedSender<String>>,
}

impl Listener {
    /// For a connection that can't subscribe.
    pub(crate) fn none() -> Self {
        Self { routes: Routes::default(), is_closed: Arc::default(), way: Subscribing::None }
    }

    /// For a connection that gives its push messages to [`push`](Self::push).
    pub(crate) fn same_connection() -> Self {
        Self {
            routes: Routes::default(),
            is_closed: Arc::default(),
            way: Subscribing::SameConnection,
        }
    }

    /// With `is_sharded`, it uses sharded channels if the server has them.
    pub(crate) fn second_connection(open: OpenPubSub, is_sharded: bool) -> Self {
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

    /// Whether the commands that subscribe must be sent on the connection that carries the locks.
    pub(crate) const fn uses_same_connection(&self) -> bool {
        matches!(self.way, Subscribing::SameConnection)
    }

    /// Sets or removes the callback for a channel. A second connection subscribes or unsubscribes by itself.
    pub(crate) fn set_callback(&self, channel: String, on_release: Option<OnRelease>) {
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

/// Owns the second connection.
struct ListenerTask {
    routes: Routes,
    changed: mpsc::UnboundedReceiver<String>,
    is_sharded: bool,
    back_off: Duration,
}

impl ListenerTask {
    /// Runs until the listener is dropped.
    async fn run(mut self, open: Arc<OpenPubSub>) -> Option<()> {
        loop {
            while self.routes.is_empty() {
                self.changed.recv().await?;
            }
            let pub_sub = timeout_beside_dns(CONNECT_TIMEOUT, open()).await;
            while self.changed.try_recv().is_ok() {}
            if let Ok(Some(pub_sub)) = pub_sub {
                self.serve(pub_sub).await?;
            }
            if !self.routes.is_empty() {
                tokio::time::sleep(self.back_off).await;
                self.back_off = LONGEST_BACK_OFF.min(self.back_off * 2);
            }
        }
    }

    /// Runs until the connection breaks or is not needed. `None` once the listener was dropped.
    async fn serve(&mut self, mut pub_sub: PubSubConnection) -> Option<()> {
        self.update(&pub_sub, &self.routes.channels());
        loop {
            tokio::select! {
                channel = self.changed.recv() => self.update(&pub_sub, &[channel?]),
                event = pub_sub.next() => match event {
                    Some(PubSubEvent::Message { channel, text }) => {
                        self.routes.notify(&channel, text.parse().ok());
                    }
                    // The lock may have been released before, or on another server.
                    Some(PubSubEvent::Changed { channel }) => {
                        self.back_off = SHORTEST_BACK_OFF;
                        self.routes.notify(&channel, None);
                    }
                    Some(PubSubEvent::Error(error)) => {
                        let is_refused = matches!(error.code(), "ERR" | "NOPERM");
                        if is_refused && std::mem::take(&mut self.is_sharded) {
                            self.update(&pub_sub, &self.routes.channels());
                        }
                    }
                    Some(PubSubEvent::Other) => {}
                    None => return Some(()),
                },
                () = tokio::time::sleep(KEEP_IDLE), if self.routes.is_empty() => return Some(()),
            }
        }
    }

    fn update(&self, pub_sub: &PubSubConnection, channels: &[String]) {
        for channel in channels {
            let is_needed = self.routes.0.lock().contains_key(channel);
            let mut command = redis::cmd(match (is_needed, self.is_sharded) {
                (true, true) => "SSUBSCRIBE",
                (true, false) => "SUBSCRIBE",
                (false, true) => "SUNSUBSCRIBE",
                (false, false) => "UNSUBSCRIBE",
            });
            command.arg(channel);
            pub_sub.send(command);
        }
    }
}

/// After this time without a message, the server is asked for one. After twice this time, it counts as gone.
const QUIET: Duration = Duration::from_secs(30);

/// Something that the server has sent.
pub(crate) enum PubSubEvent {
    Message {
        channel: String,
        text: String,
    },
    /// A subscription has begun, or the server has ended it.
    Changed {
        channel: String,
    },
    Error(ServerError),
    Other,
}

/// A connection that only subscribes, with RESP2.
///
/// Replies are not matched with commands. So it does no harm that a server of a Redis Cluster ends subscriptions by
/// itself. The redis crate would take that for the reply to another command.
pub(crate) struct PubSubConnection {
    commands: mpsc::UnboundedSender<Cmd>,
    /// It also sends the commands. It ends with the connection.
    values: BoxStream<'static, Value>,
    is_pinged: bool,
}

impl PubSubConnection {
    /// `values` makes the stream of all that the server sends, from the commands to send.
    pub(crate) fn new(
        values: impl FnOnce(mpsc::UnboundedReceiver<Cmd>) -> BoxStream<'static, Value>,
    ) -> Self {
        let (commands, receiver) = mpsc::unbounded_channel();
        Self { commands, values: values(receiver), is_pinged: false }
    }

    pub(crate) fn over(socket: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        let (reader, mut writer) = tokio::io::split(socket);
        #[allow(clippy::default_trait_access, reason = "the redis crate does not export the type")]
        let values =
            stream::unfold((Default::default(), reader), |(mut decoder, mut reader)| async {
                let value = redis::parse_redis_value_async(&mut decoder, &mut reader).await.ok()?;
                Some((value, (decoder, reader)))
            });
        Self::new(|mut commands| {
            let written = async move {
                while let Some(command) = commands.recv().await {
                    writer.write_all(&command.get_packed_command()).await?;
                    writer.flush().await?;
                }
                std::io::Result::Ok(())
            };
            values.take_until(written).boxed()
        })
    }

    /// The command is sent while [`next`](Self::next) is awaited.
    pub(crate) fn send(&self, command: Cmd) {
        let _ = self.commands.send(command);
    }

    /// `None` if the connection has ended. If the future is dropped, nothing is lost.
    pub(crate) async fn next(&mut self) -> Option<PubSubEvent> {
        loop {
            if let Ok(value) = tokio::time::timeout(QUIET, self.values.next()).await {
                self.is_pinged = false;
                return value.map(parse_event);
            }
            if std::mem::replace(&mut self.is_pinged, true) {
                return None;
            }
            self.send(redis::cmd("PING"));
        }
    }
}

fn parse_event(value: Value) -> PubSubEvent {
    if let Value::ServerError(error) = value {
        return PubSubEvent::Error(error);
    }
    match from_redis_value::<(String, String, String)>(value) {
        Ok((kind, channel, text)) => match kind.as_str() {
            "message" | "smessage" => PubSubEvent::Message { channel, text },
            "subscribe" | "ssubscribe" | "sunsubscribe" => PubSubEvent::Changed { channel },
            _ => PubSubEvent::Other,
        },
        Err(_) => PubSubEvent::Other,
    }
}
