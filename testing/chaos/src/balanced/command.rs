//! Runs `everlock lock` as a client. The time for which its command runs is the hold.
//!
//! The command is this program, which prints the time every few milliseconds. It may ignore SIGTERM, and
//! `everlock lock` may be ended, killed or stopped at any moment.

use std::collections::BTreeMap;
use std::process::{ExitCode, ExitStatus};
use std::sync::Mutex;
use std::time::Duration;

use everlock_testkit::history::{Event, Held, Kind, Stopped};
use everlock_testkit::{Dice, ProcessUnderTest, Signal};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::deployment::PROXIES;
use super::recorder::Exchange;
use super::relay::relay;
use super::{Run, key_sets_at};
use crate::pauses::{Cause, Shares, Target};
use crate::processes::start_bound;
use crate::programs::this_program;
use crate::{micros, now};

pub(super) const COMMAND: &str = "runs of `everlock lock`";

/// In milliseconds.
const LEASES: [u64; 5] = [1_000, 1_000, 2_000, 15_000, 3_600_000];
const LONGEST: u64 = 3_000;
/// The first process has a key of its own and the default lease, and works for up to this time.
const LONG_JOB: u64 = 40_000;
const DEFAULT_LEASE: Duration = Duration::from_secs(15);

const PRINT_EVERY: Duration = Duration::from_millis(5);
/// `everlock lock` reads a response within this many microseconds.
const READ_WITHIN: u64 = 20_000;
const END_WITHIN: Duration = Duration::from_mins(3);
/// A stalled proxy may begin a lease this much later than its client has ended.
const LATEST: Duration = Duration::from_secs(20);

/// The first line of the command, with the values from its environment.
#[derive(Deserialize, Serialize)]
struct Grant {
    tokens: BTreeMap<String, u64>,
    permit: Option<u32>,
}

/// One run of `everlock lock`.
struct Job {
    owner: String,
    keys: Vec<String>,
    kind: Kind,
    lease: Duration,
    min_hold: Option<Duration>,
    work: Duration,
    asked: u64,
    /// Its requests that have succeeded.
    successes: Mutex<Vec<Exchange>>,
}

/// The command under the lock.
pub(crate) fn be_command(millis: u64) -> ExitCode {
    let variable = |name: &str| std::env::var(format!("EVERLOCK_{name}")).ok();
    let tokens = variable("TOKENS").map_or_else(
        || [(variable("KEY").unwrap(), variable("TOKEN").unwrap().parse().unwrap())].into(),
        |tokens| serde_json::from_str(&tokens).unwrap(),
    );
    let permit = variable("PERMIT").map(|number| number.parse().unwrap());
    println!("{}", serde_json::to_string(&Grant { tokens, permit }).unwrap());
    let until = now() + millis * 1_000;
    loop {
        let time = now();
        println!("{time}");
        if time >= until {
            return ExitCode::SUCCESS;
        }
        std::thread::sleep(PRINT_EVERY);
    }
}

impl Job {
    fn draw(owner: String, max_lease: u64, dice: &Dice) -> Self {
        let mut keys = key_sets_at(now())[dice.index(2)].clone();
        let first = dice.index(keys.len());
        keys.rotate_left(first);
        let permits = Kind::Permits { of: 3, take: [1, 2][dice.index(2)] };
        let kind = [Kind::Write, Kind::Write, Kind::Read, permits][dice.index(4)];
        keys.truncate(if kind == Kind::Write && dice.one_in(4) { 2 } else { 1 });
        let min_hold =
            (kind == Kind::Write && dice.one_in(6)).then(|| dice.mostly_short(100, LONGEST));
        let lease = Duration::from_millis(LEASES[dice.index(LEASES.len())].min(max_lease));
        Self {
            owner,
            keys,
            kind,
            lease,
            min_hold,
            work: dice.mostly_short(20, LONGEST),
            asked: now(),
            successes: Mutex::default(),
        }
    }

    /// From when and until when it has tried to renew, if its command ran between these times. The last third of the
    /// lease is for the end of the command, and a renewal is due after a fifth of the rest.
    fn renewals(&self, from: u64, last: u64) -> (u64, u64) {
        let mut successes = self.successes.lock().unwrap().clone();
        successes.retain(|it| it.ended <= last);
        let usable = micros(self.lease) - micros(self.lease.min(DEFAULT_LEASE) / 3);
        let is_late = |before: Exchange, next: Exchange| {
            next.ended > from.max(before.ended)
                && next.ended + READ_WITHIN > before.granted.unwrap() + usable
        };
        // The command may still run when responses arrive that it has given up on. Several may have been open at once.
        let has_ended_it = |pair: &[Exchange]| {
            is_late(pair[0], pair[1]) && last <= pair[0].granted.unwrap() + micros(self.lease)
        };
        if let Some(index) = successes.windows(2).position(has_ended_it) {
            successes.truncate(index + 2);
        }
        let (success, last) = match successes[..] {
            [.., before, next] if is_late(before, next) => (before, next.ended - 1),
            [.., success] => (success, last),
            [] => panic!("a command has run without a grant"),
        };
        let start = success.granted.unwrap();
        let given_up = (start + usable).clamp(from.max(success.ended), last);
        (given_up.min(start + usable / 5), given_up)
    }

