//! Reads a server's answers to `INFO`, and keeps the facts that all users of its connection need.

use std::time::Duration;

use parking_lot::Mutex;
use redis::{Pipeline, RedisResult, Value};

use crate::clock::Moment;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::marker::evictions::Counters;
use crate::protocol::members::settings::text_hash;
use crate::protocol::members::succession::old_primary::ServerReport;
use crate::protocol::members::succession::replication::{Replica, Replication};

/// The fields whose changes make a check due.
const CHECKED_FIELDS: [&str; 4] = ["role", "connected_slaves", "maxmemory_policy", "aof_enabled"];

/// Redis has 40 random digits. Some services report a fixed text instead, such as `0`.
const SHORTEST_RUN_ID: usize = 16;

/// The parts of `INFO` that follow the other commands of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sections {
    /// The default answer. A check needs nearly all of it.
    All {
        asked_at: Moment,
    },
    /// The sections whose changes an active client must notice within a second: both of `Some`, and the eviction policy.
    Watched {
        asked_at: Moment,
        /// For a server with an append-only file, which may be turned off.
        persistence: bool,
    },
    Some {
        replication: bool,
        statistics: bool,
    },
}

impl Sections {
    pub(crate) const NONE: Self = Self::Some { replication: false, statistics: false };

    /// The argument of each call. Redis before 7 takes only one section at a time.
    const fn calls(self) -> &'static [Option<&'static str>] {
        match self {
            Self::All { .. } => &[None],
            Self::Watched { persistence: false, .. } => {
                &[Some("replication"), Some("memory"), Some("stats")]
            }
            Self::Watched { persistence: true, .. } => {
                &[Some("replication"), Some("memory"), Some("persistence"), Some("stats")]
            }
            Self::Some { replication: true, statistics: true } => {
                &[Some("replication"), Some("stats")]
            }
            Self::Some { replication: true, statistics: false } => &[Some("replication")],
            Self::Some { replication: false, statistics: true } => &[Some("stats")],
            Self::Some { replication: false, statistics: false } => &[],
        }
    }

    pub(crate) fn add_to(self, write: &mut Pipeline) {
        for section in self.calls() {
            write.cmd("INFO").arg(section);
        }
    }

    pub(crate) const fn count(self) -> usize {
        self.calls().len()
    }

    /// When these were asked for, if they have the eviction policy.
    pub(crate) const fn policy_asked_at(self) -> Option<Moment> {
        match self {
            Self::All { asked_at } | Self::Watched { asked_at, .. } => Some(asked_at),
            Self::Some { .. } => None,
        }
    }

    pub(crate) const fn has_statistics(self) -> bool {
        !matches!(self, Self::Some { statistics: false, .. })
    }

    /// Whether these have all sections of the others.
    pub(crate) const fn cover(self, others: Self) -> bool {
        match (self, others) {
            (Self::All { .. }, _) | (Self::Watched { .. }, Self::Some { .. }) => true,
            (_, Self::All { .. } | Self::Watched { .. }) => false,
            (Self::Some { replication: own, .. }, Self::Some { replication, statistics }) => {
                (own || !replication) && (self.has_statistics() || !statistics)
            }
        }
    }
}

/// The facts in the latest answers.
#[derive(Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Latest {
    /// Whether the server has or had replicas, or was one. `REPLICAOF` leaves connections open.
    pub(crate) replicates: bool,
    /// Whether the server reports no replication id, or a fixed one.
    pub(crate) lacks_replication_id: bool,
    pub(crate) may_evict: bool,
    /// Whether the server writes an append-only file.
    pub(crate) appends: bool,
    pub(crate) evicted_keys: u64,
    /// The server's `maxmemory` in bytes; 0 if it has none, or hides it.
    pub(crate) max_memory: u64,
    /// The number of connections that the server has.
    pub(crate) clients: u64,
    /// When the watched sections were last asked for, alone or with all others.
    pub(crate) asked_at: Option<Moment>,
    /// When they were last asked for along with a vote.
    pub(crate) asked_with_vote_at: Option<Moment>,
    /// Rises with each change that needs a check.
    pub(crate) changes: u64,
}

/// A server's description of itself at one time.
#[derive(Clone)]
pub(crate) struct Facts {
    pub(crate) server: ServerFacts,
    /// Whether this run [may have got its data elsewhere](Info::may_have_skipped_its_file) than from its append-only file.
    pub(crate) may_have_skipped_its_file: bool,
    pub(crate) asked_at: Moment,
    /// The number of changes that the connection had seen by then.
    pub(crate) changes: u64,
}

/// Shared by the clones of a connection.
#[derive(Default)]
pub(crate) struct KnownFacts {
    latest: Mutex<(Latest, [String; CHECKED_FIELDS.len()])>,
    /// The times of the last reads of the marker.
    round_trips: Mutex<[Option<Duration>; 3]>,
    /// Locked while it is read from the server, so that the others wait for the result.
    pub(crate) facts: tokio::sync::Mutex<Option<Facts>>,
}

impl KnownFacts {
    pub(crate) fn latest(&self) -> Latest {
        self.latest.lock().0
    }

    /// The server's distance: the shortest of the last round trips, since the others include waiting.
    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trips.lock().iter().flatten().copied().min().unwrap_or_default()
    }

    pub(crate) fn note_round_trip(&self, time: Duration) {
        let mut last = self.round_trips.lock();
        last.rotate_right(1);
        last[0] = Some(time);
    }

    /// Notes that the watched sections have come with the answers to a vote.
    pub(crate) fn note_vote(&self, sent_at: Moment) {
        let (latest, _) = &mut *self.latest.lock();
        latest.asked_with_vote_at = latest.asked_with_vote_at.max(Some(sent_at));
    }

    /// Notes an answer with these sections.
    pub(crate) fn note(&self, info: &Info<'_>, sections: Sections) {
        let (latest, checked) = &mut *self.latest.lock();
        // The marker must show a new replica soon, since the replica gets that marker.
        if !latest.replicates && info.replicates() {
            latest.replicates = true;
            latest.changes += 1;
        }
        if sections.has_statistics() {
            latest.evicted_keys = info.number("evicted_keys");
        }
        let Some(asked_at) = sections.policy_asked_at() else { return };
        if let Sections::All { .. } = sections {
            latest.clients = info.number("connected_clients");
            latest.lacks_replication_id = info.random_id("master_replid").is_none();
        }
        latest.may_evict = info.may_evict();
        latest.max_memory = info.number("maxmemory");
        latest.appends = info.field("aof_enabled") == Some("1");
        latest.asked_at = latest.asked_at.max(Some(asked_at));
        for (name, last) in CHECKED_FIELDS.iter().zip(checked) {
            if let Some(value) = info.field(name).filter(|value| value != last) {
                value.clone_into(last);
                latest.changes += 1;
            }
        }
    }
}

pub(crate) fn text(answer: Value) -> RedisResult<String> {
    Ok(redis::from_redis_value(answer.extract_error()?)?)
}

/// The lines of an answer to `INFO`. Few of them are ever read.
pub(crate) struct Info<'a>(Vec<&'a str>);

impl<'a> Info<'a> {
    /// From the answers for several sections.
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

    fn random_id(&self, name: &str) -> Option<&'a str> {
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

    /// From a whole answer that was asked for at this moment.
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

    fn replicates(&self) -> bool {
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
