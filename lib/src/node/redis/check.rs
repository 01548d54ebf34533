//! Checks whether a server can be a node: on each new connection, after each sign of a change, and every few seconds
//! while the client uses it.
//!
//! A check takes up to three round trips. Commands don't wait for it, except on a new connection, and after the client
//! was idle or suspended.
//!
//! A [`Checker`] makes one check. The functions after it ask the questions of the first check, try commands and
//! scripts, and look for the sign of API keys.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{OptionFuture, join3};
use redis::{Pipeline, Script, Value};

use crate::clock::{Moment, WallTime};
use crate::config::scope::Sign;
use crate::entropy::uuid_v7;
use crate::names::NodeId;
use crate::node::redis::client_context::ClientContext;
use crate::node::redis::codec::{Keys, REMEDY, is_unknown};
use crate::node::redis::connect::connection::{
    Connection, Facts, FirstAnswers, Sections, ask_for_settings,
};
use crate::node::redis::marker::{self, FoundMarker, ask_for_marker};
use crate::node::redis::ops;
use crate::node::redis::server::Server;
use crate::node::redis::server_history::ServerHistory;
use crate::node::{Admission, Checked};
use crate::observer::Event;
use crate::protocol::members::admission::{
    ServerFacts, UNCHECKED_REPLICA, admit_marked, unfit, unfit_as_cache, unfit_by_eviction,
    untrusted_restart,
};
use crate::protocol::members::init::{Init, unfit_without_wait};
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{
    ClusterInfo, DataLoss, Marked, MarkerCommand, StoredMarker,
};
use crate::protocol::members::settings::{ClusterSettings, address_hash};
use crate::protocol::vote::{Fault, FaultKind};

/// Commands wait for at most this long after a marker was restored.
const LONGEST_RESTORE: Duration = Duration::from_millis(200);
/// The range of tokens that the first requests need then.
const TOKEN_ROOM: Duration = Duration::from_millis(2);

/// A server with a lower uptime may have run for less than the [`HEAD_START`], since uptime has whole seconds.
const JUST_STARTED: Duration = Duration::from_secs(2);
/// Running clients connect again within this time.
const HEAD_START: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(100);

/// The result of a check.
pub(crate) struct Check {
    pub(crate) facts: Facts,
    pub(crate) admission: Admission,
    /// The marker of an admitted server.
    pub(crate) state: Option<Checked>,
}

/// Checks one server, and updates its marker.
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
                Some(first) => read_first_answers(&self.connection, first)
                    .await
                    .map(|it| (it.0, Some(it.1)))?,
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
        let twin = is_own.then(|| context.register_run_id(self.node, &facts.run_id)).flatten();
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

