//! Draws holders that get their locks before a loss of data, and release them in the pause.
//!
//! The pause outlasts each lease, so most values that a release leaves behind expire unnoticed. These don't: a job has a
//! minimum hold of an hour, and a semaphore has a holder that stays. Times are in milliseconds.

use everlock::internal::Entropy as _;
use everlock_testkit::Dice;
use everlock_testkit::history::Kind;
use everlock_testkit::workload::single::{Incident, MAX_LEASE, PAUSE};
use everlock_testkit::workload::{Action, Turn, Verb, Wish};

use crate::plan::{CLIENTS, Fault, Harm, LONGEST_LEASE, Plan, Planned, pick};

/// The holders acquire their locks up to this long before the fault.
const LEAD: u64 = 2_000;
const JOBS: usize = 3;
const SEMAPHORES: usize = 3;

impl Plan {
    pub(super) fn add_interrupted_holders(&mut self) {
        let dice = &Dice::stream(self.seed, 4);
        for fault in self.faults.clone() {
            let Harm::Incident(incident) = fault.harm else { continue };
            if incident.loses_data() {
                // Only evictions can take some keys of a semaphore, and leave the others.
                let semaphores = if incident == Incident::Evictions { SEMAPHORES } else { 1 };
                (0..JOBS).for_each(|_| self.add_job(fault, dice));
                (0..semaphores).for_each(|_| self.add_semaphore(fault, dice));
            }
        }
    }

    /// Like a job of `ShedLock`, whose minimum hold only matters if it dies.
    fn add_job(&mut self, fault: Fault, dice: &Dice) {
        let work = LEAD + dice.below(fault.length + pick(dice, &[3_000, 10_000]));
        let (key, verbs) =
            (format!("job{}", self.turns.len()), [Verb::Work(work), Verb::RenewAtRelease]);
        self.add_holder(fault, key, (Kind::Write, LONGEST_LEASE), &verbs, dice);
    }

    fn add_semaphore(&mut self, fault: Fault, dice: &Dice) {
        let (key, of) = (format!("pool{}", self.turns.len()), pick(dice, &[4, 5]));
        let leaves = || [Verb::Work(LEAD + dice.below(fault.length + 3_000))];
        let stays = [Verb::Work(LEAD + fault.length + PAUSE), Verb::TakeOtherPermits];
        for (take, verbs) in [(1, &stays[..]), (1, &leaves()), (2, &leaves())] {
            self.add_holder(fault, key.clone(), (Kind::Permits { of, take }, 0), verbs, dice);
        }
    }

    /// Each holder is a client of its own, so that it waits for no other turn.
    fn add_holder(
        &mut self,
        fault: Fault,
        key: String,
        (kind, min_hold): (Kind, u64),
        verbs: &[Verb],
        dice: &Dice,
    ) {
        let client = self.turns.len();
        let turn = Turn {
            owner: format!("{}0{client}", CLIENTS[client % CLIENTS.len()]),
            is_single_use: true,
            names_steps: true,
            home: Some(dice.index(self.proxies())),
            keys: vec![key],
            wish: Some(Wish { kind, lease: MAX_LEASE, wait: 0, fifo: false, min_hold }),
            actions: verbs.iter().map(|&verb| Action { verb, seed: dice.bits() }).collect(),
            aborts: 0,
            seed: dice.bits(),
        };
        self.turns.push(Planned { client, at: fault.at.saturating_sub(dice.below(LEAD)), turn });
    }
}
