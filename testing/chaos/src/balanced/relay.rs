//! Passes the connections of `everlock lock` on to the load balancer, and notes its acquires and extensions.

use std::io;
use std::net::SocketAddr;

use everlock_testkit::HaProxy;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::recorder::Exchange;
use crate::now;

type OnExchange<'a> = &'a (dyn Fn(Exchange) + Sync);

/// Notes a request that has no response when its connection or the relay ends.
struct Open<'a> {
    request: Option<Exchange>,
    note: OnExchange<'a>,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        if let Some(request) = self.request {
            (self.note)(Exchange { ended: now(), ..request });
        }
    }
}

/// Relays all connections until it is dropped.
pub(super) async fn relay(listener: TcpListener, balancer: SocketAddr, note: OnExchange<'_>) {
    let mut connections = FuturesUnordered::new();
    let serve = async |client: TcpStream| {
        let mut open = Open { request: None, note };
        // Either side may break the connection.
        let _ = pass(client, balancer, &mut open.request, note).await;
    };
    loop {
        tokio::select! {
            accepted = listener.accept() => connections.push(serve(accepted.unwrap().0)),
            Some(()) = connections.next() => {}
        }
    }
}

/// Passes one connection on. `open` is the request that awaits its response.
async fn pass(
    mut client: TcpStream,
    balancer: SocketAddr,
    open: &mut Option<Exchange>,
    note: OnExchange<'_>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(balancer).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut request, mut response) = (Vec::new(), Vec::new());
    loop {
        request.clear();
        response.clear();
        let length = tokio::select! {
            // After a stall of this process, a response may be there whose client has given up. That is no success.
            biased;
            read = client.read_buf(reserved(&mut request)) => read?,
            read = server.read_buf(reserved(&mut response)) => read?,
        };
        if length == 0 {
            return Ok(());
        }
        let is_extension = request.starts_with(b"POST /lock/extend ");
        if is_extension || request.starts_with(b"POST /lock/acquire ") {
            let sent = now();
            *open = Some(Exchange { proxy: None, is_extension, sent, ended: sent, granted: None });
        }
        if let Some(answered) = open.take_if(|_| !response.is_empty()) {
            note(exchange(&String::from_utf8_lossy(&response), answered));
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

fn exchange(response: &str, request: Exchange) -> Exchange {
    let header = |wanted| {
        let mut headers = response.lines().filter_map(|line| line.split_once(": "));
        Some(headers.find(|(name, _)| name.eq_ignore_ascii_case(wanted))?.1)
    };
    let proxy = header(HaProxy::PROXY_HEADER).and_then(|text| text.parse().ok());
    let dur = header("server-timing").and_then(|text| text.split_once("dur=")?.1.parse().ok());
    let granted =
        response.starts_with("HTTP/1.1 200 ").then(|| request.sent + dur.unwrap_or(0) * 1_000);
    Exchange { proxy, ended: now(), granted, ..request }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Mutex;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn a_response_whose_client_has_given_up_is_no_success() {
        const REQUEST: &[u8] = b"POST /lock/extend HTTP/1.1\r\n\r\n";
        let listen = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (front, back, noted) = (listen().await, listen().await, Mutex::new(Vec::new()));
        let note = |exchange: Exchange| noted.lock().unwrap().push(exchange.granted);
        for _ in 0..20 {
            let mut client = TcpStream::connect(front.local_addr().unwrap()).await.unwrap();
            client.write_all(REQUEST).await.unwrap();
            let (accepted, mut open) = (front.accept().await.unwrap().0, None);
            let mut passing = pin!(pass(accepted, back.local_addr().unwrap(), &mut open, &note));
            let asked = async {
                let mut server = back.accept().await.unwrap().0;
                server.read_exact(&mut [0; REQUEST.len()]).await.unwrap();
                server
            };
            let mut server = tokio::select! {
                server = asked => server,
                ended = &mut passing => panic!("{ended:?}"),
            };
            // The relay stalls while both of these arrive.
            drop(client);
            server.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
            passing.await.unwrap();
        }
        assert_eq!(*noted.lock().unwrap(), []);
    }
}
