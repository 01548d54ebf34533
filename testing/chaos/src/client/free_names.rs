//! Acquires and releases new names with the default retries. Each acquire must succeed.

use everlock_testkit::Dice;
use tokio::time::sleep;

use super::{Config, Kind, Locks};
use crate::now;
use crate::outage::{Outage, OutageKind};
use crate::record::{Note, Notes};

/// The holders use the lower streams of the seed.
const STREAM: u64 = 100;
const KINDS: [Kind; 4] = [Kind::Plain, Kind::Plain, Kind::Reader, Kind::Permit];

pub(super) async fn take(config: &Config, notes: &Notes, locks: &impl Locks) {
    let dice = Dice::stream(config.seed, STREAM);
    for number in 0..u64::MAX {
        let name = format!("free-{}-{number}", config.id);
        let from = now();
        match locks.acquire_free(&name, KINDS[dice.index(KINDS.len())]).await {
            Ok(grant) => {
                notes.add(&Note::Free { took: now() - from });
                locks.release(grant).await;
            }
            Err(why) => {
                let (kind, detail) = (OutageKind::Refused, format!("{name}: {why}"));
                let (client, waits) = (Some(config.id), locks.waits(&name));
                notes.add(&Note::Outage(Outage {
                    kind,
                    from,
                    until: now(),
                    client,
                    waits,
                    detail,
                }));
            }
        }
        sleep(dice.millis(0, config.rest / 10)).await;
    }
}
