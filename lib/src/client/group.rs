//! One group of nodes, a quorum of which has each of its locks. A Redis Cluster has several groups, and each other
//! deployment has one.
//!
//! This is the lowest part of the client. It sends commands and collects replies, and keeps no state about any lock.
//!
//! The methods of a [`Group`] send commands, bound leases, read markers and locks, keep the token clock, probe the
//! nodes and repeat requests. The task [`maintain`] maintains the nodes, and [`PerGroup`] finds the part of the client that
//! serves a lock's group.

pub(crate) mod concurrency;
pub(crate) mod driver;

use std::iter::repeat;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, Fuse, FusedFuture, FutureExt, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;

use self::concurrency::ConcurrencyLimits;
use self::driver::Broadcast;
use crate::clock::Moment;
use crate::cluster::{Maintenance, rebuild_nodes};
use crate::config::{MIN_LEASE, Namespace};
use crate::environment::Environment;
use crate::error::{ConfigError, Error};
use crate::names::{NodeId, Resource};
use crate::node::{Checked, Node, RecoveryClient, within};
use crate::protocol::locks::inspect::{self, Seen, ShareHolder};
use crate::protocol::members::init::Init;
use crate::protocol::members::layout::group_of;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{Cause, Marked, MarkerCommand, NotVoting};
use crate::protocol::members::recovery::Markers;
use crate::protocol::members::settings::{self, LONGEST_MAX_LEASE};
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::Replies;
use crate::protocol::step::{Sighting, Step, is_recorded};
use crate::protocol::token::TokenClock;
use crate::protocol::validity::{Leases, SetUp};
use crate::protocol::vote::{Fault, FaultKind, Reply, Report, Vote, majority};
use crate::protocol::waiting::retry::Obstacle;
use crate::time::{WallTime, median};

/// The nodes of one quorum, with the clock that numbers the commands for them.
pub(crate) struct Group {
    /// The settings, the clock and the observer, which all groups of a client share. It does not keep the nodes alive.
    pub(crate) env: Arc<Environment>,
    pub(crate) nodes: Vec<Arc<dyn Node>>,
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) tokens: Arc<Mutex<TokenClock>>,
    pub(crate) maintenance: Arc<Maintenance>,
    pub(crate) concurrency: ConcurrencyLimits,
}

impl Group {
    /// Takes a first look at the nodes, and begins to look after them. Fails if the client's maximum lease is above
    /// theirs.
    pub(crate) async fn start(
        env: Arc<Environment>,
        nodes: Vec<Arc<dyn Node>>,
        tokens: Arc<Mutex<TokenClock>>,
        maintenance: Maintenance,
        namespace: Arc<Namespace>,
    ) -> Result<Arc<Self>, ConfigError> {
        let (concurrency, maintenance) = (ConcurrencyLimits::new(&env), Arc::new(maintenance));
        let group = Arc::new(Self { env, nodes, namespace, tokens, maintenance, concurrency });
        let markers = Box::pin(group.first_round()).await;
        let max_lease = group.env.settings.max_lease.unwrap_or(MIN_LEASE);
        ConfigError::check("maximum lease", max_lease, MIN_LEASE..=group.cluster_max_lease())?;
        if Markers(&markers).is_recovering() {
            group.env.maintenance_due.notify_one();
        }
        let weak = Arc::downgrade(&group);
        group.env.background.spawn(move || maintain(Weak::clone(&weak)));
        Ok(group)
    }

    pub(crate) fn quorum(&self) -> usize {
        majority(self.nodes.len())
    }

    pub(crate) fn now(&self) -> Moment {
        self.env.clock.now()
    }

    pub(crate) fn remaining(&self, until: Moment) -> Duration {
        until.saturating_since(self.now())
    }

    /// A broadcast that begins now, and whose late replies don't matter.
    pub(crate) fn broadcast(&self) -> Broadcast {
        Broadcast::new(self.now() + self.env.settings.node_timeout)
    }

    /// Sends a command to all nodes and waits for their responses, up to the node timeout. Nodes that this client
    /// has never connected to fail at once.
    pub(crate) async fn ask(&self, op: &Op) -> Vec<Reply> {
        self.ask_with(self.broadcast(), op).await
    }

