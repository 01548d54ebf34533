//! One schedule of the simulation. The seed determines all of it.
//!
//! The clients are the real ones, and the nodes follow the real rules. Time is tokio's, and paused, so a
//! schedule of seconds takes about a millisecond.

use std::fmt::Arguments;

use everlock::internal::majority;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::prelude::*;
use super::sim_line::Lines;
use super::sim_rules::Rule;
use super::sim_terms::Terms;
use super::sim_world::Running;

/// The longest delay of a message, in milliseconds.
pub(crate) const LATEST: u64 = 600;
pub(crate) const SILENCE: Duration = Duration::from_millis(150);
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap()
}

/// The lock and the owner of a command.
pub(crate) fn lock_and_owner(command: &Op) -> Option<(Resource, OwnerId)> {
    let owner = match command {
        Op::Acquire { owner, .. }
        | Op::AcquireShare { owner, .. }
        | Op::Extend { owner, .. }
        | Op::ExtendShare { owner, .. }
        | Op::Reclaim { owner, .. }
        | Op::CutOff { owner, .. }
        | Op::CutOffOwner { owner, .. }
        | Op::Copy { owner, .. }
        | Op::CopyShare { owner, .. }
        | Op::DeleteStale { owner, .. }
        | Op::DeleteOvertaken { owner, .. }
        | Op::Release { owner, .. }
        | Op::ReleaseShare { owner, .. }
        | Op::Finish { owner, .. }
        | Op::Undo { owner, .. }
        | Op::UndoShare { owner, .. } => owner.clone(),
        // It acts like the release of an owner that has nothing.
        Op::RecordStep { .. } => OwnerId::new("nobody").unwrap(),
        _ => return None,
    };
    Some((command.lock()?.clone(), owner))
}

/// The kinds of violations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wrong {
    /// Two owners hold one lock at once.
    Overlap,
    /// A later holder has no higher token, or two owners have the same one.
    Tokens,
    /// A client got a lock with less validity than it asked for.
    Late,
    /// A node still has a lock that was released, or that no client got.
    LeftBehind,
    /// A lock or a ticket outlives all leases.
    Outlives,
    /// The cleanups of a client never end.
    Undrained,
    /// A waiter was overtaken by one that had asked later.
    Overtaken,
    /// A holder that renews lost its lock, although at most a minority of nodes had failed at a time.
    Lost,
    /// A request that tries once was refused, although there was room and only a minority of nodes had failed.
    Refused,
    /// A held lock is not on a node that has been reachable and free for 100 ms.
    Uncopied,
    /// A node does not vote again, although its peers and a client run.
    Stuck,
    /// Nobody asks for a free lock, although requests wait for it.
    Asleep,
}

/// The commands that were sent for one owner of a lock.
#[derive(Default)]
struct Numbers {
    /// The number of each round, and its token.
    rounds: Vec<(u64, FencingToken)>,
    /// Rounds and extensions up to this number were released, when, and by which client.
    released: u64,
    released_at: u64,
    released_by: usize,
    /// The last extension by each client.
    extended: BTreeMap<usize, u64>,
    /// No lock up to this number may stay. A release also ends earlier extensions by its client.
    ends: u64,
    /// The rounds with lower numbers that other clients, whose clocks are behind, sent after that release.
    later: BTreeSet<u64>,
}

/// The records of a running schedule.
pub(crate) struct Notes {
    pub(crate) origin: Instant,
    pub(crate) terms: Terms,
    pub(crate) history: Mutex<History>,
    pub(crate) lines: Lines,
    /// The rule that is broken in this schedule.
    pub(crate) without: Option<Rule>,
    /// The processes of clients, also dead ones.
    pub(crate) running: Mutex<Vec<Running>>,
    /// The number of processes that have started.
    pub(crate) processes: AtomicU64,
    /// The data of a node with the cluster's settings.
    pub(crate) settings: OnceLock<NodeState>,
    /// Clients keep working while nodes fail in turn.
    pub(crate) is_rolling: AtomicBool,
    pub(crate) granted: Notify,
    numbers: Mutex<BTreeMap<(Resource, OwnerId), Numbers>>,
    tally: Mutex<BTreeMap<&'static str, u64>>,
    wrong: Mutex<Vec<(Wrong, String)>>,
    trace: Option<Mutex<Vec<String>>>,
}

impl Notes {
    pub(crate) fn new(terms: Terms, without: Option<Rule>, traced: bool) -> Arc<Self> {
        Arc::new(Self {
            origin: Instant::now(),
            lines: Lines::new(majority(terms.nodes)),
            terms,
            history: Mutex::default(),
            without,
            running: Mutex::default(),
            processes: AtomicU64::new(0),
            settings: OnceLock::new(),
            is_rolling: AtomicBool::new(false),
            granted: Notify::new(),
            numbers: Mutex::default(),
            tally: Mutex::default(),
            wrong: Mutex::default(),
            trace: traced.then(Mutex::default),
        })
    }

    /// Takes the records of a schedule that has ended.
    pub(crate) fn outcome(&self) -> Outcome {
        let trace = self.trace.as_ref();
        let trace = trace.map(|trace| std::mem::take(&mut *trace.lock().unwrap()));
        Outcome {
            tally: std::mem::take(&mut *self.tally.lock().unwrap()),
            wrong: std::mem::take(&mut *self.wrong.lock().unwrap()),
            trace: trace.unwrap_or_default(),
        }
    }

