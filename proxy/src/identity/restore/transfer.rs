//! Copies deleted API keys and usage to the nodes of another deployment.
//!
//! Only the search takes longer with each key of other applications. It also names the keys that running proxies may
//! create. So a later copy needs no search, and lacks only usage that was first counted and reported in between.

use std::collections::BTreeSet;
use std::sync::Arc;

use everlock::internal::majority;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};

use super::{ACCEPTING, CONCURRENT, Content, REVOKED, StoredKey, add_missing, find, merged, read};
use crate::identity::licences::UsageRecord;
use crate::identity::store::{Node, Store, Unavailable};
use crate::identity::usage::store::key as key_of_usage;

/// The kind of the index of unreported usage.
const UNREPORTED: &str = "unreported";

/// The keys of all global prefixes on the old nodes.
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
