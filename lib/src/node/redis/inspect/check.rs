//! Checks whether the server can be used as a node: on each new connection, after each sign of a change, and every few
//! seconds while the client uses it.
//!
//! A check takes up to three round trips. Commands don't wait for it, except on a new connection, and after the
//! client was idle or suspended.

mod init;
mod newcomer;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join3};

use super::commands::lacking_command;
use super::first::{self, Findings};
use super::sign::has_sign;
use super::texts::lacking_texts;
use crate::clock::{Moment, WallTime};
use crate::names::NodeId;
use crate::node::redis::client_context::ClientContext;
use crate::node::redis::connect::connection::{Connection, Facts, FirstAnswers};
use crate::node::redis::marker;
use crate::node::redis::marker::FoundMarker;
use crate::node::redis::server_history::ServerHistory;
use crate::node::{Admission, Checked};
use crate::protocol::members::admission::{
    ServerFacts, UNCHECKED_REPLICA, admit_marked, unfit, unfit_as_cache, unfit_by_eviction,
    untrusted_restart,
};
use crate::protocol::members::init::unfit_without_wait;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::stored::{Marked, StoredMarker};
use crate::protocol::members::marker::{DataLoss, MarkerCommand};
use crate::protocol::vote::{Fault, FaultKind};

/// Commands wait for at most this long after a marker was restored.
const LONGEST_RESTORE: Duration = Duration::from_millis(200);
/// The range of tokens that the first requests need then.
const TOKEN_ROOM: Duration = Duration::from_millis(2);

/// The result of a check.
pub(crate) struct Check {
    pub(crate) facts: Facts,
    pub(crate) admission: Admission,
    /// The marker of an admitted server.
    pub(crate) state: Option<Checked>,
}

/// The question of one check.
pub(crate) struct Checker {
    pub(crate) connection: Connection,
    pub(crate) context: Arc<ClientContext>,
    pub(crate) history: Arc<ServerHistory>,
    pub(crate) node: usize,
    pub(crate) id: NodeId,
    /// Facts from after this moment need not be read again.
    pub(crate) facts_after: Moment,
    pub(crate) has_commands: bool,
    /// The marker at the last check, if the node voted then.
    pub(crate) voting: Option<StoredMarker>,
    /// A generation that has lost data, although its marker may not show that.
    pub(crate) redirected: Option<u64>,
    /// The answers that came with the connection.
    pub(crate) first: Option<FirstAnswers>,
}

impl Checker {
    /// Checks the server. An error means that the connection can't be used any more.
    pub(crate) async fn check(mut self) -> Result<Check, Fault> {
        let started = self.connection.clock.now();
        let (facts, admission, found, loss) = loop {
            let (facts, findings) = match self.first.take() {
                Some(first) => {
                    first::read(&self.connection, first).await.map(|it| (it.0, Some(it.1)))?
                }
                None => (self.connection.facts_after(self.facts_after).await?, None),
            };
            let is_early = findings.is_some();
            let of_node =
                if self.connection.is_slot { facts.server.of_slot() } else { facts.server.clone() };
            let found = match self.find_marker(&of_node, findings).await? {
                Ok(found) => found,
                Err(problem) => {
                    return Ok(Check {
                        facts,
                        admission: Admission::Refused(problem),
                        state: None,
                    });
                }
            };
            let (admission, loss) = self.admit(&of_node, &found.marked);
            // Older facts could undo what another client has recorded since.
            if loss.is_none()
                || facts.asked_at >= started
                || self.facts_after >= started && !is_early
            {
                break (facts, admission, found, loss);
            }
            self.facts_after = started;
        };
        if admission.cluster().is_none() {
            return Ok(Check { facts, admission, state: None });
        }
        let has_returned = self.history.succession().has_returned(&found.marked);
        let mut found = match loss {
            Some(loss) => {
                let is_untrusted =
                    facts.may_have_skipped_its_file || !self.history.statements.trusts_aof;
                if let Some(restart) = untrusted_restart(&loss, &found.marked, is_untrusted) {
                    self.guard(restart).await?;
                }
                self.guard(loss).await?
            }
            None => self.renew_redirected(found).await?,
        };
        if has_returned && let Some(generation) = found.marked.generations().map(|it| it.own) {
            let change =
                self.history.change_for_return(generation, &self.connection, &found.marked);
            found = marker::apply(&mut self.connection, found, &change).await?;
        }
        if let Some(stored) = &found.marked.stored
            && let Some(announcement) = self.context.note_generations(stored)
        {
            found = marker::apply(&mut self.connection, found, &announcement).await?;
        }
        // Another client may have begun a wait that is too short for what this one has seen.
        self.history.note_marker(&self.connection, &found.marked);
        let longer = self.history.with_wait_for_old_server(Change::READ, &self.connection);
        found = marker::apply(&mut self.connection, found, &longer).await?;
        if let Some(guard) = self.history.change_for_early_vote(&self.connection, &found.marked) {
            found = marker::apply(&mut self.connection, found, &guard).await?;
        }
        let state = marker::raise(&mut self.connection, found).await?;
        self.history.succession().admit(&state.marked, self.connection.clock.now());
        self.context.set_cluster(self.node, state.marked.stored.as_ref());
        Ok(Check { facts, admission, state: Some(state) })
    }

