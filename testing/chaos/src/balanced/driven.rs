//! Runs the clients of other languages. Each is a program that takes a URL, and answers each line of its input.
//!
//! | line | answer |
//! |---|---|
//! | `KIND KEY NOTE LEASE WAIT`, with milliseconds | the token, `contended` or `unavailable` |
//! | `remaining` | the microseconds for which the lock is valid |
//! | `release` | `ok`, `unavailable`, or `lost` with the message |
//!
//! A hold lasts from the arrival of its token until the release is asked for, but no longer than the client has said.

use std::path::Path;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;

use everlock_testkit::Dice;
use everlock_testkit::history::{Event, Held, Kind};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::TcpListener;
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::time::{sleep, timeout};

use super::recorder::Exchange;
use super::relay::relay;
use super::{Run, key_sets_at};
use crate::pauses::Target;
use crate::{micros, now};

pub(super) const DRIVEN: &str = "calls of other clients";
/// The number of the first program among the watched clients.
pub(super) const FIRST: usize = 100;

const KINDS: [(&str, Kind); 4] = [
    ("mutex", Kind::Write),
    ("fifo", Kind::Write),
    ("read", Kind::Read),
    ("permit", Kind::Permits { of: 3, take: 1 }),
];
/// In milliseconds.
const LEASES: [u64; 4] = [1_000, 2_000, 10_000, 60_000];
const LONGEST: u64 = 3_000;
/// A stalled proxy may begin a lease this much later than its client has given up.
const LATEST: u64 = 20_000;

const READ_EVERY: Duration = Duration::from_millis(20);
const ANSWERS_WITHIN: Duration = Duration::from_mins(2);

struct Program {
    name: String,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Program {
    async fn ask(&mut self, line: &str) -> String {
        self.input.write_all(format!("{line}\n").as_bytes()).await.unwrap();
        match timeout(ANSWERS_WITHIN, self.output.next_line()).await {
            Ok(Ok(Some(answer))) => answer,
            other => panic!("{} does not answer {line}: {other:?}", self.name),
        }
    }
}

/// The name of an answer in counts. Clients also call a lock lost that the operators of the workload have revoked.
fn outcome(answer: &str) -> &str {
    match answer.split(' ').next().unwrap() {
        "lost" if answer.contains("(revoked)") => "revoked",
        word => word,
    }
}

#[derive(Clone)]
struct Turn {
    key: String,
    owner: String,
    asked: u64,
    /// From when the last lease counts.
    granted: u64,
}

impl Run {
    /// Lets one program take one lock after the other, until the run is over.
    pub(super) async fn run_driven(&self, (index, path): (usize, &Path)) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut command = Command::new(path);
        command.arg(format!("http://{}", listener.local_addr().unwrap())).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        self.deployment.probes.watch(child.id().unwrap(), Target::Client(FIRST + index));
        let mut program = Program {
            name: path.file_name().unwrap().display().to_string(),
            input: child.stdin.take().unwrap(),
            output: BufReader::new(child.stdout.take().unwrap()).lines(),
        };
        let turns = Mutex::new(Vec::<Turn>::new());
        let note = |exchange: Exchange| {
            let mut turns = turns.lock().unwrap();
            let turn = turns.iter_mut().rfind(|turn| turn.asked <= exchange.sent).unwrap();
            turn.granted = exchange.granted.unwrap_or(turn.granted);
            self.recorder.add_exchange(std::slice::from_ref(&turn.key), &turn.owner, exchange);
        };
        let working = async {
            let (dice, mut holds) = (self.dice(700 + index as u64), 0);
            for number in (0_u64..).take_while(|_| now() < self.until) {
                let owner = format!("driven{index}-{number}");
                let keys = &key_sets_at(now())[dice.index(2)];
                // Until its first success, it asks for free names.
                let key = if holds == 0 { &owner } else { &keys[dice.index(keys.len())] }.clone();
                turns.lock().unwrap().push(Turn { key, owner, asked: now(), granted: 0 });
                let turn = || turns.lock().unwrap().last().unwrap().clone();
                holds += u64::from(self.take_turn(&mut program, turn, &dice).await);
                sleep(dice.mostly_short(1, 300)).await;
            }
            drop(program.input);
            let status = timeout(ANSWERS_WITHIN, child.wait()).await.unwrap().unwrap();
            if holds == 0 || !status.success() {
                self.recorder.fail(format!("{}: {holds} locks, {status}", program.name));
            }
        };
        tokio::select! {
            () = working => {}
            () = relay(listener, self.deployment.balancer.addr(), &note) => unreachable!(),
        }
    }

    /// Returns whether the lock was granted.
    async fn take_turn(&self, program: &mut Program, turn: impl Fn() -> Turn, dice: &Dice) -> bool {
        let (Turn { key, owner, asked, .. }, name) = (turn(), program.name.clone());
        let (word, kind) = KINDS[dice.index(KINDS.len())];
        let lease = LEASES[dice.index(LEASES.len())].min(self.options.max_lease());
        let record = |event: &dyn Fn(String, String) -> Event| {
            self.recorder.add(event(key.clone(), owner.clone()));
        };
        let report = |action: &str, outcome: &str| {
            self.recorder.count(DRIVEN, &format!("{name}, {action}"), outcome, 1);
            if !matches!(outcome, "ok" | "contended") {
                let (until, is_attempt) = (now() + (lease + LATEST) * 1_000, action == "lock");
                record(&|key, owner| Event::MayStay { key, owner, until, is_attempt });
            }
        };
        let wait = dice.mostly_short(1, LONGEST).as_millis();
        let answer = program.ask(&format!("{word} {key} {owner} {lease} {wait}")).await;
        let (from, token) = (now(), answer.parse().ok());
        report("lock", if token.is_some() { "ok" } else { outcome(&answer) });
        if token.is_none() {
            return false;
        }
        let (end, mut promised) = (from + micros(dice.mostly_short(20, 2 * LONGEST)), from);
        let mut granted = turn().granted;
        let is_held = loop {
            let (at, latest) = (now(), turn().granted);
            let left: u64 = program.ask("remaining").await.parse().unwrap();
            // A response may have passed the relay, and not reached the client in time.
            if at + left > latest + lease * 800 {
                granted = latest;
            }
            promised = if left > 0 { at + left } else { promised };
            if left == 0 || at >= end {
                break left > 0;
            }
            sleep(READ_EVERY).await;
        };
        let (until, renewed) = (now().min(promised), 0);
        record(&|key, owner| {
            let permits = Vec::new();
            Event::Held(Held { key, owner, kind, token, asked, from, until, renewed, permits })
        });
        let answer = program.ask("release").await;
        let (at, has_expired) = (now(), answer.contains("its validity has ended"));
        let is_denied = outcome(&answer) == "lost" && !has_expired;
        // A stopped proxy may hold a release back until the lease has ended.
        report(
            "release",
            if is_denied && is_held && at >= promised { "too late" } else { outcome(&answer) },
        );
        if is_held {
            // So it is the release that a denial answers, and no renewal.
            record(&|key, owner| Event::Releasing {
                key,
                owner,
                proxy: None,
                from: until,
                until: at,
            });
        }
        if has_expired {
            // A renewal is due after a third of the lease.
            let since = (granted + lease * 333).min(until);
            record(&|key, owner| Event::Lost { key, owner, since, at: until });
        } else if is_denied {
            record(&|key, owner| Event::Denied { key, owner, at, valid_until: promised });
        }
        true
    }
}