    pub(crate) async fn ask_with(&self, broadcast: Broadcast, op: &Op) -> Vec<Reply> {
        self.send_to_known(&broadcast, op);
        broadcast.all(&*self.env.clock, self.nodes.len()).await
    }

    fn send_to_known(&self, broadcast: &Broadcast, op: &Op) {
        for (number, node) in self.nodes.iter().enumerate() {
            if node.admission().is_some() {
                broadcast.send_to(&**node, number, op.clone());
            } else {
                let fault = Fault::unsent(FaultKind::Unreachable, "not connected yet");
                broadcast.sender(number).fail(fault);
            }
        }
    }

    /// Sends a command to all nodes, and waits until their replies give a `verdict`. After the node timeout, the
    /// missing ones count as failures.
    pub(crate) async fn ask_until<T>(
        &self,
        op: &Op,
        verdict: impl Fn(&Replies) -> Option<T>,
    ) -> (Option<T>, Replies) {
        let (mut replies, mut broadcast) =
            (Replies::new(self.nodes.len(), self.now()), self.broadcast());
        broadcast.send(&self.nodes, op);
        (broadcast.outcome(&*self.env.clock, &mut replies, verdict).await, replies)
    }

    /// Sends a command to all nodes, and waits until their replies are `enough`, or until all have replied.
    pub(crate) async fn ask_for(&self, op: &Op, enough: impl Fn(&Replies) -> bool) -> Replies {
        self.ask_until(op, |replies| (replies.pending() == 0 || enough(replies)).then_some(()))
            .await
            .1
    }

    /// The vote of each node, for error messages and logs.
    pub(crate) fn report<'a>(&self, votes: impl IntoIterator<Item = Option<&'a Vote>>) -> Report {
        driver::report(&self.nodes, votes)
    }

    /// The error for a request that has got these votes, and no quorum.
    pub(crate) fn unavailable<'a>(
        &self,
        votes: impl IntoIterator<Item = Option<&'a Vote>>,
    ) -> Error {
        Error::unavailable(self.report(votes))
    }
}

/// The bounds and the defaults of leases, by what the client knows of its nodes now.
impl Group {
    /// The longest lease that any client of the cluster may have.
    pub(crate) fn cluster_max_lease(&self) -> Duration {
        self.maintenance.max_lease().unwrap_or(LONGEST_MAX_LEASE)
    }

    /// The longest lease that this client accepts, also while it does not know the cluster's.
    pub(crate) fn max_lease(&self) -> Duration {
        let cluster = self.cluster_max_lease();
        self.env.settings.max_lease.map_or(cluster, |own| own.min(cluster))
    }

    /// The longest lease that this client accepts. `None` until a quorum of nodes has reported the cluster's.
    pub(crate) fn known_max_lease(&self) -> Option<Duration> {
        self.maintenance.max_lease().map(|_| self.max_lease())
    }

    /// The default lease of a lock that renews itself, by what the client knows of its nodes now.
    pub(crate) fn default_lease(&self) -> Duration {
        let limit = self.max_lease();
        let (recovery_wait, max_lease) = self.env.limits.lock().unwrap_or((Duration::ZERO, limit));
        let set_up = SetUp {
            nodes: self.nodes.len(),
            has_sentinels: self.nodes[0].has_sentinels(),
            has_pause: self.env.settings.init.is_some_and(Init::has_pause),
            recovery_wait,
            max_lease: max_lease.min(limit),
        };
        set_up.default_lease()
    }

    /// The time after which a holder with this validity must renew, if the nodes have a short pause.
    pub(crate) fn renew_within(&self, validity: Duration) -> Option<Duration> {
        settings::renew_within(self.env.short_wait()?, validity)
    }

    /// The part of this lease that is reserved for clock drift.
    pub(crate) fn drift_of(&self, lease: Duration) -> Duration {
        self.env.settings.drift.of(lease)
    }

    /// The bounds of the renewals for a lock with this lease.
    pub(crate) fn leases(&self, full: Duration) -> Leases {
        Leases { full, shortest: MIN_LEASE, drift: self.env.settings.drift }
    }
}

