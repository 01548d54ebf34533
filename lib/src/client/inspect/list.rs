//! Lists the held locks, page by page.
//!
//! Each held lock is on a node of any quorum. So the list scans the index of a quorum of nodes, one after another, and
//! takes from each the locks that the earlier ones lack. It reads these on the same quorum, and on the other nodes
//! only if those differ. Leftovers may be on any node, so a list with these scans and reads all nodes that vote.
//!
//! [`page`] reads one page, and its [`Cursor`] says where the next one begins.
//!
//! Invariant: a page is complete or an error, and the memory does not grow with the number of locks.

use std::sync::Arc;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use futures_util::future::join_all;
use sha1_smol::Sha1;

use super::status::{Leftover, ListedHolder, lasting_leftovers, of_lock};
use crate::client::group::{Group, PerGroup};
use crate::client::job::last_runs;
use crate::error::{ConfigError, Error};
use crate::names::Resource;
use crate::protocol::locks::inspect::{
    ListedKind, is_blocked, is_unanimous, limit, owners, permits_taken, placeholders,
};
use crate::protocol::locks::job::LastRun;
use crate::protocol::members::marker::Marked;
use crate::protocol::vote::Vote;
use crate::time::micros;

/// A page ends when it has this many locks, or after this many steps of about 500 names each.
const PAGE: usize = 500;
const MAX_STEPS: usize = 100;
/// The least timeout for the nodes that are scanned. If one fails, the list must begin again.
const PATIENCE: Duration = Duration::from_secs(2);

/// One page of a [list](crate::Redlock::list).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockPage {
    /// Up to about 1,000 locks, in no order. It may be empty although more pages follow.
    pub locks: Vec<ListedLock>,
    /// The cursor for the next page; `None` on the last one.
    pub cursor: Option<String>,
}

/// A held lock in a [list](crate::Redlock::list).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedLock {
    /// The name, without the client's global prefix and identity.
    pub name: Resource,
    /// How it is held.
    pub kind: ListedKind,
    /// The holders, the earliest first. While nodes are down, this includes owners that may have the lock there.
    pub holders: Vec<ListedHolder>,
    /// At least this many requests wait. Each one with [`fifo`](crate::AcquireOptions::fifo) counts. Of the others,
    /// the nodes know one for each client.
    pub waiters: u32,
    /// Empty unless the list is one [with leftovers](crate::Redlock::list_with_leftovers).
    pub leftovers: Vec<Leftover>,
    /// The lowest number of permits that the holders of a semaphore have given as its limit.
    pub limit: Option<u16>,
    /// The number of permits that the holders of a semaphore have together. It is 0 for other kinds.
    pub permits_taken: u32,
    /// The last run, if the lock is that of a [job](crate::Job).
    pub last_run: Option<LastRun>,
}

/// One page of the held locks, with or without their leftovers.
pub(crate) async fn page(
    groups: &PerGroup<Group>,
    prefix: &str,
    cursor: Option<&str>,
    with_leftovers: bool,
) -> Result<LockPage, Error> {
    let start = [groups.first().namespace.prefix(), prefix].concat();
    let parse = |text| Cursor::parse(text, &start, groups.first().number());
    let mut at = cursor.map(parse).transpose()?.unwrap_or_default();
    if at.group >= groups.len() {
        return Err(unknown_cursor().into());
    }
    let (mut locks, mut steps) = (Vec::new(), 0);
    while let Some(group) = groups.get(at.group) {
        open(group, &mut at).await?;
        while at.pass < if with_leftovers { at.voters.len() } else { group.quorum() } {
            if locks.len() >= PAGE || steps == MAX_STEPS {
                let cursor = Some(at.text(&start, group.number()));
                return Ok(LockPage { locks, cursor });
            }
            steps += 1;
            match next_keys(group, &start, &mut at).await {
                Ok(keys) => locks.extend(listed(group, keys, &mut at, with_leftovers).await?),
                // The other nodes only add leftovers.
                Err(_) if at.pass >= group.quorum() => (at.pass, at.place) = (at.pass + 1, 0),
                Err(error) => return Err(error),
            }
        }
        at = Cursor { group: at.group + 1, ..Cursor::default() };
    }
    Ok(LockPage { locks, cursor: None })
}

