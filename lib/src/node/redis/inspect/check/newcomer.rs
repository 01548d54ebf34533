//! Lets the running clients be the first to record a restart.
//!
//! They know the earlier server, so they can tell a restart in place, and begin the short wait. A new client can't, and
//! its longer wait would stay. Safety does not depend on this file: the server does not vote meanwhile.

use std::time::Duration;

use super::Checker;
use crate::node::redis::marker;
use crate::node::redis::marker::FoundMarker;
use crate::protocol::members::init::Init;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::vote::Fault;

/// A server with a lower uptime may have run for less than the [`HEAD_START`], since uptime has whole seconds.
const JUST_STARTED: Duration = Duration::from_secs(2);
/// Running clients connect again within this time.
const HEAD_START: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(100);

impl Checker {
    /// The marker after another client has recorded the start of the server, or has had the time for that.
    pub(super) async fn let_others_go_first(
        &mut self,
        mut found: FoundMarker,
    ) -> Result<FoundMarker, Fault> {
        let is_first_check = !self.has_commands && self.history.succession().is_new();
        if !is_first_check || self.connection.uptime >= JUST_STARTED {
            return Ok(found);
        }
        let end = self.connection.clock.now() + HEAD_START;
        while self.would_lengthen_pause(&found.marked) && self.connection.clock.now() < end {
            tokio::time::sleep(INTERVAL).await;
            found = marker::find(&mut self.connection, true).await?;
        }
        Ok(found)
    }

    /// Whether this client would record a loss of data, with a longer pause than a running client may need.
    fn would_lengthen_pause(&self, marked: &Marked) -> bool {
        let has_doubt = || self.history.doubts(&self.connection, marked);
        match (&marked.stored, self.context.environment.settings.init) {
            (Some(stored), _) => {
                !stored.is_of(&marked.run)
                    && stored.settings().is_some_and(|it| !it.is_opt_out())
                    && has_doubt()
            }
            // An operator's commands write nothing here.
            (None, _) if self.context.is_dropped() => false,
            (None, Some(init)) => matches!(init, Init::MaxLease(_)),
            (None, None) => self.context.nodes() > 1 && has_doubt(),
        }
    }
}
