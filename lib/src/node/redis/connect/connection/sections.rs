//! Chooses the sections of `INFO` that go with a write, and reads the run of the server from the answers.

use std::sync::Arc;

use redis::{RedisResult, Value};

use super::Connection;
use crate::clock::Moment;
use crate::node::redis::connect::info::{Info, Latest, Sections, text};
use crate::protocol::members::marker::evictions::Statistics;
use crate::protocol::members::marker::stored::{ServerRun, StoredMarker};
use crate::protocol::vote::{Fault, FaultKind};

impl Connection {
    pub(in crate::node::redis) fn latest(&self) -> Latest {
        self.known.latest()
    }

    /// The sections without which no answer of a node with this marker counts. A prepared marker needs none.
    pub(in crate::node::redis) fn sections_for(&self, marker: Option<&StoredMarker>) -> Sections {
        let record = match marker.map(|stored| &stored.recovery) {
            Some(None) => return Sections::NONE,
            Some(Some(recovery)) => Some(&recovery.evictions),
            None => None,
        };
        let latest = self.latest();
        let is_in_doubt = latest.may_evict
            || record
                .is_some_and(|it| it.is_watched || it.counters.evicted_keys != latest.evicted_keys);
        let statistics = is_in_doubt && !self.allows_eviction;
        Sections::Some { replication: latest.replicates, statistics }
    }

    /// Notes an answer with these sections.
    pub(super) fn note(&self, info: &Info<'_>, sections: Sections, asked_at: Moment) {
        self.known.note(info, sections);
        if let Some(watcher) = self.watcher.as_ref().filter(|_| info.field("role").is_some()) {
            watcher.lock().watch(&self.run_id, &info.replication(asked_at));
        }
    }

    /// Takes the answers for these sections from the end of a write's answers, and returns the run of the server.
    pub(in crate::node::redis) fn run(
        &self,
        sections: Sections,
        answers: &mut Vec<Value>,
        asked_at: Moment,
    ) -> RedisResult<ServerRun> {
        let id = Arc::clone(&self.run_id);
        if sections.count() == 0 {
            return Ok(ServerRun { id, promotion: None, statistics: None });
        }
        let texts = answers.drain(answers.len().saturating_sub(sections.count())..).map(text);
        let texts = texts.collect::<RedisResult<Vec<_>>>()?;
        let info = Info::of_sections(&texts);
        self.note(&info, sections, asked_at);
        let statistics = sections.has_statistics().then(|| Statistics {
            counters: info.counters(),
            may_evict: sections.policy_asked_at().map(|_| info.may_evict()),
            is_allowed: self.allows_eviction,
        });
        Ok(ServerRun { id, promotion: info.promotion().map(Arc::from), statistics })
    }

    /// Fails if a whole answer to `INFO` is that of a replica.
    pub(in crate::node::redis) fn require_primary(
        &self,
        answer: Value,
        asked_at: Moment,
    ) -> Result<(), Fault> {
        let text = text(answer)?;
        let info = Info::new(&text);
        self.note(&info, Sections::All { asked_at }, asked_at);
        if info.facts().replica {
            return Err(Fault::unsent(FaultKind::ReadOnly, "it has become a replica"));
        }
        Ok(())
    }
}
