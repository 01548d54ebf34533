//! An application with the default provider of rustls.

#[path = "../../work.rs"]
mod work;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("give the URL of a server")?;
    rustls::crypto::aws_lc_rs::default_provider().install_default().expect("the first provider");
    work::run(&url).await
}
