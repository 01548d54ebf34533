//! Asks a server for its settings.
//!
//! The nodes that share a connection share the answers.

use std::collections::HashMap;

use redis::{Pipeline, Value, from_redis_value};

use super::Connection;
use crate::clock::Moment;
use crate::node::redis::connect::info::{Facts, Info, Sections, text};
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::vote::Fault;

const NO_REPLICATION_ID: &str = "its INFO response has no replication id, so a failover may go unnoticed and \
    give a lock a second holder: unless it can't fail over, test that as in \
    docs/reference/redis.md#testing-a-failover";

impl Connection {
    /// The warning for a server whose last description of itself has no replication id. Unless such a server shows a
    /// replica, it is used like any other.
    pub(crate) fn failover_warning(&self) -> Option<&'static str> {
        self.latest().lacks_replication_id.then_some(NO_REPLICATION_ID)
    }

    /// Reads the server's description of itself, by INFO and CONFIG GET. Only INFO must be permitted.
    pub(crate) async fn facts(&mut self) -> Result<ServerFacts, Fault> {
        Ok(self.read_facts().await?.server)
    }

    async fn read_facts(&mut self) -> Result<Facts, Fault> {
        let (mut commands, asked_at) = (Pipeline::new(), self.clock.now());
        Sections::All { asked_at }.add_to(&mut commands);
        ask_for_settings(&mut commands);
        let mut answers = self.send(&commands).await?.into_iter();
        self.facts_in(answers.next().unwrap_or(Value::Nil), answers, asked_at)
    }

    /// Reads the answers to `INFO` and to [`ask_for_settings`].
    pub(crate) fn facts_in(
        &self,
        info: Value,
        settings: impl Iterator<Item = Value>,
        asked_at: Moment,
    ) -> Result<Facts, Fault> {
        let info = text(info)?;
        let info = Info::new(&info);
        self.note(&info, Sections::All { asked_at }, asked_at);
        let value =
            |pair| from_redis_value::<HashMap<String, String>>(pair).ok()?.into_values().next();
        let settings: Option<Vec<_>> = settings.map(value).collect();
        // A server also starts if it has refused commands of its append-only file. With `user default off`, Redis 7
        // and Valkey 9 refuse those of transactions and scripts. Only this counter shows that.
        let has_loaded_all = info.number("unexpected_error_replies") == 0;
        let durable =
            settings.map(|settings| settings == ["yes", "always", "no"] && has_loaded_all);
        Ok(Facts {
            server: ServerFacts { durable, ..info.facts() },
            may_have_skipped_its_file: info.may_have_skipped_its_file(),
            asked_at,
            changes: self.latest().changes,
        })
    }

    /// Like [`Connection::facts`], but an earlier answer will do if it was asked for after this moment, and no change
    /// was seen since.
    pub(crate) async fn facts_after(&self, moment: Moment) -> Result<Facts, Fault> {
        let mut last = self.known.facts.lock().await;
        let is_recent = |it: &&Facts| it.asked_at > moment && it.changes == self.latest().changes;
        if let Some(facts) = last.as_ref().filter(is_recent) {
            return Ok(facts.clone());
        }
        let facts = self.clone().read_facts().await?;
        Ok(last.insert(facts).clone())
    }
}

pub(crate) fn ask_for_settings(write: &mut Pipeline) {
    for name in ["appendonly", "appendfsync", "no-appendfsync-on-rewrite"] {
        write.cmd("CONFIG").arg("GET").arg(name);
    }
}
