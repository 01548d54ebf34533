//! The conformance suite of nodes, for nodes in memory and on Redis servers.
//!
//! Each rule is a function. The macro [`node_conformance!`](crate::node_conformance) creates a test for each
//! rule. A rule uses the node through its trait. It uses a [`Subject`] to restart the node, to delete its
//! data and to advance its clock. Numbers of rounds, tokens and tickets are given as steps: microseconds after
//! the node's time at the start of the rule.

#![allow(missing_docs, reason = "the name of each rule describes it")]

pub mod acquire;
pub mod clocks;
pub mod extend;
pub mod guard;
pub mod marker;
pub mod names;
pub mod queue;
pub mod release;
pub mod tokens;

use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock, SystemClock, WallTime};
use everlock::internal::NewLease;
use everlock::lease::Subscription;
use everlock::protocol::{ClusterInfo, Fault, FaultKind, Vote};
use everlock::testing::prelude::*;
use everlock::testing::{
    ANY_TIME, AcquireMode, DataLoss, Marker, MarkerCommand, MarkerState, Node, Op, Reply,
    ReplyReceiver, RoundId,
};
use everlock::{ConfigError, FencingToken, OwnerId, Redlock, Resource};
use tokio::sync::mpsc;

/// The maximum lease in most rules.
pub const MAX_LEASE: Duration = Duration::from_secs(3);
/// The maximum lease in rules that wait for a guard to end.
pub const SHORT_MAX_LEASE: Duration = Duration::from_millis(1_200);
/// A lease that does not end while a rule runs.
pub const LEASE: Duration = Duration::from_millis(2_500);
/// The tolerance for comparisons of times, since test machines are busy.
const SLACK: Duration = Duration::from_millis(700);
/// The timeout of a command, including a reconnect.
const PATIENCE: Duration = Duration::from_secs(30);

/// A node under test, with actions on its server.
pub trait Subject: Send + Sync {
    /// The node. It has no marker yet.
    fn node(&self) -> Arc<dyn Node>;
    /// Restarts the server, which keeps its data.
    fn restart(&self);
    /// Deletes all data of the server.
    fn forget(&self);
    /// Advances the clock of the node.
    fn pass(&self, time: Duration);
    /// Sets the clock of the node back.
    fn step_back(&self, by: Duration);
}

/// Creates a subject. With `true`, its server writes all data to disk before it replies.
pub type Make<'a> = &'a dyn Fn(bool) -> Box<dyn Subject>;

/// The node at this URL, without a client. Must be called within a tokio runtime.
pub fn redis_node(url: &str) -> Result<Arc<dyn Node>, ConfigError> {
    let cluster = Redlock::builder().node_urls([url]).node_timeout(PATIENCE).cluster()?;
    cluster.nodes().first().cloned().ok_or(ConfigError::NoNodes)
}

/// Sends a node one command and waits for the reply.
pub async fn submit(node: &dyn Node, command: Op) -> Reply {
    let mut receiver = ReplyReceiver::new();
    node.submit(command, SystemClock.now() + PATIENCE, receiver.sender(0).with_own_token());
    let answer = tokio::time::timeout(PATIENCE * 2, receiver.next()).await;
    answer.expect("every command gets a reply").1
}

/// The command that releases a lock, unless its owner acquired or extended it after `up_to`.
pub const fn release(resource: Resource, owner: OwnerId, up_to: u64, publish: bool) -> Op {
    Op::Release { lock: resource, owner, up_to, publish, tombstone: true }
}

/// The command that extends a lock.
pub const fn extend(resource: Resource, owner: OwnerId, number: u64, lease: NewLease) -> Op {
    Op::Extend { lock: resource, owner, number, lease, began_by: ANY_TIME }
}

