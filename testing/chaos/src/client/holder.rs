//! Holds a lock for long and renews it, while the holders of the other processes try to get it.

use std::time::Duration;

use everlock_testkit::Dice;
use everlock_testkit::history::Hold;
use tokio::time::sleep;

use super::{AcquireRequest, Config, Kind, Locks, Refusal};
use crate::outage::{Outage, OutageKind};
use crate::record::{Note, Notes};
use crate::{LONG_LEASE, micros, now};

/// The kind of each key, and its longest hold in milliseconds. The first key is held until its process is killed.
pub(super) const HOLDS: [(Kind, u64); 5] = [
    (Kind::Plain, 1 << 40),
    (Kind::Plain, 20_000),
    (Kind::Plain, 2_000),
    (Kind::Permit, 10_000),
    (Kind::Reader, 10_000),
];
/// The keys of the workers have lower numbers.
const FIRST_KEY: usize = 50;

const PROBE_LEASE: Duration = Duration::from_secs(1);
const RENEW_AFTER: Duration = Duration::from_secs(1);
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);
/// After this time, a renewal goes to the next proxy: its two rounds have a node timeout each.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(1);

pub(super) struct Holder<'a, L> {
    pub(super) config: &'a Config,
    pub(super) notes: &'a Notes,
    pub(super) locks: &'a L,
    /// The index in [`HOLDS`].
    pub(super) number: usize,
}

impl<L: Locks> Holder<'_, L> {
    pub(super) async fn run(self) {
        let dice = Dice::stream(self.config.seed, self.number as u64);
        let (kind, longest) = HOLDS[self.number];
        // With a longer lease, the holds must span a longer pause.
        let longest = longest * self.config.long_lease.as_secs() / LONG_LEASE.as_secs();
        for round in 0..u64::MAX {
            let owner = format!("{}-holder{}-{round}", self.config.id, self.number);
            let request = AcquireRequest {
                worker: 0,
                key: FIRST_KEY + self.number,
                owner: &owner,
                lease: self.config.long_lease,
                retries: 2,
                is_unnamed: dice.one_in(2),
                fifo: false,
                kind,
            };
            let is_free = !self.config.short_rivals || self.probe(&request).await;
            let asked = now();
            if is_free && let Ok((grant, data)) = self.locks.acquire(&request).await {
                let resource = request.key;
                let hold = Hold {
                    client: self.config.id,
                    resource,
                    owner: owner.clone(),
                    token: data.token,
                    asked,
                    acquired: now(),
                    valid_until: data.valid_until,
                    released: None,
                };
                let until = now() + micros(dice.millis(0, longest));
                if let Err(outage) = self.keep(&grant, hold, data.permit, until).await {
                    self.notes.add(&Note::Outage(outage));
                }
                let token = L::released_up_to(&grant);
                self.notes.add(&Note::Freed { resource, owner, token, at: now() });
                self.locks.release(grant).await;
            }
            sleep(dice.millis(0, 300 + self.config.rest)).await;
        }
    }

    /// Tries to get the lock with a short lease, and releases it.
    ///
    /// A rival that is killed during its attempt leaves its key on the nodes that lack the holder's. The holder
    /// needs a quorum to delete that key. So with the long lease, it can be a third failed node for a whole validity,
    /// beyond the two of the nemesis. A run with this probe shows whether a loss has that cause.
    async fn probe(&self, request: &AcquireRequest<'_>) -> bool {
        let owner = &format!("{}-probe", request.owner);
        let probe = AcquireRequest { owner, lease: PROBE_LEASE, ..*request };
        let Ok((grant, _)) = self.locks.acquire(&probe).await else { return false };
        self.locks.release(grant).await;
        true
    }

    /// Renews the lock until that time. It ends with a renewal, so that no loss goes unseen.
    async fn keep(
        &self,
        grant: &L::Grant,
        mut hold: Hold,
        permit: Option<u32>,
        until: u64,
    ) -> Result<(), Outage> {
        let kind = HOLDS[self.number].0.into();
        self.notes.add(&Note::Held { hold: hold.clone(), kind, permit, fresh: true });
        // Other holders of a shared lock may get higher tokens meanwhile.
        let first_asked = (HOLDS[self.number].0 != Kind::Plain).then_some(hold.asked);
        while hold.acquired < until {
            hold = self.renew(grant, hold).await?;
            self.notes.add(&Note::Renewed { from: hold.asked, until: hold.acquired });
            let asked = first_asked.unwrap_or(hold.asked);
            self.notes.add(&Note::Held {
                hold: Hold { asked, ..hold.clone() },
                kind,
                permit,
                fresh: false,
            });
        }
        Ok(())
    }

    /// Waits until a renewal is due, and tries until the validity ends.
    async fn renew(&self, grant: &L::Grant, hold: Hold) -> Result<Hold, Outage> {
        let (mut pause, mut refusal) = (RENEW_AFTER, String::new());
        let kind = loop {
            sleep(std::mem::replace(&mut pause, RETRY_AFTER)).await;
            let asked = now();
            if asked >= hold.valid_until {
                break OutageKind::Expired;
            }
            self.notes.add(&Note::Renewing { owner: hold.owner.clone() });
            let renewed = self.locks.renew(grant, self.config.long_lease, hold.valid_until).await;
            let acquired = now();
            match renewed {
                Ok(valid_until) => return Ok(Hold { asked, acquired, valid_until, ..hold }),
                Err(Refusal::Gone(why)) if acquired < hold.valid_until => {
                    refusal = why;
                    break OutageKind::Gone;
                }
                Err(Refusal::Unavailable(why)) => refusal = why,
                Err(Refusal::Gone(_) | Refusal::NoAnswer) => {}
            }
        };
        let (client, waits) = (Some(self.config.id), self.locks.waits(&hold.owner));
        let detail = format!("{hold}; {refusal}");
        Err(Outage { kind, from: hold.asked, until: now(), client, waits, detail })
    }
}
