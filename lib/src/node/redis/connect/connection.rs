//! One connection to one run of a server.
//!
//! A server that restarts has a new run id, and closes the connection. So the run id of a connection is valid
//! for all of its replies.
//!
//! The clones of a connection share what they have read from `INFO`, so that the nodes on one server ask only once.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join3};
use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use redis::{Arg, FromRedisValue, Pipeline, RedisResult, Script, Value, from_redis_value};

use super::info::{Info, text};
use super::login::LoginRenewal;
use super::pub_sub::Listener;
use super::{Connect, Link};
use crate::clock::{Clock, Moment, SystemClock};
use crate::environment::Environment;
use crate::node::redis::codec::{self, Keys};
use crate::node::redis::scripts;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::marker::evictions::Statistics;
use crate::protocol::members::marker::{ServerRun, StoredMarker};
use crate::protocol::members::succession::{Place, Succession};
use crate::protocol::vote::{Fault, FaultKind};

/// The fields of `INFO` whose changes make a check due.
const CHECKED_FIELDS: [&str; 4] = ["role", "connected_slaves", "maxmemory_policy", "aof_enabled"];

const NO_REPLICATION_ID: &str = "its INFO response has no replication id, so a failover may go unnoticed and \
    give a lock a second holder: unless it can't fail over, test that as in \
    docs/reference/redis.md#testing-a-failover";
const LOAD_REFUSED: &str = "the server is above maxmemory and refuses SCRIPT LOAD, so holders can neither renew nor release: \
     give the user +eval_ro";

#[derive(Clone)]
pub(crate) struct Connection {
    redis: MultiplexedConnection,
    pub(crate) listener: Listener,
    pub(crate) renewal: Option<LoginRenewal>,
    pub(crate) place: Place,
    pub(crate) run_id: Arc<str>,
    /// For how long the server had run when the connection was opened.
    pub(crate) uptime: Duration,
    /// The keys of the node that uses this clone.
    pub(crate) keys: Keys,
    /// Whether the node that uses this clone is a slot of a Redis Cluster.
    pub(crate) is_slot: bool,
    /// Whether a write on any clone has got no answer.
    has_failed: Arc<AtomicBool>,
    pub(crate) known: Arc<KnownFacts>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) allows_eviction: bool,
    /// Gets each answer about replication, if the client may later need evidence about this server.
    pub(crate) watcher: Option<Arc<Mutex<Succession>>>,
}

/// The result of a look-up. The default matches no server, since its run id is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct FoundServer {
    pub(crate) run_id: Arc<str>,
    pub(crate) place: Place,
}

/// Additional commands for the first write of a connection, and the clock that times them.
pub(crate) type FirstQuestions<'a> = (&'a Pipeline, &'a dyn Clock);

/// The answers to the [`FirstQuestions`].
pub(crate) struct FirstAnswers {
    pub(crate) values: Vec<Value>,
    /// When the questions were sent, and when the answers had arrived.
    pub(crate) times: [Moment; 2],
}

/// The part of a connection that sends commands.
pub(crate) struct Sender {
    redis: MultiplexedConnection,
    has_failed: Arc<AtomicBool>,
}

impl Sender {
    /// Like [`Connection::send`].
    pub(crate) fn send(
        &mut self,
        pipeline: &Pipeline,
    ) -> impl Future<Output = RedisResult<Vec<Value>>> {
        send(&mut self.redis, pipeline, &self.has_failed)
    }
}

async fn send(
    redis: &mut MultiplexedConnection,
    pipeline: &Pipeline,
    has_failed: &AtomicBool,
) -> RedisResult<Vec<Value>> {
    let answers = redis.send_packed_commands(pipeline, 0, pipeline.len()).await;
    answers.inspect_err(|_| has_failed.store(true, Ordering::Relaxed))
}

fn scripts_of(listener: &Listener) -> impl Iterator<Item = &'static Script> + use<> {
    let is_sharded = listener.is_sharded();
    scripts::ALL.iter().map(move |script| scripts::variant(script, is_sharded))
}

