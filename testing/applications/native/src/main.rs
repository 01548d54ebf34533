//! An application with native-tls.

#[path = "../../work.rs"]
mod work;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("give the URL of a server")?;
    let early = everlock::Redlock::builder().node_urls([&url]).connect().await;
    assert!(early.is_err_and(|error| error.to_string().contains("`install_default`")));

    #[allow(deprecated, reason = "`ring` lacks post-quantum algorithms, but builds for each target")]
    rustls::crypto::ring::default_provider().install_default().expect("the first provider");
    work::run(&url).await
}