    /// The arguments after the URL. None has a space, except for the path of the command.
    fn arguments(&self, dice: &Dice) -> Vec<String> {
        let (lease, wait) = (self.lease.as_millis(), dice.mostly_short(100, LONGEST).as_millis());
        let mut words = vec![format!("--note {} --lease {lease}ms --wait {wait}ms", self.owner)];
        words.extend(self.min_hold.map(|time| format!("--min-hold {}ms", time.as_millis())));
        words.extend(match (self.kind, self.keys.get(1)) {
            (Kind::Permits { of, take }, _) => Some(format!("--permits {of} --take {take}")),
            (Kind::Read, _) => Some("--shared".to_owned()),
            (_, Some(other)) => Some(format!("--also {other}")),
            (_, None) => dice.one_in(3).then(|| "--fifo=yes".to_owned()),
        });
        words.push(format!("{} --", self.keys[0]));
        words.extend(dice.one_in(2).then(|| "env --ignore-signal=TERM".to_owned()));
        let mut arguments: Vec<_> = words.join(" ").split(' ').map(str::to_owned).collect();
        let work = self.work.as_millis().to_string();
        arguments.extend([this_program().to_str().unwrap().to_owned(), "work".to_owned(), work]);
        arguments
    }
}

impl Run {
    /// Runs one command after the other, until the run is over.
    pub(super) async fn run_commands(&self, number: u64) {
        let dice = self.dice(500 + number);
        for turn in (0_u64..).take_while(|_| now() < self.until) {
            let mut job =
                Job::draw(format!("command{number}-{turn}"), self.options.max_lease(), &dice);
            if number == 0 {
                (job.keys, job.lease) = (vec!["job".to_owned()], DEFAULT_LEASE);
                job.work = dice.millis(0, LONG_JOB.min(self.until.saturating_sub(now()) / 1_000));
            }
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url = format!("http://{}", listener.local_addr().unwrap());
            let arguments = job.arguments(&dice);
            self.recorder.note_on(&job.keys, &format!("everlock lock {}", arguments.join(" ")));
            let arguments = arguments.iter().map(String::as_str);
            let arguments: Vec<_> = ["lock", "--url", &url].into_iter().chain(arguments).collect();
            let program = &self.deployment.proxies[dice.index(PROXIES)].program;
            let mut process = start_bound(program, &arguments);
            self.deployment
                .probes
                .watch(process.pid(), Target::Client(1 + usize::try_from(number).unwrap()));
            let note = |exchange: Exchange| {
                job.successes.lock().unwrap().extend(exchange.granted.map(|_| exchange));
                self.recorder.add_exchange(&job.keys, &job.owner, exchange);
            };
            let running = async {
                let signal = self.may_signal(&mut process, &job, &dice).await;
                (signal, process.wait_exit(END_WITHIN).await)
            };
            let (signal, status) = tokio::select! {
                ended = running => ended,
                () = relay(listener, self.deployment.balancer.addr(), &note) => unreachable!(),
            };
            self.record_job(&job, &process, status, signal);
            sleep(dice.millis(0, 300)).await;
        }
    }