impl Connection {
    /// Connects, and asks only for the server's run id. The connection is not meant for locks.
    pub(crate) async fn open(connect: Connect, response_timeout: Duration) -> Result<Self, Fault> {
        let mut link = connect().await?;
        link.redis.set_response_timeout(response_timeout);
        Self::identify(link, Some("server")).await
    }

    /// Like [`Connection::open`]. In the same round trip, it asks which scripts the server has, and for the client id.
    pub(crate) async fn open_for_locks(
        connect: Connect,
        response_timeout: Duration,
        questions: Option<FirstQuestions<'_>>,
    ) -> Result<(Self, Vec<Value>, Option<FirstAnswers>), Fault> {
        let mut link = connect().await?;
        link.redis.set_response_timeout(response_timeout);
        let hashes: Vec<_> = scripts_of(&link.listener).map(Script::get_hash).collect();
        let (mut redis, mut commands) = (link.redis.clone(), Pipeline::new());
        commands.cmd("SCRIPT").arg("EXISTS").arg(hashes).cmd("CLIENT").arg("ID");
        let asked = redis.send_packed_commands(&commands, 0, commands.len());
        let mut other = link.redis.clone();
        let further = async {
            let (write, clock) = questions?;
            let sent = clock.now();
            let values = other.send_packed_commands(write, 0, write.len()).await.ok()?;
            Some(FirstAnswers { values, times: [sent, clock.now()] })
        };
        let (connection, answers, further) =
            join3(Self::identify(link, None), asked, further).await;
        Ok((connection?, answers?, further))
    }

    /// Reads this `section` of `INFO`, or the whole answer.
    async fn identify(link: Link, section: Option<&str>) -> Result<Self, Fault> {
        let Link { mut redis, listener, renewal, naming, place } = link;
        let (mut other, mut info) = (redis.clone(), redis::cmd("INFO"));
        // A server that forbids names still works.
        let named = async { other.send_packed_command(&naming?).await.ok() };
        // If the server refuses the connection, its first answer is the reason.
        let (info, _) = join(redis.send_packed_command(info.arg(section)), named).await;
        let info = info.and_then(text);
        let info =
            info.map_err(|error| codec::lacks("INFO", codec::fault_of_command("INFO", &error)))?;
        let (info, known) = (Info::new(&info), Arc::<KnownFacts>::default());
        if section.is_none() {
            known.note(&info, Sections::All { asked_at: Moment::default() });
        }
        if info.field("redis_mode").or(info.field("server_mode")) == Some("sentinel") {
            let problem = "it is a Sentinel: use redis+sentinel://host:port,…/NAME";
            return Err(Fault::unsent(FaultKind::Unsuitable, problem));
        }
        let run_id = info.run_id().into();
        Ok(Self {
            redis,
            listener,
            renewal,
            place,
            run_id,
            uptime: Duration::from_secs(info.number("uptime_in_seconds")),
            keys: Keys::default(),
            is_slot: false,
            has_failed: Arc::default(),
            known,
            clock: Arc::new(SystemClock),
            allows_eviction: false,
            watcher: None,
        })
    }

    pub(crate) fn server(&self) -> FoundServer {
        FoundServer { run_id: Arc::clone(&self.run_id), place: self.place }
    }

    /// Makes this the connection of the node with these keys.
    pub(crate) fn with_keys(self, keys: &Keys) -> Self {
        let mut keys = keys.clone();
        keys.is_sharded = self.listener.is_sharded();
        Self { keys, ..self }
    }

    /// Gives the connection the clock and the settings of a client.
    pub(crate) fn for_client(self, environment: &Environment) -> Self {
        let clock = Arc::clone(&environment.clock);
        Self { clock, allows_eviction: environment.settings.allow_eviction, ..self }
    }

    /// Sends commands in one write. There is one value for each; errors of the server are values.
    pub(crate) async fn send(&mut self, pipeline: &Pipeline) -> RedisResult<Vec<Value>> {
        send(&mut self.redis, pipeline, &self.has_failed).await
    }

