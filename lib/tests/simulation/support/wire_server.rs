//! A server with the part of the Redis protocol that the client needs.
//!
//! It reads bytes from the simulated network, so requests may be late, in pieces, or lost.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::AbortHandle;
use turmoil::net::{TcpListener, TcpStream};

use super::prelude::*;
use super::wire_clock::WireClock;
use super::wire_data::{Answer, Data, parse};
use super::wire_scripts::Scripts;

pub(crate) const PORT: u16 = 6379;
/// Stalled connections check this often whether they can continue.
const STEP: Duration = Duration::from_millis(10);
/// The client adds parts to a script, but keeps its first line.
const UNDO: &str = include_str!("../../../src/node/redis/scripts/undo.lua");

/// A rule that servers can break, to show that the simulation notices it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub(crate) enum Rule {
    /// A round that is given up is undone.
    Undo,
    /// `CLIENT KILL` closes a connection. The server does not execute requests that it has not read yet.
    Kill,
}

pub(crate) struct Server {
    pub(crate) name: String,
    clock: WireClock,
    /// Whether the server syncs each write before it replies.
    durable: bool,
    without: Option<Rule>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    data: Data,
    run: u64,
    started: WallTime,
    scripts: Scripts,
    /// The connections of this run, by their ids.
    connections: BTreeMap<i64, AbortHandle>,
    /// The server does not read from the connections up to this one.
    stalled: i64,
    /// All requests and replies, to compare runs.
    log: Vec<String>,
}

impl Server {
    pub(crate) fn new(
        name: String,
        clock: WireClock,
        durable: bool,
        without: Option<Rule>,
    ) -> Arc<Self> {
        Arc::new(Self { name, clock, durable, without, state: Mutex::default() })
    }

    /// A run of the server, until its host crashes.
    pub(crate) async fn run(self: Arc<Self>) -> turmoil::Result {
        {
            let mut state = self.state.lock().unwrap();
            state.run += 1;
            state.started = self.clock.wall();
            state.scripts = Scripts::default();
            state.connections.clear();
            state.stalled = 0;
        }
        let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
        for id in 1.. {
            let (stream, _) = listener.accept().await?;
            let server = Arc::clone(&self);
            // The client notices a broken connection itself.
            let serving = tokio::spawn(async move { server.serve(id, stream).await });
            let mut state = self.state.lock().unwrap();
            state.connections.insert(id, serving.abort_handle());
        }
        Ok(())
    }

    /// From now on, nothing arrives on the present connections, as if the network lost every packet.
    pub(crate) fn stall(&self) {
        let mut state = self.state.lock().unwrap();
        state.stalled = state.connections.keys().copied().max().unwrap_or(0);
    }

    /// Messages on stalled connections arrive now.
    pub(crate) fn resume(&self) {
        self.state.lock().unwrap().stalled = 0;
    }

    fn is_stalled(&self, id: i64) -> bool {
        id <= self.state.lock().unwrap().stalled
    }

    /// Deletes all data, also the marker.
    pub(crate) fn forget(&self) {
        self.state.lock().unwrap().data = Data::default();
    }

    pub(crate) fn holder(&self, key: &str, elapsed: Duration) -> Option<String> {
        let state = self.state.lock().unwrap();
        let value = state.data.text(key, self.clock.wall_at(elapsed))?;
        Some(Entry::parse(value).unwrap().1.to_owned())
    }

    /// Whether its marker lets it vote.
    pub(crate) fn votes(&self, elapsed: Duration) -> bool {
        let (state, now) = (self.state.lock().unwrap(), self.clock.wall_at(elapsed));
        state.data.text("everlock~marker", now).is_some_and(|marker| {
            let votes_from: u64 = marker.split(' ').nth(4).unwrap().parse().unwrap();
            let is_waiting = marker.contains(" lost:") || marker.contains(" numbered:");
            !is_waiting && votes_from <= now.as_micros()
        })
    }

    pub(crate) fn log(&self) -> Vec<String> {
        self.state.lock().unwrap().log.clone()
    }

    async fn serve(&self, id: i64, mut stream: TcpStream) -> std::io::Result<()> {
        let mut unread = Vec::new();
        loop {
            let mut replies = String::new();
            while self.is_stalled(id) {
                sleep(STEP).await;
            }
            while let Some((request, length)) = parse(&unread) {
                unread.drain(..length);
                self.answer(id, &request).write(&mut replies);
            }
            stream.write_all(replies.as_bytes()).await?;
            if stream.read_buf(&mut unread).await? == 0 {
                return Ok(());
            }
        }
    }

    fn answer(&self, id: i64, request: &[String]) -> Answer {
        let now = self.clock.wall();
        let mut state = self.state.lock().unwrap();
        let words: Vec<_> = request.iter().map(String::as_str).collect();
        let answer = match &words[..] {
            ["CLIENT", "ID"] => Answer::Int(id),
            ["CLIENT", "KILL", "ID", other] => {
                let earlier = state.connections.remove(&other.parse().unwrap());
                let killed = earlier.filter(|_| self.without != Some(Rule::Kill));
                killed.map_or(Answer::Int(0), |earlier| {
                    earlier.abort();
                    Answer::Int(1)
                })
            }
            ["CLIENT", ..] => Answer::ok(),
            ["INFO", ..] => Answer::text(self.info(&state, now)),
            ["CONFIG", "GET", directive] => {
                let value = match *directive {
                    "appendonly" if self.durable => "yes",
                    "appendfsync" if self.durable => "always",
                    _ => "no",
                };
                Answer::All(vec![Answer::text(*directive), Answer::text(value)])
            }
            ["SCRIPT", "LOAD", code] => return Answer::text(state.scripts.load(code)),
            ["SCRIPT", "EXISTS", hashes @ ..] => {
                let exists = |hash: &&str| Answer::Int(state.scripts.code(hash).is_some().into());
                return Answer::All(hashes.iter().map(exists).collect());
            }
            ["EVALSHA", hash, keys, rest @ ..] => {
                let State { scripts, data, .. } = &mut *state;
                let Some(code) = scripts.code(hash) else {
                    return Answer::Error("NOSCRIPT No matching script.".to_owned());
                };
                let call = rest.split_at(keys.parse().unwrap());
                if self.without == Some(Rule::Undo) && code.lines().next() == UNDO.lines().next() {
                    scripts.run(hash, call, &mut data.clone(), now)
                } else {
                    scripts.run(hash, call, data, now)
                }
            }
            plain => state.data.execute(plain, now),
        };
        let at = now.as_micros();
        let (name, request) = (&self.name, words.join(" "));
        let line = format!("{at} {name} connection {id}: {request} => {answer:?}");
        state.log.push(line);
        answer
    }

    fn info(&self, state: &State, now: WallTime) -> String {
        let uptime = now.saturating_since(state.started).as_secs();
        format!(
            "redis_version:7.0.15\r\nrun_id:{}-{:016}\r\nuptime_in_seconds:{uptime}\r\nrole:master\r\n\
             connected_slaves:0\r\ncluster_enabled:0\r\nmaxmemory_policy:noeviction\r\n",
            self.name, state.run
        )
    }
}
