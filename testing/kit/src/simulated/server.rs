//! One run of a simulated Redis server: its connections, its subscribers and its description of itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use everlock::clock::{Clock, WallTime};
use parking_lot::Mutex;

use super::scripts::{Scripts, sha1};
use super::{Answer, Data, Request};
use crate::Dice;

const SECTIONS: [&str; 7] =
    ["server", "clients", "memory", "persistence", "stats", "replication", "cluster"];

/// A rule that a server breaks, to show that a simulation notices it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// The server confirms the undo of a round, but keeps the key.
    IgnoresUndo,
    /// `CLIENT KILL` closes no connection, so the server still executes the late requests on it.
    IgnoresKill,
}

/// The place and the settings of a server.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The host name in its URL.
    pub name: String,
    /// The last number of its IP address.
    pub machine: u8,
    /// The zone in which it runs.
    pub zone: usize,
    /// Its clock.
    pub clock: Arc<dyn Clock>,
    /// Its `maxmemory-policy`.
    pub policy: &'static str,
    /// Whether it reports a replica.
    pub has_replica: bool,
    /// Whether it reports that it was a replica.
    pub is_promoted: bool,
    /// Whether it reports that it syncs each write.
    pub is_durable: bool,
    /// The rule that it breaks.
    pub flaw: Option<Flaw>,
}

impl Setup {
    /// A server in zone 0 without persistence, replicas or evictions.
    pub fn new(name: &str, clock: Arc<dyn Clock>) -> Self {
        Self {
            name: name.to_owned(),
            machine: 1,
            zone: 0,
            clock,
            policy: "noeviction",
            has_replica: false,
            is_promoted: false,
            is_durable: false,
            flaw: None,
        }
    }
}

/// A server from its start until it is killed.
pub struct Server {
    /// Its place and its settings.
    pub setup: Setup,
    /// The number of its predecessors.
    pub number: u64,
    /// The id that it reports for this run.
    pub run_id: String,
    started: WallTime,
    scripts: Mutex<Scripts>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    data: Data,
    is_killed: bool,
    is_refusing: bool,
    evicted_keys: usize,
    commands: u64,
    /// The number of connections so far, which is the id of the last one.
    accepted: usize,
    connections: BTreeMap<usize, Connection>,
}

struct Connection {
    send: Box<dyn Fn(Option<String>) + Send>,
    /// The replies and messages that leave after the present write has been executed.
    unsent: String,
    channels: BTreeSet<String>,
}

impl Server {
    /// Starts an empty server.
    pub fn start(setup: Setup) -> Arc<Self> {
        Self::with(0, setup, Data::default())
    }

    fn with(number: u64, setup: Setup, data: Data) -> Arc<Self> {
        let (run_id, started) = (sha1(&format!("{} {number}", setup.name)), setup.clock.wall());
        let state = Mutex::new(State { data, ..State::default() });
        Arc::new(Self { setup, number, run_id, started, scripts: Mutex::default(), state })
    }

    /// Starts another server with this data, and with the same setup except for a `change`. This one keeps running.
    pub fn successor(&self, data: Data, change: impl FnOnce(&mut Setup)) -> Arc<Self> {
        let mut setup = Setup { is_promoted: false, ..self.setup.clone() };
        change(&mut setup);
        Self::with(self.number + 1, setup, data)
    }

    /// A copy of its data.
    pub fn snapshot(&self) -> Data {
        self.state.lock().data.clone()
    }

    /// Deletes all keys.
    pub fn flush(&self) {
        self.state.lock().data = Data::default();
    }

    /// Closes all connections, and takes no more.
    pub fn kill(&self) {
        let mut state = self.state.lock();
        state.is_killed = true;
        while let Some((_, connection)) = state.connections.pop_first() {
            (connection.send)(None);
        }
    }

    /// Sets whether it refuses new connections, as at `maxclients`.
    pub fn set_refusing(&self, is_refusing: bool) {
        self.state.lock().is_refusing = is_refusing;
    }

