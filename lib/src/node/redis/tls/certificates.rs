//! The certificates of one client, which follow their files.
//!
//! The files are read before each handshake. The nodes and Sentinels of a client share what was read, so a broken file
//! causes one warning.
//!
//! Invariant: only usable files replace the certificates. If the file system hangs, it blocks one thread of the
//! blocking pool, and delays only the first connections, by at most [`READ_WITHIN`].

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::files::{Content, Files};
use super::settings::UsedCertificates;
use super::system::SystemAuthorities;
use crate::config::NodeTls;
use crate::observer::{Event, Observer};

/// A slower read takes effect for a later connection.
const READ_WITHIN: Duration = Duration::from_millis(500);

/// The certificates of all URLs of a client.
pub(crate) struct ClientCertificates {
    /// Those of the builder. A URL may add its own.
    pub(super) common: NodeTls,
    observer: Option<Arc<dyn Observer>>,
    followed: Mutex<Vec<Arc<Certificates>>>,
}

impl ClientCertificates {
    pub(crate) fn new(common: &NodeTls, observer: Option<Arc<dyn Observer>>) -> Self {
        Self { common: common.clone(), observer, followed: Mutex::default() }
    }

    /// Begins with the content that `tls` has, unless another URL has the same files. With `is_insecure`, no
    /// authorities are needed.
    pub(super) fn follow(&self, tls: NodeTls, is_insecure: bool) -> Arc<Certificates> {
        let (files, mut followed) = (Files::of(&tls), self.followed.lock());
        let trusts_system = tls.ca.is_none() && !is_insecure;
        let is_same =
            |it: &&Arc<Certificates>| it.files == files && it.system.is_some() == trusts_system;
        if let Some(same) = followed.iter().find(is_same) {
            return Arc::clone(same);
        }
        let system = trusts_system.then(SystemAuthorities::first);
        let used = UsedCertificates { given: tls, system: system.map(|it| Arc::clone(&it.store)) };
        let new = Arc::new(Certificates {
            seen: Arc::new(vec![LastRead::default(); files.len()].into()),
            files,
            system: system.cloned().map(Mutex::new),
            is_overdue: AtomicBool::new(false),
            used: Mutex::new(Arc::new(used)),
            observer: self.observer.clone(),
        });
        followed.push(Arc::clone(&new));
        new
    }
}

/// The certificates of the URLs that have the same files.
pub(super) struct Certificates {
    files: Vec<Files>,
    /// The default authorities at the last read, if they are the ones in use.
    system: Option<Mutex<Arc<SystemAuthorities>>>,
    /// One for each of `files`. It is locked during a read.
    seen: Arc<tokio::sync::Mutex<Vec<LastRead>>>,
    /// Whether the last connection has stopped waiting for a read.
    is_overdue: AtomicBool,
    used: Mutex<Arc<UsedCertificates>>,
    observer: Option<Arc<dyn Observer>>,
}

/// The result of the last read.
#[derive(Clone, Default)]
struct LastRead {
    content: Option<Arc<Content>>,
    warning: Option<String>,
}

impl Certificates {
    /// The last good certificates. The pointer changes only with their content.
    pub(super) fn used(&self) -> Arc<UsedCertificates> {
        Arc::clone(&self.used.lock())
    }

    /// The file or folder in which a further authority takes effect.
    pub(super) fn place_of_authorities(&self) -> Option<PathBuf> {
        match &self.system {
            Some(system) => system.lock().place().map(PathBuf::from),
            None => self.used().given.ca_path.clone(),
        }
    }

    /// Reads the files again.
    pub(super) async fn refresh(self: &Arc<Self>) {
        let hangs = self.is_overdue.load(Ordering::Relaxed) && self.seen.try_lock().is_err();
        if self.files.is_empty() && self.system.is_none() || hangs {
            return;
        }
        let read = async {
            let (this, mut seen) = (Arc::clone(self), Arc::clone(&self.seen).lock_owned().await);
            // The task keeps the lock if the connection stops waiting.
            let task = tokio::spawn(async move {
                for (files, seen) in this.files.iter().zip(seen.iter_mut()) {
                    this.read(files, seen).await;
                }
                this.read_system().await;
            });
            task.await
        };
        let is_overdue = tokio::time::timeout(READ_WITHIN, read).await.is_err();
        self.is_overdue.store(is_overdue, Ordering::Relaxed);
    }

    async fn read(&self, files: &Files, seen: &mut LastRead) {
        let (own, known) = (files.clone(), seen.content.clone());
        let read = tokio::task::spawn_blocking(move || own.read_if_changed(known.as_deref()));
        let Ok(Some(content)) = read.await else { return };
        let used = self.used();
        let renewed = files.renewed(&used.given, &content);
        seen.content = Some(Arc::new(content));
        let earlier = std::mem::replace(&mut seen.warning, renewed.as_ref().err().cloned());
        match renewed {
            Ok(Some(given)) => {
                *self.used.lock() =
                    Arc::new(UsedCertificates { given, system: used.system.clone() });
            }
            Err(warning) if earlier.as_ref() != Some(&warning) => self.warn(&warning),
            _ => {}
        }
    }

    async fn read_system(&self) {
        let Some(system) = &self.system else { return };
        let known = Arc::clone(&system.lock());
        let earlier = Arc::clone(&known.store);
        let read = tokio::task::spawn_blocking(move || known.renewed());
        let Ok((renewed, warnings)) = read.await else { return };
        if !Arc::ptr_eq(&earlier, &renewed.store) {
            let (given, system) = (self.used().given.clone(), Some(Arc::clone(&renewed.store)));
            *self.used.lock() = Arc::new(UsedCertificates { given, system });
        }
        *system.lock() = Arc::new(renewed);
        for warning in &warnings {
            self.warn(warning);
        }
    }

    pub(super) fn warn(&self, notice: &str) {
        if let Some(observer) = &self.observer {
            observer.event(&Event::CertificateProblem { notice });
        }
    }
}
