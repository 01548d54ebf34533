//! Passes the connections of `everlock lock` on to the load balancer, and notes its extensions that fail.

use std::io;
use std::net::SocketAddr;

use everlock_testkit::HaProxy;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::now;

/// Gets the proxy of a failed extension if its response names one, and the time at which it was sent.
type OnFailure<'a> = &'a (dyn Fn(Option<usize>, u64) + Sync);

/// Relays all connections until it is dropped.
pub(super) async fn relay(listener: TcpListener, balancer: SocketAddr, on_failure: OnFailure<'_>) {
    let mut connections = FuturesUnordered::new();
    let serve = async |client: TcpStream| {
        let mut extension = None;
        // Either side may break the connection.
        let _ = pass(client, balancer, &mut extension, on_failure).await;
        if let Some(sent) = extension {
            on_failure(None, sent);
        }
    };
    loop {
        tokio::select! {
            accepted = listener.accept() => connections.push(serve(accepted.unwrap().0)),
            Some(()) = connections.next() => {}
        }
    }
}

/// Passes one connection on. `extension` has the time of an extension that awaits its response.
async fn pass(
    mut client: TcpStream,
    balancer: SocketAddr,
    extension: &mut Option<u64>,
    on_failure: OnFailure<'_>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(balancer).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut request, mut response) = (Vec::new(), Vec::new());
    loop {
        request.clear();
        response.clear();
        let length = tokio::select! {
            read = client.read_buf(reserved(&mut request)) => read?,
            read = server.read_buf(reserved(&mut response)) => read?,
        };
        if length == 0 {
            return Ok(());
        }
        if request.starts_with(b"POST /lock/extend ") {
            *extension = Some(now());
        }
        if let Some(sent) = extension.take_if(|_| !response.is_empty())
            && !response.starts_with(b"HTTP/1.1 200 ")
        {
            on_failure(proxy_of(&String::from_utf8_lossy(&response)), sent);
        }
        server.write_all(&request).await?;
        client.write_all(&response).await?;
    }
}

/// Makes room for the head of a message, so that one read gets all of it.
fn reserved(buffer: &mut Vec<u8>) -> &mut Vec<u8> {
    buffer.reserve(8_192);
    buffer
}

fn proxy_of(response: &str) -> Option<usize> {
    let mut headers = response.lines().filter_map(|line| line.split_once(": "));
    headers.find(|(name, _)| name.eq_ignore_ascii_case(HaProxy::PROXY_HEADER))?.1.parse().ok()
}