/// Applies the parameter `init` of the URL to the server of a check.
///
/// Invariant: a server that is refused for its limits stays unchanged. An operator's commands initialise nothing here.
impl Checker {
    /// The marker after that, or why the server can't be used.
    async fn apply_init(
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
            until_tokens_fit(&found.marked).await;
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

/// Lets the running clients be the first to record a restart.
///
/// They know the earlier server, so they can tell a restart in place, and begin the short wait. A new client can't, and
/// its longer wait would stay. Safety does not depend on this step: the server does not vote meanwhile.
impl Checker {
    /// The marker after another client has recorded the start of the server, or has had the time for that.
    async fn let_others_go_first(&mut self, mut found: FoundMarker) -> Result<FoundMarker, Fault> {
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

/// Waits while each token is too low or too far ahead, for a node that votes at once after a loss of data.
async fn until_tokens_fit(Marked { time, stored, .. }: &Marked) {
    let Some(stored) = stored else { return };
    let floor = WallTime::from_micros(stored.marker.floor_base.as_u64()).plus(TOKEN_ROOM);
    let left = floor.saturating_since(time.plus(stored.token_lead()));
    if !left.is_zero() {
        tokio::time::sleep(left.min(LONGEST_RESTORE)).await;
    }
}

// The questions of a client's first check go with the first write of the connection, which saves a short command two
// round trips. None of them changes anything on the server.

/// The problem if the server lacks a command, its marker, and whether it has the sign of API keys.
type Findings = (Option<String>, Result<FoundMarker, Fault>, bool);

/// Three commands each to try the commands, for the settings, and for the marker. The question for a `sign` follows.
pub(crate) fn first_questions(keys: &Keys, sign: Option<&Sign>) -> Pipeline {
    let mut write = try_commands(keys);
    ask_for_settings(&mut write);
    ask_for_marker(&mut write, keys);
    write.cmd("INFO");
    if let Some(sign) = sign {
        ask_for_sign(&mut write, keys, sign);
    }
    write
}

/// Reads the answers to the [`first_questions`].
async fn read_first_answers(
    connection: &Connection,
    answers: FirstAnswers,
) -> Result<(Facts, Findings), Fault> {
    let FirstAnswers { values, times: times @ [asked_at, _] } = answers;
    let mut values = values.into_iter();
    let [tried, settings, marker] = [(); 3].map(|()| values.by_ref().take(3).collect::<Vec<_>>());
    let (info, sections) = (marker.last().cloned(), Sections::All { asked_at });
    let facts = connection.facts_in(info.unwrap_or(Value::Nil), settings.into_iter(), asked_at)?;
    let findings = (
        lacking_in(tried, &facts.server),
        marker::in_answers(connection, marker, sections, times),
        shows_sign(values.next().as_ref()),
    );
    *connection.known.facts.lock().await = Some(facts.clone());
    Ok((facts, findings))
}

// These functions try whether a server has the commands that locks need.

/// The problem, if the server lacks a command that each lock needs. Versions don't show that, since other
/// products report any version, and operators rename commands.
async fn lacking_command(
    connection: &mut Connection,
    facts: &ServerFacts,
) -> Result<Option<String>, Fault> {
    Ok(lacking_in(connection.send(&try_commands(&connection.keys)).await?, facts))
}

/// Tries the commands that each lock needs.
fn try_commands(keys: &Keys) -> Pipeline {
    // No marker has this text, and no lock has an empty name, so this changes nothing.
    let mut write = ops::mark(keys, "-", "-", WallTime::default());
    write.cmd("ZADD").arg(keys.tokens()).arg(&["XX", "GT", "0", ""]).cmd("TIME");
    write
}

/// The problem, by the answers to [`try_commands`].
fn lacking_in(answers: Vec<Value>, facts: &ServerFacts) -> Option<String> {
    let lacks = |(name, answer): (&str, Value)| {
        let Value::ServerError(error) = answer else { return None };
        let Fault { kind, detail, .. } = error.into();
        if kind == FaultKind::NoPermission {
            return Some(format!("no permission for {name}: {detail}"));
        }
        let ServerFacts { product, version, .. } = facts;
        is_unknown(&detail)
            .then(|| format!("it lacks {name}: {REMEDY} ({product} {version}: {detail})"))
    };
    // A script that calls a missing command fails, too. So it comes last.
    ["scripts", "ZADD GT", "TIME"].into_iter().zip(answers).rev().find_map(lacks)
}

// These functions look for the sign of a proxy that requires API keys. The question shares its round trip with those of
// the check.

fn ask_for_sign(write: &mut Pipeline, keys: &Keys, sign: &Sign) {
    write.cmd("GET").arg(&*keys.of(&sign.key));
}

/// An error counts as no sign, since a user that may only read its own locks is limited to their identity.
const fn shows_sign(answer: Option<&Value>) -> bool {
    matches!(answer, Some(Value::BulkString(_)))
}

async fn has_sign(mut connection: Connection, sign: &Sign) -> Result<bool, Fault> {
    let mut read = Pipeline::new();
    ask_for_sign(&mut read, &connection.keys, sign);
    Ok(shows_sign(connection.send(&read).await?.first()))
}

// The last question is whether a script can return a text, as that of a release does.
//
// fakeredis sends such a text as a status, so it would grant locks, but each release would fail. Only a server whose
// `INFO` says nothing of evictions is asked, which saves Redis and Valkey a round trip.

const CODE: &str = "return 'text'";
const PROBLEM: &str = "it lacks scripts that answer as those of Redis do, so no lock could be released: use \
     Redis 6.2 or later, or Valkey, also in tests, since imitations such as fakeredis are not supported";

/// The problem, if the server sends the text of a script as a status.
async fn lacking_texts(
    connection: &mut Connection,
    facts: &ServerFacts,
) -> Result<Option<String>, Fault> {
    if facts.eviction.is_some() || connection.latest().may_evict {
        return Ok(None);
    }
    let mut write = Pipeline::new();
    write.cmd("SCRIPT").arg("LOAD").arg(CODE);
    write.cmd("EVALSHA").arg(Script::new(CODE).get_hash()).arg(0);
    let is_status = matches!(connection.send(&write).await?.last(), Some(Value::SimpleString(_)));
    Ok(is_status.then(|| PROBLEM.to_owned()))
}
