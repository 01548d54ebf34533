//! C libraries that are preloaded into a process, to change its clock, to record its syncs or to answer its DNS.
//!
//! They are compiled with `cc` on first use and stored next to the test program.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash as _, Hasher as _};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::sync::OnceLock;
use std::{env, fs};

/// One preloaded library.
#[derive(Debug)]
pub(crate) struct Shim {
    name: &'static str,
    source: &'static str,
    built: OnceLock<PathBuf>,
}

/// Changes the wall clock by the offset in the file `TESTKIT_CLOCK`.
pub(crate) static CLOCK: Shim = Shim::new("clock", include_str!("clock.c"));

/// Records in the directory `TESTKIT_SYNCED` how much of the append-only file is synced.
pub(crate) static DISK: Shim = Shim::new("disk", include_str!("disk.c"));

/// Resolves the names in `.test`, by the file `TESTKIT_DNS`.
pub(crate) static DNS: Shim = Shim::new("dns", include_str!("dns.c"));

impl Shim {
    const fn new(name: &'static str, source: &'static str) -> Self {
        Self { name, source, built: OnceLock::new() }
    }

    /// The path of the library. Compiles it if necessary.
    pub(crate) fn library(&self) -> &Path {
        self.built.get_or_init(|| self.build())
    }

    /// Several test programs may compile it at the same time. Each one writes its own file and renames it, so
    /// no program loads an incomplete file.
    fn build(&self) -> PathBuf {
        let mut hasher = DefaultHasher::new();
        self.source.hash(&mut hasher);
        let program = env::current_exe().expect("a running program has a path");
        let folder = program.parent().expect("a program is in a directory");
        let name = format!("testkit-{}-{:016x}", self.name, hasher.finish());
        let library = folder.join(format!("{name}.so"));
        if library.exists() {
            return library;
        }
        let fresh = folder.join(format!("{name}.{}.so", process::id()));
        let mut compiler = Command::new("cc")
            .args(["-shared", "-fPIC", "-O2", "-Wall", "-o"])
            .arg(&fresh)
            .args(["-x", "c", "-"])
            .stdin(Stdio::piped())
            .spawn()
            .expect("there is a C compiler, since Rust links with it");
        let mut source = compiler.stdin.take().expect("its input is a pipe");
        source.write_all(self.source.as_bytes()).expect("the compiler reads its input");
        drop(source);
        let status = compiler.wait().expect("our own child can be waited for");
        assert!(status.success(), "{} is not compiled: {status}", self.name);
        fs::rename(&fresh, &library).expect("a file can be renamed within its directory");
        library
    }
}
