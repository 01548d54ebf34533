//! Readers that upgrade and writers that downgrade, and readers and permits that must get and keep their locks.
//!
//! For the checker, all readers are one owner of the resource that a writer has alone. Each also has its permit as a
//! resource.

use super::prelude::*;

/// The only lock of which an owner has several entries.
pub(crate) const CONVERTED: &str = "converted";
const RESOURCE: usize = 20;
const FIRST_PERMIT: usize = 1_000;
const READERS: &str = "readers";
/// More than there are clients, also with entries that are left behind.
const PERMITS: u32 = 20;

impl Client {
    /// Reads or writes, and sometimes changes between both.
    pub(crate) async fn read_and_write(&self) {
        let (notes, dice, redlock) = (&self.notes, &self.permit_dice, self.redlock());
        let owner = OwnerId::new(format!("w{}-{}", self.number, notes.now())).unwrap();
        let options =
            AcquireOptions::new().lease(ms(200 + dice.below(400))).wait(ms(dice.below(400)));
        let options = options.delay(ms(10 + dice.below(50))).owner(owner);
        let plain = options.clone();
        let steps = match dice.below(4) {
            0 => vec![plain.shared().fifo(dice.one_in(3))],
            1 => vec![plain, options.downgrade()],
            2 => vec![plain.upgradable(), options.upgrade()],
            _ => vec![plain.upgradable(), options.clone().upgrade(), options.downgrade()],
        };
        let mut held: Option<Grant> = None;
        for options in steps {
            // An upgrade ends the read lock only when it has the other one. A downgrade ends that one at once.
            if let Some(writer) = held.as_ref().filter(|grant| grant.permit().is_none()) {
                self.end_share(writer);
            }
            let asked = notes.now();
            let patience = ms(if dice.one_in(8) { dice.below(60) } else { 60_000 });
            let Ok(Ok(grant)) = timeout(patience, redlock.acquire(CONVERTED, options)).await else {
                break;
            };
            if let Some(earlier) = &held {
                self.end_share(earlier);
                notes.count(if grant.permit().is_some() {
                    "downgraded"
                } else {
                    "reader upgraded"
                });
            }
            for (resource, owner) in holds(&grant) {
                self.record_as(owner, resource, grant.token().as_u64(), asked, &grant);
            }
            held = Some(grant);
            sleep(ms(1 + dice.below(100))).await;
        }
        if let Some(grant) = held {
            self.end_share(&grant);
            // The lock may be lost already, so the result does not matter.
            let _ = redlock.release(&grant).await;
        }
    }

    fn end_share(&self, grant: &Grant) {
        for (resource, owner) in holds(grant) {
            let mut history = self.notes.history.lock().unwrap();
            history.released(resource, owner, grant.token().as_u64(), self.notes.now());
        }
    }

    /// Tries once for a lock that has room, and keeps it for this time. Only a minority of the nodes may fail.
    pub(crate) async fn keep_a_share(&self, time: Duration) {
        let (notes, dice) = (&self.notes, &self.permit_dice);
        let options = AcquireOptions::new().lease(ms(2_000)).retries(0);
        let (name, options) = if dice.one_in(2) {
            ("kept readers", options.shared())
        } else {
            ("kept permits", options.permits(PERMITS).take(1 + u32::from(dice.one_in(2))))
        };
        let guard = match self.redlock().lock(name, options).await {
            Ok(guard) => guard,
            Err(error) => return notes.wrong(Wrong::Refused, format!("{name}: {error:?}")),
        };
        notes.count("share kept");
        notes.granted.notify_waiters();
        if let Ok(reason) = timeout(time, guard.lost()).await {
            notes.wrong(Wrong::Lost, format!("{name}, {}: {reason:?}", guard.owner().as_str()));
        }
    }
}

/// The checker's resources of a grant, with their owners.
fn holds(grant: &Grant) -> Vec<(usize, &str)> {
    let owner = grant.owner().as_str();
    match grant.permit() {
        Some(permit) => vec![(RESOURCE, READERS), (FIRST_PERMIT + permit as usize, owner)],
        None => vec![(RESOURCE, owner)],
    }
}
