//! Connects to one of the addresses of a host name.
//!
//! They may belong to one server, as with IPv4 and IPv6, or to an old server and its successor. A client stays with the
//! address that has worked last, so that a restart shows as one in place, and the other addresses get no connections
//! that it would only drop.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{sleep, timeout};

/// The other addresses are tried if the first one has not answered within this time. They are tried at once, since the
/// whole attempt may have only a second, however many of them are dead.
const OTHERS_AFTER: Duration = Duration::from_millis(250);

/// The first of these addresses for which `open` succeeds, and its result. The error is that of the last one.
pub(super) async fn first_that_answers<T, E: From<io::Error>, F: Future<Output = Result<T, E>>>(
    addresses: &[SocketAddr],
    last_good: Option<IpAddr>,
    open: impl Fn(SocketAddr) -> F,
) -> Result<(SocketAddr, T), E> {
    let preferred = addresses.iter().copied().find(|it| Some(it.ip()) == last_good);
    let first = preferred.or_else(|| addresses.first().copied());
    let mut others: Vec<_> = addresses.iter().copied().filter(|it| Some(*it) != first).collect();
    let attempt = |address| {
        let opening = open(address);
        async move { (address, opening.await) }
    };
    let mut attempts: FuturesUnordered<_> = first.map(attempt).into_iter().collect();
    let mut failure = io::Error::other("the host has no address").into();
    let (address, opened) = loop {
        tokio::select! {
            biased;
            ended = attempts.next() => match ended {
                Some((address, Ok(opened))) => break (address, opened),
                Some((_, Err(error))) => failure = error,
                None => return Err(failure),
            },
            () = sleep(OTHERS_AFTER), if !others.is_empty() => {}
        }
        attempts.extend(others.drain(..).map(attempt));
    };
    drop(attempts);
    // A server that restarts may have begun to listen between the two attempts.
    if let Some(preferred) = preferred.filter(|it| *it != address)
        && let Ok(Ok(opened)) = timeout(OTHERS_AFTER, open(preferred)).await
    {
        return Ok((preferred, opened));
    }
    Ok((address, opened))
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// The host that is chosen among 1, 2 and 3, and those that were tried. Each letter says what the next attempt
    /// does: it is accepted, is refused, or hangs.
    async fn chosen(last_good: u8, outcomes: &str) -> (Option<u8>, Vec<u8>) {
        let address = |host: u8| SocketAddr::from(([10, 0, 0, host], u16::from(host)));
        let host = |address: SocketAddr| u8::try_from(address.port()).unwrap();
        let tried = Mutex::new(Vec::new());
        let open = |address| {
            let outcome = outcomes.as_bytes()[tried.lock().len()];
            tried.lock().push(host(address));
            async move {
                match outcome {
                    b'a' => Ok(()),
                    b'r' => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                    _ => std::future::pending().await,
                }
            }
        };
        let all = [1, 2, 3].map(address);
        let found = first_that_answers(&all, Some(address(last_good).ip()), open).await;
        (found.ok().map(|(address, ())| host(address)), tried.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn other_addresses_are_tried_only_if_the_last_good_one_fails() {
        assert_eq!(chosen(2, "a").await, (Some(2), vec![2]));
        assert_eq!(chosen(9, "a").await, (Some(1), vec![1]));
        assert_eq!(chosen(2, "hhah").await, (Some(3), vec![2, 1, 3, 2]));
        assert_eq!(chosen(2, "rahr").await, (Some(1), vec![2, 1, 3, 2]));
        assert_eq!(chosen(2, "raha").await, (Some(2), vec![2, 1, 3, 2]));
        assert_eq!(chosen(2, "rrr").await, (None, vec![2, 1, 3]));
    }

    #[tokio::test(start_paused = true)]
    async fn further_dead_addresses_add_no_delay() {
        let began = tokio::time::Instant::now();
        assert_eq!(chosen(9, "hha").await.0, Some(3));
        assert!(began.elapsed() < 2 * OTHERS_AFTER);
    }
}
