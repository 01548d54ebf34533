//! Partitions of a Sentinel deployment.
//!
//! Sentinels connect to the addresses that the others announce, so no proxy fits in between. Instead, each one has its
//! own user, and the processes on the other side refuse all commands of that user.

use super::{Sentinels, SentinelsBuilder};
use crate::redis::replication::{ask, insist, wait_for};
use crate::redis::resp::ADMIN_USER;

/// The user of a Sentinel, and of the clients beside it.
pub(super) fn user(sentinel: usize) -> String {
    format!("sentinel-{sentinel}")
}

impl SentinelsBuilder {
    /// Allows [`Sentinels::separate`]. Call this last.
    pub fn separable(mut self) -> Self {
        for user in (0..self.sentinels).map(user) {
            self.server = self.server.acl_user(&user, "-", "~* &* +@all");
            self.sentinel = self.sentinel.acl_user(&user, "-", "~* &* +@all");
        }
        self.is_separable = true;
        self
    }
}

impl Sentinels {
    /// The URL, with all Sentinels, of a client that is on this Sentinel's side of a partition.
    pub fn url_beside(&self, sentinel: usize) -> String {
        let user = user(sentinel);
        format!("{}?sentinel_username={user}&sentinel_password=-", self.url_as(&user, "-"))
    }

    /// Cuts this Sentinel and this server off from all others. Replication stops.
    pub fn separate(&self, sentinel: usize, server: usize) {
        assert!(self.options.is_separable, "the builder needs `separable`");
        let other_side = |is_cut_off: bool| {
            (0..self.sentinels.len()).filter(move |it| (*it == sentinel) != is_cut_off).map(user)
        };
        for (index, process) in self.servers.iter().enumerate() {
            insist(process, &["CONFIG", "SET", "masteruser", "unknown"]);
            insist(process, &["CLIENT", "KILL", "TYPE", "master"]);
            for user in other_side(index == server) {
                insist(process, &["ACL", "SETUSER", &user, "-@all"]);
                // Its subscriptions would go on.
                insist(process, &["CLIENT", "KILL", "USER", &user]);
            }
        }
        for (index, process) in self.sentinels.iter().enumerate() {
            for user in other_side(index == sentinel) {
                insist(process, &["ACL", "SETUSER", &user, "-@all"]);
            }
        }
    }

    /// Ends the partition.
    pub fn reunite(&self) {
        for process in self.servers.iter().chain(&self.sentinels) {
            for user in (0..self.sentinels.len()).map(user) {
                insist(process, &["ACL", "SETUSER", &user, "+@all"]);
            }
        }
        for server in &self.servers {
            insist(server, &["CONFIG", "SET", "masteruser", ADMIN_USER]);
        }
    }

    /// Sends `SENTINEL FAILOVER` to one Sentinel, and waits until that one names the `successor`.
    pub fn promote_by(&self, sentinel: usize, successor: usize) {
        let (sentinel, port) = (&self.sentinels[sentinel], self.servers[successor].port());
        insist(sentinel, &["SENTINEL", "FAILOVER", Self::NAME]);
        wait_for("failover", || {
            let named =
                ask(sentinel, &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", Self::NAME])?.to_string();
            if named.ends_with(&format!("\n{port}")) { Ok(()) } else { Err(named) }
        });
    }
}
