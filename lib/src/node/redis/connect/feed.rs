//! A connection that only subscribes, with RESP2.
//!
//! Replies are not matched with commands. So it does no harm that a server of a Redis Cluster ends subscriptions by
//! itself. The redis crate would take that for the reply to another command.

use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use redis::{Cmd, ServerError, Value, from_redis_value};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;

/// After this time without a message, the server is asked for one. After twice this time, it counts as gone.
const QUIET: Duration = Duration::from_secs(30);

/// Something that the server has sent.
pub(crate) enum Heard {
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

pub(crate) struct Feed {
    commands: mpsc::UnboundedSender<Cmd>,
    /// It also sends the commands. It ends with the connection.
    values: BoxStream<'static, Value>,
    is_pinged: bool,
}

impl Feed {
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
    pub(crate) async fn next(&mut self) -> Option<Heard> {
        loop {
            if let Ok(value) = tokio::time::timeout(QUIET, self.values.next()).await {
                self.is_pinged = false;
                return value.map(heard);
            }
            if std::mem::replace(&mut self.is_pinged, true) {
                return None;
            }
            self.send(redis::cmd("PING"));
        }
    }
}

fn heard(value: Value) -> Heard {
    if let Value::ServerError(error) = value {
        return Heard::Error(error);
    }
    match from_redis_value::<(String, String, String)>(value) {
        Ok((kind, channel, text)) => match kind.as_str() {
            "message" | "smessage" => Heard::Message { channel, text },
            "subscribe" | "ssubscribe" | "sunsubscribe" => Heard::Changed { channel },
            _ => Heard::Other,
        },
        Err(_) => Heard::Other,
    }
}
