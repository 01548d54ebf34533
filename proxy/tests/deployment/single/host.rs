//! One run of a simulated Redis server. It executes the real Lua scripts, on the data of the library's simulation.

use std::sync::Arc;

use everlock::clock::{Clock as _, WallTime};
use everlock_testkit::{Dice, TokioClock};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::wire_data::{Answer, Data};
use super::wire_scripts::Scripts;

/// What a server has in common with its successors.
#[derive(Clone, Copy)]
pub(super) struct Setup {
    pub(super) policy: &'static str,
    pub(super) has_replica: bool,
}

pub(super) struct Host {
    pub(super) setup: Setup,
    pub(super) number: u64,
    clock: Arc<TokioClock>,
    started: WallTime,
    /// Cancelled when it is killed.
    pub(super) end: CancellationToken,
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) data: Data,
    pub(super) is_promoted: bool,
    pub(super) is_refusing: bool,
    scripts: Scripts,
    evicted_keys: usize,
    commands: u64,
    /// Closes each connection. Its index is its id.
    connections: Vec<CancellationToken>,
}

impl Host {
    pub(super) fn start(number: u64, clock: Arc<TokioClock>, setup: Setup) -> Arc<Self> {
        let (started, end) = (clock.wall(), CancellationToken::new());
        Arc::new(Self { setup, number, clock, started, end, state: Mutex::default() })
    }

    /// Another server with the same settings, and with this data.
    pub(super) fn successor(&self, data: Data) -> Arc<Self> {
        let next = Self::start(self.number + 1, Arc::clone(&self.clock), self.setup);
        next.state.lock().data = data;
        next
    }

    pub(super) fn snapshot(&self) -> Data {
        self.state.lock().data.clone()
    }

    /// The id of a new connection and the signal of its end, unless it is refused.
    pub(super) fn accept(&self) -> Option<(usize, CancellationToken)> {
        let (mut state, closed) = (self.state.lock(), self.end.child_token());
        (!state.is_refusing && !closed.is_cancelled()).then(|| {
            state.connections.push(closed.clone());
            (state.connections.len() - 1, closed)
        })
    }

    /// Evicts a key of another application, and some of those that the policy allows.
    pub(super) fn evict(&self, dice: &Dice) {
        let (mut state, share, now) = (self.state.lock(), dice.below(4), self.clock.wall());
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

    pub(super) fn has(&self, key: &str) -> bool {
        self.state.lock().data.text(key, self.clock.wall()).is_some()
    }

    /// The name of this command in counts, if it is one script call for several locks.
    pub(super) fn shared_call(&self, words: &[&str]) -> Option<&'static str> {
        let ["EVALSHA", hash, keys, ..] = words else { return None };
        let state = self.state.lock();
        // One key is that of the tokens.
        let code = state.scripts.code(hash).filter(|_| *keys != "2")?;
        [
            ("-- Releases different locks", "releases in one call"),
            ("-- Extends the leases of different locks", "renewals in one call"),
        ]
        .into_iter()
        .find_map(|(title, name)| code.starts_with(title).then_some(name))
    }

    pub(super) fn answer(&self, connection: usize, words: &[&str]) -> Answer {
        let (state, now) = (&mut *self.state.lock(), self.clock.wall());
        state.commands += 1;
        match words {
            ["CLIENT", "ID"] => Answer::Int(connection.try_into().unwrap()),
            ["CLIENT", "KILL", "ID", other] => {
                state.connections[other.parse::<usize>().unwrap()].cancel();
                Answer::Int(1)
            }
            ["INFO", ..] => Answer::text(self.info(state, now)),
            ["CONFIG", "GET", name] => Answer::All(vec![Answer::text(*name), Answer::text("no")]),
            ["SCRIPT", "LOAD", code] => Answer::text(state.scripts.load(code)),
            ["SCRIPT", "EXISTS", hashes @ ..] => {
                let exists = |hash: &&str| Answer::Int(state.scripts.code(hash).is_some().into());
                Answer::All(hashes.iter().map(exists).collect())
            }
            ["EVALSHA", hash, ..] if state.scripts.code(hash).is_none() => {
                Answer::Error("NOSCRIPT No matching script.".to_owned())
            }
            ["EVALSHA", hash, keys, rest @ ..] => {
                state.scripts.run(hash, rest.split_at(keys.parse().unwrap()), &mut state.data, now)
            }
            plain => state.data.execute(plain, now),
        }
    }

    fn info(&self, state: &State, now: WallTime) -> String {
        let (number, uptime) = (self.number, now.saturating_since(self.started).as_secs());
        let (former, offset) = if state.is_promoted { (1, 1) } else { (0, -1) };
        let (policy, replicas) = (self.setup.policy, u8::from(self.setup.has_replica));
        format!(
            "redis_version:7.0.15\r\nrun_id:a{number:016}\r\nuptime_in_seconds:{uptime}\r\nrole:master\r\n\
             connected_slaves:{replicas}\r\nmaster_replid:b{number}\r\nmaster_replid2:{former}\r\n\
             second_repl_offset:{offset}\r\nmaxmemory_policy:{policy}\r\nevicted_keys:{}\r\n\
             total_commands_processed:{}\r\ntotal_connections_received:{}\r\n",
            state.evicted_keys,
            state.commands,
            state.connections.len()
        )
    }
}