    /// Returns a handle for a future that sends commands, and can't borrow the connection. It is cheaper than a clone.
    pub(crate) fn sender(&self) -> Sender {
        Sender { redis: self.redis.clone(), has_failed: Arc::clone(&self.has_failed) }
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Sends calls of one script, and loads it if the server does not know it.
    pub(crate) async fn call_all<T: FromRedisValue>(
        &mut self,
        script: &Script,
        write: &Pipeline,
    ) -> Result<Vec<T>, Fault> {
        if write.is_empty() {
            return Ok(Vec::new());
        }
        let mut answers = self.send(write).await?;
        if answers.iter().any(codec::lacks_script) {
            self.load(&[script]).await?;
            answers = self.send(write).await?;
        }
        answers.into_iter().map(codec::decode).collect()
    }

    /// Sends one call of a script, and loads the script if the server does not know it.
    pub(crate) async fn call<T: FromRedisValue>(
        &mut self,
        script: &Script,
        write: &Pipeline,
    ) -> Result<T, Fault> {
        self.call_all(script, write).await?.pop().ok_or_else(codec::unreadable)
    }

    /// Like [`Connection::send`]. If the server lacks a script, it loads all of them and sends the commands again.
    pub(crate) async fn send_with_scripts(&mut self, write: &Pipeline) -> RedisResult<Vec<Value>> {
        let answers = self.send(write).await?;
        if !answers.iter().any(codec::lacks_script) {
            return Ok(answers);
        }
        self.load_scripts().await?;
        self.send(write).await
    }

    /// Loads the scripts into the server.
    pub(crate) async fn load_scripts(&mut self) -> RedisResult<()> {
        self.load_missing_scripts(&[]).await
    }

    /// Loads the scripts that the server's answer in [`Connection::open_for_locks`] does not show as `present`.
    pub(crate) async fn load_missing_scripts(&mut self, present: &[Value]) -> RedisResult<()> {
        let is_missing = |(index, _): &(usize, _)| present.get(*index) != Some(&Value::Int(1));
        let missing = scripts_of(&self.listener).enumerate().filter(is_missing);
        let missing: Vec<_> = missing.map(|(_, script)| script).collect();
        self.load(&missing).await
    }

    async fn load(&mut self, scripts: &[&Script]) -> RedisResult<()> {
        let loaded = load_into(&mut self.redis, scripts).await;
        // An error with a code is an answer.
        if loaded.as_ref().is_err_and(|error| error.code().is_none()) {
            self.has_failed.store(true, Ordering::Relaxed);
        }
        loaded
    }

    pub(in crate::node::redis) fn latest(&self) -> Latest {
        self.known.latest()
    }

    /// The sections of `INFO` that a vote needs on a node with this marker. A prepared marker needs none.
    pub(in crate::node::redis) fn sections_for(&self, marker: Option<&StoredMarker>) -> Sections {
        let record = match marker.map(|stored| &stored.recovery) {
            Some(None) => return Sections::NONE,
            Some(Some(recovery)) => Some(&recovery.evictions),
            None => None,
        };
        let latest = self.latest();
        let is_in_doubt = latest.may_evict
            || record
                .is_some_and(|it| it.is_watched || it.counters.evicted_keys != latest.evicted_keys);
        let statistics = is_in_doubt && !self.allows_eviction;
        Sections::Some { replication: latest.replicates, statistics }
    }

    /// Notes an answer with these sections.
    fn note(&self, info: &Info<'_>, sections: Sections, asked_at: Moment) {
        self.known.note(info, sections);
        if let Some(watcher) = self.watcher.as_ref().filter(|_| info.field("role").is_some()) {
            watcher.lock().watch(&self.run_id, &info.replication(asked_at));
        }
    }

    /// Takes the answers for these sections from the end of a write's answers, and returns the run of the server.
    pub(in crate::node::redis) fn run(
        &self,
        sections: Sections,
        answers: &mut Vec<Value>,
        asked_at: Moment,
    ) -> RedisResult<ServerRun> {
        let id = Arc::clone(&self.run_id);
        if sections.count() == 0 {
            return Ok(ServerRun { id, promotion: None, statistics: None });
        }
        let texts = answers.drain(answers.len().saturating_sub(sections.count())..).map(text);
        let texts = texts.collect::<RedisResult<Vec<_>>>()?;
        let info = Info::of_sections(&texts);
        self.note(&info, sections, asked_at);
        let statistics = sections.has_statistics().then(|| Statistics {
            counters: info.counters(),
            may_evict: sections.policy_asked_at().map(|_| info.may_evict()),
            is_allowed: self.allows_eviction,
        });
        Ok(ServerRun { id, promotion: info.promotion().map(Arc::from), statistics })
    }

    /// Fails if a whole answer to `INFO` is that of a replica.
    pub(in crate::node::redis) fn require_primary(
        &self,
        answer: Value,
        asked_at: Moment,
    ) -> Result<(), Fault> {
        let text = text(answer)?;
        let info = Info::new(&text);
        self.note(&info, Sections::All { asked_at }, asked_at);
        if info.facts().replica {
            return Err(Fault::unsent(FaultKind::ReadOnly, "it has become a replica"));
        }
        Ok(())
    }

    /// The warning for a server whose last description of itself has no replication id. Unless such a server shows a
    /// replica, it is used like any other.
    pub(crate) fn failover_warning(&self) -> Option<&'static str> {
        self.latest().lacks_replication_id.then_some(NO_REPLICATION_ID)
    }

