//! Host names for local servers, which a program under test resolves as slowly as the test likes.

use std::fs;
use std::net::Ipv4Addr;
use std::time::Duration;

use crate::TempDir;
use crate::shim::DNS;

/// Resolves each name that ends in `.test` to 127.0.0.1 or another address, in the programs that get its [variables](Self::env).
#[derive(Debug)]
pub struct TestDns {
    /// Contains the file with the delay and the address.
    dir: TempDir,
    file: String,
}

impl TestDns {
    /// Each name takes this long at first.
    pub fn new(delay: Duration) -> Self {
        let dir = TempDir::new("dns");
        let dns = Self { file: dir.path().join("delay").display().to_string(), dir };
        dns.set_delay(delay);
        dns
    }

    /// Applies to calls that begin from now on. With a dead name server, the system's resolver takes 5 s.
    pub fn set_delay(&self, delay: Duration) {
        self.answer(Ipv4Addr::LOCALHOST, delay);
    }

    /// Moves all names to this address.
    pub fn answer(&self, address: Ipv4Addr, delay: Duration) {
        let next = self.dir.path().join("next");
        fs::write(&next, format!("{} {address}", delay.as_millis()))
            .expect("the directory is ours");
        fs::rename(next, &self.file).expect("a file can be renamed within its directory");
    }

    /// The environment variables for a program.
    pub fn env(&self) -> [(&str, &str); 2] {
        let library = DNS.library().to_str().expect("the path of the tests is text");
        [("LD_PRELOAD", library), ("TESTKIT_DNS", &self.file)]
    }

    /// The same URL or address, with a host name in place of 127.0.0.1.
    pub fn named(url: &str) -> String {
        url.replace("127.0.0.1", "redis.test")
    }
}
