//! Minimum holds in the client. `protocol/stored/minimum.rs` has the rules of the nodes.
//!
//! A grant has the minimum of its request. A [`LockRef`] has one only if it is given one.
//!
//! Nodes keep no minimum for readers, writers and permits. Then the first lease covers the minimum, and the holder sends
//! no release within it.
//!
//! A revocation ends the minimum. A node notices that only when the revoked key itself is released with its minimum.
//! For all other keys, the client has to ask.

mod revocation;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

pub(crate) use self::revocation::RevocationCheck;
use super::release::Releaser;
use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::client::group::Group;
use crate::names::Resource;
use crate::protocol::inspect::survey::owners;
use crate::protocol::step::RELEASED;

/// If this is dropped, its locks are released in the background, and stay for their minimum hold.
struct Unfinished<'a>(&'a Releaser, Vec<LockRef>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let mut locks = Vec::new();
        for part in self.1.drain(..).filter(|part| part.follows != Some(RELEASED)) {
            if part.is_under_token() {
                self.0.release_under_token_in_background(&part);
            } else {
                locks.extend(part.with_key(&self.0.resolver.first().namespace));
            }
        }
        self.0.finish_all_in_background(&locks);
    }
}

impl Releaser {
    /// Releases the lock of a guard in the background. It stays for its minimum hold.
    pub(crate) fn finish_in_background(&self, grant: &Grant) {
        self.finish_all_in_background(&grant.with_minimum().take_apart());
    }

    fn finish_all_in_background(&self, locks: &[LockRef]) {
        let finish = || {
            for held in locks {
                self.release_key_in_background(held);
            }
        };
        match locks {
            [first, _, ..] if !first.min_hold.is_zero() => {
                drop(RevocationCheck::before(self, locks, finish));
            }
            _ => finish(),
        }
    }

    /// Removes the minimum hold from locks that are released together, if one of them is revoked. The nodes apply a
    /// revocation only to its own lock, so the client does it for the others. If the future is dropped, the locks are
    /// released in the background.
    pub(crate) async fn end_minimum_if_revoked(&self, parts: &mut [LockRef]) {
        let is_revoked = async |part: &LockRef| {
            let Ok(part) = part.clone().with_key(&self.resolver.first().namespace) else {
                return false;
            };
            let revoked = revoked_owners(self.resolver.group(&part.resource), &part.resource).await;
            revoked.contains(part.owner.as_str())
        };
        let mut unfinished = Unfinished(self, parts.to_vec());
        let revoked = join_all(parts.iter().map(is_revoked)).await;
        unfinished.1.clear();
        if revoked.contains(&true) {
            for part in parts {
                part.min_hold = Duration::ZERO;
            }
        }
    }
}

/// The owners of a lock that are revoked, as far as the nodes that answer show it.
async fn revoked_owners(group: &Group, key: &Resource) -> HashSet<String> {
    let (nodes, keys): (Vec<_>, _) = ((0..group.nodes.len()).collect(), Arc::from([key.clone()]));
    let (answers, _) = group.survey(&nodes, &keys, group.env.settings.node_timeout).await;
    let all = owners(&answers.iter().flatten().collect::<Vec<_>>(), nodes.len());
    all.iter().filter(|owner| owner.is_revoked()).map(|owner| owner.id.to_owned()).collect()
}