/// Lets the first request after an idle time wait for its look-ups before its round begins.
///
/// A look-up opens a connection, which takes 0.4 s with slow DNS. Inside the round, that would use up the node timeout
/// of 0.3 s, and a healthy server would count as dead.
///
/// Safety does not depend on this wait: a node sends no command for a lock before the look-up that it needs.
impl Group {
    /// The wait until a quorum of nodes can vote on an acquire, or on a renewal for this lease. `None` if no node needs
    /// a look-up. The wait also ends if the look-ups fail: the round then reports that.
    pub(crate) fn due_look_ups(&self, renews_for: Option<Duration>) -> Option<BoxFuture<'_, ()>> {
        let now = self.now();
        if self.nodes.iter().all(|node| node.due_look_up(now, renews_for).is_none()) {
            return None;
        }
        let (mut due, mut ready) = (FuturesUnordered::new(), 0);
        for node in &self.nodes {
            match node.due_look_up(now, renews_for) {
                Some(look_up) => due.push(look_up),
                None => ready += usize::from(node.serves()),
            }
        }
        let wait = async move {
            while ready < self.quorum()
                && let Some(result) = due.next().await
            {
                ready += usize::from(result.is_ok());
            }
        };
        Some(wait.boxed())
    }
}

/// Reads markers and locks from the nodes of a group. Only `record_step` changes anything.
impl Group {
    pub(crate) fn reader(&self, node: usize, timeout: Duration) -> RecoveryClient<'_> {
        RecoveryClient { node: &*self.nodes[node], timeout, run_id: None }
    }

    /// The marker of a node that votes, or else the reason why it does not.
    pub(crate) async fn voter(&self, node: usize, timeout: Duration) -> Result<Marked, Vote> {
        if !self.nodes[node].serves() {
            return Err(Vote::Failed(Fault::unsent(FaultKind::Unreachable, "not in use")));
        }
        let read =
            async || self.reader(node, timeout).mark(Change::READ).await.map_err(Vote::Failed);
        let mut marked = read().await?;
        if !matches!(marked.not_voting(), None | Some(NotVoting::Guarded(_))) {
            // No client has noticed the loss of data. The check begins the wait, so that its end is known.
            let _ = tokio::time::timeout(timeout, self.nodes[node].check()).await;
            marked = read().await?;
        }
        match marked.not_voting() {
            None => Ok(marked),
            Some(NotVoting::Guarded(left)) => {
                Err(Vote::Guarded { remaining: Some(left), taken: false })
            }
            Some(_) => Err(Vote::Guarded { remaining: None, taken: false }),
        }
    }

    /// The nodes that vote, with their markers. Fails unless they are a quorum.
    pub(crate) async fn voters(&self) -> Result<Vec<(usize, Marked)>, Error> {
        let all =
            (0..self.nodes.len()).map(|node| self.voter(node, self.env.settings.node_timeout));
        let all = join_all(all).await;
        if all.iter().flatten().count() < self.quorum() {
            let failures = all.into_iter().enumerate();
            return Err(self.too_few(failures.filter_map(|(node, it)| Some((node, it.err()?)))));
        }
        Ok(all.into_iter().enumerate().filter_map(|(node, it)| Some((node, it.ok()?))).collect())
    }

    /// Adds the vote that each node's marker allows to the `replies`.
    pub(crate) async fn ask_markers(&self, replies: &mut Replies) {
        let all =
            (0..self.nodes.len()).map(|node| self.voter(node, self.env.settings.node_timeout));
        for (node, voter) in join_all(all).await.into_iter().enumerate() {
            let vote = voter.err().unwrap_or(Vote::Pong);
            replies.record(node, Reply::without_clock(vote), self.now());
        }
    }

    /// The error if too few nodes are left after these failures.
    pub(crate) fn too_few(&self, failures: impl IntoIterator<Item = (usize, Vote)>) -> Error {
        let mut votes = vec![Vote::Pong; self.nodes.len()];
        for (node, vote) in failures {
            votes[node] = vote;
        }
        self.unavailable(votes.iter().map(Some))
    }

    /// Reads locks on these nodes. Returns the answers of those that gave one, and the failures of the others.
    pub(crate) async fn survey(
        &self,
        nodes: &[usize],
        keys: &Arc<[Resource]>,
        timeout: Duration,
    ) -> (Vec<Vec<Seen>>, Vec<(usize, Vote)>) {
        let all = join_all(nodes.iter().map(|node| self.reader(*node, timeout).survey(keys))).await;
        let (mut answers, mut failures) = (Vec::new(), Vec::new());
        for (node, answer) in nodes.iter().zip(all) {
            match answer {
                Ok(seen) => answers.push(seen),
                Err(fault) => failures.push((*node, Vote::Failed(fault))),
            }
        }
        (answers, failures)
    }

    /// The owners whose entries are on a quorum of nodes. Fails unless a quorum answers.
    pub(crate) async fn share_holders(&self, key: &Resource) -> Result<Vec<ShareHolder>, Error> {
        let (names, timeout) = (std::slice::from_ref(key), self.env.settings.node_timeout);
        let read = (0..self.nodes.len()).map(async |node| {
            let locks = self.reader(node, timeout).read(names).await;
            let mut locks = locks.map_err(|fault| (node, Vote::Failed(fault)))?;
            Ok(locks.pop().flatten().and_then(|lock| lock.shares).unwrap_or_default())
        });
        let nodes: Vec<Result<_, _>> = join_all(read).await;
        if nodes.iter().flatten().count() < self.quorum() {
            return Err(self.too_few(nodes.into_iter().filter_map(Result::err)));
        }
        Ok(inspect::share_holders(nodes.iter().flatten().map(Vec::as_slice), self.quorum()))
    }

    /// Inspects the owner's lock or entry on all nodes, until the replies are `enough`.
    pub(crate) async fn look(
        &self,
        hold: Hold<'_>,
        step: u64,
        enough: impl Fn(&Sighting) -> bool,
    ) -> (Sighting, Replies) {
        let seen = |replies: &Replies| Sighting::of(replies, hold.owner, step);
        let replies = self.ask_for(&hold.inspect(), |replies| enough(&seen(replies))).await;
        (seen(&replies), replies)
    }

    /// The step for a sequence number that nodes have shown. Only one of them may know it, so a quorum records it
    /// first.
    pub(crate) async fn record_step(&self, key: &Resource, number: u64) -> Result<Step, Error> {
        let replies =
            self.ask_for(&Op::RecordStep { lock: key.clone(), number }, is_recorded).await;
        if !is_recorded(&replies) {
            return Err(self.unavailable(replies.votes()));
        }
        Ok(Step::one(number))
    }
}

