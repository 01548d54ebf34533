//! Host names for local servers, which a program under test resolves where and as slowly as the test likes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use parking_lot::Mutex;

use crate::TempDir;
use crate::shim::DNS;

/// Resolves each name that ends in `.test` to 127.0.0.1 or other addresses, in the programs that get its [variables](Self::env).
#[derive(Debug)]
pub struct TestDns {
    /// Contains the file with the records.
    dir: TempDir,
    file: String,
    records: Mutex<Records>,
}

#[derive(Debug)]
struct Records {
    delay: Duration,
    listed: BTreeMap<String, Vec<IpAddr>>,
    /// The address of all other names.
    others: Ipv4Addr,
}

impl TestDns {
    /// Each name takes this long at first.
    pub fn new(delay: Duration) -> Self {
        let dir = TempDir::new("dns");
        let file = dir.path().join("records").display().to_string();
        let records = Records { delay, listed: BTreeMap::new(), others: Ipv4Addr::LOCALHOST };
        let dns = Self { dir, file, records: Mutex::new(records) };
        dns.set_delay(delay);
        dns
    }

    /// Applies to calls that begin from now on. With a dead name server, the system's resolver takes 5 s.
    pub fn set_delay(&self, delay: Duration) {
        self.change(|records| records.delay = delay);
    }

    /// Moves all names to this address.
    pub fn answer(&self, address: Ipv4Addr, delay: Duration) {
        self.change(|records| {
            *records = Records { delay, listed: BTreeMap::new(), others: address };
        });
    }

    /// Gives one name these addresses, in this order.
    pub fn list(&self, name: &str, addresses: &[IpAddr]) {
        assert!(!addresses.is_empty(), "{name} needs an address");
        self.change(|records| _ = records.listed.insert(name.to_owned(), addresses.to_vec()));
    }

    /// Writes the file in the format of `shim/dns.c`.
    fn change(&self, change: impl FnOnce(&mut Records)) {
        let mut records = self.records.lock();
        change(&mut records);
        let mut text = format!("{}\n", records.delay.as_millis());
        for (name, addresses) in &records.listed {
            let addresses: Vec<_> = addresses.iter().map(IpAddr::to_string).collect();
            writeln!(text, "{name} {}", addresses.join(" ")).expect("a string takes any text");
        }
        writeln!(text, "* {}", records.others).expect("a string takes any text");
        let next = self.dir.path().join("next");
        fs::write(&next, text).expect("the directory is ours");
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