/// Initializes a node without a marker, as the only node of its cluster.
pub async fn open(node: &dyn Node, max_lease: Duration, durable: bool) {
    let nonce = || "nonce".to_owned();
    let cluster = cluster(max_lease);
    let prepare = MarkerCommand::Prepare { cluster: cluster.clone(), nonce: nonce(), over: None };
    node.mark(prepare).await.expect("the node accepts the preparation");
    let activate = MarkerCommand::Activate { nonce: nonce() };
    node.mark(activate).await.expect("the node accepts the activation");
    // The node votes, so this only records its persistence.
    let check =
        MarkerCommand::Guard(DataLoss { cluster, started: None, durable, nodes_time: None });
    node.mark(check).await.expect("the node accepts the check");
    // A client counts no reply of a node before it has read the marker.
    submit(node, Op::Ping).await;
    assert_eq!(submit(node, Op::Ping).await.vote, Vote::Pong);
}

/// The cluster of one node that all rules use.
fn cluster(max_lease: Duration) -> ClusterInfo {
    ClusterInfo { id: "conformance".to_owned(), nodes: 1, max_lease }
}

/// A node waits this much longer than the maximum lease, since clients may still count its old server.
const DISCOVERY: Duration = Duration::from_secs(5);

/// A node with its subject and helpers for commands.
pub(crate) struct Bench {
    subject: Box<dyn Subject>,
    node: Arc<dyn Node>,
    base: u64,
    /// The lock that the commands use.
    resource: Resource,
}

impl Bench {
    /// An active node with the maximum lease [`MAX_LEASE`].
    async fn open(make: Make<'_>) -> Self {
        Self::open_with(make, MAX_LEASE, false).await
    }

    async fn open_with(make: Make<'_>, max_lease: Duration, durable: bool) -> Self {
        let bench = Self::unmarked(make, durable).await;
        open(&*bench.node, max_lease, durable).await;
        bench
    }

    async fn unmarked(make: Make<'_>, durable: bool) -> Self {
        let subject = make(durable);
        let node = subject.node();
        let state = node.mark(MarkerCommand::Read).await;
        Self {
            subject,
            node,
            base: state.expect("the node replies").time.as_micros(),
            resource: Resource::new("tenant:orders:42").expect("the name is valid"),
        }
    }