/// Keeps the token clock of a group on the time of its nodes.
///
/// A new client aligns it before it proposes the first token, since the clock of this machine may be wrong. The replies
/// of that first round also show how far away the nodes are.
impl Group {
    /// The next sequence number of the token clock, for a round, a release or an extension.
    pub(crate) fn number(&self) -> u64 {
        self.tokens.lock().number(self.now())
    }

    /// The time since a lock was acquired with this sequence number.
    pub(crate) fn age(&self, acquired_at: u64) -> Duration {
        Duration::from_micros(self.number().saturating_sub(acquired_at))
    }

    /// Aligns the token clock with the replies to a command that was sent at `started`.
    fn align(&self, started: Moment, median: WallTime) {
        let (mut tokens, now) = (self.tokens.lock(), self.now());
        tokens.align_after(now.saturating_since(started), now, median);
    }

    /// Corrects the token clock by the times in the answers to a round that began at `started`.
    ///
    /// Acquires align that clock, but an idle client makes none. If its own clock is 0.5 % slow, its first lock after
    /// ten minutes would be dated 3 s too early, and a minimum hold would end that much too soon. If it is
    /// that fast, its release of another client's lock would take 3 s off the minimum.
    fn correct_drift(&self, started: Moment, all: Markers<'_>) {
        let voting = all.0.iter().enumerate().filter(|(node, _)| all.votes(*node));
        let times: Vec<_> = voting.filter_map(|(_, it)| Some(it.as_ref()?.time)).collect();
        let (mut tokens, now) = (self.tokens.lock(), self.now());
        if times.len() >= self.quorum()
            && let Some(median) = median(times)
        {
            tokens.correct_drift(now.saturating_since(started), now, median);
        }
    }

