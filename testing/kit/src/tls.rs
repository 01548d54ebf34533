//! Certificates for a test server on loopback, signed by a test authority.
//!
//! The `openssl` program creates them, so the kit needs no library for that.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::temp_dir::TempDir;

/// The certificates are valid for one day.
const DAYS: [&str; 2] = ["-days", "1"];

/// Creates an elliptic curve key, which is fast.
const NEW_KEY: [&str; 6] =
    ["req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];

/// The number of authorities so far. It is a part of their names, so that no two names are the same.
static AUTHORITIES: AtomicU32 = AtomicU32::new(0);

/// The PEM files of an authority and of a server at 127.0.0.1 and `localhost`. They are removed on drop. The
/// certificate of the server also works for a client.
#[derive(Debug)]
pub struct TlsFiles(TempDir);

impl TlsFiles {
    /// Creates new files, with a new authority.
    pub fn make() -> Self {
        let files = Self::authority();
        files.server("ca", &DAYS);
        files
    }

    /// The same, but the certificate of the server has expired.
    pub fn expired() -> Self {
        let files = Self::authority();
        files.server("ca", &["-days", "-1"]);
        files
    }

    /// The same, but the certificate of the server is only for `localhost`.
    pub fn without_address() -> Self {
        Self::for_name("localhost")
    }

    /// The same for another host name.
    pub fn for_name(name: &str) -> Self {
        let files = Self::authority();
        files.request("server", name);
        let extensions = format!("basicConstraints=critical,CA:FALSE\nsubjectAltName=DNS:{name}\n");
        files.sign("server", "ca", &extensions, &DAYS);
        files
    }

    /// The same, but an intermediate authority signs the certificate of the server.
    /// [`TlsFiles::certificate`] contains both certificates.
    pub fn chained() -> Self {
        let files = Self::authority();
        files.request("between", "everlock test, between");
        let extensions = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n";
        files.sign("between", "ca", extensions, &DAYS);
        files.server("between", &DAYS);
        let read = |name: &str| std::fs::read(files.0.path().join(name)).expect("it was made");
        let chain = [read("server.crt"), read("between.crt")].concat();
        std::fs::write(files.certificate(), chain).expect("a temporary file can be written");
        files
    }

    fn authority() -> Self {
        let files = Self(TempDir::new("tls"));
        let number = AUTHORITIES.fetch_add(1, Ordering::Relaxed);
        let subject = format!("/CN=everlock test {number}");
        let authority = ["-x509", "-subj", &subject, "-keyout", "ca.key", "-out", "ca.crt"];
        files.openssl(&[&NEW_KEY[..], &authority, &DAYS].concat());
        files
    }

    fn server(&self, authority: &str, days: &[&str]) {
        self.request("server", "localhost");
        let extensions =
            "basicConstraints=critical,CA:FALSE\nsubjectAltName=IP:127.0.0.1,DNS:localhost\n";
        self.sign("server", authority, extensions, days);
    }

    /// Creates a key and a certificate signing request.
    fn request(&self, name: &str, common_name: &str) {
        let (subject, key) = (format!("/CN={common_name}"), format!("{name}.key"));
        let request = format!("{name}.csr");
        let request = ["-subj", &subject, "-keyout", &key, "-out", &request];
        self.openssl(&[&NEW_KEY[..], &request].concat());
    }

    fn sign(&self, name: &str, authority: &str, extensions: &str, days: &[&str]) {
        std::fs::write(self.0.path().join("extensions"), extensions)
            .expect("a temporary file can be written");
        let [request, signed] = ["csr", "crt"].map(|end| format!("{name}.{end}"));
        let [ca, ca_key] = ["crt", "key"].map(|end| format!("{authority}.{end}"));
        let sign = ["x509", "-req", "-in", &request, "-CA", &ca, "-CAkey", &ca_key];
        let signed = ["-CAcreateserial", "-extfile", "extensions", "-out", &signed];
        self.openssl(&[&sign[..], &signed, days].concat());
    }

    /// The certificate of the authority, for clients.
    pub fn ca(&self) -> PathBuf {
        self.0.path().join("ca.crt")
    }

    /// The certificate of the server.
    pub fn certificate(&self) -> PathBuf {
        self.0.path().join("server.crt")
    }

    /// The private key of the server.
    pub fn key(&self) -> PathBuf {
        self.0.path().join("server.key")
    }

    fn openssl(&self, args: &[&str]) {
        let run = Command::new("openssl").args(args).current_dir(self.0.path()).output();
        let run = run.expect("openssl is installed");
        assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    }
}
