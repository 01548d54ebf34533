//! Reloads the certificate of the API when its files change, and warns before it expires.
//!
//! Invariant: invalid files never replace a certificate.

use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use rustls::ServerConfig;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::settings::{Pem, ServerTls};

/// Automatic renewals happen earlier than this many days before the expiry.
const WARN_DAYS: i64 = 14;
const SECONDS_PER_DAY: i64 = 24 * 60 * 60;
/// How often the files of the certificate are read.
const READ_EVERY: Duration = Duration::from_secs(2);

/// The configuration for new connections.
pub(super) type Certificates = watch::Receiver<Arc<ServerConfig>>;

/// Watches the files of the certificate for as long as the runtime exists, and reloads them without a restart.
///
/// The files are also read on SIGHUP. Changes are detected by content: mounted files change behind a link, and
/// timestamps depend on the clock. New content is used after two equal reads in a row, since certificate and
/// key are not written at the same time. On SIGHUP it is used at once. An error is logged once for each
/// content.
pub(super) fn watch_files(tls: ServerTls) -> std::io::Result<Certificates> {
    let hangup = signal(SignalKind::hangup())?;
    let (sender, current) = watch::channel(Arc::clone(&tls.config));
    tokio::spawn(reload(tls, sender, hangup));
    Ok(current)
}

async fn reload(tls: ServerTls, sender: watch::Sender<Arc<ServerConfig>>, mut hangup: Signal) {
    let files = Arc::new(tls.files);
    let mut expiry = Expiry::of(&tls.pem);
    let mut used = tls.pem.clone();
    // The content at the last read, and the content that was last used or refused.
    let (mut last, mut handled) = (Ok(tls.pem.clone()), Ok(tls.pem));
    loop {
        expiry.warn();
        let is_forced = tokio::select! {
            () = tokio::time::sleep(READ_EVERY) => false,
            Some(()) = hangup.recv() => true,
        };
        let files = Arc::clone(&files);
        // File systems may hang, so the read has its own thread.
        let reading =
            tokio::task::spawn_blocking(move || files.read(&crate::settings::text::read_file));
        let Ok(content) = reading.await else {
            continue;
        };
        let is_settled = content == last;
        last.clone_from(&content);
        if !is_forced && (!is_settled || content == handled) {
            continue;
        }
        let loaded = content.clone().and_then(|pem| {
            let config = pem.load()?;
            pem.check_complete(&used)?;
            expiry.replace(&pem)?;
            Ok((config, pem))
        });
        match loaded {
            Ok((config, pem)) => {
                used = pem;
                tracing::info!("the certificate was reloaded");
                sender.send_replace(config);
            }
            Err((flag, problem)) => {
                tracing::error!("the new certificate is not used: --{flag}: {problem}");
            }
        }
        handled = content;
    }
}

/// The whole days until this second. Negative if it has passed.
fn days_until(second: i64) -> i64 {
    let now = i64::try_from(SystemClock.wall().as_micros() / 1_000_000).unwrap_or(i64::MAX);
    second.saturating_sub(now).div_euclid(SECONDS_PER_DAY)
}

/// The expiry of the certificate in use.
struct Expiry {
    /// Seconds since the epoch.
    at: i64,
    /// The days that were left at the last warning.
    warned_at: i64,
}

impl Expiry {
    fn of(pem: &Pem) -> Self {
        Self { at: pem.expires_at().unwrap_or(i64::MAX), warned_at: WARN_DAYS }
    }

    /// Logs one line for each day.
    fn warn(&mut self) {
        let days = days_until(self.at);
        if days >= self.warned_at {
            return;
        }
        self.warned_at = days;
        if days < 0 {
            tracing::error!("the certificate has expired, and clients refuse it: renew --tls-cert");
        } else {
            tracing::warn!(days, "the certificate expires soon: renew --tls-cert");
        }
    }

    /// Changes to new files. An expired certificate does not replace one that is valid for longer.
    fn replace(&mut self, pem: &Pem) -> Result<(), (&'static str, String)> {
        let new = Self::of(pem);
        if new.at < self.at && days_until(new.at) < 0 {
            return Err(("tls-cert", "it has expired".to_owned()));
        }
        *self = new;
        Ok(())
    }
}
