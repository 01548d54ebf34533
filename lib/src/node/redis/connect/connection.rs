//! One connection to one run of a server.
//!
//! A server that restarts has a new run id, and closes the connection. So the run id of a connection is valid
//! for all of its replies.

pub(crate) mod facts;
mod sections;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{join, join3};
use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use redis::{FromRedisValue, Pipeline, RedisResult, Script, Value};

use super::info::{Info, KnownFacts, Sections, text};
use super::link::{Connect, Link};
use super::listener::Listener;
use super::loading;
use super::login::LoginRenewal;
use crate::clock::{Clock, Moment, SystemClock};
use crate::environment::Environment;
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::codec::{errors, values};
use crate::node::redis::scripts;
use crate::protocol::members::succession::Succession;
use crate::protocol::members::succession::visit::Place;
use crate::protocol::vote::{Fault, FaultKind};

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

/// The result of a look-up. The default is no server, since none has an empty run id.
#[derive(Clone, Debug, Default)]
pub(crate) struct FoundServer {
    pub(crate) run_id: Arc<str>,
    pub(crate) place: Place,
}

/// Further commands for the first write of a connection, and the clock that times them.
pub(crate) type FirstQuestions<'a> = (&'a Pipeline, &'a dyn Clock);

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
            info.map_err(|error| errors::lacks("INFO", errors::of_command("INFO", &error)))?;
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

    /// For a future that sends commands, and can't borrow the connection. It is cheaper than a clone.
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
        if answers.iter().any(errors::lacks_script) {
            self.load(&[script]).await?;
            answers = self.send(write).await?;
        }
        answers.into_iter().map(values::decode).collect()
    }

    /// Sends one call of a script, and loads the script if the server does not know it.
    pub(crate) async fn call<T: FromRedisValue>(
        &mut self,
        script: &Script,
        write: &Pipeline,
    ) -> Result<T, Fault> {
        self.call_all(script, write).await?.pop().ok_or_else(errors::unreadable)
    }

    /// Like [`Connection::send`]. If the server lacks a script, it loads all of them and sends the commands again.
    pub(crate) async fn send_with_scripts(&mut self, write: &Pipeline) -> RedisResult<Vec<Value>> {
        let answers = self.send(write).await?;
        if !answers.iter().any(errors::lacks_script) {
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
        let loaded = loading::load(&mut self.redis, scripts).await;
        // An error with a code is an answer.
        if loaded.as_ref().is_err_and(|error| error.code().is_none()) {
            self.has_failed.store(true, Ordering::Relaxed);
        }
        loaded
    }
}
