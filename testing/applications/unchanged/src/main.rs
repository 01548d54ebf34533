//! An application whose pool has TLS only through everlock's default features.

#[path = "../../work.rs"]
mod work;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("give the URL of a server")?;
    work::run(&url).await?;
    let insecure = everlock::Redlock::builder().node_urls([format!("{url}?init=test#insecure")]);
    insecure.connect().await?.mutex("reports").lock().await?.release().await?;
    Ok(())
}
