//! A lock with two permits, and sometimes an exclusive owner. Other owners acquire two of three locks together.
//!
//! For the checker, each permit is a resource of its own. An exclusive owner holds both.

use super::prelude::*;

const NAME: &str = "permits";
const PERMITS: u32 = 2;
/// The resources of the locks that are acquired together, and of the permits.
const FIRST_OF_SEVERAL: usize = 10;
const FIRST_PERMIT: usize = 100;

impl Client {
    pub(crate) async fn use_other_kinds(&self) {
        let (notes, dice) = (&self.notes, &self.permit_dice);
        let options = AcquireOptions::new()
            .lease(ms(50 + dice.below(350)))
            .wait(ms(dice.below(400)))
            .delay(ms(10 + dice.below(50)));
        let kind = dice.index(6);
        let (redlock, asked) = (self.redlock(), notes.now());
        let patience = ms(if dice.one_in(5) { dice.below(60) } else { 60_000 });
        let pair = [["s0", "s1"], ["s1", "s2"], ["s2", "s0"]][dice.index(3)];
        let acquiring = acquire(&redlock, kind, pair, options);
        let grant = match timeout(patience, acquiring).await {
            Ok(Ok(grant)) => grant,
            Ok(Err(Error::Contended { .. } | Error::Unavailable { .. } | Error::Lost)) => {
                notes.count("permit refused");
                return;
            }
            Ok(Err(other)) => panic!("{other:?}"),
            Err(_) => {
                notes.count("permit cancelled");
                return;
            }
        };
        notes.count(match (kind, grant.permit()) {
            (0, _) => "several locks held",
            (_, Some(_)) => "permit held",
            (_, None) => "all permits held",
        });
        self.record_kinds(&grant, asked);
        sleep(ms(dice.below(300))).await;
        if dice.one_in(3) && redlock.extend(&grant, ms(200)).await.is_ok() {
            notes.count("permit extended");
            self.record_kinds(&grant, asked);
            sleep(ms(dice.below(150))).await;
        }
        if dice.one_in(8) {
            return;
        }
        for (resource, _) in holds(&grant) {
            let (owner, mut history) = (grant.owner().as_str(), notes.history.lock().unwrap());
            history.released(resource, owner, u64::MAX, notes.now());
        }
        // The lock may be lost already, so the result does not matter.
        let _ = redlock.release(&grant).await;
    }

    fn record_kinds(&self, grant: &Grant, asked: u64) {
        for (resource, token) in holds(grant) {
            let owner = grant.owner().as_str();
            self.record_as(owner, resource, token, asked, grant);
        }
    }
}

async fn acquire(
    redlock: &Redlock,
    kind: usize,
    pair: [&str; 2],
    options: AcquireOptions,
) -> Result<Grant, Error> {
    match kind {
        0 => redlock.acquire_all(pair, options).await,
        1 => redlock.acquire(NAME, options.exclusive()).await,
        4 => redlock.acquire(NAME, options).await,
        5 => redlock.acquire(NAME, options.permits(PERMITS).take(PERMITS)).await,
        _ => redlock.acquire(NAME, options.permits(PERMITS)).await,
    }
}

/// The checker's resources of a grant, with their tokens.
fn holds(grant: &Grant) -> Vec<(usize, u64)> {
    if grant.resource().as_str() == NAME {
        let permits =
            if grant.permit().is_some() { grant.permits() } else { (1..=PERMITS).collect() };
        let token = grant.token().as_u64();
        return permits.into_iter().map(|permit| (FIRST_PERMIT + permit as usize, token)).collect();
    }
    let tokens = grant.tokens().into_iter();
    tokens
        .map(|(name, token)| {
            let number: usize = name.as_str()[1..].parse().unwrap();
            (FIRST_OF_SEVERAL + number, token.as_u64())
        })
        .collect()
}
