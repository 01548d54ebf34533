//! What a client has seen of one server's part in replication.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::protocol::members::marker::pause_record::missing_replicas;
use crate::time::Moment;

/// A client remembers at most so many replicas of one server.
const MOST_REPLICAS: usize = 64;

/// A replica in the list of its primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Replica {
    /// The hash of its address. Several replicas may have the same one.
    pub(crate) address: u32,
    /// When the primary has last heard from it.
    pub(crate) heard_at: Moment,
}

pub(super) fn addresses(replicas: &[Replica]) -> Vec<u32> {
    replicas.iter().map(|it| it.address).collect()
}

/// The replication section of one answer to `INFO`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replication<'a> {
    pub(crate) asked_at: Moment,
    pub(crate) is_replica: bool,
    /// Whether it is a replica that has its primary's data, and gets the new writes.
    pub(crate) is_linked: bool,
    /// The id of the stream of writes that the server produces or follows.
    pub(crate) stream: &'a str,
    /// The stream that it had before, and the offset at which it has left that one. A full copy clears this.
    pub(crate) former_stream: Option<(&'a str, u64)>,
    /// The offset of the first byte in its backlog, which a full copy begins anew. `None` without a backlog.
    pub(crate) backlog_start: Option<u64>,
    /// Whether the backlog is so long that it drops its oldest bytes.
    pub(crate) is_backlog_full: bool,
    pub(crate) replicas: Vec<Replica>,
    /// How often a replica has connected to it. `None` if the answer has no statistics.
    pub(crate) connects: Option<u64>,
}

/// The last answer that a server has given as a primary.
#[derive(Clone, Debug, Default)]
pub(super) struct AsPrimary {
    pub(super) asked_at: Moment,
    pub(super) stream: Arc<str>,
    pub(super) backlog_start: Option<u64>,
    /// The number of all connects of replicas that the client knows of. `None` until it has read statistics.
    pub(super) connects: Option<u64>,
    /// The first other stream that it has followed since, as a replica.
    pub(super) followed: Option<Arc<str>>,
    /// The addresses in the list.
    listed: Vec<u32>,
}

impl AsPrimary {
    fn note(&mut self, answer: &Replication<'_>) {
        (self.asked_at, self.backlog_start) = (answer.asked_at, answer.backlog_start);
        self.followed = None;
        if *self.stream != *answer.stream {
            self.stream = answer.stream.into();
        }
        let listed = addresses(&answer.replicas);
        let joined = missing_replicas(&listed, &self.listed, 0).len() as u64;
        self.connects = answer.connects.or(self.connects.map(|it| it + joined));
        self.listed = listed;
    }
}

/// What all such answers of one run of a server have shown together.
#[derive(Clone, Debug, Default)]
pub(super) struct ReplicationHistory {
    asked_at: Moment,
    pub(super) is_replica: bool,
    /// Whether it has been a primary, and then a replica.
    pub(super) was_demoted: bool,
    pub(super) as_primary: Option<AsPrimary>,
    /// Its replicas, including those that have left. The one that was heard last comes first.
    replicas: Vec<Replica>,
}

impl ReplicationHistory {
    pub(super) fn note(&mut self, answer: &Replication<'_>) {
        // Several tasks read the answers of one connection, so an earlier one may be noted later.
        if self.asked_at <= answer.asked_at {
            (self.asked_at, self.is_replica) = (answer.asked_at, answer.is_replica);
            self.was_demoted |= answer.is_replica && self.as_primary.is_some();
            if !answer.is_replica {
                self.as_primary.get_or_insert_default().note(answer);
            } else if let Some(before) = &mut self.as_primary
                && *before.stream != *answer.stream
                && answer.is_linked
            {
                before.followed.get_or_insert_with(|| answer.stream.into());
            }
        }
        if answer.is_replica {
            return;
        }
        let mut earlier = std::mem::replace(&mut self.replicas, answer.replicas.clone());
        for listed in &mut self.replicas {
            if let Some(index) = earlier.iter().position(|it| it.address == listed.address) {
                listed.heard_at = listed.heard_at.max(earlier.remove(index).heard_at);
            }
        }
        self.replicas.append(&mut earlier);
        self.replicas.sort_by_key(|it| Reverse(it.heard_at));
        self.replicas.truncate(MOST_REPLICAS);
    }

    /// Its replicas, apart from those that have left before this moment.
    pub(super) fn replicas_since(&self, moment: Moment) -> impl Iterator<Item = Replica> {
        self.replicas.iter().copied().filter(move |it| moment <= it.heard_at)
    }
}
