//! Deleted API keys, in a set on all nodes that only grows.
//!
//! A majority of nodes confirms each deletion, and each proxy reads all nodes. Any two
//! majorities have a node in common. So a proxy that has read a majority of *complete* nodes knows all
//! deletions that were confirmed before.
//!
//! A node that is new, was restarted or has another server may lack deletions, and is not complete. A proxy that has
//! read a majority of complete nodes adds the missing ones. If there is no such majority, as with new nodes, the proxy
//! waits until all nodes respond, or for [`PATIENCE`] until it uses any majority. If a majority of nodes loses its
//! data, only running proxies can restore the set.
//!
//! [`Revocations`] has the [`DeletedKeys`] of each secret, and [`Pace`] decides when they are read.
//!
//! Invariant: a proxy accepts API keys only while its last reading of a majority of complete nodes is at
//! most [`MAX_AGE`] old.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::scope::sign_of_api_keys;
use everlock::internal::{Entropy as _, SystemEntropy, majority};
use everlock_http_api::{Code, millis};
use futures_util::future::join_all;
use parking_lot::RwLock;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::api_key::{KeyId, KeyOwner, Subject};
use super::notice::Notice;
use super::script::{Call, Script, script};
use super::store::{Node, Store, Unavailable, Unconfirmed};
use crate::problem::Problem;

/// Including the time of a request, all proxies refuse a deleted key within five seconds.
const MAX_AGE: Duration = Duration::from_secs(4);
/// How long the first requests of an idle proxy wait for a reading. There is time for a second one.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);
/// How long to wait for unreachable nodes if no majority is complete.
const PATIENCE: Duration = Duration::from_secs(10);
/// A node remembers that a proxy has read the set for this many pauses of an idle one.
const READERS_LIFE: u32 = 3;
/// Members in one command.
const PAGE: usize = 1_000;
/// Deleted keys of one secret, about 50 MB in each proxy and node. A new secret has a new set.
const MAX_DELETED: usize = 500_000;
/// Notices of licences leave room for deleted keys.
const MAX_NOTICED: usize = MAX_DELETED / 2;
/// Deleted keys of one identity, so that one customer can't use up the whole limit.
const MAX_DELETED_BY_OWNER: usize = 10_000;

static READ: LazyLock<Script> = LazyLock::new(|| script(include_str!("scripts/read.lua")));
static ADD: LazyLock<Script> = LazyLock::new(|| script(include_str!("scripts/add.lua")));
static HAS_READERS: LazyLock<Script> =
    LazyLock::new(|| script("return redis.call('EXISTS', KEYS[1])"));

/// The deleted API keys of all secrets.
pub(crate) struct Revocations {
    store: Store,
    sets: Vec<Arc<DeletedKeys>>,
}

impl Revocations {
    /// The deleted keys of the secrets with these names. [`Revocations::watch`] reads them.
    pub(crate) fn new(prefix: &str, secrets: &[String], store: Store) -> Self {
        let set = |secret: &String| {
            Arc::new(DeletedKeys {
                set: format!("{prefix}~revoked:{secret}"),
                mark: format!("{prefix}~revoked-mark:{secret}"),
                readers: format!("{prefix}~accepting:{secret}"),
                sign: sign_of_api_keys(prefix),
                state: RwLock::default(),
                pace: Pace::new(secrets.len()),
                read: watch::Sender::new(()),
            })
        };
        Self { store, sets: secrets.iter().map(set).collect() }
    }

    /// Starts to read the deleted keys from the nodes. Needs a runtime.
    pub(super) fn watch(&self) {
        for set in &self.sets {
            tokio::spawn(Arc::clone(set).read_forever(self.store.clone()));
        }
    }

    /// Whether this proxy knows that the key was deleted.
    pub(crate) fn is_deleted(&self, secret: usize, id: &KeyId) -> bool {
        self.sets[secret].state.read().ids.contains(id)
    }

    /// The highest value of a subject that this proxy knows. Without any notices, the subject is not computed.
    pub(super) fn notice(&self, secret: usize, subject: impl FnOnce() -> Subject) -> Option<u64> {
        let notices = &self.sets[secret].state.read().notices;
        (!notices.is_empty()).then(subject).and_then(|subject| notices.get(&subject).copied())
    }

    /// Adds a notice, unless the set is full, and sends it to the nodes in the background. Needs a runtime.
    pub(super) fn announce(&self, secret: usize, notice: Notice) {
        let set = &self.sets[secret];
        let mut state = set.state.write();
        if state.ids.len() < MAX_NOTICED {
            state.add(notice.member());
            let (store, script) = (self.store.clone(), set.adding(notice.member()));
            tokio::spawn(async move { store.call::<u8>(script).await });
        }
    }

