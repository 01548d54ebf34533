//! The table of the healer's chores, and the one task that does them. They run side by side, so none delays another.
//!
//! Invariant: a chore stays in the table until it is done. So a task that is dropped with its runtime can begin again.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Chore, Healer};
use crate::clock::{Clock, Moment};
use crate::environment::Environment;

pub(super) struct Agenda {
    environment: Arc<Environment>,
    healer: Weak<Healer>,
    /// The task owns the table, and ends when that is empty.
    table: Mutex<Weak<Table>>,
}

struct Table {
    clock: Arc<dyn Clock>,
    chores: Mutex<Chores>,
    added: Notify,
}

#[derive(Default)]
struct Chores {
    /// Each chore with the time at which it is due, in the order in which they were added. A chore without a time
    /// begins at once.
    all: BTreeMap<u64, (Option<Moment>, Chore)>,
    last_number: u64,
}

impl Agenda {
    pub(super) fn new(environment: &Arc<Environment>, healer: &Weak<Healer>) -> Arc<Self> {
        let (environment, healer) = (Arc::clone(environment), Weak::clone(healer));
        Arc::new(Self { environment, healer, table: Mutex::default() })
    }

    /// Adds a chore that begins after this `delay`, and starts the task if none runs.
    pub(super) fn add(&self, delay: Duration, chore: Chore) {
        let (clock, mut present) = (&self.environment.clock, self.table.lock());
        if let Some(table) = present.upgrade() {
            let mut chores = table.chores.lock();
            // The task of an empty table is about to end.
            if !chores.all.is_empty() {
                chores.add(&**clock, delay, chore);
                return table.added.notify_one();
            }
        }
        let mut chores = Chores::default();
        chores.add(&**clock, delay, chore);
        let table = Arc::new(Table {
            clock: Arc::clone(clock),
            chores: chores.into(),
            added: Notify::new(),
        });
        *present = Arc::downgrade(&table);
        drop(present);
        let healer = Weak::clone(&self.healer);
        self.environment.background.spawn(move || run(Arc::clone(&table), Weak::clone(&healer)));
    }
}

impl Chores {
    fn add(&mut self, clock: &dyn Clock, delay: Duration, chore: Chore) {
        self.last_number += 1;
        self.all.insert(self.last_number, ((!delay.is_zero()).then(|| clock.now() + delay), chore));
    }
}

impl Table {
    /// Does a chore at its time, and replaces it by the one that follows it.
    async fn work(
        &self,
        number: u64,
        (due, chore): (Option<Moment>, Chore),
        healer: &Weak<Healer>,
    ) {
        if let Some(due) = due {
            tokio::time::sleep(due.saturating_since(self.clock.now())).await;
        }
        // The box is allocated only now, so that a chore that waits stays small. A chore that panics must not end the
        // others.
        let next = AssertUnwindSafe(Box::pin(chore.perform(healer))).catch_unwind().await;
        let mut chores = self.chores.lock();
        if let Ok(Some((delay, next))) = next {
            chores.add(&*self.clock, delay, next);
        }
        let done = chores.all.remove(&number);
        drop(chores);
        drop(done);
    }
}

/// Does the chores until the table is empty. The reference to the healer is weak, so that chores that wait don't keep
/// the client alive.
async fn run(table: Arc<Table>, healer: Weak<Healer>) {
    let (mut running, mut last_begun) = (FuturesUnordered::new(), 0);
    loop {
        for (&number, chore) in table.chores.lock().all.range(last_begun + 1..) {
            running.push(table.work(number, chore.clone(), &healer));
            last_begun = number;
        }
        tokio::select! {
            biased;
            done = running.next() => if done.is_none() { return },
            () = table.added.notified() => {}
        }
    }
}
