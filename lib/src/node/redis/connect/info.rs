//! Parses a server's answers to `INFO`.

use std::time::Duration;

use redis::{RedisResult, Value};

use crate::clock::Moment;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::marker::evictions::Counters;
use crate::protocol::members::settings::text_hash;
use crate::protocol::members::succession::old_primary::{Replica, Replication, ServerReport};

/// Redis has 40 random digits. Some services report a fixed text instead, such as `0`.
const SHORTEST_RUN_ID: usize = 16;

pub(crate) fn text(answer: Value) -> RedisResult<String> {
    Ok(redis::from_redis_value(answer.extract_error()?)?)
}

/// The lines of an answer to `INFO`. Few of them are ever read.
pub(crate) struct Info<'a>(Vec<&'a str>);

impl<'a> Info<'a> {
    /// Joins the answers for several sections.
    pub(crate) fn of_sections(texts: &'a [String]) -> Self {
        Self(texts.iter().flat_map(|text| text.split('\n')).collect())
    }

    pub(crate) fn new(text: &'a str) -> Self {
        Self(text.split('\n').collect())
    }

    pub(crate) fn field(&self, name: &str) -> Option<&'a str> {
        let mut similar =
            self.0.iter().filter(|line| line.as_bytes().get(name.len()) == Some(&b':'));
        similar.find_map(|line| Some(line.strip_prefix(name)?[1..].trim_end()))
    }

    pub(crate) fn number(&self, name: &str) -> u64 {
        self.field(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    /// The random id of this run of the server. It is empty if there is none, or if it can't be random.
    pub(crate) fn run_id(&self) -> &'a str {
        self.random_id("run_id").unwrap_or_default()
    }

    pub(super) fn random_id(&self, name: &str) -> Option<&'a str> {
        let may_be_random = |id: &&str| {
            let mut digits = id.bytes().filter(u8::is_ascii_alphanumeric);
            let first = digits.next();
            id.len() >= SHORTEST_RUN_ID && digits.any(|digit| Some(digit) != first)
        };
        self.field(name).filter(may_be_random)
    }

    /// The replication id that the server got when it was promoted from a replica. It remembers the one of its
    /// former primary then. The id also changes when the first replica attaches, which loses nothing.
    pub(crate) fn promotion(&self) -> Option<&'a str> {
        let is_promoted =
            self.field("master_replid2").is_some_and(|id| id.contains(|it| it != '0'))
                && self.field("second_repl_offset").is_some_and(|offset| offset != "-1");
        let is_word = |id: &&str| !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric());
        is_promoted.then(|| self.field("master_replid").filter(is_word).unwrap_or("unknown"))
    }

    /// The section about replication, in an answer that was asked for at this moment.
    pub(crate) fn replication(&self, asked_at: Moment) -> Replication<'a> {
        // Such as `slave0:ip=10.0.0.2,port=6379,state=online,offset=14,lag=0`.
        let replica = |line: &&str| {
            let (number, fields) = line.strip_prefix("slave")?.split_once(':')?;
            number.parse::<u32>().ok()?;
            let lag = fields.split(',').find_map(|it| it.strip_prefix("lag=")?.trim().parse().ok());
            Some(Replica {
                address: text_hash(fields.split(",state=").next()?),
                heard_at: asked_at - Duration::from_secs(lag.unwrap_or_default()),
            })
        };
        let is_replica = self.field("role") != Some("master");
        let number = |name| self.field(name).and_then(|it| it.parse::<u64>().ok());
        let has_backlog = number("repl_backlog_active") == Some(1);
        Replication {
            asked_at,
            is_replica,
            is_linked: is_replica && self.field("master_link_status") == Some("up"),
            stream: self.random_id("master_replid").unwrap_or_default(),
            former_stream: self.random_id("master_replid2").zip(number("second_repl_offset")),
            backlog_start: number("repl_backlog_first_byte_offset").filter(|_| has_backlog),
            is_backlog_full: number("repl_backlog_size")
                .is_some_and(|size| size <= self.number("repl_backlog_histlen")),
            connects: number("sync_full").map(|full| full + self.number("sync_partial_ok")),
            replicas: self.0.iter().filter_map(replica).collect(),
        }
    }

    pub(crate) fn counters(&self) -> Counters {
        Counters {
            evicted_keys: self.number("evicted_keys"),
            commands: self.number("total_commands_processed"),
            connections: self.number("total_connections_received"),
        }
    }

    /// Describes the server from a whole answer that was asked for at this moment.
    pub(crate) fn report(&self, asked_at: Moment) -> ServerReport<'a> {
        ServerReport {
            run_id: self.run_id(),
            replication: self.replication(asked_at),
            counters: self.counters(),
        }
    }

    /// Whether this run of the server may have started without loading the append-only file that it writes now.
    ///
    /// A server that starts with `appendonly no` loads its snapshot, which may be old. If a script then turns
    /// `appendonly` on, the settings look like those of a server that has lost nothing. But that change begins a rewrite
    /// of the file. A routine rewrite looks the same. Fields that a server hides count as no rewrite.
    pub(crate) fn may_have_skipped_its_file(&self) -> bool {
        let differs = |name, expected| self.field(name).is_some_and(|value| value != expected);
        // The script may run between this answer and those to `CONFIG GET`.
        differs("aof_enabled", "1")
            || differs("aof_last_rewrite_time_sec", "-1")
            || differs("aof_rewrite_in_progress", "0")
            || differs("aof_rewrite_scheduled", "0")
    }

    pub(super) fn replicates(&self) -> bool {
        let is_set = |name| self.field(name).is_some_and(|value| value != "0");
        is_set("repl_backlog_active") || is_set("connected_slaves") || self.promotion().is_some()
    }

    /// Whether it may evict keys, and counts them. A server that does not name its policy may have any.
    pub(crate) fn may_evict(&self) -> bool {
        self.field("maxmemory_policy") != Some("noeviction") && self.field("evicted_keys").is_some()
    }

    pub(crate) fn facts(&self) -> ServerFacts {
        let valkey = self.field("valkey_version");
        let version = valkey.or(self.field("redis_version"));
        ServerFacts {
            run_id: self.run_id().to_owned(),
            version: version.unwrap_or("unknown").to_owned(),
            product: if valkey.is_some() { "valkey" } else { "redis" }.to_owned(),
            replica: self.field("role").is_some_and(|role| role != "master"),
            cluster_mode: self.field("cluster_enabled") == Some("1"),
            uptime_secs: self.number("uptime_in_seconds"),
            eviction: self.field("maxmemory_policy").map(ToOwned::to_owned),
            durable: None,
            appends: self.field("aof_enabled") == Some("1"),
            replicas: self.number("connected_slaves"),
            promoted: self.promotion().is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_are_read_from_info() {
        let info = "# Server\r\nredis_version:7.0.15\r\nrun_id:0123456789abcdef\r\n\
                    uptime_in_seconds:17\r\n\
                    # Replication\r\nrole:slave\r\nconnected_slaves:2\r\n\
                    master_replid2:0000000000000000000000000000000000000000\r\n\
                    second_repl_offset:-1\r\ncluster_enabled:0\r\nmaxmemory_policy:allkeys-lru\r\n";
        let facts = Info::new(info).facts();
        assert_eq!(facts.run_id, "0123456789abcdef");
        assert_eq!((facts.uptime_secs, facts.replicas), (17, 2));
        assert!(facts.replica && !facts.cluster_mode && !facts.promoted);
        assert_eq!(facts.eviction.as_deref(), Some("allkeys-lru"));
    }

    #[test]
    fn a_server_without_a_policy_is_watched_if_it_counts_evictions() {
        let may_evict = |text| Info::new(text).may_evict();
        assert!(may_evict("evicted_keys:0\r\n"));
        assert!(may_evict("maxmemory_policy:volatile-lru\r\nevicted_keys:0\r\n"));
        assert!(!may_evict("maxmemory_policy:noeviction\r\nevicted_keys:0\r\n"));
        assert!(!may_evict("maxmemory_policy:volatile-lru\r\n"));
    }
}