    /// Returns the markers. If all nodes vote, it uses the answers to their checks.
    async fn first_round(&self) -> Vec<Option<Marked>> {
        let (now, timeout) = (self.now(), self.env.settings.node_timeout);
        let is_usable = |it: &Checked| it.marked.not_voting().is_none() && now < it.sent + timeout;
        let checked = self.nodes.iter().map(|node| node.take_checked().filter(is_usable));
        let Some(checked) = checked.collect::<Option<Vec<_>>>() else {
            return tokio::join!(self.ping(), self.maintenance.round()).1;
        };
        let distance = checked.iter().map(Checked::round_trip).max();
        let times = checked.iter().map(|it| it.marked.time.plus(now.saturating_since(it.received)));
        self.learn(now - distance.unwrap_or_default(), distance, times.collect());
        self.maintenance.round_after(Some(checked)).await
    }

    /// Whether the token clock follows the nodes. It does not if none has answered since the client began.
    pub(crate) fn knows_time(&self) -> bool {
        self.tokens.lock().is_aligned()
    }

    /// Aligns the token clock after a first round without replies. Fails if there are none again.
    ///
    /// This must come before each request with a sequence number. One from a wrong clock would shorten a minimum hold,
    /// or block the name.
    pub(crate) async fn learn_time(&self) -> Result<(), Error> {
        if self.knows_time() {
            return Ok(());
        }
        let replies = Box::pin(self.ping()).await;
        if !self.knows_time() && replies.iter().all(|reply| matches!(reply.vote, Vote::Failed(_))) {
            let votes = replies.iter().map(|reply| Some(&reply.vote));
            return Err(self.unavailable(votes));
        }
        Ok(())
    }

    async fn ping(&self) -> Vec<Reply> {
        let started = self.now();
        let replies = self.ask(&Op::Ping).await;
        let is_complete = !replies.iter().any(|reply| reply.vote.is_timeout());
        let distance = is_complete.then(|| self.now().saturating_since(started));
        let times = replies.iter().filter_map(|reply| Some(reply.clock?.time));
        self.learn(started, distance, times.collect());
        replies
    }

    fn learn(&self, started: Moment, distance: Option<Duration>, times: Vec<WallTime>) {
        if let Some(distance) = distance {
            self.concurrency.start_at(distance);
        }
        if let Some(median) = median(times) {
            self.align(started, median);
        }
    }
}

/// How long a probe waits for a quorum, whatever the node timeout is. Load balancers give up after one to three
/// seconds.
const PROBE_TIME: Duration = Duration::from_millis(1_500);
/// How long it then waits for the other nodes, and for the causes of guards.
const PROBE_GRACE: Duration = Duration::from_millis(400);

/// Asks whether the nodes of a group can grant locks.
impl Group {
    pub(crate) async fn readiness(&self) -> Readiness {
        self.readiness_by(self.ask(&Op::Ping).await, self.env.settings.node_timeout).await
    }

    /// Like [`Group::readiness`], but in time for a health check. A node that hangs does not hide the answers of the
    /// others.
    pub(crate) async fn probe(&self) -> Readiness {
        let (started, mut broadcast) = (self.now(), self.broadcast());
        let mut replies = Replies::new(self.nodes.len(), started);
        self.send_to_known(&broadcast, &Op::Ping);
        let is_complete = |replies: &Replies| replies.pending() == 0;
        let is_decided = |replies: &Replies| {
            let votes = replies.votes().filter(|vote| *vote == Some(&Vote::Pong));
            (votes.count() >= self.quorum() || is_complete(replies)).then_some(())
        };
        let end = started + PROBE_TIME;
        broadcast.wait_until(end);
        broadcast.decide(&*self.env.clock, &mut replies, |all, _, _| is_decided(all)).await;
        broadcast.wait_until(end.min(self.now() + PROBE_GRACE));
        broadcast
            .outcome(&*self.env.clock, &mut replies, |all| is_complete(all).then_some(()))
            .await;
        let replies = replies.iter().flatten().cloned().collect();
        self.readiness_by(replies, self.env.settings.node_timeout.min(PROBE_GRACE)).await
    }

