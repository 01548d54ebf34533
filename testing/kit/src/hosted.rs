//! A relay that gives a real server the `INFO` of a hosted service.

use std::net::SocketAddr;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Fields of `INFO`, each with the line that replaces it. An empty line hides the field.
pub type Fields = &'static [(&'static str, &'static str)];

/// The relay. It ends when it is dropped.
#[derive(Debug)]
pub struct Hosted {
    /// Where it listens.
    pub addr: SocketAddr,
    _task: JoinSet<()>,
}

impl Hosted {
    /// Starts a relay to this server on a free loopback port.
    pub async fn start(target: SocketAddr, fields: Fields) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let addr = listener.local_addr().expect("the listener is bound");
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut relays = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                relays.spawn(relay(client, target, fields));
            }
        });
        Self { addr, _task: task }
    }

    /// The URL for clients.
    pub fn url(&self) -> String {
        format!("redis://{}", self.addr)
    }
}

async fn relay(mut client: TcpStream, target: SocketAddr, fields: Fields) -> std::io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut requests, mut to_client), (replies, mut to_server)) =
        (client.split(), server.split());
    let rewriting = async {
        let (mut replies, mut line) = (BufReader::new(replies), Vec::new());
        while replies.read_until(b'\n', &mut line).await? > 0 {
            to_client.write_all(&rewritten(std::mem::take(&mut line), fields)).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = tokio::io::copy(&mut requests, &mut to_server) => ended.map(drop),
        ended = rewriting => ended,
    }
}

/// Spaces keep the length of the line, and so that of the reply.
fn rewritten(line: Vec<u8>, fields: Fields) -> Vec<u8> {
    let found = fields.iter().find(|(name, _)| line.starts_with(format!("{name}:").as_bytes()));
    let Some((_, new)) = found else { return line };
    format!("{new:width$}\r\n", width = line.len() - 2).into_bytes()
}
