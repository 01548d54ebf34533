//! Asks a server for its settings, and whether it has the commands that locks need.
//!
//! The nodes that share a connection share the answers.

use std::collections::HashMap;

use redis::{Pipeline, Value, from_redis_value};

use super::Connection;
use crate::clock::{Moment, WallTime};
use crate::node::redis::codec::errors::{REMEDY, is_unknown};
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::connect::info::{Facts, Info, Sections, text};
use crate::node::redis::ops::commands;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::vote::{Fault, FaultKind};

impl Connection {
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
        self.known.note(&info, Sections::All { asked_at });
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

    /// The problem, if the server lacks a command that each lock needs. Versions don't show that, since other
    /// products report any version, and operators rename commands.
    pub(crate) async fn lacking_command(
        &mut self,
        facts: &ServerFacts,
    ) -> Result<Option<String>, Fault> {
        Ok(lacking_in(self.send(&try_commands(&self.keys)).await?, facts))
    }
}

pub(crate) fn ask_for_settings(write: &mut Pipeline) {
    for name in ["appendonly", "appendfsync", "no-appendfsync-on-rewrite"] {
        write.cmd("CONFIG").arg("GET").arg(name);
    }
}

/// Tries the commands that each lock needs.
pub(crate) fn try_commands(keys: &Keys) -> Pipeline {
    // No marker has this text, and no lock has an empty name, so this changes nothing.
    let mut write = commands::mark(keys, "-", "-", WallTime::default());
    write.cmd("ZADD").arg(keys.tokens()).arg(&["XX", "GT", "0", ""]).cmd("TIME");
    write
}

/// The problem, by the answers to [`try_commands`].
pub(crate) fn lacking_in(answers: Vec<Value>, facts: &ServerFacts) -> Option<String> {
    let lacks = |(name, answer): (&str, Value)| {
        let Value::ServerError(error) = answer else { return None };
        let Fault { kind, detail, .. } = error.into();
        if kind == FaultKind::NoPermission {
            return Some(format!("no permission for {name}: {detail}"));
        }
        let ServerFacts { product, version, .. } = facts;
        is_unknown(&detail)
            .then(|| format!("it lacks {name}: {REMEDY} ({product} {version}: {detail})"))
    };
    // A script that calls a missing command fails, too. So it comes last.
    ["scripts", "ZADD GT", "TIME"].into_iter().zip(answers).rev().find_map(lacks)
}
