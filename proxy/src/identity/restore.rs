//! Copies deleted API keys and usage to nodes that have lost them, or to the nodes of another deployment.
//!
//! A rebuild only copies locks. Without [`restore`], nodes that are emptied in turn would lose the usage of licences
//! that are not in use, and all deletions if no proxy runs.
//!
//! Invariant: members are only added, and counts only raised. So a copy may be repeated or dropped at any time.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use everlock::internal::majority;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};

use super::script::{Script, script};
use super::store::{Node, Store, Unavailable};
use crate::identity::licences::UsageRecord;
use crate::identity::usage::store::key as key_of_usage;

/// Members in one command.
const PAGE: usize = 1_000;
/// Keys that are copied at the same time.
const CONCURRENT: usize = 16;
/// A proxy tries this often to copy the usage to a node, with this pause.
const ATTEMPTS: u32 = 5;
const INTERVAL: Duration = Duration::from_secs(1);
/// The kind of the keys with deleted API keys.
const REVOKED: &str = "revoked";
/// The kind of the keys that show that proxies use a secret. They are not copied.
const ACCEPTING: &str = "accepting";

static FIND: LazyLock<Script> = LazyLock::new(|| script(include_str!("scripts/find.lua")));
static DUMP: LazyLock<Script> = LazyLock::new(|| script(include_str!("scripts/dump.lua")));
static RESTORE: LazyLock<Script> = LazyLock::new(|| script(include_str!("scripts/restore.lua")));

/// A key on the nodes, its global prefix, and its kind: `revoked`, `usage`, `unreported` or `accepting`.
type StoredKey = [String; 3];

/// The content of a key. Members of sets have the value 0.
#[derive(Default)]
struct Content {
    members: HashMap<Vec<u8>, u64>,
    /// Milliseconds until it expires; not positive if it never does.
    life: i64,
}

/// Copies the data of all global prefixes among the nodes that answer. Fails unless all of them do.
pub(crate) async fn restore(store: &Store) -> Result<(), Unavailable> {
    let failed = copy(store, |_| true).await;
    failed.is_empty().then_some(()).ok_or(Unavailable)
}

/// Copies the usage of this prefix whenever a node has lost its data. Needs a runtime.
pub(super) fn keep_usage(prefix: &str, store: &Store) {
    for index in 0..store.nodes().len() {
        tokio::spawn(keep_usage_on(index, prefix.to_owned(), store.clone()));
    }
}

async fn keep_usage_on(index: usize, prefix: String, store: Store) {
    let nodes = store.nodes();
    'losses: loop {
        nodes[index].was_incomplete.notified().await;
        for _ in 0..ATTEMPTS {
            let failed = copy(&store, |[_, of, kind]| *of == prefix && kind != REVOKED).await;
            if !failed.contains(&index) && nodes.len() - failed.len() >= majority(nodes.len()) {
                continue 'losses;
            }
            tokio::time::sleep(INTERVAL).await;
        }
        tracing::warn!(
            "the usage of licences was not copied to a node that may have lost it: a quorum must \
             answer, and allow SCAN; `everlock cluster repair` copies it"
        );
    }
}

/// Gives each node the chosen keys of all nodes. Returns the indexes of the nodes that failed.
async fn copy(store: &Store, is_chosen: impl Fn(&StoredKey) -> bool) -> BTreeSet<usize> {
    let (mut keys, mut nodes, mut failed) = (BTreeSet::new(), Vec::new(), BTreeSet::new());
    let found = join_all(store.nodes().iter().map(|node| find(node))).await;
    for (index, (node, found)) in store.nodes().iter().zip(found).enumerate() {
        if let Ok(found) = found {
            keys.extend(found.into_iter().filter(|key| key[2] != ACCEPTING && is_chosen(key)));
            nodes.push((index, Arc::clone(node)));
        } else {
            failed.insert(index);
        }
    }
    let copies = futures_util::stream::iter(keys).map(|key| copy_key(key, nodes.clone()));
    failed.extend(copies.buffer_unordered(CONCURRENT).concat().await);
    failed
}

async fn find(node: &Node) -> Result<Vec<StoredKey>, Unavailable> {
    let (mut keys, mut cursor) = (Vec::new(), 0);
    loop {
        let (next, found): (u64, Vec<StoredKey>) = node.call(&FIND.arg(cursor)).await?;
        keys.extend(found);
        if next == 0 {
            return Ok(keys);
        }
        cursor = next;
    }
}

/// Returns the indexes of the nodes that failed.
async fn copy_key(key: StoredKey, nodes: Vec<(usize, Arc<Node>)>) -> Vec<usize> {
    let mut contents = Vec::new();
    for (_, node) in &nodes {
        contents.push(read(node, &key).await);
    }
    let all = merged(&contents);
    let mut failed = Vec::new();
    for ((index, node), own) in nodes.iter().zip(contents) {
        if async { add_missing(node, &key, &own?, &all).await }.await.is_err() {
            failed.push(*index);
        }
    }
    failed
}

