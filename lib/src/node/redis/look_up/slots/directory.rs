//! Stores the layout in a Redis Cluster, where clients find it without knowing it.
//!
//! Six fixed slots have a copy each, so one is left if some primaries are down or have lost data. Clients restore
//! missing copies.
//!
//! Invariant: a copy is never replaced. Clients with different layouts would not exclude each other, so they stop
//! when they see a copy of another one.

use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::Value;

use super::topology::{GRACE, Topology};
use crate::node::redis::codec::values;
use crate::protocol::members::layout::{Layout, Tag};
use crate::protocol::vote::{Fault, FaultKind};

const KEY: &str = "everlock~layout";
/// The tags of the slots in the middle of each sixth of all slots.
const TAGS: [Tag; 6] = [Tag(9918), Tag(4129), Tag(9725), Tag(7903), Tag(356), Tag(49497)];

pub(super) struct Directory<'a> {
    pub(super) topology: &'a Topology,
    pub(super) prefix: &'a str,
}

/// The answers of the slots.
#[derive(Default)]
struct SlotAnswers {
    found: Vec<String>,
    missing: Vec<Tag>,
}

impl Directory<'_> {
    /// The stored layout; `None` if the slots that answer have none.
    pub(super) async fn find(&self) -> Result<Option<Layout>, Fault> {
        let SlotAnswers { found, .. } = self.read().await?;
        if found.is_empty() { Ok(None) } else { common(&found).map(Some) }
    }

    /// Stores the layout in all slots, which must answer. The first slot decides between clients that do it at once.
    pub(super) async fn store(&self, proposal: &Layout) -> Result<Layout, Fault> {
        let SlotAnswers { found, .. } = self.read().await?;
        let proposal = found.into_iter().next().unwrap_or_else(|| proposal.to_string());
        let chosen = self.copy(TAGS[0], Some(&proposal)).await?;
        let copies = try_join_all(TAGS.map(|tag| self.copy(tag, chosen.as_deref()))).await?;
        common(&copies.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>())
    }

    /// Whether no slot has another layout than this one. Then it restores the missing copies.
    pub(super) async fn confirm(&self, layout: &Layout) -> Result<bool, Fault> {
        let (SlotAnswers { found, missing }, own) = (self.read().await?, layout.to_string());
        if found.iter().any(|copy| *copy != own) {
            return Ok(false);
        }
        for tag in missing {
            // A slot that fails gets its copy with a later look-up.
            if self.copy(tag, Some(&own)).await.is_ok_and(|copy| copy.is_some_and(|it| it != own)) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Reads the copies. Once it has one, it does not wait long for others. Fails if no slot answers.
    async fn read(&self) -> Result<SlotAnswers, Fault> {
        let read = async |tag| (tag, self.copy(tag, None).await);
        let mut reads: FuturesUnordered<_> = TAGS.map(read).into_iter().collect();
        let (mut copies, mut failure) = (SlotAnswers::default(), None);
        loop {
            let answer = tokio::select! {
                biased;
                answer = reads.next() => answer,
                () = tokio::time::sleep(GRACE), if !copies.found.is_empty() => None,
            };
            match answer {
                Some((_, Ok(Some(copy)))) => copies.found.push(copy),
                Some((tag, Ok(None))) => copies.missing.push(tag),
                Some((_, Err(fault))) => failure = Some(fault),
                None => break,
            }
        }
        let is_silent = copies.found.is_empty() && copies.missing.is_empty();
        failure.filter(|_| is_silent).map_or(Ok(copies), Err)
    }

    /// The copy in one slot. If there is none, the `new` one is stored first.
    async fn copy(&self, tag: Tag, new: Option<&str>) -> Result<Option<String>, Fault> {
        let (key, mut commands) = (format!("{}{tag}{KEY}", self.prefix), redis::pipe());
        if let Some(new) = new {
            commands.cmd("SET").arg(&key).arg(new).arg("NX");
        }
        commands.cmd("GET").arg(&key);
        let mut connection = self.topology.primary(tag.slot())?.connection().await?;
        let answer = Value::Array(connection.send(&commands).await?).extract_error()?;
        let copy = answer.as_sequence().and_then(<[Value]>::last).and_then(values::bytes);
        Ok(copy.map(|copy| String::from_utf8_lossy(copy).into_owned()))
    }
}

/// The layout of these copies, if all are the same.
fn common(copies: &[String]) -> Result<Layout, Fault> {
    let problem = if copies.iter().any(|copy| *copy != copies[0]) {
        format!(
            "its keys {{…}}{KEY} differ: stop all clients, delete everlock's keys, and run \
             `everlock cluster init --unattended` with the same limits and groups as before"
        )
    } else if let Some(layout) = Layout::parse(&copies[0]) {
        return Ok(layout);
    } else {
        format!("this version of everlock can't read its keys {{…}}{KEY}: install a newer one")
    };
    Err(Fault::unsent(FaultKind::Unsuitable, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copies_are_spread_evenly() {
        assert_eq!(TAGS.map(Tag::slot), [1365, 4096, 6826, 9557, 12288, 15018]);
    }
}