    /// Sometimes sends a signal, while the process waits or holds. Returns its name.
    async fn may_signal(
        &self,
        process: &mut ProcessUnderTest,
        job: &Job,
        dice: &Dice,
    ) -> Option<&'static str> {
        let signals =
            [(Signal::TERM, "SIGTERM"), (Signal::KILL, "SIGKILL"), (Signal::STOP, "SIGSTOP")];
        let (signal, name) = *signals.get(dice.index(12))?;
        // The lock of a killed holder would block its keys for the rest of their use.
        if signal != Signal::TERM && job.lease > Duration::from_millis(LONGEST) {
            return None;
        }
        // It would be a second fault.
        if signal != Signal::TERM && self.options.one_at_a_time {
            return None;
        }
        timeout(dice.mostly_short(10, 1_000), process.wait_exit(END_WITHIN)).await.err()?;
        self.recorder.fault(&format!("everlock lock: {name}"), &job.owner);
        let from = now();
        process.signal(signal);
        if signal == Signal::STOP {
            sleep(dice.millis(0, LONGEST)).await;
            process.signal(Signal::CONT);
            self.recorder.add(Event::Pause {
                of: Stopped::Client(job.owner.clone()),
                from,
                until: now(),
            });
        }
        Some(name)
    }

    fn record_job(
        &self,
        job: &Job,
        process: &ProcessUnderTest,
        status: ExitStatus,
        signal: Option<&str>,
    ) {
        let (stdout, stderr) = (process.stdout(), process.stderr());
        let outcome = match status.code() {
            Some(0) => "ok",
            Some(1) => "unavailable",
            Some(75) => "contended",
            Some(76) if stderr.contains("revoked") => "revoked",
            Some(76) => "lost",
            Some(137 | 143) | None if signal.is_some() => "ended by a signal",
            _ => return self.recorder.fail(format!("everlock lock ended with {status}: {stderr}")),
        };
        self.recorder.count(COMMAND, "lock", outcome, 1);
        self.recorder
            .note_on(&job.keys, &format!("{} ended, {outcome}: {}", job.owner, stderr.trim()));
        if !matches!(outcome, "ok" | "contended") || stderr.contains("release") {
            for key in job.keys.iter().cloned() {
                self.recorder.add(Event::MayStay {
                    key,
                    owner: job.owner.clone(),
                    is_attempt: false,
                    until: now() + micros(job.lease + LATEST),
                });
            }
        }
        let mut lines = stdout.lines();
        let grant = lines.next().map(|line| serde_json::from_str::<Grant>(line).unwrap());
        let times: Vec<u64> = lines.map(|line| line.parse().unwrap()).collect();
        let (Some(grant), Some(&from), Some(&last)) = (grant, times.first(), times.last()) else {
            if outcome == "ok" {
                self.recorder
                    .fail(format!("everlock lock succeeded without its command: {stderr}"));
            }
            return;
        };
        let until = if outcome == "ok" { last } else { last - self.kill_delay(job, from, last) };
        for (key, token) in grant.tokens {
            let (owner, asked) = (job.owner.clone(), job.asked);
            if outcome == "lost" {
                // A command that has done all of its work does not show when its lock was given up.
                let is_done = last + micros(PRINT_EVERY) >= from + micros(job.work);
                let is_outlasted = is_done && signal == Some("SIGSTOP");
                let (since, at) = job.renewals(from, if is_outlasted { now() } else { last });
                self.recorder.add(Event::Lost {
                    key: key.clone(),
                    owner: owner.clone(),
                    since,
                    at,
                });
            }
            if let Some(time) = job.min_hold.filter(|_| outcome == "ok") {
                let until = asked + micros(time) * 99 / 100;
                self.recorder.add(Event::Minimum {
                    key: key.clone(),
                    owner: owner.clone(),
                    from,
                    until,
                });
            }
            let (kind, token, permits) =
                (job.kind, Some(token), grant.permit.into_iter().collect());
            let held = Held { key, owner, kind, token, asked, from, until, renewed: 0, permits };
            self.recorder.add(Event::Held(held));
        }
    }

    /// For how long the machine itself stalled just before a command was killed. No program can kill it in that time.
    fn kill_delay(&self, job: &Job, from: u64, last: u64) -> u64 {
        let mut pauses = self.deployment.probes.pauses();
        let is_last = |end: u64| end + 2 * micros(PRINT_EVERY) >= last;
        pauses.retain(|it| {
            (it.cause, it.target) == (Cause::BusyMachine, Target::All) && is_last(it.time.end)
        });
        let shares = Shares::of(&(from..last), &pauses);
        if shares.paused() > 0 {
            println!("chaos: the hold of {} counts as shorter, since it was {shares}", job.owner);
        }
        shares.paused()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_dates_from_the_last_response_that_came_in_time() {
        let success = |(sent, ended): (u64, u64)| {
            let (sent, ended) = (sent * 1_000, ended * 1_000);
            Exchange { proxy: None, is_extension: true, sent, ended, granted: Some(sent) }
        };
        let times = [(440, 460), (575, 595), (1_194, 1_251), (1_251, 1_274), (1_251, 1_275)];
        let job = Job {
            lease: Duration::from_secs(1),
            successes: Mutex::new(times.map(success).into()),
            ..Job::draw("job".to_owned(), 1_000, &Dice::new(1))
        };
        assert_eq!(job.renewals(0, 1_382_000), (708_333, 1_241_667));
        // A command that has outlived the lease of 575 ms has used the later responses.
        assert_eq!(job.renewals(0, 2_000_000), (1_384_333, 1_917_667));
    }
}
