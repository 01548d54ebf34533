//! The authorities that are trusted by default: those of the system, which follow their files, and Mozilla's, since
//! many containers have none.
//!
//! A system has hundreds of these files, so only those whose [`FileStamp`] has changed are read again.
//!
//! Invariant: a file that can't be used keeps its last good certificates, unless it is removed from its folder. No lock
//! is shared by the whole process, so a fork can't inherit one that is held.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, Metadata};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, UNIX_EPOCH};
use std::{env, io};

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::files::Files;
use crate::config::text::{CUT_OFF, absolute, is_cut_off, read_file, strict_pem};

type Roots = Arc<[CertificateDer<'static>]>;

static FIRST: LazyLock<Arc<SystemAuthorities>> = LazyLock::new(|| {
    let places = Places::of_variables().or_else(Places::usual);
    let first = if let Some(places) = places {
        let files = places.read(&BTreeMap::new());
        SystemAuthorities { store: store_of(&files), places: Arc::new(places), files }
    } else {
        let store = with_public(rustls_native_certs::load_native_certs().certs);
        SystemAuthorities { store, places: Arc::default(), files: BTreeMap::new() }
    };
    Arc::new(first)
});

/// The default authorities at one time.
pub(super) struct SystemAuthorities {
    places: Arc<Places>,
    files: BTreeMap<PathBuf, Known>,
    /// The pointer changes only with the certificates.
    pub(super) store: Arc<RootCertStore>,
}

impl SystemAuthorities {
    /// Those that the process has read first.
    pub(super) fn first() -> &'static Arc<Self> {
        &FIRST
    }

    /// The file or folder that takes further authorities. `None` if the system keeps them elsewhere.
    pub(super) fn place(&self) -> Option<&Path> {
        self.places.file.iter().chain(&self.places.folders).next().map(PathBuf::as_path)
    }

    /// Reads the files that have changed, which may block. Also returns a warning for each new problem.
    pub(super) fn renewed(&self) -> (Self, Vec<String>) {
        let files = self.places.read(&self.files);
        let warning = |(path, known): (&PathBuf, &Known)| {
            let is_new = self.files.get(path).is_none_or(|it| it.problem != known.problem);
            let problem = known.problem.as_ref().filter(|_| is_new)?;
            Some(Files::Authorities(path.clone()).warning(problem))
        };
        let warnings = files.iter().filter_map(warning).collect();
        let is_same = certificates_of(&files).eq(certificates_of(&self.files));
        let store = if is_same { Arc::clone(&self.store) } else { store_of(&files) };
        (Self { places: Arc::clone(&self.places), files, store }, warnings)
    }
}

fn certificates_of(
    files: &BTreeMap<PathBuf, Known>,
) -> impl Iterator<Item = &CertificateDer<'static>> {
    files.values().flat_map(|known| known.certificates.iter())
}

fn store_of(files: &BTreeMap<PathBuf, Known>) -> Arc<RootCertStore> {
    let mut all: Vec<_> = certificates_of(files).collect();
    all.sort_unstable_by(|one, other| one[..].cmp(&other[..]));
    all.dedup();
    with_public(all.into_iter().cloned())
}

fn with_public(others: impl IntoIterator<Item = CertificateDer<'static>>) -> Arc<RootCertStore> {
    let public = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned();
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(public.chain(others));
    Arc::new(store)
}

/// Where the system's authorities are.
#[derive(Default)]
struct Places {
    file: Option<PathBuf>,
    folders: Vec<PathBuf>,
}

impl Places {
    fn of_variables() -> Option<Self> {
        let file = env::var_os("SSL_CERT_FILE").map(PathBuf::from);
        let folders = env::var_os("SSL_CERT_DIR").unwrap_or_default();
        let named = |path: PathBuf| (!path.as_os_str().is_empty()).then(|| absolute(&path));
        let folders: Vec<_> = env::split_paths(&folders).filter_map(named).collect();
        (file.is_some() || !folders.is_empty())
            .then(|| Self { file: file.and_then(named), folders })
    }

    #[cfg(all(unix, not(target_os = "macos")))]
    #[expect(clippy::unnecessary_wraps, reason = "other systems have no such files")]
    fn usual() -> Option<Self> {
        let found = openssl_probe::probe();
        Some(Self { file: found.cert_file, folders: found.cert_dir })
    }

    #[cfg(not(all(unix, not(target_os = "macos"))))]
    const fn usual() -> Option<Self> {
        None
    }

