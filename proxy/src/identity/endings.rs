//! Ends many API keys at once: those of an identity, and those of a licence that was revoked or got a new key.
//!
//! Each ending is a *notice* in the set of deleted API keys. So a proxy knows it before it accepts any key, also
//! after a restart while Polar is down. A notice has a subject and a value, and the highest value of a subject counts:
//!
//! - For an identity, it is the time until which its API keys were issued.
//! - For a licence, it is a version, followed by the fingerprint of the licence key, or by [`ENDED`]. Each response
//!   of Polar that differs from it becomes the next version.
//!
//! Invariant: each set has the notices that were computed with its own secret.

use std::sync::Arc;
use std::time::Duration;

use everlock_http_api::millis;

use super::Identity;
use super::api_key::{Secrets, Verified, now_millis};
use super::notice::Notice;
use super::revocations::Revocations;
use crate::problem::Problem;

/// The fingerprint of a licence that is not valid.
const ENDED: u32 = 0;
/// The last version. It stands for no state, so that one licence can't fill the set.
const LAST_VERSION: u64 = 10_000;
/// The time after which all proxies know the notice that was stored when an API key was created.
const SPREAD: Duration = Duration::from_secs(5);

/// Reads and writes notices. Clones share them.
#[derive(Clone)]
pub(crate) struct Endings {
    pub(crate) secrets: Arc<Secrets>,
    pub(crate) revocations: Arc<Revocations>,
}

impl Endings {
    /// Ends all API keys that were issued for this identity so far. After an error, they may be ended.
    pub(crate) async fn end_identity(&self, identity: &Identity) -> Result<(), Problem> {
        let value = now_millis();
        for secret in 0..self.secrets.count() {
            let subject = self.secrets.identity_subject(secret, identity);
            self.revocations.delete(secret, Notice { subject, value }.member()).await?;
        }
        Ok(())
    }

    /// Whether the API keys of this identity were ended after this one was issued.
    pub(super) fn is_ended(&self, key: &Verified, identity: &Identity) -> bool {
        let subject = || self.secrets.identity_subject(key.secret, identity);
        let until = self.revocations.notice(key.secret, subject);
        until.is_some_and(|until| self.secrets.issued_at(key).is_none_or(|issued| issued <= until))
    }

    /// Whether Polar has last said that the licence of this API key is not valid, or has another key.
    pub(super) fn has_lost_its_licence(&self, key: &Verified) -> bool {
        let Some(claim) = &key.licence else { return false };
        let subject = || self.secrets.licence_subject(key.secret, &claim.reference);
        let is_new = |issued: u64| issued.abs_diff(now_millis()) < millis(SPREAD);
        self.revocations.notice(key.secret, subject).is_some_and(|value| {
            is_other_state(value, claim.fingerprint())
                && !self.secrets.issued_at(key).is_some_and(is_new)
        })
    }

    /// Records a response of Polar: the key of a licence, or `None` if it is not valid. This proxy knows it at
    /// once. If the nodes don't answer, they get it with the next reading.
    pub(super) fn record_licence(&self, reference: &str, licence_key: Option<&str>) {
        for secret in 0..self.secrets.count() {
            let subject = self.secrets.licence_subject(secret, reference);
            let fingerprint = licence_key.map(|key| self.secrets.fingerprint(secret, key));
            let known = self.revocations.notice(secret, || subject);
            if let Some(value) = next_value(known, fingerprint.unwrap_or(ENDED)) {
                self.revocations.announce(secret, Notice { subject, value });
            }
        }
    }
}

fn is_other_state(value: u64, fingerprint: u32) -> bool {
    value >> u32::BITS < LAST_VERSION && value & u64::from(u32::MAX) != u64::from(fingerprint)
}

/// The value of the next notice of a licence, if it needs one.
fn next_value(known: Option<u64>, fingerprint: u32) -> Option<u64> {
    let version = known.map_or(0, |value| value >> u32::BITS) + 1;
    let is_needed = known.is_none_or(|value| is_other_state(value, fingerprint));
    is_needed.then_some(version << u32::BITS | u64::from(fingerprint))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_of_a_licence_are_recorded_and_their_number_is_bounded() {
        let (mut known, mut notices) = (None, 0);
        for fingerprint in [u32::MAX, ENDED, 7].into_iter().cycle().take(20_000) {
            if let Some(value) = next_value(known, fingerprint) {
                assert!(Some(value) > known);
                assert!(!is_other_state(value, fingerprint));
                assert_eq!(next_value(Some(value), fingerprint), None);
                (known, notices) = (Some(value), notices + 1);
            }
        }
        assert_eq!(notices, LAST_VERSION);
    }
}
