//! The real server: its clock, its scripts, and a connection that sends what a node's session would.
//!
//! No session runs, since that would write the marker and delete old tokens at times of its own.

use std::collections::BTreeMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use everlock_testkit::RedisServer;
use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Pipeline, PushInfo, RedisConnectionInfo, Script, Value};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::names::Resource;
use crate::node::recovery::{RecoveryOp, Response};
use crate::node::redis::codec::{self, Keys};
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::connect::from_function;
use crate::node::redis::marker;
use crate::node::redis::ops::{self, KnownState, listing, rebuilding};
use crate::protocol::healing::rebuild::shared_value;
use crate::protocol::members::marker::{ServerRun, StoredMarker};
use crate::protocol::op::Op;
use crate::protocol::quorum::Details;
use crate::protocol::reading::Reading;
use crate::protocol::vote::{Fault, Reply};
use crate::time::WallTime;

const PATIENCE: Duration = Duration::from_mins(1);

/// How the releases of a node reach the test. Each way has a prefix of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub(super) enum ChannelKind {
    Unheard,
    Plain,
    Sharded,
    /// The server refuses `SPUBLISH`, as Redis 6 does.
    ShardedIfPossible,
}

impl ChannelKind {
    pub(super) fn keys(self) -> Keys {
        let mut keys = Keys::new(["", "app:", "{1}", "{2}"][self as usize]);
        keys.is_sharded = matches!(self, Self::Sharded | Self::ShardedIfPossible);
        keys
    }
}

/// The hashes of scripts, and those of the scripts that run in their place.
type Replacements = Arc<Mutex<Vec<[String; 2]>>>;

pub(super) struct TestServer {
    process: RedisServer,
    pub(super) connection: Connection,
    /// Reads the data, and gets the published releases before that.
    observer: MultiplexedConnection,
    published: mpsc::UnboundedReceiver<PushInfo>,
    /// The code and the hash of each script of the library.
    originals: Vec<(String, String)>,
    replacements: Replacements,
    dump: Script,
}

fn known(marker: Option<&StoredMarker>) -> KnownState {
    KnownState {
        max_lease: marker.map_or_default(StoredMarker::max_lease),
        may_be_paused: marker.is_none_or(StoredMarker::has_reclaims),
    }
}

impl TestServer {
    pub(super) async fn start() -> Self {
        let (process, replacements) =
            (RedisServer::builder().with_clock().start(), Replacements::default());
        let (address, shared) = (process.addr(), Arc::clone(&replacements));
        let connect = from_function(move || Replacing::connect(address, Arc::clone(&shared)));
        let connection = Connection::open(connect, PATIENCE).await.unwrap();
        let (sender, published) = mpsc::unbounded_channel();
        let config = AsyncConnectionConfig::new().set_push_sender(sender);
        let config =
            config.set_connection_timeout(Some(PATIENCE)).set_response_timeout(Some(PATIENCE));
        let client = redis::Client::open(format!("redis://{address}/?protocol=resp3")).unwrap();
        let observer = client.get_multiplexed_async_connection_with_config(&config).await.unwrap();
        let dump = Script::new(include_str!("dump.lua"));
        let originals = Vec::new();
        let mut server =
            Self { process, connection, observer, published, originals, replacements, dump };
        for code in super::assemble(&super::files()) {
            let hash = server.load(&code).await;
            server.originals.push((code, hash));
        }
        server.load(include_str!("dump.lua")).await;
        for (command, channels) in [
            ("SUBSCRIBE", ChannelKind::Plain),
            ("SSUBSCRIBE", ChannelKind::Sharded),
            ("SUBSCRIBE", ChannelKind::ShardedIfPossible),
            ("SSUBSCRIBE", ChannelKind::ShardedIfPossible),
        ] {
            let channel = channels.keys().channel(&super::main_lock());
            redis::cmd(command).arg(channel).exec_async(&mut server.observer).await.unwrap();
        }
        server
    }

    async fn load(&mut self, code: &str) -> String {
        let mut load = redis::cmd("SCRIPT");
        load.arg("LOAD").arg(code).query_async(&mut self.observer).await.unwrap()
    }

    /// From now on, these scripts run in place of the library's. They are in the order of [`super::assemble`].
    pub(super) async fn replace_scripts(&mut self, scripts: &[String]) {
        assert_eq!(scripts.len(), self.originals.len());
        let mut replacements = Vec::new();
        for (index, code) in scripts.iter().enumerate() {
            if *code != self.originals[index].0 {
                replacements.push([self.originals[index].1.clone(), self.load(code).await]);
            }
        }
        assert!(!replacements.is_empty(), "no script has changed");
        *self.replacements.lock() = replacements;
    }