/// A hash that changes if one of these servers restarts, loses its data or is replaced.
fn servers<'a>(markers: impl Iterator<Item = &'a Marked>) -> String {
    let server = |it: &Marked| format!("{} {:?}", it.run.id, it.generations().map(|it| it.own));
    hash(&markers.map(server).collect::<Vec<_>>().join(" "))
}

fn scan_timeout(group: &Group) -> Duration {
    group.env.settings.node_timeout.max(PATIENCE)
}

/// Chooses the nodes of this group, or checks that those of the cursor are unchanged.
async fn open(group: &Group, at: &mut Cursor) -> Result<(), Error> {
    let quorum = group.quorum();
    if at.voters.is_empty() {
        let voters = group.voters().await?;
        *at = Cursor {
            group: at.group,
            servers: servers(voters[..quorum].iter().map(|(_, marked)| marked)),
            voters: voters.iter().map(|(node, _)| *node).collect(),
            ..Cursor::default()
        };
        return Ok(());
    }
    let is_valid = at.voters.len() >= quorum
        && at.voters.is_sorted_by(|one, next| one < next)
        && at.voters.last() < Some(&group.nodes.len());
    if !is_valid {
        return Err(unknown_cursor().into());
    }
    let scanned = at.voters[..quorum].iter();
    let markers = join_all(scanned.map(|node| group.voter(*node, scan_timeout(group)))).await;
    if servers(markers.iter().flatten()) != at.servers {
        let problem = "is outdated, since a node has failed or restarted";
        return Err(ConfigError::BadCursor { problem }.into());
    }
    Ok(())
}

/// Scans on. Returns the keys that no earlier node has shown.
async fn next_keys(group: &Group, start: &str, at: &mut Cursor) -> Result<Arc<[Resource]>, Error> {
    let failed = |node| move |fault| group.too_few([(node, Vote::Failed(fault))]);
    let (node, timeout) = (at.voters[at.pass], scan_timeout(group));
    let found = group.reader(node, timeout).find(start, at.place).await;
    let (keys, next) = found.map_err(failed(node))?;
    let mut keys: Arc<[_]> = keys.into_iter().filter(|key| !key.is_reserved()).collect();
    for earlier in at.voters[..at.pass].iter().copied() {
        if !keys.is_empty() {
            let lacking = group.reader(earlier, timeout).lacking(&keys).await;
            keys = lacking.map_err(failed(earlier))?.into();
        }
    }
    at.pass += usize::from(next.is_none());
    at.place = next.unwrap_or_default();
    Ok(keys)
}

