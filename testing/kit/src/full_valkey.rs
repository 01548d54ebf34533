//! A relay that makes a real server refuse `SCRIPT LOAD` above `maxmemory`, as Valkey does from 9.2 on.
//!
//! It replaces that command by a write without an effect. So the refusal is the server's own, and in its place among the
//! answers.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader,
};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::redis::RedisServer;
use crate::redis::resp::encode;

const REFUSED: [&[u8]; 4] = [b"SET", b"everlock~no-such-key", b"", b"XX"];

/// The relay. It ends when it is dropped.
#[derive(Debug)]
pub struct FullValkey {
    /// Where it listens.
    pub addr: SocketAddr,
    is_full: Arc<AtomicBool>,
    _task: JoinSet<()>,
}

impl FullValkey {
    /// Starts a relay on a free loopback port. It changes nothing until the server [is full](Self::fill).
    pub async fn in_front_of(server: &RedisServer) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let addr = listener.local_addr().expect("the listener is bound");
        let (mut task, is_full) = (JoinSet::new(), Arc::<AtomicBool>::default());
        let (target, shared) = (server.addr(), Arc::clone(&is_full));
        task.spawn(async move {
            let mut relays = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                relays.spawn(relay(client, target, Arc::clone(&shared)));
            }
        });
        Self { addr, is_full, _task: task }
    }

    /// Whether this server can stand for Valkey 9.2. Redis 6.2 can't, since it lacks `EVAL_RO`.
    pub fn suits(server: &RedisServer) -> bool {
        server.command(&["COMMAND", "INFO", "EVAL_RO"]).contains("eval_ro")
    }

    /// Puts the server above its `maxmemory`, and takes its scripts.
    pub fn fill(&self, server: &RedisServer) {
        assert_eq!(server.command(&["CONFIG", "SET", "maxmemory", "1"]), "OK");
        self.is_full.store(true, Ordering::Relaxed);
        assert_eq!(server.command(&["SCRIPT", "FLUSH"]), "OK");
    }
}

async fn relay(
    mut client: TcpStream,
    target: SocketAddr,
    is_full: Arc<AtomicBool>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((requests, mut to_client), (mut replies, mut to_server)) =
        (client.split(), server.split());
    let replacing = async {
        let mut requests = BufReader::new(requests);
        loop {
            let words = command(&mut requests).await?;
            let words: Vec<_> = words.iter().map(Vec::as_slice).collect();
            let is_refused =
                matches!(words[..], [b"SCRIPT", b"LOAD", _]) && is_full.load(Ordering::Relaxed);
            to_server.write_all(&encode(if is_refused { &REFUSED } else { &words })).await?;
        }
    };
    tokio::select! {
        ended = tokio::io::copy(&mut replies, &mut to_client) => ended.map(drop),
        ended = replacing => ended,
    }
}

/// The words of the next command.
async fn command(from: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<Vec<u8>>> {
    let mut words = Vec::new();
    for _ in 0..length(from).await? {
        let mut word = vec![0; length(from).await? + 2];
        from.read_exact(&mut word).await?;
        word.truncate(word.len() - 2);
        words.push(word);
    }
    Ok(words)
}

/// The number in a line that begins an array or a text.
async fn length(from: &mut (impl AsyncBufRead + Unpin)) -> io::Result<usize> {
    let mut line = String::new();
    from.read_line(&mut line).await?;
    line.trim_start_matches(['*', '$']).trim_end().parse().map_err(io::Error::other)
}