    /// Guarded nodes have this `time` to name the cause.
    async fn readiness_by(&self, replies: Vec<Reply>, time: Duration) -> Readiness {
        let nodes = self.nodes.iter().zip(replies);
        let nodes: Vec<_> = nodes.map(|(node, reply)| (node.id().clone(), reply.vote)).collect();
        Readiness {
            guards: self.guards(&nodes, time).await,
            nodes,
            clocks_disagree: self.maintenance.clocks_disagree(),
            quorum: self.quorum(),
        }
    }

    /// Asks the guarded nodes for the cause.
    async fn guards(&self, nodes: &[(NodeId, Vote)], time: Duration) -> Vec<(NodeId, Cause)> {
        let asked = self.nodes.iter().zip(nodes);
        let guarded = asked.filter(|(_, (_, vote))| matches!(vote, Vote::Guarded { .. }));
        let all = guarded.map(|(node, (id, _))| async move {
            let state = within(time, node.mark(MarkerCommand::Read)).await.ok()?;
            Some((id.clone(), state.marker?.cause?))
        });
        let causes = join_all(all).await;
        causes.into_iter().flatten().collect()
    }
}

/// Together, these give the shared thread a second to connect again.
const MAX_REPETITIONS: u32 = 40;
const REPEAT_INTERVAL: Duration = Duration::from_millis(25);
/// How often a request is repeated if the client's own backlog has made it time out.
const MAX_REPETITIONS_IN_BACKLOG: u32 = 5;

/// What a client does when the runtime of its tasks is gone, or is too busy to run them in time.
///
/// Connections end with their runtime, and so do the requests that callers in other runtimes have under way. The nodes
/// are healthy, and the shared thread connects again, so these requests are repeated. The child of a fork has no such
/// remedy.
impl Group {
    /// Fails if a fork has left the client's thread behind. A waiter would wait for that for ever.
    pub(crate) fn require_thread(&self) -> Result<(), Error> {
        let Some(advice) = self.env.background.origin().advice() else { return Ok(()) };
        let detail = format!("no request was sent; {advice}");
        let vote = Vote::Failed(Fault::unsent(FaultKind::Unreachable, detail));
        Err(self.unavailable(repeat(Some(&vote))))
    }

    /// Whether the end of the client's runtime may have caused this error.
    pub(crate) fn is_cut_off(&self, error: &Error) -> bool {
        let Error::Unavailable { report, .. } = error else { return false };
        Obstacle::of(report) == Obstacle::Disconnected && self.env.background.has_outlived_runtime()
    }

    /// Makes a request, and repeats it while it [is cut off](Self::is_cut_off).
    pub(crate) async fn repeat<T, F>(&self, request: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        for _ in 1..MAX_REPETITIONS {
            match request().await {
                Err(error) if self.is_cut_off(&error) => {}
                result => return result,
            }
            tokio::time::sleep(REPEAT_INTERVAL).await;
        }
        request().await
    }

    /// Repeats a request that began at `started` and has got no answer, for as long as the client's own
    /// [backlog](crate::protocol::waiting::retry) may have used up its timeout. Returns whether it has succeeded.
    pub(crate) async fn repeat_in_backlog<F>(
        &self,
        mut started: Moment,
        request: impl Fn() -> F,
    ) -> bool
    where
        F: Future<Output = Result<(), Error>>,
    {
        for _ in 0..MAX_REPETITIONS_IN_BACKLOG {
            let now = self.now();
            let has_timed_out = started + self.env.settings.node_timeout <= now;
            if !has_timed_out || !self.env.backlog.lock().has_delayed_tasks(started, now) {
                break;
            }
            started = now;
            if request().await.is_ok() {
                return true;
            }
        }
        false
    }
}

/// Whether each node responds and may vote.
#[derive(Clone, Debug)]
pub struct Readiness {
    /// The response of each node, in the order of the configuration.
    pub nodes: Vec<(NodeId, Vote)>,
    /// Why nodes are guarded, for the nodes that reported a cause.
    pub guards: Vec<(NodeId, Cause)>,
    /// Whether too many clocks jumped. No lock can be acquired until ten seconds and the cluster's maximum lease
    /// have passed.
    pub clocks_disagree: bool,
    /// The size of a quorum.
    pub quorum: usize,
}