    /// The marker, or why the server can't be a node.
    async fn find_marker(
        &mut self,
        facts: &ServerFacts,
        findings: Option<Findings>,
    ) -> Result<Result<FoundMarker, String>, Fault> {
        let Self { connection, context, history, .. } = self;
        // Slots may share a server.
        let is_own = !connection.is_slot && !facts.run_id.is_empty();
        let twin = is_own.then(|| context.claim(self.node, &facts.run_id)).flatten();
        let settings = &context.environment.settings;
        let takes_any_policy = connection.allows_eviction || settings.init.is_some();
        if let Some(problem) = twin.or_else(|| unfit(facts, takes_any_policy)) {
            return Ok(Err(problem));
        }
        let latest = connection.latest();
        if latest.replicates
            && latest.lacks_replication_id
            && !history.statements.allows_unchecked_replica
        {
            return Ok(Err(UNCHECKED_REPLICA.to_owned()));
        }
        let sign = context.sign();
        let (lacking, found, is_signed) = if let Some(findings) = findings {
            findings
        } else {
            let mut probing = (!self.has_commands).then(|| connection.clone());
            let lacking = OptionFuture::from(probing.as_mut().map(|it| lacking_command(it, facts)));
            let is_signed = OptionFuture::from(sign.map(|it| has_sign(connection.clone(), it)));
            // A client that allows eviction needs the policy only here, to record that.
            let (lacking, found, is_signed) =
                join3(lacking, marker::find(connection, facts.evicts().is_some()), is_signed).await;
            (lacking.transpose()?.flatten(), found, is_signed.transpose()? == Some(true))
        };
        if let Some(problem) = lacking {
            return Ok(Err(problem));
        }
        if !self.has_commands
            && let Some(problem) = Box::pin(lacking_texts(connection, facts)).await?
        {
            return Ok(Err(problem));
        }
        let found = match found {
            // The node has another format. The connection stays open for an upgrade.
            Err(Fault { kind: FaultKind::Unsuitable, detail, .. }) => {
                context.note_refusal(self.node, &detail);
                return Ok(Err(detail.to_string()));
            }
            found => found?,
        };
        if let Some(problem) = context.forgotten_move(found.marked.stored.as_ref()) {
            return Ok(Err(problem.to_owned()));
        }
        if let Some(sign) = sign.filter(|_| is_signed) {
            return Ok(Err(sign.problem.clone()));
        }
        let problem = unfit_by_eviction(facts, &found.marked, connection.latest().may_evict)
            .or_else(|| unfit_as_cache(facts, &found.marked, settings.stores_identities));
        if let Some(problem) = problem.filter(|_| !connection.allows_eviction) {
            return Ok(Err(problem));
        }
        let found = Box::pin(self.let_others_go_first(found)).await?;
        let found = Box::pin(self.apply_init(found)).await?;
        Ok(found.and_then(|found| self.lack_of_wait(&found.marked).map_or(Ok(found), Err)))
    }

    /// The problem of a single server without a recovery wait. A running client follows `cluster set`, so that it ends
    /// no holder, and an operator's commands must be able to raise the wait.
    fn lack_of_wait(&self, marked: &Marked) -> Option<String> {
        let stored = marked.stored.as_ref().filter(|it| it.marker.cluster.nodes == 1)?;
        let is_accepted = self.context.environment.settings.allows_no_pause
            || self.connection.is_slot
            || self.context.is_dropped()
            || self.context.cluster().is_some_and(|known| known.cluster == stored.marker.cluster);
        stored.settings().filter(|_| !is_accepted).and_then(unfit_without_wait)
    }

    fn admit(&self, facts: &ServerFacts, state: &Marked) -> (Admission, Option<DataLoss>) {
        let context = &self.context;
        context.set_cluster(self.node, state.stored.as_ref());
        if state.stored.is_none() && context.is_dropped() {
            // The address may belong to a new server, which other clients have not initialised yet.
            return (Admission::Uninitialised, None);
        }
        let known = context.cluster();
        let known = known.as_ref().map(|known| &known.cluster);
        admit_marked(facts, state, known, context.nodes(), context.nodes_time())
    }

    /// Records a loss of data if the slot still has the generation that was seen to move.
    async fn renew_redirected(&mut self, found: FoundMarker) -> Result<FoundMarker, Fault> {
        let Some(generation) = self.redirected else { return Ok(found) };
        marker::apply(&mut self.connection, found, &Change::Renew { generation }).await
    }

    async fn guard(&mut self, loss: DataLoss) -> Result<FoundMarker, Fault> {
        let found = marker::find(&mut self.connection, true).await?;
        let Marked { time, run, stored } = &found.marked;
        let restored =
            self.voting.take().filter(|it| stored.is_none() && it.may_restore(run, *time));
        let change = match (restored, self.context.cluster().map(|it| it.settings.clone())) {
            (Some(marker), _) => Change::Restore(Box::new(marker)),
            (None, Some(settings)) => Change::Guard(loss, settings),
            (None, None) => Change::Command(MarkerCommand::Guard(loss)),
        };
        let is_restored = matches!(change, Change::Restore(_));
        self.history.note_marker(&self.connection, &found.marked);
        let change = self.history.with_wait_for_old_server(change, &self.connection);
        let found = marker::apply(&mut self.connection, found, &change).await?;
        if is_restored {
            until_tokens_fit(&found.marked).await;
        }
        Ok(found)
    }
}

/// Waits while each token is too low or too far ahead, for a node that votes at once after a loss of data.
async fn until_tokens_fit(Marked { time, stored, .. }: &Marked) {
    let Some(stored) = stored else { return };
    let floor = WallTime::from_micros(stored.marker.floor_base.as_u64()).plus(TOKEN_ROOM);
    let left = floor.saturating_since(time.plus(stored.token_lead()));
    if !left.is_zero() {
        tokio::time::sleep(left.min(LONGEST_RESTORE)).await;
    }
}
