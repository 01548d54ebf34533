//! Chooses the provider of cryptography. The one that the application has installed always comes first.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

const MISSING: &str = "with `--cfg everlock_own_tls`, the application chooses the cryptography: call \
    `install_default` on a provider of rustls before connecting";

/// The provider for connections. If the process has none, this installs `ring`: the redis crate needs one, and programs
/// rely on that.
pub(crate) fn crypto_provider() -> Result<Arc<CryptoProvider>, &'static str> {
    let _ = Arc::unwrap_or_clone(current()?).install_default();
    current()
}

/// The provider for connections: the one that is installed, or else `ring`. This installs nothing.
#[allow(
    deprecated,
    reason = "later versions of rustls prefer a provider that needs CMake to build"
)]
pub(super) fn current() -> Result<Arc<CryptoProvider>, &'static str> {
    let provider = CryptoProvider::get_default().cloned();
    #[cfg(not(everlock_own_tls))]
    #[allow(
        deprecated,
        reason = "`ring` lacks post-quantum algorithms, but builds for each target"
    )]
    let provider = provider.or_else(|| Some(Arc::new(rustls::crypto::ring::default_provider())));
    provider.ok_or(MISSING)
}