    /// The numbers that `probes.lua` has recorded since the last call, and how often.
    pub(super) async fn take_probed(&mut self) -> BTreeMap<usize, u32> {
        let mut take = redis::pipe();
        take.cmd("SELECT").arg(1).ignore().cmd("HGETALL").arg("differing");
        take.cmd("FLUSHDB").ignore().cmd("SELECT").arg(0).ignore();
        take.query_async::<(_,)>(&mut self.observer).await.unwrap().0
    }

    /// Deletes all data, for a node with these channels.
    pub(super) async fn reset(&mut self, channels: ChannelKind) {
        let spublish =
            if channels == ChannelKind::ShardedIfPossible { "-spublish" } else { "+spublish" };
        let mut reset = redis::pipe();
        reset.cmd("FLUSHDB").cmd("ACL").arg(&["SETUSER", "default", spublish]);
        self.prepare(&reset).await;
        self.connection.keys = channels.keys();
        while self.published.try_recv().is_ok() {}
    }

    pub(super) fn stop_clock_at(&self, now: WallTime) {
        self.process.stop_clock_at(now.as_micros());
    }

    /// Sends commands of the test itself.
    pub(super) async fn prepare(&mut self, commands: &Pipeline) {
        commands.exec_async(&mut self.observer).await.unwrap();
    }

    /// A full server refuses the first write of a script, unless that frees memory.
    pub(super) async fn set_full(&mut self, is_full: bool) {
        let limit = u8::from(is_full);
        self.prepare(redis::pipe().cmd("CONFIG").arg("SET").arg("maxmemory").arg(limit)).await;
    }

    /// `marker` is the one that the server should have. The comparison of the data checks that.
    pub(super) async fn execute(
        &mut self,
        op: &Op,
        marker: Option<&StoredMarker>,
        time: WallTime,
    ) -> (Reply, Details) {
        let mut write = Pipeline::new();
        ops::add(&mut write, &self.connection.keys, op, known(marker));
        let answers = self.connection.send(&write).await.unwrap();
        self.reply(op, &answers, marker, time)
    }

    /// Executes several releases or renewals in one script call.
    pub(super) async fn execute_together(
        &mut self,
        ops: &[Op],
        marker: Option<&StoredMarker>,
        time: WallTime,
    ) -> Vec<(Reply, Details)> {
        let (mut write, keys) = (Pipeline::new(), &self.connection.keys);
        if matches!(ops[0], Op::Release { .. }) {
            ops::release(&mut write, keys, ops.iter(), known(marker));
        } else {
            ops::extend(&mut write, keys, ops.iter(), marker.unwrap().max_lease());
        }
        let answers = ops::for_each_lock(self.call(&write).await, ops.iter());
        ops.iter().zip(answers).map(|(op, it)| self.reply(op, &[it], marker, time)).collect()
    }

    fn reply(
        &self,
        op: &Op,
        answers: &[Value],
        marker: Option<&StoredMarker>,
        time: WallTime,
    ) -> (Reply, Details) {
        let run = &ServerRun::new(&self.connection.run_id);
        let highest_time = marker.map_or(time, |stored| stored.marker.highest_time);
        let reading = op.needs_marker().then_some(Reading { time, marker, run, highest_time });
        let reply = ops::reply(op, answers, reading.as_ref());
        let permits = ops::permits(op, answers, &reply.vote).map(Arc::new);
        let number = ops::number_of(op, answers, reading.as_ref());
        (reply, Details { generations: None, permits, number, note: ops::note_of(op, answers) })
    }

