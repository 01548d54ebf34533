//! The table of the healer's chores, and the one task that does them. They run side by side, so none delays another.
//!
//! Invariant: a chore stays in the table until it is done. So a task that is dropped with its runtime can begin again.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Chore, Healer};
use crate::runtime::Background;

pub(super) struct Agenda {
    background: Arc<Background>,
    healer: Weak<Healer>,
    /// The task owns the table, and ends when that is empty.
    table: Mutex<Weak<Table>>,
}

#[derive(Default)]
struct Table {
    /// Each chore with its delay, by a number that rises.
    chores: Mutex<BTreeMap<u64, (Duration, Chore)>>,
    last_number: AtomicU64,
    added: Notify,
}

impl Agenda {
    pub(super) fn new(background: &Arc<Background>, healer: &Weak<Healer>) -> Arc<Self> {
        let (background, healer) = (Arc::clone(background), Weak::clone(healer));
        Arc::new(Self { background, healer, table: Mutex::default() })
    }

    /// Has a chore done after this `delay`.
    pub(super) fn add(&self, delay: Duration, chore: Chore) {
        let mut present = self.table.lock();
        if let Some(table) = present.upgrade() {
            let mut chores = table.chores.lock();
            // The task of an empty table is about to end.
            if !chores.is_empty() {
                chores.insert(table.next_number(), (delay, chore));
                return table.added.notify_one();
            }
        }
        let (table, healer) = (Arc::new(Table::default()), Weak::clone(&self.healer));
        table.chores.lock().insert(table.next_number(), (delay, chore));
        *present = Arc::downgrade(&table);
        drop(present);
        self.background.spawn(move || run(Arc::clone(&table), Weak::clone(&healer)));
    }
}

impl Table {
    fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Replaces a chore that is done by the one that follows it.
    fn finish(&self, number: u64, next: Option<(Duration, Chore)>) {
        let mut chores = self.chores.lock();
        chores.extend(next.map(|next| (self.next_number(), next)));
        let done = chores.remove(&number);
        drop(chores);
        drop(done);
    }
}

/// While the chores wait, they don't keep the client alive.
async fn run(table: Arc<Table>, healer: Weak<Healer>) {
    let (mut running, mut last_begun, healer) = (FuturesUnordered::new(), 0, &healer);
    loop {
        for (&number, (delay, chore)) in table.chores.lock().range(last_begun + 1..) {
            let (delay, chore) = (*delay, chore.clone());
            running.push(async move {
                if !delay.is_zero() {
                    tokio::time::sleep(delay).await;
                }
                // A chore that waits does not need the memory of its work.
                (number, Box::pin(chore.perform(healer)).await)
            });
            last_begun = number;
        }
        tokio::select! {
            biased;
            done = running.next() => match done {
                Some((number, next)) => table.finish(number, next),
                None => return,
            },
            () = table.added.notified() => {}
        }
    }
}