    /// Whether this proxy knows the deleted keys, or is idle and could read them the last time.
    pub(crate) fn is_ready(&self) -> bool {
        let is_ready = |set: &Arc<DeletedKeys>| set.is_fresh() || set.state.read().is_readable;
        self.store.nodes().is_empty() || self.sets.iter().all(is_ready)
    }

    /// Notes a request. Returns whether this proxy knows all keys that were deleted more than [`MAX_AGE`] ago. If
    /// it was idle, it reads them first.
    pub(crate) async fn catch_up(&self) -> bool {
        self.sets.iter().for_each(|set| set.pace.used());
        let is_fresh = || self.sets.iter().all(|set| set.is_fresh());
        if self.store.nodes().is_empty() || is_fresh() {
            return true;
        }
        if self.is_ready() {
            let all = join_all(self.sets.iter().map(|set| set.until_fresh()));
            let _ = Box::pin(tokio::time::timeout(CATCH_UP_WITHIN, all)).await;
        }
        is_fresh()
    }

    /// The error of a request if [`Revocations::catch_up`] has failed.
    pub(super) fn unreadable(&self) -> Problem {
        let general =
            "no quorum of nodes responds: the proxy does not know which API keys were deleted";
        Problem::new(Code::AuthUnavailable, self.store.certificate_problem().unwrap_or(general))
    }

    /// Whether proxies with this secret and prefix use these nodes. Fails if no majority responds.
    pub(crate) async fn has_readers(&self, secret: usize) -> Result<bool, Problem> {
        let script = HAS_READERS.key(&self.sets[secret].readers);
        let nodes = self.store.nodes();
        let responses = join_all(nodes.iter().map(|node| node.call(&script))).await;
        let responses: Vec<bool> = responses.into_iter().flatten().collect();
        let is_known = responses.contains(&true) || responses.len() >= majority(nodes.len());
        is_known.then(|| responses.contains(&true)).ok_or_else(unknown)
    }

    /// Deletes a key. This proxy refuses it at once, and the others after a majority of nodes has
    /// confirmed the deletion. If the future is dropped, or no majority responds, the key may be deleted.
    pub(crate) async fn delete(&self, secret: usize, id: KeyId) -> Result<(), Problem> {
        let set = &self.sets[secret];
        {
            let mut state = set.state.write();
            if !state.ids.contains(&id) {
                let of_owner = state.by_owner.get(&id.owner()).copied().unwrap_or(0);
                if of_owner >= MAX_DELETED_BY_OWNER {
                    let message = "this identity has deleted as many API keys as one may: the \
                                   operator can delete this one";
                    return Err(Problem::new(Code::Forbidden, message));
                }
                if state.ids.len() >= MAX_DELETED {
                    let message =
                        "too many API keys were deleted: the operator must rotate the secret";
                    return Err(Problem::new(Code::AuthUnavailable, message));
                }
            }
            state.add(id);
        }
        self.store.write(set.adding(id)).await.map_err(unconfirmed)
    }
}

/// The deleted API keys of one secret.
struct DeletedKeys {
    set: String,
    mark: String,
    readers: String,
    /// Tells direct clients that API keys are required.
    sign: String,
    state: RwLock<KnownRevocations>,
    pace: Pace,
    /// Changes with `KnownRevocations::read_at`.
    read: watch::Sender<()>,
}

impl DeletedKeys {
    fn adding(&self, id: KeyId) -> Call {
        let mut script = ADD.key(&self.set);
        script.key(&self.mark).arg("").arg("").arg(&id.0[..]);
        script
    }

    fn is_fresh(&self) -> bool {
        let read_at = self.state.read().read_at;
        read_at.is_some_and(|read_at| SystemClock.now().saturating_since(read_at) <= MAX_AGE)
    }

    async fn until_fresh(&self) {
        let mut read = self.read.subscribe();
        while !self.is_fresh() {
            self.pace.hurry();
            let _ = read.changed().await;
        }
    }

    async fn read_forever(self: Arc<Self>, store: Store) {
        let nodes = store.nodes();
        let mut cursors: Vec<_> = nodes.iter().map(|_| Cursor::default()).collect();
        let (mut majority_since, mut used_at) = (None, SystemClock.now());
        loop {
            let epochs = store.epochs();
            let found = self.read_all(&store, &mut cursors, &mut majority_since).await;
            self.pace.pause(found, &mut used_at, || store.epochs() != epochs).await;
        }
    }