    /// The files that are there now, with what is `known` of those that have not changed.
    fn read(&self, known: &BTreeMap<PathBuf, Known>) -> BTreeMap<PathBuf, Known> {
        let with_metadata = |path: PathBuf| (fs::metadata(&path), path);
        let mut all: Vec<_> = self.file.iter().cloned().map(with_metadata).collect();
        for folder in &self.folders {
            let entries = fs::read_dir(folder).and_then(|entries| {
                entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()
            });
            if let Ok(entries) = entries {
                let is_file = |(metadata, _): &(io::Result<Metadata>, PathBuf)| match metadata {
                    Ok(metadata) => metadata.is_file(),
                    Err(error) => error.kind() != io::ErrorKind::NotFound,
                };
                all.extend(entries.into_iter().map(with_metadata).filter(is_file));
            } else {
                let earlier = known.keys().filter(|path| path.parent() == Some(folder));
                all.extend(earlier.cloned().map(with_metadata));
            }
        }
        // Most files have several links.
        let mut by_stamp: HashMap<FileStamp, Known> = HashMap::new();
        let read = |(metadata, path): (io::Result<Metadata>, PathBuf)| {
            // A pipe gives its content only once, and a second read may wait for ever.
            let is_stream = metadata.as_ref().is_ok_and(|it| !it.is_file() && !it.is_dir());
            let stamp = metadata.ok().map(|metadata| FileStamp::of(&path, &metadata));
            let earlier = known.get(&path);
            let same = earlier.filter(|it| is_stream || stamp.is_some() && it.stamp == stamp);
            if let Some(same) = same.or_else(|| by_stamp.get(stamp.as_ref()?)) {
                return (path, same.clone());
            }
            let (now, is_good) = Known::read(&path, stamp, earlier);
            by_stamp.extend(now.stamp.clone().filter(|_| is_good).map(|it| (it, now.clone())));
            (path, now)
        };
        all.into_iter().map(read).collect()
    }
}

/// The result of the last read of a file.
#[derive(Clone)]
struct Known {
    /// `None` if the read has failed, so that it is repeated.
    stamp: Option<FileStamp>,
    certificates: Roots,
    /// Why the certificates are those of an earlier read.
    problem: Option<String>,
}

impl Known {
    /// Also returns whether the file is good. Folders may have other files, too, so a problem counts only if the file
    /// had certificates before.
    fn read(path: &Path, stamp: Option<FileStamp>, earlier: Option<&Self>) -> (Self, bool) {
        let content = read_file(path);
        let stamp = stamp.filter(|_| content.is_ok());
        let pem = strict_pem(content.as_deref().unwrap_or_default());
        let sections: Vec<_> = CertificateDer::pem_slice_iter(&pem).collect();
        let problem = match content {
            Err(error) => Some(format!("a file can't be read: {error}")),
            Ok(_) if is_cut_off(&pem) => Some(format!("a file {CUT_OFF}")),
            Ok(_) if sections.is_empty() || sections.iter().any(Result::is_err) => {
                Some("the authority is no certificate in PEM".to_owned())
            }
            Ok(_) => None,
        };
        let is_good = problem.is_none();
        let known = if let Some(kept) = earlier.filter(|it| !is_good && !it.certificates.is_empty())
        {
            Self { stamp, certificates: Arc::clone(&kept.certificates), problem }
        } else {
            Self { stamp, certificates: sections.into_iter().flatten().collect(), problem: None }
        };
        (known, is_good)
    }
}

/// Identifies a file and its content without reading it.
#[derive(Clone, PartialEq, Eq, Hash)]
struct FileStamp {
    length: u64,
    modified: Option<Duration>,
    /// The device, the inode and the time of its last change. They also show a replacement that keeps the other two.
    #[cfg(unix)]
    file: (u64, u64, i64, i64),
    #[cfg(not(unix))]
    file: PathBuf,
}

impl FileStamp {
    #[cfg_attr(unix, expect(unused_variables, reason = "the inode identifies the file"))]
    fn of(path: &Path, metadata: &Metadata) -> Self {
        #[cfg(unix)]
        let file = {
            use std::os::unix::fs::MetadataExt as _;
            (metadata.dev(), metadata.ino(), metadata.ctime(), metadata.ctime_nsec())
        };
        #[cfg(not(unix))]
        let file = path.to_owned();
        Self {
            length: metadata.len(),
            modified: metadata.modified().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok()),
            file,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_public_authorities_are_trusted_by_default() {
        let mut public = RootCertStore::empty();
        public.add_parsable_certificates(webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter().cloned());
        assert!(!public.is_empty());
        assert!(public.roots.iter().all(|root| FIRST.store.roots.contains(root)));
    }

    #[test]
    fn the_system_has_the_authorities_that_rustls_finds() {
        let usual = with_public(rustls_native_certs::load_native_certs().certs);
        assert_eq!(FIRST.store.roots, usual.roots);
    }

    #[test]
    fn files_that_have_not_changed_are_not_parsed_again() {
        let (renewed, warnings) = FIRST.renewed();
        assert!(Arc::ptr_eq(&renewed.store, &FIRST.store) && warnings.is_empty());
        for (path, known) in FIRST.files.iter().filter(|(_, it)| !it.certificates.is_empty()) {
            assert!(Arc::ptr_eq(&known.certificates, &renewed.files[path].certificates));
        }
    }
}
