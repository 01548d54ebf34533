//! Asks an empty server whether an eviction may have taken its marker.

use redis::Pipeline;

use super::Server;
use crate::node::redis::connect::info::{Info, text};

impl Server {
    /// The eviction policy, if it spares no key, and the server has evicted some.
    pub(crate) async fn evicting_policy(&mut self) -> Option<String> {
        let answer = self.0.send(Pipeline::new().cmd("INFO")).await.ok()?.pop()?;
        let answer = text(answer).ok()?;
        let info = Info::new(&answer);
        let facts = info.facts();
        facts.evicts_any_key().filter(|_| info.number("evicted_keys") > 0).map(ToOwned::to_owned)
    }
}