/// The members of all nodes, each with its highest value.
fn merged(contents: &[Result<Content, Unavailable>]) -> Content {
    let mut all = Content::default();
    for content in contents.iter().flatten() {
        all.life = all.life.max(content.life);
        for (member, value) in &content.members {
            let highest = all.members.entry(member.clone()).or_default();
            *highest = (*highest).max(*value);
        }
    }
    all
}

async fn read(node: &Node, [name, _, kind]: &StoredKey) -> Result<Content, Unavailable> {
    let mut content = Content::default();
    let mut from = 0;
    loop {
        let mut script = DUMP.key(name);
        script.arg(kind).arg(from).arg(PAGE);
        let (life, members): (i64, HashMap<Vec<u8>, u64>) = node.call(&script).await?;
        let is_last = kind != REVOKED || members.len() < PAGE;
        content.life = life;
        content.members.extend(members);
        if is_last {
            return Ok(content);
        }
        from += PAGE;
    }
}

async fn add_missing(
    node: &Node,
    [name, _, kind]: &StoredKey,
    own: &Content,
    all: &Content,
) -> Result<(), Unavailable> {
    let mut missing: Vec<_> = all.members.iter().collect();
    missing.retain(|(member, value)| own.members.get(*member) < Some(*value));
    for page in missing.chunks(PAGE) {
        let mut script = RESTORE.key(name);
        script.arg(kind).arg(all.life);
        for (member, value) in page {
            script.arg(member.as_slice()).arg(**value);
        }
        let _: u8 = node.call(&script).await?;
    }
    Ok(())
}

/// The kind of the index of unreported usage.
const UNREPORTED: &str = "unreported";

/// Copies deleted API keys and usage to the nodes of another deployment. It has the keys of all global prefixes on the
/// old nodes.
///
/// Only the search takes longer with each key of other applications. It also names the keys that running proxies may
/// create. So a later copy needs no search, and lacks only usage that was first counted and reported in between.
pub(crate) struct Transfer {
    /// The nodes that have answered.
    nodes: Vec<Arc<Node>>,
    quorum: usize,
    keys: BTreeSet<StoredKey>,
}

impl Transfer {
    /// Scans the old nodes. Fails unless a quorum answers.
    pub(crate) async fn search(from: &Store) -> Result<Self, Unavailable> {
        let (mut keys, mut nodes) = (BTreeSet::new(), Vec::new());
        let found = join_all(from.nodes().iter().map(|node| find(node))).await;
        for (node, found) in from.nodes().iter().zip(found) {
            if let Ok(found) = found {
                keys.extend(found.into_iter().flat_map(keys_to_copy));
                nodes.push(Arc::clone(node));
            }
        }
        let quorum = majority(from.nodes().len());
        (nodes.len() >= quorum).then_some(Self { nodes, quorum, keys }).ok_or(Unavailable)
    }

    /// Copies the present content of the keys. Fails unless a quorum of the old nodes answers, and all new ones do.
    pub(crate) async fn copy(&self, to: &Store) -> Result<(), Unavailable> {
        let mut keys = self.keys.clone();
        for index @ [_, prefix, _] in self.keys.iter().filter(|[_, _, kind]| kind == UNREPORTED) {
            let entries = self.read(index).await?.members.into_keys();
            let records = entries.filter_map(|it| UsageRecord::parse(str::from_utf8(&it).ok()?));
            let records = records.flat_map(|record| [record.clone().lasting(), record]);
            keys.extend(
                records.map(|it| [key_of_usage(prefix, &it), prefix.clone(), "usage".into()]),
            );
        }
        let copies = futures_util::stream::iter(keys).map(async |key| {
            let all = self.read(&key).await?;
            for node in to.nodes() {
                add_missing(node, &key, &Content::default(), &all).await?;
            }
            Ok(())
        });
        copies.buffer_unordered(CONCURRENT).try_collect().await
    }

    async fn read(&self, key: &StoredKey) -> Result<Content, Unavailable> {
        let contents = join_all(self.nodes.iter().map(|node| read(node, key))).await;
        let has_quorum = contents.iter().flatten().count() >= self.quorum;
        has_quorum.then(|| merged(&contents)).ok_or(Unavailable)
    }
}

/// A key that was found, or else those that the proxies with its secret may create.
fn keys_to_copy(key: StoredKey) -> Vec<StoredKey> {
    let [name, prefix, _] = &key;
    let Some(secret) = name.strip_prefix(&format!("{prefix}~{ACCEPTING}:")) else {
        return vec![key];
    };
    vec![
        [format!("{prefix}~{REVOKED}:{secret}"), prefix.clone(), REVOKED.into()],
        [format!("{prefix}~{UNREPORTED}"), prefix.clone(), UNREPORTED.into()],
    ]
}