    /// Reads the server's description of itself, by INFO and CONFIG GET. Only INFO must be permitted.
    pub(crate) async fn facts(&mut self) -> Result<ServerFacts, Fault> {
        Ok(self.read_facts().await?.server)
    }

    async fn read_facts(&mut self) -> Result<Facts, Fault> {
        let (mut commands, asked_at) = (Pipeline::new(), self.clock.now());
        Sections::All { asked_at }.add_to(&mut commands);
        ask_for_settings(&mut commands);
        let mut answers = self.send(&commands).await?.into_iter();
        self.facts_in(answers.next().unwrap_or(Value::Nil), answers, asked_at)
    }

    /// Reads the answers to `INFO` and to [`ask_for_settings`].
    pub(crate) fn facts_in(
        &self,
        info: Value,
        settings: impl Iterator<Item = Value>,
        asked_at: Moment,
    ) -> Result<Facts, Fault> {
        let info = text(info)?;
        let info = Info::new(&info);
        self.note(&info, Sections::All { asked_at }, asked_at);
        let value =
            |pair| from_redis_value::<HashMap<String, String>>(pair).ok()?.into_values().next();
        let settings: Option<Vec<_>> = settings.map(value).collect();
        // A server also starts if it has refused commands of its append-only file. With `user default off`, Redis 7
        // and Valkey 9 refuse those of transactions and scripts. Only this counter shows that.
        let has_loaded_all = info.number("unexpected_error_replies") == 0;
        let durable =
            settings.map(|settings| settings == ["yes", "always", "no"] && has_loaded_all);
        Ok(Facts {
            server: ServerFacts { durable, ..info.facts() },
            may_have_skipped_its_file: info.may_have_skipped_its_file(),
            asked_at,
            changes: self.latest().changes,
        })
    }

    /// Like [`Connection::facts`], but an earlier answer will do if it was asked for after this moment, and no change
    /// was seen since.
    pub(crate) async fn facts_after(&self, moment: Moment) -> Result<Facts, Fault> {
        let mut last = self.known.facts.lock().await;
        let is_recent = |it: &&Facts| it.asked_at > moment && it.changes == self.latest().changes;
        if let Some(facts) = last.as_ref().filter(is_recent) {
            return Ok(facts.clone());
        }
        let facts = self.clone().read_facts().await?;
        Ok(last.insert(facts).clone())
    }
}

pub(crate) fn ask_for_settings(write: &mut Pipeline) {
    for name in ["appendonly", "appendfsync", "no-appendfsync-on-rewrite"] {
        write.cmd("CONFIG").arg("GET").arg(name);
    }
}