    /// Evicts a key of another application, and some of those that the policy allows.
    pub fn evict(&self, dice: &Dice) {
        let (mut state, share, now) = (self.state.lock(), dice.below(4), self.setup.clock.wall());
        state.evicted_keys += 1;
        let Answer::All(page) = state.data.execute(&["SCAN", "0"], now) else { unreachable!() };
        let Answer::All(keys) = &page[1] else { unreachable!() };
        for key in keys {
            let Answer::Text(key) = key else { unreachable!() };
            let expires = state.data.execute(&["PTTL", key], now) != Answer::Int(-1);
            if (expires || self.setup.policy.starts_with("allkeys")) && dice.below(3) < share {
                state.data.execute(&["DEL", key], now);
                state.evicted_keys += 1;
            }
        }
    }

    /// The number of commands so far, with those of scripts.
    pub fn commands(&self) -> u64 {
        self.state.lock().commands
    }

    /// The value of a string key.
    pub fn get(&self, key: &str) -> Option<String> {
        self.state.lock().data.text(key, self.setup.clock.wall()).map(str::to_owned)
    }

    /// The first line of the script with this hash, if that is loaded.
    pub fn script_title(&self, hash: &str) -> Option<Arc<str>> {
        self.scripts.lock().title(hash).cloned()
    }

    /// The id of a new connection, unless it is refused. `send` gets each write of the server, and `None` at the end.
    pub fn accept(&self, send: impl Fn(Option<String>) + Send + 'static) -> Option<usize> {
        let state = &mut *self.state.lock();
        (!state.is_refusing && !state.is_killed).then(|| {
            let (unsent, channels) = Default::default();
            state.accepted += 1;
            let connection = Connection { send: Box::new(send), unsent, channels };
            state.connections.insert(state.accepted, connection);
            state.accepted
        })
    }

    /// Closes a connection, which ends its subscriptions.
    pub fn close(&self, id: usize) {
        self.state.lock().close(id);
    }

    /// Executes one write of a client, unless its connection is closed. Then sends the replies and what was published.
    pub fn execute(
        &self,
        id: usize,
        requests: &[Request],
        mut executed: impl FnMut(&[&str], &Answer),
    ) {
        let (state, now) = (&mut *self.state.lock(), self.setup.clock.wall());
        if !state.connections.contains_key(&id) {
            return;
        }
        for request in requests {
            let words: Vec<_> = request.iter().map(String::as_str).collect();
            let answer = self.answer(state, id, &words, now);
            answer.write(&mut state.connections.get_mut(&id).unwrap().unsent);
            executed(&words, &answer);
        }
        for connection in state.connections.values_mut().filter(|it| !it.unsent.is_empty()) {
            (connection.send)(Some(std::mem::take(&mut connection.unsent)));
        }
    }