impl Readiness {
    /// Whether locks can be acquired: a quorum of nodes votes, and their clocks agree.
    pub fn is_ready(&self) -> bool {
        !self.clocks_disagree && self.votes() >= self.quorum
    }

    pub(crate) fn votes(&self) -> usize {
        self.nodes.iter().filter(|(_, vote)| *vote == Vote::Pong).count()
    }
}

/// The shortest time between two rounds.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(200);
/// The additional interval while nothing gives a reason to check.
const LONGEST_INTERVAL: Duration = Duration::from_millis(4_800);
/// The additional interval while a node waits. Its peers may return, or its rebuilder may die.
const RECOVERY_INTERVAL: Duration = Duration::from_millis(300);
/// The back-off after a rebuild that failed. It doubles with each failure, since the cause may be a permission.
const SHORTEST_BACK_OFF: Duration = Duration::from_millis(100);
const LONGEST_BACK_OFF: Duration = Duration::from_secs(10);

/// The task that looks after the nodes for as long as the client exists.
///
/// It makes a round of `cluster/maintenance.rs` every few seconds, and soon after a vote that did not count. While a
/// node waits, the rounds are more frequent. A rebuild runs beside them.
pub(crate) async fn maintain(group: Weak<Group>) {
    let mut rebuild = Box::pin(Fuse::terminated());
    let (mut interval, mut backoff) = (LONGEST_INTERVAL, SHORTEST_BACK_OFF);
    // While the task sleeps, it must not keep the client or its nodes alive.
    while let Some(due) = group.upgrade().map(|group| Arc::clone(&group.env.maintenance_due)) {
        let (group, longest) = (&group, interval);
        let mut round = std::pin::pin!(async move {
            tokio::time::sleep(SHORTEST_INTERVAL).await;
            let _ = tokio::time::timeout(longest, due.notified()).await;
            let (started, maintenance) =
                group.upgrade().map(|it| (it.now(), Arc::clone(&it.maintenance)))?;
            Some((started, maintenance.round().await, maintenance))
        });
        let round = loop {
            tokio::select! {
                biased;
                has_failed = &mut rebuild => {
                    backoff = if has_failed { LONGEST_BACK_OFF.min(backoff * 2) } else { SHORTEST_BACK_OFF };
                }
                round = &mut round => break round,
            }
        };
        let Some((started, markers, maintenance)) = round else { return };
        let all = Markers(&markers);
        if let Some(group) = group.upgrade() {
            group.correct_drift(started, all);
        }
        interval = if all.is_recovering() { RECOVERY_INTERVAL } else { LONGEST_INTERVAL };
        if rebuild.is_terminated() && (0..markers.len()).any(|node| all.can_rebuild(node)) {
            let rebuilding = async move {
                let has_failed = !rebuild_nodes(&maintenance, markers).await.is_empty();
                drop(maintenance);
                if has_failed {
                    tokio::time::sleep(backoff).await;
                }
                has_failed
            };
            rebuild.set(rebuilding.fuse());
        }
    }
}

/// One `T` for each group of nodes, in their order. There is at least one. Clones share them.
///
/// It finds the part of the client that serves a lock's group of nodes.
pub(crate) struct PerGroup<T>(Arc<[Arc<T>]>);

impl<T> PerGroup<T> {
    /// The one for the group that has the lock with this key.
    pub(crate) fn of(&self, key: &Resource) -> &Arc<T> {
        &self.0[group_of(key, self.0.len())]
    }

    /// The one for the first group. It serves for what all groups share: the settings, the clock and the names.
    pub(crate) fn first(&self) -> &Arc<T> {
        &self.0[0]
    }

    pub(crate) fn map<U>(&self, each: impl FnMut(&Arc<T>) -> Arc<U>) -> PerGroup<U> {
        self.iter().map(each).collect()
    }
}

impl<T> FromIterator<Arc<T>> for PerGroup<T> {
    fn from_iter<I: IntoIterator<Item = Arc<T>>>(all: I) -> Self {
        Self(all.into_iter().collect())
    }
}

impl<T> Clone for PerGroup<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for PerGroup<T> {
    type Target = [Arc<T>];

    fn deref(&self) -> &[Arc<T>] {
        &self.0
    }
}