    /// Reads all nodes once, and starts to add missing members. `majority_since` is the time since which a
    /// majority has always responded.
    async fn read_all(
        self: &Arc<Self>,
        store: &Store,
        cursors: &mut [Cursor],
        majority_since: &mut Option<Moment>,
    ) -> Found {
        let (started, nodes) = (SystemClock.now(), store.nodes());
        let (majority, complete) = (majority(nodes.len()), AtomicUsize::new(0));
        let reading = nodes.iter().zip(&mut *cursors).map(|(node, cursor)| {
            let complete = &complete;
            async move {
                self.read_node(store, node, cursor).await?;
                // Requests that wait must not be delayed by a node that hangs.
                if cursor.is_complete() && complete.fetch_add(1, Ordering::Relaxed) + 1 == majority
                {
                    self.state.write().read_at = Some(started);
                    self.read.send_replace(());
                }
                Ok::<_, Unavailable>(())
            }
        });
        let responded = join_all(reading).await;
        let read = nodes.iter().zip(cursors).zip(responded);
        let read = read.filter_map(|(node, responded)| responded.is_ok().then_some(node));
        let mut read: Vec<_> = read.collect();

        let complete = complete.into_inner();
        self.state.write().is_readable = complete >= majority;
        if read.len() < majority {
            *majority_since = None;
        } else {
            majority_since.get_or_insert(started);
        }
        let has_waited = majority_since
            .is_some_and(|since| SystemClock.now().saturating_since(since) >= PATIENCE);
        let knows_all = complete >= majority || read.len() == nodes.len() || has_waited;
        for (node, cursor) in &mut read {
            let lacks_members = cursor.index < self.state.read().ids.len();
            let is_behind = lacks_members || !cursor.is_complete();
            // The node must be behind at two readings in a row. In between, all nodes were read, and
            // deletions in progress have arrived.
            let was_behind = std::mem::replace(&mut cursor.was_behind, is_behind);
            let is_idle = cursor.adding.as_ref().is_none_or(AbortOnDropHandle::is_finished);
            if is_behind && was_behind && is_idle && (cursor.is_complete() || knows_all) {
                let (node, run) = (Arc::clone(node), cursor.run.clone());
                let adding = Arc::clone(self).complete(node, run, cursor.is_complete());
                // After an error, the next reading finds the node behind again.
                cursor.adding = Some(AbortOnDropHandle::new(tokio::spawn(async move {
                    let _ = adding.await;
                })));
            }
        }
        if complete < read.len() {
            Found::Incomplete
        } else if complete < majority || read.iter().any(|(_, cursor)| cursor.was_behind) {
            Found::Unsettled
        } else {
            Found::Settled
        }
    }

    /// Reads the new members of one node.
    async fn read_node(
        &self,
        store: &Store,
        node: &Node,
        cursor: &mut Cursor,
    ) -> Result<(), Unavailable> {
        let started = SystemClock.now();
        loop {
            let mut script = READ.key(&self.set);
            script.key(&self.mark).key(&self.readers).key(&self.sign);
            script.arg(cursor.index).arg(PAGE).arg(millis(self.pace.idle_pause * READERS_LIFE));
            let ((mark, members), run): ((String, Vec<Vec<u8>>), _) =
                node.call_with_history(&script).await?;
            if (&run, &mark) != (&cursor.run, &cursor.mark) {
                // The members may have another order.
                store.note_loss();
                (cursor.run, cursor.mark) = (run, mark);
                if std::mem::take(&mut cursor.index) > 0 {
                    continue;
                }
            }
            cursor.index += members.len();
            if !members.is_empty() {
                let mut state = self.state.write();
                let ids = members.iter().filter_map(|id| id.as_slice().try_into().ok());
                ids.for_each(|id| state.add(KeyId(id)));
            }
            if members.len() < PAGE {
                return Ok(());
            }
            // A slow node must not delay the others. The next reading continues here.
            if SystemClock.now().saturating_since(started) >= READ_EVERY {
                return Err(Unavailable);
            }
        }
    }

    /// Adds all known members to a node. Then marks it as complete for this run of the server, if it is not.
    async fn complete(
        self: Arc<Self>,
        node: Arc<Node>,
        run: String,
        is_complete: bool,
    ) -> Result<(), Unavailable> {
        let ids: Vec<_> = self.state.read().ids.iter().copied().collect();
        for page in ids.chunks(PAGE) {
            let mut script = ADD.key(&self.set);
            script.key(&self.mark).arg("").arg("");
            for id in page {
                script.arg(&id.0[..]);
            }
            let _: u8 = node.call(&script).await?;
        }
        if !is_complete {
            // Each mark is new, so that all proxies read the node from the beginning.
            let mark = format!("{run}:{:016x}", SystemEntropy.bits());
            let mut script = ADD.key(&self.set);
            script.key(&self.mark).arg(run).arg(mark);
            let _: u8 = node.call(&script).await?;
            node.was_incomplete.notify_one();
            tracing::info!(keys = ids.len(), "the deleted API keys were copied to a node");
        }
        Ok(())
    }
}