/// Those of the locks that may be held.
async fn listed(
    group: &Group,
    keys: Arc<[Resource]>,
    at: &mut Cursor,
    with_leftovers: bool,
) -> Result<Vec<ListedLock>, Error> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let (scanned, others) = at.voters.split_at(group.quorum());
    let ((mut answers, failures), mut runs) = tokio::join!(
        group.survey(scanned, &keys, scan_timeout(group)),
        last_runs(group, scanned, &keys, scan_timeout(group))
    );
    if !failures.is_empty() {
        return Err(group.too_few(failures));
    }
    if with_leftovers || !(0..keys.len()).all(|index| is_unanimous(&of_lock(&answers, index))) {
        let (more, failures) = group.survey(others, &keys, group.env.settings.node_timeout).await;
        answers.extend(more);
        // A node that hangs must not delay each page.
        let reached = at.voters.get(at.pass).copied().filter(|_| with_leftovers);
        let stays = |node: &usize| failures.iter().all(|(failed, _)| failed != node);
        at.voters.retain(|node| stays(node) || Some(*node) <= reached);
    }
    let mut leftovers = if with_leftovers {
        lasting_leftovers(group, &at.voters, &keys, &answers).await
    } else {
        vec![Vec::new(); keys.len()]
    };
    let (now, prefix) = (group.number(), group.namespace.prefix());
    let listed = |(index, key): (usize, &Resource)| {
        let seen = of_lock(&answers, index);
        let mut owners = owners(&seen, group.nodes.len());
        let leftovers = std::mem::take(&mut leftovers[index]);
        let kind = match (owners.first(), placeholders(&seen)) {
            (Some(first), _) => first.copies[0].kind,
            (None, Some(blocking)) if is_blocked(&seen, group.nodes.len()) => {
                owners.push(blocking);
                ListedKind::Placeholder
            }
            _ if leftovers.is_empty() => return None,
            _ => ListedKind::Leftover,
        };
        Some(ListedLock {
            name: Resource::new(key.as_str().strip_prefix(prefix)?).ok()?,
            kind,
            leftovers,
            limit: limit(&owners),
            permits_taken: permits_taken(&owners),
            last_run: runs.remove(key),
            holders: owners.iter().map(|owner| ListedHolder::of(owner, now)).collect(),
            waiters: seen.iter().map(|node| node.waiters).max().unwrap_or_default(),
        })
    };
    Ok(keys.iter().enumerate().filter_map(listed).collect())
}

/// After this time, most locks of the earlier pages have changed.
const CURSOR_LIFE: Duration = Duration::from_mins(10);

/// The place in a list at which the next page begins. It has all state of the list, so any client can continue.
///
/// Invariant: a cursor is accepted only with the prefix of its first page, and only for a while.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Cursor {
    group: usize,
    /// The nodes that voted when the list reached this group, in their order. Empty before that.
    voters: Vec<usize>,
    /// The number of voters that were scanned completely.
    pass: usize,
    /// The cursor of the next voter.
    place: u64,
    /// A hash of the servers that are scanned.
    servers: String,
}

impl Cursor {
    /// The text for a list of the keys that begin with `start`, when the token clock reads `now`.
    fn text(&self, start: &str, now: u64) -> String {
        let Self { group, pass, place, servers, .. } = self;
        let voters: Vec<_> = self.voters.iter().map(usize::to_string).collect();
        let fields = format!("{group} {} {pass} {place} {servers} {now}", voters.join(","));
        let check = hash(&format!("{fields} {start}"));
        BASE64URL_NOPAD.encode(format!("{fields} {check}").as_bytes())
    }

    fn parse(text: &str, start: &str, now: u64) -> Result<Self, ConfigError> {
        let (cursor, made) = Self::read(text, start).ok_or_else(unknown_cursor)?;
        if now.saturating_sub(made) > micros(CURSOR_LIFE) {
            return Err(ConfigError::BadCursor { problem: "is older than ten minutes" });
        }
        Ok(cursor)
    }

    fn read(text: &str, start: &str) -> Option<(Self, u64)> {
        let text = String::from_utf8(BASE64URL_NOPAD.decode(text.as_bytes()).ok()?).ok()?;
        let (fields, check) = text.rsplit_once(' ')?;
        let [group, voters, pass, place, servers, made] = fields.split(' ').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let voters = voters.split_terminator(',').map(|node| node.parse().ok());
        let cursor = Self {
            group: group.parse().ok()?,
            voters: voters.collect::<Option<_>>()?,
            pass: pass.parse().ok()?,
            place: place.parse().ok()?,
            servers: servers.to_owned(),
        };
        (check == hash(&format!("{fields} {start}"))).then_some((cursor, made.parse().ok()?))
    }
}

/// A short hash, which shows changes. It is no signature: a cursor gives no access.
fn hash(text: &str) -> String {
    Sha1::from(text).digest().to_string()[..10].to_owned()
}

const fn unknown_cursor() -> ConfigError {
    ConfigError::BadCursor { problem: "is not from a list with this prefix" }
}
