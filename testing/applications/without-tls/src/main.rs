//! An application without TLS. It gets locks from a plain server, and an error for each way to ask for TLS.

use std::time::Duration;

use everlock::{NodeTls, Redlock};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let encrypted = std::env::args().nth(1).ok_or("give the URL of a server with TLS")?;
    let plain = std::env::args().nth(2).ok_or("also give the path of its Unix socket")?;
    let plain = format!("unix://{plain}?init=test");
    let address = encrypted.trim_start_matches("rediss://");
    let with_url = |url: &str| Redlock::builder().node_urls([url]);

    for builder in [
        with_url(&encrypted),
        with_url(&format!("{encrypted}#insecure")),
        with_url(&format!("rediss+cluster://{address}")),
        with_url(&format!("rediss+sentinel://{address}/main?sentinel_tls=false")),
        with_url(&format!("redis+sentinel://{address}/main?sentinel_tls=true")),
        with_url(&plain).node_tls(NodeTls::default().ca("an authority")),
        with_url(&plain).node_tls(NodeTls::default().identity("a certificate", "a key")),
    ] {
        let connected = tokio::time::timeout(Duration::from_secs(1), builder.connect()).await?;
        let error = connected.expect_err("there is no TLS").to_string();
        assert!(error.contains("turn on its feature `tls`"), "{error}");
    }

    with_url(&plain).connect().await?.mutex("letters").lock().await?.release().await?;
    Ok(())
}