#[derive(Default)]
struct KnownRevocations {
    ids: HashSet<KeyId>,
    by_owner: HashMap<KeyOwner, usize>,
    /// The highest value of each subject.
    notices: HashMap<Subject, u64>,
    /// The start of the last reading of a majority of complete nodes.
    read_at: Option<Moment>,
    /// Whether the last reading was one of these.
    is_readable: bool,
}

impl KnownRevocations {
    fn add(&mut self, id: KeyId) {
        if !self.ids.insert(id) {
            return;
        }
        if let Some(Notice { subject, value }) = Notice::parse(id) {
            let highest = self.notices.entry(subject).or_default();
            *highest = value.max(*highest);
        } else {
            *self.by_owner.entry(id.owner()).or_default() += 1;
        }
    }
}

/// The state of reading one node.
#[derive(Default)]
struct Cursor {
    /// The history of the server.
    run: String,
    mark: String,
    index: usize,
    /// Whether the last reading found that the node lacks members, or is not complete.
    was_behind: bool,
    /// The task that adds missing members.
    adding: Option<AbortOnDropHandle<()>>,
}

impl Cursor {
    fn is_complete(&self) -> bool {
        self.mark.starts_with(&self.run)
    }
}

/// The time between two readings, also while a node is not complete.
const READ_EVERY: Duration = Duration::from_millis(500);
const READ_INCOMPLETE_EVERY: Duration = Duration::from_millis(50);
/// A proxy is idle after this time without a request.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// An idle proxy reads the set of one secret in this time, on average.
const READ_IDLE_EVERY: Duration = Duration::from_mins(1);

/// The result of a reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Found {
    /// A node that responded is not complete.
    Incomplete,
    /// A node lacks members, or too few responded.
    Unsettled,
    Settled,
}

/// The pace at which one set is read. It decides when a proxy reads the deleted API keys again.
///
/// While requests come, it reads them twice a second. An idle proxy reads them rarely, and when the lock client
/// has noticed that a node may have lost data. Its next request waits for a reading.
///
/// Invariant: a proxy rests only after a reading that found a majority complete, and no node behind.
struct Pace {
    /// The time between two readings of an idle proxy.
    idle_pause: Duration,
    /// Whether a request has come since the reader last looked.
    is_used: AtomicBool,
    wanted: Notify,
}

impl Pace {
    /// The pace for one of this many secrets.
    fn new(secrets: usize) -> Self {
        let idle_pause = READ_IDLE_EVERY * u32::try_from(secrets).unwrap_or(1);
        Self { idle_pause, is_used: AtomicBool::new(false), wanted: Notify::new() }
    }

    /// Notes a request.
    fn used(&self) {
        // Most requests only read, so that threads don't compete for the flag.
        if !self.is_used.load(Ordering::Relaxed) {
            self.is_used.store(true, Ordering::Relaxed);
        }
    }

    /// Ends the present pause.
    fn hurry(&self) {
        self.wanted.notify_one();
    }

    /// Waits until the next reading is due. `used_at` is the time of the last request.
    async fn pause(&self, found: Found, used_at: &mut Moment, has_changed: impl Fn() -> bool) {
        let step = if found == Found::Incomplete { READ_INCOMPLETE_EVERY } else { READ_EVERY };
        let due = SystemClock.now() + self.idle_pause;
        loop {
            let is_wanted = timeout(step, self.wanted.notified()).await.is_ok();
            let now = SystemClock.now();
            if self.is_used.swap(false, Ordering::Relaxed) {
                *used_at = now;
            }
            let is_idle = found == Found::Settled && now >= *used_at + IDLE_AFTER;
            if is_wanted || !is_idle || now >= due || has_changed() {
                return;
            }
        }
    }
}

fn unconfirmed(by: Unconfirmed) -> Problem {
    let message = "a replica of the node has not confirmed the deletion: after a failover, the API key \
                   may still be valid; repair the replica, and try again";
    if by == Unconfirmed::ByNodes {
        unknown()
    } else {
        Problem::new(Code::AuthUnavailable, message)
    }
}

/// The error of a deletion that no majority has confirmed.
fn unknown() -> Problem {
    let message = "no majority of nodes responds: the API key may still be valid; try again";
    Problem::new(Code::AuthUnavailable, message)
}
