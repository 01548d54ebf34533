//! Asks the servers for evidence that a node's old server has stopped, and writes the result into the marker.
//!
//! Invariant: the marker's generation is read before the servers are asked, and the write names it. So evidence has no
//! effect after a further loss of data, however long the client stalls.

use std::sync::Arc;
use std::time::Duration;

use redis::Pipeline;

use super::connect::connection::Connection;
use super::connect::info::{Info, text};
use super::server_history::ServerHistory;
use super::{codec, marker};
use crate::clock::Moment;
use crate::protocol::members::marker::Phase;
use crate::protocol::members::marker::change::{Change, Evidence};
use crate::protocol::members::marker::pause_record::{Gap, Outcome, PauseRecord};
use crate::protocol::members::succession::old_primary::{ClockGap, OldPrimary, TimeReading};

/// The time between two questions is a tenth of the time since the first one, within these bounds.
const INTERVALS: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// A delay looks like a difference of the clocks, so they are compared up to so many times.
const COMPARISONS: usize = 10;

/// Asks until the wait of this connection's server is shortened, or can't be. Returns the explanation of the evidence,
/// which another client may have found.
pub(super) async fn gather(
    mut connection: Connection,
    history: Arc<ServerHistory>,
) -> Option<&'static str> {
    let began = connection.clock.now();
    loop {
        let mut found = marker::find(&mut connection, true).await.ok()?;
        let (recovery, mut may_come) = (found.marked.recovery()?, true);
        let record = recovery.pause.as_ref()?;
        if let (Outcome::Missing(_), Phase::VotesFrom { .. }) = (record.outcome, recovery.phase)
            && let old_primary = history.old_primary(&connection)?
            && old_primary.has_settings_of(recovery)
        {
            let finding = ask(&old_primary, record, &mut connection, &history).await;
            may_come = finding.as_ref().is_err_and(|gap| gap.may_close());
            let change = Change::Conclude { generation: recovery.generations.own, finding };
            found = marker::apply(&mut connection, found, &change).await.ok()?;
        }
        match found.marked.recovery()?.pause.as_ref()?.outcome {
            outcome @ Outcome::Proven(_) => return Some(outcome.texts().1),
            Outcome::Missing(_) if may_come && found.marked.not_voting().is_some() => {}
            _ => return None,
        }
        let passed = connection.clock.now().saturating_since(began);
        tokio::time::sleep((passed / 10).clamp(INTERVALS.0, INTERVALS.1)).await;
    }
}

async fn ask(
    old_primary: &OldPrimary,
    record: &PauseRecord,
    present: &mut Connection,
    history: &ServerHistory,
) -> Result<Evidence, Gap> {
    if !old_primary.has_moved {
        let has_ended = has_ended(history.old_connection()).await;
        let (info, asked_at) = describe(present).await?;
        return old_primary.of_restart(&Info::new(&info).report(asked_at), has_ended);
    }
    old_primary.gap_of(record).map_or(Ok(()), Err)?;
    let mut old = history.connect_to_old_server(present).await.ok_or(Gap::NoAnswer)?;
    let (of_old, old_asked_at) = describe(&mut old).await?;
    let (of_present, asked_at) = describe(present).await?;
    let (of_old, of_present) = (Info::new(&of_old), Info::new(&of_present));
    let reports = (of_old.report(old_asked_at), of_present.report(asked_at));
    let mut clocks = ClockGap::new(time(&mut old).await?, time(present).await?, None);
    for _ in 1..COMPARISONS {
        if clocks.is_exact() || !reports.0.replication.is_linked {
            break;
        }
        clocks = ClockGap::new(time(&mut old).await?, time(present).await?, Some(clocks));
    }
    old_primary.of_failover(&reports.0, &reports.1, clocks)
}

/// Whether the other side has closed this connection. A relay may keep it instead, and lead it to the new server.
async fn has_ended(connection: Option<Connection>) -> bool {
    let Some(mut old) = connection else { return false };
    match old.send(Pipeline::new().cmd("INFO").arg("server")).await {
        Err(error) => !error.is_timeout(),
        Ok(mut answers) => {
            let info = answers.pop().and_then(|it| text(it).ok());
            info.is_some_and(|it| Info::new(&it).run_id() != &*old.run_id)
        }
    }
}

/// The server's answer to `INFO`, and when it was asked for.
async fn describe(server: &mut Connection) -> Result<(String, Moment), Gap> {
    let asked_at = server.clock.now();
    let answer = server.send(Pipeline::new().cmd("INFO")).await.ok().and_then(|mut it| it.pop());
    answer.and_then(|it| Some((text(it).ok()?, asked_at))).ok_or(Gap::NoAnswer)
}

async fn time(server: &mut Connection) -> Result<TimeReading, Gap> {
    let sent = server.clock.now();
    let answers = server.send(Pipeline::new().cmd("TIME")).await.unwrap_or_default();
    let time = answers.first().and_then(codec::time).ok_or(Gap::NoAnswer)?;
    Ok((time, [sent, server.clock.now()]))
}