    /// The true time.
    pub(crate) fn now(&self) -> u64 {
        micros(self.origin.elapsed())
    }

    /// From now on, the checks of connections know the settings that this node has.
    pub(crate) fn learn_settings(&self, node: &SimNode) {
        self.settings.get_or_init(|| node.data());
    }

    /// The connections of all clients notice a guarded or a new server.
    pub(crate) fn alert_clients(&self) {
        for running in self.running.lock().unwrap().iter() {
            running.redlock.check_nodes_soon();
        }
    }

    /// Records a command that a client sends to a node.
    pub(crate) fn sent(&self, client: usize, command: &Op) {
        let resource = command.lock();
        if resource.is_none_or(|resource| !resource.as_str().starts_with('r')) {
            // Only the checker of grants judges locks with permits.
            return;
        }
        self.lines.sent(client, command);
        let Some(of) = lock_and_owner(command) else {
            return;
        };
        let mut numbers = self.numbers.lock().unwrap();
        let sent = numbers.entry(of.clone()).or_default();
        match command {
            Op::Acquire { round_id, token, .. } | Op::AcquireShare { round_id, token, .. } => {
                if round_id.number() <= sent.released && client != sent.released_by {
                    // Another client of this owner, whose clock is ahead, releases at the same time.
                    self.ended(&of, *token, sent.released_at);
                    sent.later.insert(round_id.number());
                }
                sent.rounds.push((round_id.number(), *token));
            }
            Op::Release { up_to, .. }
            | Op::ReleaseShare { up_to, .. }
            | Op::Finish { up_to, .. }
            | Op::RecordStep { number: up_to, .. } => {
                // It ends all grants of the owner for rounds up to its number, also future ones.
                if *up_to > sent.released {
                    (sent.released, sent.released_at) = (*up_to, self.now());
                    sent.released_by = client;
                }
                let extended = sent.extended.get(&client).copied();
                sent.ends = sent.ends.max(*up_to).max(extended.unwrap_or(0));
                let ended = sent.rounds.iter().filter(|(number, _)| number <= up_to);
                if let Some(token) = ended.map(|(_, token)| *token).max() {
                    self.ended(&of, token, self.now());
                }
            }
            Op::Extend { number, .. }
            | Op::ExtendShare { number, .. }
            | Op::Reclaim { number, .. } => {
                sent.extended.insert(client, *number);
            }
            _ => {}
        }
    }

    /// Records that a release ended the owner's grants up to this token.
    fn ended(&self, (resource, owner): &(Resource, OwnerId), token: FencingToken, at: u64) {
        let resource = resource.as_str()[1..].parse().unwrap();
        let mut history = self.history.lock().unwrap();
        history.released(resource, owner.as_str(), token.as_u64(), at);
    }

    /// Whether a lock with this entry should have ended with a release.
    pub(crate) fn is_over(&self, of: &(Resource, OwnerId), entry: Entry) -> bool {
        let numbers = self.numbers.lock().unwrap();
        let sent = numbers.get(of);
        let number = entry.number();
        sent.is_some_and(|sent| sent.ends >= number && !sent.later.contains(&number))
    }

    pub(crate) fn count(&self, what: &'static str) {
        self.count_all(what, 1);
    }

    pub(crate) fn count_all(&self, what: &'static str, times: u64) {
        if times > 0 {
            *self.tally.lock().unwrap().entry(what).or_default() += times;
        }
    }

    pub(crate) fn trace(&self, line: Arguments<'_>) {
        if let Some(trace) = &self.trace {
            let at = self.now();
            trace.lock().unwrap().push(format!("{at:>9} {line}"));
        }
    }

    pub(crate) fn wrong(&self, what: Wrong, line: String) {
        self.trace(format_args!("WRONG: {what:?}: {line}"));
        self.wrong.lock().unwrap().push((what, line));
    }
}

/// The result of a schedule.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The number of events of each kind.
    pub(crate) tally: BTreeMap<&'static str, u64>,
    pub(crate) wrong: Vec<(Wrong, String)>,
    pub(crate) trace: Vec<String>,
}

/// Runs the schedule of this seed, in which one rule may be broken.
pub(crate) fn run(seed: u64, without: Option<Rule>, traced: bool) -> Outcome {
    in_paused_time(simulate(seed, without, traced))
}

pub(crate) fn in_paused_time(schedule: impl Future<Output = Outcome>) -> Outcome {
    // With a driver for I/O, each step of the time would cost system calls.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(schedule)
}

async fn simulate(seed: u64, without: Option<Rule>, traced: bool) -> Outcome {
    let notes = Notes::new(Terms::draw(seed), without, traced);
    notes.count(notes.terms.failures.into());
    notes.trace(format_args!("{:?}", notes.terms));
    let world = World::open(seed, &notes).await;
    let clients: Vec<_> =
        (0..notes.terms.clients).map(|number| Client::new(number, seed, &world)).collect();
    for client in &clients {
        client.may_connect_early().await;
    }
    let weather = world.weather(seed);
    let mut work = JoinSet::new();
    for client in &clients {
        if notes.terms.failures == Failures::Minority {
            work.spawn(Arc::clone(client).keep_locks(clients.clone()));
        } else {
            work.spawn(Arc::clone(client).work());
        }
    }
    work.join_all().await;
    weather.join_all().await;
    world.settles().await;
    world.verdict();
    world.bury();
    notes.outcome()
}