    async fn reply(&self, command: Op) -> Reply {
        // A restarted server may not accept connections yet.
        for _ in 0..400 {
            let reply = submit(&*self.node, command.clone()).await;
            let Vote::Failed(Fault {
                kind: FaultKind::Refused | FaultKind::Disconnected | FaultKind::Unreachable,
                ..
            }) = reply.vote
            else {
                return reply;
            };
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        panic!("the node is still unreachable")
    }

    async fn ask(&self, command: Op) -> Vote {
        self.reply(command).await.vote
    }

    async fn mark(&self, command: MarkerCommand) -> MarkerState {
        for _ in 0..400 {
            if let Ok(state) = self.node.mark(command.clone()).await {
                // The client also reads the marker.
                self.ask(Op::Ping).await;
                return state;
            }
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        panic!("the node is still unreachable")
    }

    async fn marker(&self) -> Marker {
        let state = self.mark(MarkerCommand::Read).await;
        state.marker.expect("the node has a marker")
    }

    async fn now(&self) -> WallTime {
        self.mark(MarkerCommand::Read).await.time
    }

    /// Records a loss of data, like the first client that notices it.
    async fn guard(&self, max_lease: Duration, durable: bool) -> Marker {
        let guard = MarkerCommand::Guard(DataLoss {
            cluster: cluster(max_lease),
            started: None,
            durable,
            nodes_time: None,
        });
        let state = self.mark(guard).await;
        state.marker.expect("the loss is recorded")
    }

    /// Takes the steps of a client from a recorded loss to the wait. Returns the time until the node votes.
    async fn begin_wait(&self) -> Duration {
        let (clock, entropy) = (Arc::new(SystemClock), Arc::new(crate::Dice::new(1)));
        let cluster = everlock::cluster::Cluster::of(vec![Arc::clone(&self.node)], clock, entropy);
        for _ in 0..10 {
            let overview = cluster.overview().await.expect("the node answers");
            if let everlock::cluster::Recovery::Waiting { votes_in: Some(left), .. } =
                overview.nodes[0].recovery
            {
                self.mark(MarkerCommand::Read).await;
                return left;
            }
        }
        panic!("the wait does not begin")
    }

    async fn pass(&self, time: Duration) {
        self.subject.pass(time);
        // Clients do this every few seconds.
        self.mark(MarkerCommand::Raise).await;
    }

    const fn number(&self, step: u64) -> u64 {
        self.base + step
    }

    const fn token(&self, step: u64) -> FencingToken {
        FencingToken::new(self.number(step))
    }

    /// An attempt of a request, with a script.
    fn attempt(&self, by: &str, request: u64, step: u64) -> Op {
        Op::Acquire {
            lock: self.resource.clone(),
            owner: owner(by),
            lease: LEASE,
            round_id: RoundId::new(self.number(step), request),
            token: self.token(step),
            mode: AcquireMode::Adopt,
            turn: None,
            min_hold: Duration::ZERO,
        }
    }

    /// Acquires with plain commands.
    async fn set(&self, by: &str, request: u64, step: u64) -> Vote {
        self.ask(plain(self.attempt(by, request, step))).await
    }

    /// Acquires with a script.
    async fn acquire(&self, by: &str, request: u64, step: u64) -> Vote {
        self.ask(self.attempt(by, request, step)).await
    }

    async fn undo(&self, by: &str, request: u64, step: u64) -> bool {
        let undo = Op::Undo {
            lock: self.resource.clone(),
            owner: owner(by),
            round_id: RoundId::new(self.number(step), request),
            publish: false,
        };
        match self.ask(undo).await {
            Vote::Undone { deleted } => deleted,
            other => panic!("an undo always succeeds: {other:?}"),
        }
    }

    async fn release(&self, by: &str, step: u64) -> Vote {
        let resource = self.resource.clone();
        self.ask(release(resource, owner(by), self.number(step), true)).await
    }

    async fn extend(&self, by: &str, step: u64, lease: NewLease) -> Vote {
        let resource = self.resource.clone();
        self.ask(extend(resource, owner(by), self.number(step), lease)).await
    }

    async fn holder(&self) -> Option<String> {
        let resource = self.resource.clone();
        match self.ask(Op::Inspect { lock: resource }).await {
            Vote::Holder { owner, .. } => Some((*owner).to_owned()),
            Vote::Absent => None,
            other => panic!("not a holder: {other:?}"),
        }
    }
}

/// The published releases of the lock.
struct Releases {
    receiver: mpsc::UnboundedReceiver<Option<u64>>,
    subscription: Subscription,
}

impl Releases {
    /// Subscribes, and waits until the subscription is active.
    async fn subscribe(bench: &Bench) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        let on_release = Arc::new(move |release| {
            let _ = sender.send(release);
        });
        let subscription = bench.node.subscribe(&bench.resource, on_release);
        let mut releases = Self { receiver, subscription };
        assert_eq!(releases.next().await, None);
        releases
    }

    /// The number of the next release.
    async fn next(&mut self) -> Option<u64> {
        let next = tokio::time::timeout(PATIENCE, self.receiver.recv()).await;
        next.expect("a release is published").flatten()
    }
}

fn owner(id: &str) -> OwnerId {
    OwnerId::new(id).expect("the id is valid")
}

/// The same attempt with plain commands.
fn plain(mut attempt: Op) -> Op {
    if let Op::Acquire { mode, .. } = &mut attempt {
        *mode = AcquireMode::Plain;
    }
    attempt
}

/// The same attempt with another lease.
fn leased(mut attempt: Op, time: Duration) -> Op {
    if let Op::Acquire { lease, .. } = &mut attempt {
        *lease = time;
    }
    attempt
}

/// The same attempt with another token.
fn fenced(mut attempt: Op, by: FencingToken) -> Op {
    if let Op::Acquire { token, .. } = &mut attempt {
        *token = by;
    }
    attempt
}

/// Checks that two durations are about the same, with a tolerance for busy machines.
#[track_caller]
fn assert_about(found: Duration, expected: Duration) {
    assert!(
        found <= expected + Duration::from_millis(2) && found + SLACK >= expected,
        "found {found:?}, expected about {expected:?}"
    );
}

/// Checks that another owner holds the lock. Returns the remaining lease and the number of its acquire.
#[track_caller]
fn held(vote: &Vote) -> (Duration, Option<u64>) {
    match vote {
        Vote::Held { remaining: Some(remaining), since } => (*remaining, *since),
        other => panic!("no other owner holds the lock: {other:?}"),
    }
}

/// Creates a test for every rule of the suite. `$make` is a function that creates a subject. With `true`, its
/// server must write all data to disk before it replies.
#[macro_export]
macro_rules! node_conformance {
    ($make:path) => {
        $crate::node_conformance! { $make =>
            acquire::a_free_lock_is_granted
            acquire::plain_commands_do_not_change_a_held_lock
            acquire::an_expired_lock_is_free
            acquire::a_repeated_acquire_keeps_the_longer_lease
            acquire::an_undo_deletes_only_the_lock_of_its_round
            acquire::an_undo_keeps_a_lock_of_two_requests
            acquire::a_later_attempt_of_a_request_replaces_the_earlier_one
            tokens::a_token_must_be_higher_than_all_earlier_ones
            tokens::a_token_far_in_the_future_is_rejected
            tokens::tokens_are_kept_for_an_hour
            tokens::old_tokens_are_rejected_after_a_data_loss
            release::a_release_keeps_a_newer_lock
            release::a_release_of_any_number_leaves_the_lock_free
            release::a_release_without_a_lock_raises_the_highest_token
            release::releases_are_published_on_request
            extend::an_extension_keeps_the_longer_lease
            extend::an_extension_cannot_exceed_the_maximum_lease
            extend::only_the_holder_can_extend
            extend::an_undo_keeps_an_extended_lock
            extend::a_copy_restores_a_lost_lock
            extend::a_copy_ignores_the_token_of_a_failed_rival
            extend::a_copy_keeps_the_owners_lock_from_its_undo
            extend::a_copy_does_not_restore_a_released_lock
            names::all_valid_names_are_accepted
            queue::only_the_lowest_ticket_is_granted
            queue::a_ticket_must_be_higher_than_all_earlier_ones
            queue::a_ticket_far_in_the_future_is_rejected
            queue::a_late_ticket_keeps_its_position
            queue::a_ticket_expires_unless_it_is_renewed
            queue::a_full_queue_rejects_new_tickets
            queue::the_holder_does_not_wait
            queue::leaving_the_queue_of_a_free_lock_wakes_the_next_waiter
            guard::an_inactive_node_does_not_vote
            guard::a_guarded_node_still_releases_and_undoes
            guard::a_node_waits_for_the_maximum_lease_after_a_loss
            guard::a_durable_node_votes_after_a_restart
            guard::a_guard_begins_at_the_start_of_the_server
            guard::a_later_client_does_not_change_a_guard
            guard::small_steps_back_of_a_clock_add_up
            clocks::an_inactive_node_has_no_baseline
            clocks::a_baseline_follows_drift_without_a_guard
            clocks::a_clock_jump_starts_one_guard
            clocks::the_first_baseline_after_a_loss_starts_the_guard_again
            clocks::only_a_data_loss_deletes_the_baseline
            marker::the_lowest_cluster_id_wins_in_any_order
            marker::a_preparation_must_name_its_predecessor
            marker::only_the_present_nonce_activates_a_node
            marker::an_active_node_is_never_prepared_again
            marker::a_preparation_of_another_run_is_replaced
            marker::a_guard_keeps_the_cluster
        }
    };
    ($make:path => $($group:ident :: $rule:ident)+) => {
        $(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $rule() {
                let make = |durable| -> Box<dyn $crate::nodes::conformance::Subject> {
                    Box::new($make(durable))
                };
                $crate::nodes::conformance::$group::$rule(&make).await;
            }
        )+
    };
}
