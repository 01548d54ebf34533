//! Tries what an extension needs beyond an acquire: a script that reads a key that it has not declared.

use std::time::Duration;

use redis::Pipeline;

use super::Server;
use crate::names::Resource;
use crate::node::redis::codec::keys::PING_KEY;
use crate::node::redis::ops::listing;
use crate::protocol::stored::entry::Entry;
use crate::protocol::vote::{Fault, FaultKind};

const OWNER: &str = "probe";
const LIFE_MILLIS: u64 = 1_000;

impl Server {
    /// Why the server would refuse extensions; `None` if it would not, or has failed for another reason.
    pub(crate) async fn extension_problem(&mut self) -> Option<String> {
        let (value, mut write) =
            (Entry::Pinned { number: 2, since: 2 }.head() + OWNER, Pipeline::new());
        write.cmd("SET").arg(&*self.0.keys.ping()).arg(value).arg("PX").arg(LIFE_MILLIS);
        self.0.send(&write).await.ok()?;
        // This script looks for a revocation as an extension does, and changes nothing without one.
        let (key, most) = (Resource::new(PING_KEY).ok()?, Duration::from_millis(LIFE_MILLIS));
        let fault: Fault = listing::shorten(&mut self.0, &key, OWNER, most).await.err()?;
        matches!(fault.kind, FaultKind::NoPermission | FaultKind::Unexpected).then(|| {
            format!(
                "its scripts must be able to read keys that they don't declare: allow that, and the keys \
                 {}everlock~* ({})",
                self.0.keys.prefix(),
                fault.detail
            )
        })
    }
}
