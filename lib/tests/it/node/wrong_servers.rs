//! Hazard: an operator can't tell from the error why a server does not work with a URL.

use everlock_testkit::{ClusterMode, Sentinels, TlsFiles};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy};
use tokio::net::{TcpListener, TcpStream};

use crate::support::prelude::*;

/// Checks that `cluster init` fails, and that its error has all these parts.
async fn init_says(url: &str, parts: &[&str]) {
    let error = operator([url]).init_new(None).await.unwrap_err().to_string();
    assert!(parts.iter().all(|part| error.contains(part)), "{url}: {error}");
}

#[tokio::test]
async fn the_error_says_whether_an_address_is_that_of_a_sentinel() {
    let node = Sentinels::builder().replicas(0).start();
    for (url, parts) in [
        (format!("redis://{}", node.addresses()), ["is a Sentinel", "redis+sentinel://"]),
        (node.url() + "x", ["SENTINEL: ERR No such master", "SENTINEL MASTERS"]),
        (
            format!("redis+sentinel://{}/locks", node.primary().addr()),
            ["unknown command", "redis://"],
        ),
    ] {
        init_says(&url, &parts).await;
        let error = refusal([url]).await.to_string();
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
}

/// An address of this server at which it denies its cluster mode, as the endpoints of some services do.
async fn hiding_cluster_mode(server: &RedisServer) -> String {
    let (listener, target) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), server.addr());
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let relay = async move |client: TcpStream| {
        let (mut requests, mut client) = client.into_split();
        let (mut replies, mut server) = TcpStream::connect(target).await?.into_split();
        tokio::spawn(async move { copy(&mut requests, &mut server).await });
        let mut bytes = Vec::with_capacity(1 << 16);
        while replies.read_buf(&mut bytes).await? > 0 {
            let text = String::from_utf8_lossy(&bytes).replace("enabled:1", "enabled:0");
            client.write_all(text.as_bytes()).await?;
            bytes.clear();
        }
        std::io::Result::Ok(())
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(async move { relay(client).await });
        }
    });
    url
}

#[tokio::test]
async fn the_error_for_a_server_with_shards_names_the_url_for_it() {
    let cluster = ClusterMode::start(1, 0);
    let server = cluster.server(0);
    init_says(&server.url(), &["cluster mode", "redis+cluster://"]).await;
    let url = hiding_cluster_mode(&server).await;
    init_says(&url, &["EVALSHA", "CROSSSLOT", "redis+cluster://"]).await;
}

#[tokio::test]
async fn the_error_for_forbidden_keys_suggests_a_prefix() {
    let server = RedisServer::builder().acl_user("app", "secret", "~app:* &* +@all").start();
    let url = server.url_as("app", "secret");
    init_says(&url, &["ZADD", "NOPERM", "?prefix="]).await;
    let builder = bare().node_urls([url + "?prefix=app:"]).initialise_new(None);
    full_turn(&builder.connect().await.unwrap(), "r").await;
}

#[tokio::test]
async fn init_reports_the_error_of_a_server_that_takes_no_writes() {
    let server = RedisServer::builder().config("min-replicas-to-write", "1").start();
    init_says(&server.url(), &["EVALSHA", "NOREPLICAS"]).await;
}

#[tokio::test]
async fn the_error_for_an_unknown_authority_names_a_fragment_that_works() {
    let cluster = with_tls(1, &TlsFiles::make(), "no");
    init_says(&cluster[0].url(), &["UnknownIssuer", "ssl_ca_certs="]).await;
    works(bare().node_urls([cluster[0].url() + "#insecure"]), &cluster).await;
}
