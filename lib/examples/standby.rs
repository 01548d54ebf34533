//! Waits until this process is the leader, also through outages. The arguments are the URLs of the nodes.

use std::time::Duration;

use everlock::lease::{Lease, LeaseOptions, LeaseToken};
use everlock::{OwnerId, Redlock};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let redlock = Redlock::builder().node_urls(std::env::args().skip(1)).connect().await?;
    let options = LeaseOptions::named("leader", OwnerId::fresh().as_str());
    let lease = redlock.lease(options.build()?)?;
    loop {
        let token = lease.wait_with_token().await?;
        tokio::select! {
            reason = lease.lost() => eprintln!("not the leader: {reason:?}"),
            () = serve(token) => return Ok(lease.release().await?),
        }
    }
}

async fn serve(token: LeaseToken) {
    loop {
        println!("leading with token {token}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
