//! `everlock-probe URL` takes a lock, lets it be renewed, and cancels a wait for it.

use std::error::Error;
use std::time::Duration;

use everlock::Redlock;
use tokio::time::timeout;

const LEASE: Duration = Duration::from_secs(3);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).ok_or("the URL of a Redis server is missing")?;
    let connect = || Redlock::builder().node_urls([url.as_str()]).connect();
    let mutex = connect().await?.mutex("rust").lease(LEASE).max_wait(LEASE * 3);
    // If the cancelled wait took the lock, it would keep it for longer than `mutex` waits.
    let rival = connect().await?.mutex("rust").lease(LEASE * 10).fifo(true);

    let first = mutex.lock().await?;
    let token = first.token();
    let waited = timeout(LEASE * 2, rival.lock()).await;
    assert!(waited.is_err(), "the rival did not wait for two leases: {waited:?}");
    first.release().await?;

    let second = mutex.fifo(true).lock().await?;
    assert!(second.token() > token, "the tokens do not rise");
    second.release().await?;
    println!("Rust: a lock, its renewals and a cancelled wait");
    Ok(())
}
