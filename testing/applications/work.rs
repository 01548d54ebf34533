//! What each application does.

use std::error::Error;

use deadpool_redis::{Config, Runtime, redis};
use everlock::Redlock;

/// Uses the application's own pool, and then takes a lock by the URL and through that pool.
pub async fn run(url: &str) -> Result<(), Box<dyn Error>> {
    let pool = Config::from_url(url).create_pool(Some(Runtime::Tokio1))?;
    redis::cmd("PING").exec_async(&mut pool.get().await?).await?;

    let url = format!("{url}?init=test");
    let by_url = Redlock::builder().node_urls([&url]).connect().await?;
    let guard = by_url.mutex("invoices").lock().await?;
    let by_pool = Redlock::builder().node_pool_with_url(&url, pool).connect().await?;
    assert!(by_pool.mutex("invoices").try_lock().await?.is_none());
    guard.release().await?;
    by_pool.mutex("invoices").lock().await?.release().await?;
    Ok(())
}
