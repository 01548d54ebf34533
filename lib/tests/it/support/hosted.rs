//! A relay that gives a real server the `INFO` of a hosted service.

use std::net::SocketAddr;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use super::prelude::*;

/// Fields of `INFO`, each with the line that replaces it. An empty line hides the field.
pub(crate) type Fields = &'static [(&'static str, &'static str)];

pub(crate) struct Hosted {
    pub(crate) addr: SocketAddr,
    _task: AbortOnDropHandle<()>,
}

impl Hosted {
    pub(crate) async fn start(target: SocketAddr, fields: Fields) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let task = tokio::spawn(async move {
            let mut relays = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                relays.spawn(relay(client, target, fields));
            }
        });
        Self { addr, _task: AbortOnDropHandle::new(task) }
    }

    pub(crate) fn url(&self) -> String {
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
