//! Servers that speak the protocol of Redis, but lack something that locks need.
//!
//! The stand-ins answer as fakeredis 2.42 with Lua and twemproxy 0.5.0 do, which the tests don't install.

use std::io;
use std::net::SocketAddr;

use everlock_testkit::RedisServer;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{Job, lock_says};

/// The URL of a listener that serves each connection like this, until the test ends.
async fn serve<F>(connection: impl Fn(TcpStream) -> F + Send + 'static) -> String
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}?init=test", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(connection(client));
        }
    });
    url
}

/// Its `INFO` says nothing of evictions, and the text that a script returns arrives as a status.
async fn like_fakeredis(mut client: TcpStream, redis: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(redis).await?;
    client.set_nodelay(true)?;
    let ((mut requests, mut to_client), (replies, mut to_server)) =
        (client.split(), server.split());
    let rewriting = async {
        let (mut replies, mut text) = (BufReader::new(replies), String::new());
        while replies.read_line(&mut text).await? > 0 {
            if text == "$4\r\n" {
                replies.read_line(&mut text).await?;
            }
            let changed = std::mem::take(&mut text)
                .replace("$4\r\ntext", "+text")
                .replace("maxmemory_policy", "________________")
                .replace("evicted_keys", "____________");
            to_client.write_all(changed.as_bytes()).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = tokio::io::copy(&mut requests, &mut to_server) => ended.map(drop),
        ended = rewriting => ended,
    }
}

/// It answers `PING`, and closes the connection after `HELLO`, `INFO` and `SCRIPT`.
async fn like_twemproxy(mut client: TcpStream, answer: &str) -> io::Result<()> {
    let mut command = [0; 14];
    while client.read_exact(&mut command).await.is_ok() && &command == b"*1\r\n$4\r\nPING\r\n" {
        client.write_all(answer.as_bytes()).await?;
    }
    Ok(())
}

#[tokio::test]
async fn fakeredis_is_refused_even_if_eviction_is_allowed() {
    let server = RedisServer::start();
    let address = server.addr();
    let url = serve(move |client| like_fakeredis(client, address)).await;
    for flag in ["", " --allow-eviction"] {
        let said = lock_says("Unsupported: fakeredis", &format!("{url}{flag}")).await;
        assert!(said.0.contains("lacks") && !said.0.contains("evict"), "{}", said.0);
    }
    assert_eq!(server.keys(), [""; 0]);
    let url = server.url() + "?init=test";
    Job::on(&url).await.excludes_on(&url).await;
}

#[tokio::test]
async fn twemproxy_gets_no_advice_on_tls() {
    for answer in ["+PONG\r\n", "-NOAUTH Authentication required\r\n"] {
        let url = serve(move |client| like_twemproxy(client, answer)).await;
        let said = lock_says("Unsupported: twemproxy", &url).await;
        assert!(said.0.contains("lacks INFO") && !said.0.contains("TLS"), "{}", said.0);
        let line = format!("lock job --wait 0s --patience 0s --node {url}&protocol=resp2 -- true");
        let (code, output) = super::everlock(&line, &[]).await;
        assert!(code == 1 && output.contains("twemproxy"), "{output}");
    }
}
