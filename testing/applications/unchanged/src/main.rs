//! An application for release 0.6.0, whose pool has TLS only through everlock's features. Don't adapt it.

#[path = "../../work.rs"]
mod work;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("give the URL of a server")?;
    work::run(&url).await?;
    everlock::NodeTls::default().client(&format!("{url}#insecure"))?.get_connection()?;
    Ok(())
}
