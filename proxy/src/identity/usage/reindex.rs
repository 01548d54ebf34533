//! Finds usage of release 0.1.0 that was never reported, and that the index does not list any more.
//!
//! Proxies of release 0.2.0 did not count that usage, so they removed its records from the index. A record returns
//! there with the next use of its licence. For the other records, `everlock cluster upgrade` adds entries without
//! a customer, and the proxy that reports looks the customers up.
//!
//! Invariant: no count changes. An entry too many does no harm, since Polar counts each event once.

use std::sync::LazyLock;

use super::fields::Fields;
use super::store::{UsageStore, key};
use crate::identity::Identity;
use crate::identity::licences::{Licences, Unlicensed, UsageRecord};
use crate::identity::script::{Script, script};
use crate::identity::store::{Node, Store, Unavailable};

/// Customers that are looked up for each report, so that licences in use are not delayed.
const LOOK_UPS: usize = 5;

static FIND: LazyLock<Script> = LazyLock::new(|| script(include_str!("reindex.lua")));
static IS_UNDATED: LazyLock<Script> = LazyLock::new(|| script(include_str!("undated.lua")));

/// Adds the unreported records of all global prefixes to their indexes. Fails if no node could be searched.
pub(crate) async fn reindex(store: &Store) -> Result<(), Unavailable> {
    let mut outcome = Err(Unavailable);
    for node in store.nodes() {
        outcome = outcome.or(reindex_from(node, store).await);
    }
    outcome
}

async fn reindex_from(node: &Node, store: &Store) -> Result<(), Unavailable> {
    let mut cursor = 0;
    loop {
        let (next, found): (u64, Vec<[String; 3]>) = node.call(&FIND.arg(cursor)).await?;
        for [prefix, licence, period] in found {
            let identity = Identity::anonymous().as_str().to_owned();
            let record = UsageRecord { licence, period, identity };
            if node.call(&IS_UNDATED.key(key(&prefix, &record))).await? {
                UsageStore::new(&prefix, store.clone()).merge(&record, Fields::new()).await?;
            }
        }
        if next == 0 {
            return Ok(());
        }
        cursor = next;
    }
}

/// Returns the records that can be reported. Gives some of the others their customers.
pub(super) async fn with_customers(
    store: &UsageStore,
    licences: &Licences,
    records: Vec<UsageRecord>,
) -> Result<Vec<UsageRecord>, Unavailable> {
    // No customer has this identity.
    let none = Identity::anonymous();
    let (unknown, mut known): (Vec<_>, Vec<_>) =
        records.into_iter().partition(|record| record.identity == none.as_str());
    for record in unknown.iter().take(LOOK_UPS) {
        let described = match licences.get(&record.licence, &none) {
            Ok(licence) => licences.described(&licence).await,
            refused => refused,
        };
        match described {
            Ok(licence) if licence.is_described => {
                let identity = licence.identity.as_str().to_owned();
                let record = UsageRecord { identity, ..record.clone() };
                store.merge(&record, Fields::new()).await?;
                if !known.contains(&record) {
                    known.push(record);
                }
            }
            Err(Unlicensed::Refused) => {
                let licence = &record.licence;
                tracing::warn!(licence, "earlier usage is not reported: the licence has ended");
            }
            _ => break,
        }
        store.remove_entry(record).await?;
    }
    Ok(known)
}