/// Loads these scripts in one write, or in two if the server is full.
///
/// From 9.2 on, Valkey refuses `SCRIPT LOAD` above `maxmemory`, although holders must still renew and release. It also
/// keeps each script that it has run. So each is then run once with `EVAL_RO`, without keys or arguments. That call fails
/// or finds nothing, and the server lets it write nothing.
///
/// Invariant: only that refusal causes `EVAL_RO`. Redis 6.2 lacks the command, and users need no permission for it elsewhere.
pub(crate) async fn load_into(
    redis: &mut MultiplexedConnection,
    scripts: &[&Script],
) -> RedisResult<()> {
    if scripts.is_empty() {
        return Ok(());
    }
    let mut loads = Pipeline::new();
    for script in scripts {
        loads.load_script(script);
    }
    let answers = redis.send_packed_commands(&loads, 0, loads.len()).await?;
    if !answers.iter().any(|answer| has_code(answer, "OOM")) {
        return answers.into_iter().try_for_each(|answer| answer.extract_error().map(drop));
    }
    let mut runs = Pipeline::new();
    for command in loads.cmd_iter() {
        // A `Script` shows its code only as the last word of this command.
        if let Some(Arg::Simple(code)) = command.args_iter().last() {
            runs.cmd("EVAL_RO").arg(code).arg(0);
        }
    }
    let hashes: Vec<_> = scripts.iter().map(|script| script.get_hash()).collect();
    runs.cmd("SCRIPT").arg("EXISTS").arg(hashes);
    let answers = redis.send_packed_commands(&runs, 0, runs.len()).await?;
    let is_refused = match answers.last().and_then(Value::as_sequence) {
        Some(present) => present.contains(&Value::Int(0)),
        // The user may not ask which scripts the server has.
        None => answers.first().is_some_and(|answer| has_code(answer, "NOPERM")),
    };
    if is_refused {
        return Err(redis::make_extension_error("OOM".to_owned(), Some(LOAD_REFUSED.to_owned())));
    }
    Ok(())
}

fn has_code(answer: &Value, code: &str) -> bool {
    matches!(answer, Value::ServerError(error) if error.code() == code)
}

/// The sections of `INFO` that follow the other commands of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sections {
    /// The default answer. A check needs nearly all of it.
    All { asked_at: Moment },
    /// The sections whose changes an active client must notice within a second: both of `Some`, and the eviction policy.
    Watched {
        asked_at: Moment,
        /// For a server with an append-only file, which may be turned off.
        persistence: bool,
    },
    /// Only the sections that each vote needs, which may be none.
    Some { replication: bool, statistics: bool },
}

impl Sections {
    pub(crate) const NONE: Self = Self::Some { replication: false, statistics: false };

    /// The argument of each call. Redis before 7 takes only one section at a time.
    const fn calls(self) -> &'static [Option<&'static str>] {
        match self {
            Self::All { .. } => &[None],
            Self::Watched { persistence: false, .. } => {
                &[Some("replication"), Some("memory"), Some("stats")]
            }
            Self::Watched { persistence: true, .. } => {
                &[Some("replication"), Some("memory"), Some("persistence"), Some("stats")]
            }
            Self::Some { replication: true, statistics: true } => {
                &[Some("replication"), Some("stats")]
            }
            Self::Some { replication: true, statistics: false } => &[Some("replication")],
            Self::Some { replication: false, statistics: true } => &[Some("stats")],
            Self::Some { replication: false, statistics: false } => &[],
        }
    }

    pub(crate) fn add_to(self, write: &mut Pipeline) {
        for section in self.calls() {
            write.cmd("INFO").arg(section);
        }
    }

    pub(crate) const fn count(self) -> usize {
        self.calls().len()
    }

    /// When these were asked for, if they have the eviction policy.
    pub(crate) const fn policy_asked_at(self) -> Option<Moment> {
        match self {
            Self::All { asked_at } | Self::Watched { asked_at, .. } => Some(asked_at),
            Self::Some { .. } => None,
        }
    }

    const fn has_statistics(self) -> bool {
        !matches!(self, Self::Some { statistics: false, .. })
    }

    /// Whether these have all sections of the others.
    pub(crate) const fn cover(self, others: Self) -> bool {
        match (self, others) {
            (Self::All { .. }, _) | (Self::Watched { .. }, Self::Some { .. }) => true,
            (_, Self::All { .. } | Self::Watched { .. }) => false,
            (Self::Some { replication: own, .. }, Self::Some { replication, statistics }) => {
                (own || !replication) && (self.has_statistics() || !statistics)
            }
        }
    }
}