    fn answer(&self, state: &mut State, id: usize, words: &[&str], now: WallTime) -> Answer {
        state.commands += 1;
        match words {
            ["HELLO", "3"] => Answer::All(vec![Answer::text("proto"), Answer::Int(3)]),
            ["CLIENT", "ID"] => Answer::count(id),
            ["CLIENT", "LIST"] => Answer::text(""),
            ["CLIENT", "KILL", "ID", other] => {
                let obeys = self.setup.flaw != Some(Flaw::IgnoresKill);
                Answer::Int((obeys && state.close(other.parse().unwrap())).into())
            }
            [command @ ("SUBSCRIBE" | "UNSUBSCRIBE"), channel] => {
                let channels = &mut state.connections.get_mut(&id).unwrap().channels;
                if *command == "SUBSCRIBE" {
                    channels.insert((*channel).to_owned());
                } else {
                    channels.remove(*channel);
                }
                let kind = Answer::text(command.to_lowercase());
                Answer::Push(vec![kind, Answer::text(*channel), Answer::count(channels.len())])
            }
            ["INFO"] => Answer::text(SECTIONS.map(|name| self.info(name, state, now)).concat()),
            ["INFO", section] => Answer::text(self.info(section, state, now)),
            ["CONFIG", "GET", name] => Answer::texts([
                *name,
                match *name {
                    "appendonly" if self.setup.is_durable => "yes",
                    "appendfsync" if self.setup.is_durable => "always",
                    _ => "no",
                },
            ]),
            ["SCRIPT", "LOAD", code] => Answer::text(self.scripts.lock().load(code)),
            ["SCRIPT", "EXISTS", hashes @ ..] => {
                let exists = |hash: &&str| Answer::Int(self.script_title(hash).is_some().into());
                Answer::All(hashes.iter().map(exists).collect())
            }
            ["EVALSHA", hash, keys, rest @ ..] => {
                let Some(title) = self.script_title(hash) else {
                    return Answer::Error("NOSCRIPT No matching script.".to_owned());
                };
                let is_ignored =
                    self.setup.flaw == Some(Flaw::IgnoresUndo) && title.starts_with("-- Undoes");
                let before = is_ignored.then(|| state.data.clone());
                let call = rest.split_at(keys.parse().unwrap());
                let answer = self.scripts.lock().run(hash, call, |words| state.execute(words, now));
                if let Some(before) = before {
                    state.data = before;
                }
                answer
            }
            plain => state.execute(plain, now),
        }
    }

    /// The fields that the client reads, each in the section in which Redis has it.
    fn info(&self, section: &str, state: &State, now: WallTime) -> String {
        let Self { setup, run_id, .. } = self;
        match section {
            "server" => format!(
                "redis_version:7.0.15\r\nrun_id:{run_id}\r\nuptime_in_seconds:{}\r\n",
                now.saturating_since(self.started).as_secs()
            ),
            "clients" => format!("connected_clients:{}\r\n", state.connections.len()),
            "memory" => format!("maxmemory_policy:{}\r\n", setup.policy),
            "persistence" => format!("aof_enabled:{}\r\n", u8::from(setup.is_durable)),
            "stats" => format!(
                "total_connections_received:{}\r\ntotal_commands_processed:{}\r\nevicted_keys:{}\r\n",
                state.accepted, state.commands, state.evicted_keys
            ),
            "replication" => {
                let (former, offset) = if setup.is_promoted { (1, 1) } else { (0, -1) };
                let replica = "slave0:ip=10.0.0.2,port=6379,state=online,offset=0,lag=0\r\n";
                let replica = if setup.has_replica { replica } else { "" };
                format!(
                    "role:master\r\nconnected_slaves:{}\r\n{replica}master_replid:{run_id}\r\n\
                     master_replid2:{former}\r\nsecond_repl_offset:{offset}\r\n",
                    u8::from(setup.has_replica)
                )
            }
            "cluster" => "cluster_enabled:0\r\n".to_owned(),
            unknown => panic!("unknown section of INFO: {unknown}"),
        }
    }
}

impl State {
    /// Returns whether the connection was open.
    fn close(&mut self, id: usize) -> bool {
        self.connections.remove(&id).inspect(|connection| (connection.send)(None)).is_some()
    }

    fn subscribers(&mut self, channel: &str) -> impl Iterator<Item = &mut Connection> {
        self.connections.values_mut().filter(move |it| it.channels.contains(channel))
    }

    /// Executes a command that scripts may call, too.
    fn execute(&mut self, words: &[&str], now: WallTime) -> Answer {
        match *words {
            ["PUBLISH" | "SPUBLISH", channel, text] => {
                let message = Answer::Push(["message", channel, text].map(Answer::text).into());
                self.subscribers(channel).for_each(|it| message.write(&mut it.unsent));
                Answer::count(self.subscribers(channel).count())
            }
            ["PUBSUB", "NUMSUB" | "SHARDNUMSUB", ref channels @ ..] => {
                let count = |name: &&str| {
                    [Answer::text(*name), Answer::count(self.subscribers(name).count())]
                };
                Answer::All(channels.iter().flat_map(count).collect())
            }
            _ => self.data.execute(words, now),
        }
    }
}