    pub(super) async fn recover(&mut self, request: RecoveryOp) -> Result<Response, Fault> {
        let connection = &mut self.connection;
        match request {
            RecoveryOp::Mark(change) => {
                Ok(Response::Marked(marker::mark(connection, &change).await?.into()))
            }
            RecoveryOp::Scan(cursor) => rebuilding::scan(connection, cursor).await,
            RecoveryOp::Read(names) => {
                let mut all = Vec::new();
                while all.len() < names.len() {
                    let part = rebuilding::read(connection, &names[all.len()..]).await?;
                    let Response::Locks(locks) = part else { return Ok(part) };
                    all.extend(locks);
                }
                Ok(Response::Locks(all))
            }
            RecoveryOp::Find { start, cursor } => listing::find(connection, &start, cursor).await,
            RecoveryOp::Lacking(names) => listing::lacking(connection, &names).await,
            RecoveryOp::Shorten { lock, owner, most } => {
                listing::shorten(connection, &lock, &owner, most).await
            }
            RecoveryOp::Survey(names) => {
                let mut all = Vec::new();
                while all.len() < names.len() {
                    let part = listing::survey(connection, &names[all.len()..]).await?;
                    let Response::Surveyed(locks) = part else { return Ok(part) };
                    all.extend(locks);
                }
                Ok(Response::Surveyed(all))
            }
            RecoveryOp::Store { claim, locks } => {
                rebuilding::store(connection, claim, &locks).await
            }
            RecoveryOp::DeleteShares { claim, ended } => {
                rebuilding::delete_shares(connection, claim, &ended).await
            }
            RecoveryOp::HighestToken(up_to) => {
                rebuilding::highest_token(connection, up_to).await.map(Response::Token)
            }
            RecoveryOp::LookUp | RecoveryOp::Confirm(_) => {
                unreachable!("it is about the connection")
            }
        }
    }

    /// The numbers that were published since the last call.
    pub(super) async fn messages(&mut self) -> Vec<u64> {
        self.prepare(redis::pipe().cmd("PING")).await;
        let pushes = std::iter::from_fn(|| self.published.try_recv().ok());
        pushes.filter_map(|push| redis::Msg::from_push_info(push)?.get_payload().ok()).collect()
    }

    /// The data as lines (`dump.lua`), and a line for each release that was published since the last call.
    pub(super) async fn lines(&mut self) -> Vec<String> {
        let mut dump = redis::cmd("EVALSHA");
        dump.arg(self.dump.get_hash())
            .arg(0)
            .arg(self.connection.keys.prefix())
            .arg(shared_value());
        let text = dump.query_async::<String>(&mut self.observer).await;
        let text = text.unwrap_or_else(|error| format!("broken: {error}"));
        let mut lines: Vec<_> = text.lines().map(ToOwned::to_owned).collect();
        while let Ok(PushInfo { data, .. }) = self.published.try_recv() {
            let number = data.last().and_then(codec::text).and_then(|it| it.parse::<u64>().ok());
            lines.push(format!("published {number:?}"));
        }
        lines
    }

    /// Runs a few lines of Lua with these keys of a lock, which are chosen by their suffixes.
    pub(super) async fn edit(
        &mut self,
        lock: &Resource,
        suffixes: &[&str],
        code: &str,
        argument: u64,
    ) {
        let key = |suffix: &&str| self.connection.keys.of(&lock.companion(suffix)).into_owned();
        let keys: Vec<_> = suffixes.iter().map(key).collect();
        self.prepare(redis::pipe().cmd("EVAL").arg(code).arg(keys.len()).arg(keys).arg(argument))
            .await;
    }

    /// Sends one call of a script.
    pub(super) async fn call(&mut self, call: &Pipeline) -> Value {
        self.connection.send(call).await.unwrap().remove(0)
    }
}

/// A socket that replaces the hashes of scripts in all that is written to it.
struct Replacing {
    socket: TcpStream,
    unsent: Vec<u8>,
    replacements: Replacements,
}

impl Replacing {
    async fn connect(
        address: std::net::SocketAddr,
        replacements: Replacements,
    ) -> redis::RedisResult<MultiplexedConnection> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let stream = Self { socket, unsent: Vec::new(), replacements };
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(PATIENCE));
        let (connection, driver) =
            MultiplexedConnection::new_with_config(&RedisConnectionInfo::default(), stream, config)
                .await?;
        tokio::spawn(driver);
        Ok(connection)
    }

    fn replace_hashes(&mut self) {
        const BEFORE: &[u8] = b"\r\nEVALSHA\r\n$40\r\n";
        let replacements = self.replacements.lock();
        for at in BEFORE.len()..=self.unsent.len().saturating_sub(40) {
            if self.unsent[at - 4] == b'4' && self.unsent[..at].ends_with(BEFORE) {
                let hash = &mut self.unsent[at..at + 40];
                if let Some([_, new]) = replacements.iter().find(|[old, _]| old.as_bytes() == hash)
                {
                    hash.copy_from_slice(new.as_bytes());
                }
            }
        }
    }
}

impl AsyncRead for Replacing {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for Replacing {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.unsent.extend_from_slice(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    /// The connection flushes after whole commands, so no hash is cut.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.replace_hashes();
        let Self { socket, unsent, .. } = &mut *self;
        while !unsent.is_empty() {
            let sent = ready!(Pin::new(&mut *socket).poll_write(context, unsent))?;
            unsent.drain(..sent);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