/// The facts in the latest answers to `INFO`.
#[derive(Clone, Copy, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Latest {
    /// Whether the server has or had replicas, or was one. `REPLICAOF` leaves connections open.
    pub(crate) replicates: bool,
    /// Whether the server reports no replication id, or a fixed one.
    pub(crate) lacks_replication_id: bool,
    pub(crate) may_evict: bool,
    /// Whether the server writes an append-only file.
    pub(crate) appends: bool,
    pub(crate) evicted_keys: u64,
    /// The server's `maxmemory` in bytes; 0 if it has none, or hides it.
    pub(crate) max_memory: u64,
    /// The number of connections that the server has.
    pub(crate) clients: u64,
    /// When the watched sections were last asked for, alone or with all others.
    pub(crate) asked_at: Option<Moment>,
    /// When they were last asked for along with a vote.
    pub(crate) asked_with_vote_at: Option<Moment>,
    /// Rises with each change that needs a check.
    pub(crate) changes: u64,
}

/// A server's description of itself at one time.
#[derive(Clone)]
pub(crate) struct Facts {
    pub(crate) server: ServerFacts,
    /// Whether this run [may have got its data elsewhere](Info::may_have_skipped_its_file) than from its append-only file.
    pub(crate) may_have_skipped_its_file: bool,
    pub(crate) asked_at: Moment,
    /// The number of changes that the connection had seen by then.
    pub(crate) changes: u64,
}

/// What the clones of a connection know of their server.
#[derive(Default)]
pub(crate) struct KnownFacts {
    latest: Mutex<(Latest, [String; CHECKED_FIELDS.len()])>,
    /// The times of the last reads of the marker.
    round_trips: Mutex<[Option<Duration>; 3]>,
    /// Locked while it is read from the server, so that the others wait for the result.
    pub(crate) facts: tokio::sync::Mutex<Option<Facts>>,
}

impl KnownFacts {
    pub(crate) fn latest(&self) -> Latest {
        self.latest.lock().0
    }

    /// The server's distance: the shortest of the last round trips, since the others include waiting.
    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trips.lock().iter().flatten().copied().min().unwrap_or_default()
    }

    pub(crate) fn note_round_trip(&self, time: Duration) {
        let mut last = self.round_trips.lock();
        last.rotate_right(1);
        last[0] = Some(time);
    }

    /// Notes that the watched sections have come with the answers to a vote.
    pub(crate) fn note_vote(&self, sent_at: Moment) {
        let (latest, _) = &mut *self.latest.lock();
        latest.asked_with_vote_at = latest.asked_with_vote_at.max(Some(sent_at));
    }

    /// Notes an answer with these sections.
    pub(crate) fn note(&self, info: &Info<'_>, sections: Sections) {
        let (latest, checked) = &mut *self.latest.lock();
        // The marker must show a new replica soon, since the replica gets that marker.
        if !latest.replicates && info.replicates() {
            latest.replicates = true;
            latest.changes += 1;
        }
        if sections.has_statistics() {
            latest.evicted_keys = info.number("evicted_keys");
        }
        let Some(asked_at) = sections.policy_asked_at() else { return };
        if let Sections::All { .. } = sections {
            latest.clients = info.number("connected_clients");
            latest.lacks_replication_id = info.random_id("master_replid").is_none();
        }
        latest.may_evict = info.may_evict();
        latest.max_memory = info.number("maxmemory");
        latest.appends = info.field("aof_enabled") == Some("1");
        latest.asked_at = latest.asked_at.max(Some(asked_at));
        for (name, last) in CHECKED_FIELDS.iter().zip(checked) {
            if let Some(value) = info.field(name).filter(|value| value != last) {
                value.clone_into(last);
                latest.changes += 1;
            }
        }
    }
}
