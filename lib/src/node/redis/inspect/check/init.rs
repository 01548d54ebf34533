//! Applies the parameter `init` of the URL to the server of a check.
//!
//! Invariant: a server that is refused for its limits stays unchanged. An operator's commands initialise nothing here.

use super::Checker;
use crate::entropy::uuid_v7;
use crate::node::redis::marker;
use crate::node::redis::marker::FoundMarker;
use crate::node::redis::server::Server;
use crate::observer::Event;
use crate::protocol::members::init::Init;
use crate::protocol::members::marker::ClusterInfo;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::members::settings::{ClusterSettings, address_hash};
use crate::protocol::vote::Fault;

impl Checker {
    /// The marker after that, or why the server can't be used.
    pub(super) async fn apply_init(
        &mut self,
        mut found: FoundMarker,
    ) -> Result<Result<FoundMarker, String>, Fault> {
        // A dropped client initialises no server. But while it cleans up, it must not pause a restarted one for tests.
        let is_marked = found.marked.stored.is_some();
        let applies = |init: &Init| !self.context.is_dropped() || *init == Init::Test && is_marked;
        let init = self.context.environment.settings.init.filter(applies);
        let Some(init) = init else { return Ok(Ok(found)) };
        let (known, Marked { time, run, stored }) = (self.context.cluster(), &found.marked);
        let is_due = match stored {
            Some(stored) => init == Init::Test && stored.may_skip_wait(run, *time),
            // A client that knows the cluster guards the server with the settings that it remembers.
            None => init == Init::Test || known.is_none(),
        };
        if let (None, None, Some(mistake)) =
            (stored, &known, self.context.environment.settings.prefix_mistake)
            && let Some(problem) = mistake.refusal()
        {
            return Ok(Err(problem));
        }
        if is_due {
            found = self.initialise(init).await?;
        }
        // Running clients follow `cluster set`, so that it ends no holder.
        let stored = found.marked.stored.as_ref().filter(|it| {
            it.marker.nonce.is_none()
                && known.is_none_or(|known| known.cluster != it.marker.cluster)
        });
        if let Some(problem) = stored.and_then(|stored| init.mismatch(stored)) {
            return Ok(Err(problem));
        }
        if init == Init::Test {
            super::until_tokens_fit(&found.marked).await;
        }
        Ok(Ok(found))
    }

    async fn initialise(&mut self, init: Init) -> Result<FoundMarker, Fault> {
        // Nobody has asked for format 5, so it must not shut a running client out.
        let records_pauses = matches!(init, Init::MaxLease(_))
            && Server(self.connection.clone()).has_client_of_format_4().await == Some(false);
        let found = marker::find(&mut self.connection, true).await?;
        let (environment, now) = (&self.context.environment, found.marked.time);
        let id = uuid_v7(&*environment.entropy, now).to_string();
        let known = self.context.cluster();
        let known = known.map(|it| (it.cluster.clone(), it.settings.clone()));
        let (cluster, settings) = known.unwrap_or_else(|| {
            let cluster = ClusterInfo { id: id.clone(), nodes: 1, max_lease: init.limits().0 };
            (
                cluster,
                ClusterSettings { records_pauses, ..init.settings(address_hash(&self.id), now) },
            )
        });
        self.history.note_marker(&self.connection, &found.marked);
        let change =
            self.history.with_wait_for_old_server(init.change(cluster, settings), &self.connection);
        let found = marker::apply(&mut self.connection, found, &change).await?;
        if found.marked.marker().is_some_and(|marker| marker.cluster.id == id) {
            let wait = found.marked.recovery().map(|it| it.wait_left(found.marked.time));
            let notice = &init.notice(wait.unwrap_or_default());
            environment.event(&Event::Initialised { node: &self.id, notice });
        }
        Ok(found)
    }
}
