//! Reads and writes the records of last runs. `protocol/run.rs` has their form.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::client::group::Group;
use crate::error::Error;
use crate::names::Resource;
use crate::protocol::inspect::survey::Seen;
use crate::protocol::job::Schedule;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::run::{self, LastRun, Record};
use crate::protocol::vote::Vote;

/// What each node that answers has under these keys. It reads them in one step. Fails unless these nodes are a quorum.
pub(super) async fn read<const N: usize>(
    group: &Group,
    keys: [Resource; N],
) -> Result<[Vec<Seen>; N], Error> {
    let nodes: Vec<_> = (0..group.nodes.len()).collect();
    let (answers, failures) =
        group.survey(&nodes, &Arc::from(keys), group.env.settings.node_timeout).await;
    if answers.len() < group.quorum() {
        return Err(group.too_few(failures));
    }
    Ok(std::array::from_fn(|index| answers.iter().map(|node| node[index].clone()).collect()))
}

/// Like [`read`], with a second attempt. The first one on a connection also loads a script, and may be too slow.
pub(super) async fn read_patiently<const N: usize>(
    group: &Group,
    keys: [Resource; N],
) -> Result<[Vec<Seen>; N], Error> {
    match read(group, keys.clone()).await {
        Err(_) => read(group, keys).await,
        found => found,
    }
}

/// Sends a record to all nodes, and waits for a quorum. A failure is ignored.
pub(super) async fn write(group: &Group, key: Resource, record: &Record, job: Schedule) {
    let is_stored = |replies: &Replies| {
        let stored = replies.votes().filter(|it| matches!(it, Some(Vote::Granted | Vote::Exists)));
        stored.count() >= group.quorum()
    };
    group.ask_for(&record.store(key, job.record_life()), is_stored).await;
}

/// The last run of a lock, if it has a record. Fails if too few nodes answer.
pub(crate) async fn last_run(group: &Group, lock: &Resource) -> Result<Option<LastRun>, Error> {
    let Ok(key) = run::key(lock) else { return Ok(None) };
    let [record, seen] = read(group, [key, lock.clone()]).await?;
    let record = Record::latest(&Vec::from_iter(&record));
    Ok(record.map(|record| record.shown(lock, &Vec::from_iter(&seen), group.number())))
}

/// The last runs of those of these locks that have one on these nodes.
pub(crate) async fn last_runs(
    group: &Group,
    nodes: &[usize],
    locks: &[Resource],
    timeout: Duration,
) -> HashMap<Resource, LastRun> {
    let read = async |keys: Arc<[Resource]>| {
        if keys.is_empty() { Vec::new() } else { group.survey(nodes, &keys, timeout).await.0 }
    };
    let all: Vec<_> =
        locks.iter().filter_map(|lock| Some([run::key(lock).ok()?, lock.clone()])).collect();
    // Few locks are jobs, so only these are read again together with their records.
    let found = read(all.iter().map(|[key, _]| key.clone()).collect()).await;
    let is_job = |index: &usize| found.iter().any(|node| !node[*index].holders.is_empty());
    let jobs: Vec<_> = (0..all.len()).filter(is_job).map(|index| &all[index]).collect();
    let answers = read(jobs.iter().copied().flatten().cloned().collect()).await;
    let (now, at) = (group.number(), |index| Vec::from_iter(answers.iter().map(|it| &it[index])));
    let shown = |(index, [_, lock]): (usize, &[Resource; 2])| {
        let record = Record::latest(&at(2 * index))?;
        Some((lock.clone(), record.shown(lock, &at(2 * index + 1), now)))
    };
    jobs.into_iter().enumerate().filter_map(shown).collect()
}
