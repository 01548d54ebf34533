//! Options of acquires and settings of clients, with their defaults and bounds.
//!
//! [`AcquireOptions`] and [`KindOptions`] describe one request, and a [`QueuePlace`] links it to the next. [`Settings`]
//! apply to a whole client, and [`ProcessNote`] names the holder of a lock.
//!
//! Each operation checks the options that it is given. An error names the option and its bounds.

mod credentials;
pub mod duration;
pub mod mistakes;
mod namespace;
pub mod scope;
pub mod text;
mod tls;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

pub use self::credentials::Credentials;
pub(crate) use self::credentials::Provider;
pub use self::namespace::{DEFAULT_GLOBAL_PREFIX, DEFAULT_IDENTITY};
pub(crate) use self::namespace::{Namespace, identity};
pub use self::tls::NodeTls;
use crate::error::ConfigError;
use crate::names::{MAX_OWNER_BYTES, OwnerId};
use crate::protocol::members::init::{Init, PrefixMistake};
use crate::protocol::op::Turn;
use crate::protocol::shared::MOST_PERMITS;
pub use crate::protocol::stored::MAX_MIN_HOLD;
use crate::protocol::token::FencingToken;
pub use crate::protocol::validity::DEFAULT_LEASE;
use crate::protocol::validity::Drift;
use crate::protocol::waiting::retry::Outlasts;
use crate::protocol::want::Want;

/// The shortest lease. Clock drift and a round trip would use up a shorter one.
pub const MIN_LEASE: Duration = Duration::from_millis(10);
/// The default number of retries: two to three seconds of waiting with the default delay.
pub(crate) const DEFAULT_RETRIES: u32 = 10;
/// The highest number of retries.
pub const MAX_RETRIES: u32 = 100_000;
/// The default time between attempts: a compromise between the load on the nodes and the delay after a
/// release.
pub(crate) const DEFAULT_DELAY: Duration = Duration::from_millis(200);
/// The default jitter. It spreads the attempts of waiters that started at the same time.
pub(crate) const DEFAULT_JITTER: Duration = Duration::from_millis(100);
/// The highest number of permits of a lock, and of its readers.
pub const MAX_PERMITS: u32 = MOST_PERMITS as u32;
/// The highest number of locks that one request acquires together.
pub const MAX_TOGETHER: usize = 100;
/// The longest delay and the longest jitter.
pub const MAX_DELAY: Duration = Duration::from_hours(1);
/// The default timeout of a node: long enough for a short stall of a virtual machine or a TLS handshake
/// in the same region, short enough to report the outage of a quorum within one or two seconds.
pub const DEFAULT_NODE_TIMEOUT: Duration = Duration::from_millis(300);
/// The shortest timeout of a node.
pub const MIN_NODE_TIMEOUT: Duration = Duration::from_millis(1);
/// The longest timeout of a node.
pub const MAX_NODE_TIMEOUT: Duration = Duration::from_secs(30);
/// The default of [`RedlockBuilder::patience`](crate::RedlockBuilder::patience). Nodes that restart or reconnect are
/// available again within this time.
pub const DEFAULT_PATIENCE: Duration = Duration::from_secs(1);

/// The rest of an owner id after a UUID and the separator.
pub(crate) const MAX_NOTE_BYTES: usize = MAX_OWNER_BYTES - 37;

/// How long to hold a lock, and how long to wait for it.
///
/// **Low-level.** The [handles](crate::sync) have their own setters.
///
/// The bounds are checked by the operation that is given the options. Its error names the option and
/// the bounds.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct AcquireOptions {
    pub(crate) lease: Option<Duration>,
    pub(crate) wait: Option<Duration>,
    pub(crate) retries: Option<u32>,
    pub(crate) delay: Duration,
    pub(crate) jitter: Duration,
    pub(crate) min_validity: Duration,
    pub(crate) owner: Option<OwnerId>,
    pub(crate) max_hold: Option<Duration>,
    pub(crate) min_hold: Duration,
    pub(crate) fifo: bool,
    pub(crate) permits: Option<u32>,
    pub(crate) take: u32,
    pub(crate) exclusive: bool,
    pub(crate) upgradable: bool,
    pub(crate) upgrade: bool,
    pub(crate) downgrade: bool,
}

impl Default for AcquireOptions {
    fn default() -> Self {
        Self {
            lease: None,
            wait: None,
            retries: None,
            delay: DEFAULT_DELAY,
            jitter: DEFAULT_JITTER,
            min_validity: Duration::ZERO,
            owner: None,
            max_hold: None,
            min_hold: Duration::ZERO,
            fifo: false,
            permits: None,
            take: 1,
            exclusive: false,
            upgradable: false,
            upgrade: false,
            downgrade: false,
        }
    }
}

impl AcquireOptions {
    /// The defaults: see the constants of this module.
    pub fn new() -> Self {
        Self::default()
    }

    /// How long the lock is held unless it is extended or released: 10 ms to the cluster's
    /// maximum lease. A guard has [the default of the handles](crate::sync::Mutex::lease). For a lock that nothing
    /// renews, it is 10 s, or the maximum if that is shorter.
    #[must_use]
    pub fn lease(mut self, value: Duration) -> Self {
        self.lease = Some(value);
        self
    }

    /// How long to wait for the lock. The last attempt is made at the end of this time. With zero,
    /// there is one attempt.
    ///
    /// If [`retries`](Self::retries) are given too, the request ends at the earlier of both limits.
    /// Otherwise the number of retries is unlimited.
    #[must_use]
    pub fn wait(mut self, value: Duration) -> Self {
        self.wait = Some(value);
        self
    }

    /// The number of retries after the first attempt, at most 100,000. By default
    /// 10, unless [`wait`](Self::wait) is given.
    #[must_use]
    pub fn retries(mut self, value: u32) -> Self {
        self.retries = Some(value);
        self
    }

    /// The time between attempts: 1 ms to one hour, by default 200 ms.
    #[must_use]
    pub fn delay(mut self, value: Duration) -> Self {
        self.delay = value;
        self
    }

    /// The longest random time that is added to each delay: up to one hour, by default 100 ms.
    #[must_use]
    pub fn jitter(mut self, value: Duration) -> Self {
        self.jitter = value;
        self
    }

    /// An attempt only succeeds if more than this validity is left at its end. Otherwise it is undone and
    /// retried, and the last one fails with [`Error::Unavailable`](crate::Error::Unavailable). It must be
    /// less than the lease, and can't be combined with permits, `shared` or `exclusive`. By default zero.
    #[must_use]
    pub fn min_validity(mut self, value: Duration) -> Self {
        self.min_validity = value;
        self
    }

    /// The owner id; by default a new UUID of version 7. If this owner holds the lock already, the
    /// acquire succeeds with a new, higher token.
    ///
    /// Two holders must not share an owner id: both get the lock, and each can release it. Only within one client does
    /// a later guard [take over](crate::Redlock::lock) from an earlier one.
    #[must_use]
    pub fn owner(mut self, value: OwnerId) -> Self {
        self.owner = Some(value);
        self
    }

    /// How long a [`Guard`](crate::Guard) renews the lock; after that, the lock expires, with the default lease within
    /// 10 s. By default there is no limit. Locks without a guard ignore this.
    #[must_use]
    pub fn max_hold(mut self, value: Duration) -> Self {
        self.max_hold = Some(value);
        self
    }

    /// The shortest time for which a [`Guard`](crate::Guard) holds the lock, up to 31 days. The lock is
    /// free when this time is over and the guard is released or dropped. If the process dies, it is free when this
    /// time and the lease are over. By default zero. A request without a guard fails if it has one.
    ///
    /// Use it for a job that several machines start at about the same time, and that must run once.
    ///
    /// With permits, `shared` or `exclusive`, the limit is the cluster's maximum lease.
    /// After an earlier release, the lock then stays until its lease ends, if that is later.
    #[must_use]
    pub fn min_hold(mut self, value: Duration) -> Self {
        self.min_hold = value;
        self
    }

    /// Whether to wait in strict order: first in, first out, across all processes.
    ///
    /// Each waiter has a ticket on the nodes, which it renews once a second. If a waiter dies, those
    /// behind it wait for three to four seconds more. At most
    /// 1,000 wait for one lock. Acquires without this option may
    /// take the lock first.
    #[must_use]
    pub fn fifo(mut self, value: bool) -> Self {
        self.fifo = value;
        self
    }

    /// Lets up to this many owners hold the lock at the same time, 1 to 10,000, like a semaphore.
    ///
    /// There are never more holders than any of them has asked for. So the number can change while the lock is in
    /// use: a request with a higher one gets no more than the lowest number of the present holders.
    ///
    /// A request without this option waits until no permit is held, and no new ones are given out meanwhile.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # use everlock::AcquireOptions;
    /// # let redlock = everlock::Redlock::builder().memory_nodes(5).connect().await?;
    /// // All workers together make at most three requests to this partner at the same time.
    /// let permit = redlock.lock("partner-api", AcquireOptions::new().permits(3)).await?;
    /// assert!((1..=3).contains(&permit.permit().expect("the lock has permits")));
    /// permit.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn permits(mut self, value: u32) -> Self {
        self.permits = Some(value);
        self
    }

    /// How many of the [`permits`](Self::permits) the request takes, all or none. By default one.
    #[must_use]
    pub fn take(mut self, value: u32) -> Self {
        self.take = value;
        self
    }

    /// Acquires the lock as a writer: waits until no owner holds it with [`shared`](Self::shared) or
    /// [`permits`](Self::permits). New requests of others wait until the lock is released. A plain lock does the same,
    /// but ignores permits that `everlock cluster upgrade` has not converted.
    ///
    /// ```
    /// # async fn example(redlock: everlock::Redlock) -> Result<(), everlock::Error> {
    /// # use everlock::AcquireOptions;
    /// let reader = redlock.lock("page:7", AcquireOptions::new().shared()).await?;
    /// drop(reader);
    /// let writer = redlock.lock("page:7", AcquireOptions::new().exclusive()).await?;
    /// # drop(writer); Ok(()) }
    /// ```
    #[must_use]
    pub fn exclusive(mut self) -> Self {
        self.exclusive = true;
        self
    }
}

// The options for readers, writers, permits and conversions.
impl AcquireOptions {
    /// For readers: up to 10,000 owners with this option hold the lock at the same time. It is the same as
    /// that number of [`permits`](Self::permits).
    #[must_use]
    pub fn shared(self) -> Self {
        self.permits(MAX_PERMITS)
    }

    /// For a reader that may [upgrade](crate::Guard::upgrade). It shares the lock with other readers, but not with
    /// another one that has this option.
    #[must_use]
    pub fn upgradable(self) -> Self {
        Self { upgradable: true, ..self.shared() }
    }

    /// Makes the [owner](Self::owner), an [upgradable](Self::upgradable) reader, the writer. The caller must renew the
    /// read lock while this waits. The error is [`NotHeld`](crate::Error::NotHeld) if the owner does not have it.
    /// Guards have [`Guard::upgrade`](crate::Guard::upgrade).
    #[must_use]
    pub fn upgrade(self) -> Self {
        Self { upgrade: true, ..self.exclusive() }
    }

    /// Makes the [owner](Self::owner), who holds the lock alone, a reader. It must stop writing first, and repeat a
    /// request that finds no quorum. The error is [`NotHeld`](crate::Error::NotHeld) if the owner does not have the
    /// lock. No other writer gets in between if it succeeds within the write lock's validity. Guards have
    /// [`Guard::downgrade`](crate::Guard::downgrade).
    #[must_use]
    pub fn downgrade(self) -> Self {
        Self { downgrade: true, ..self.shared() }
    }

    /// Its options for the kind of lock. A reader is stored as the highest number of permits, so that the later setter
    /// wins.
    pub(crate) fn kind(&self) -> KindOptions {
        let &Self { permits, take, exclusive, upgradable, upgrade, downgrade, .. } = self;
        let shared = permits == Some(MAX_PERMITS);
        KindOptions {
            permits: permits.filter(|_| !shared),
            take,
            shared,
            exclusive,
            upgradable,
            upgrade,
            downgrade,
        }
    }
}

/// The kind of lock as a caller names it, in [`AcquireOptions`] or in the fields of an HTTP request.
#[derive(Clone, Copy, Debug)]
#[allow(
    missing_docs,
    clippy::struct_excessive_bools,
    reason = "they are the options of the same names"
)]
pub struct KindOptions {
    pub permits: Option<u32>,
    pub take: u32,
    pub shared: bool,
    pub exclusive: bool,
    pub upgradable: bool,
    pub upgrade: bool,
    pub downgrade: bool,
}

// Decides which combinations of these options are valid.
impl KindOptions {
    /// What a request with these options asks for. Fails if they contradict each other, its owner id or `fifo`.
    pub(crate) fn want(self, has_owner: bool, fifo: bool) -> Result<Want, ConfigError> {
        let Self { permits, take, shared, exclusive, upgradable, upgrade, downgrade } = self;
        let (is_conversion, is_reader) = (upgrade || downgrade, shared || upgradable || downgrade);
        let total = permits.or(is_reader.then_some(MAX_PERMITS));
        check_total(total.unwrap_or(1))?;
        let conflict = if is_conversion && !has_owner {
            Some("false without the owner id of the lock that is held")
        } else if is_conversion && (fifo || upgradable) {
            Some("false with fifo or upgradable")
        } else if upgrade && downgrade {
            Some("false with downgrade")
        } else if (exclusive || upgrade) && total.is_some() {
            Some("false with permits or shared")
        } else if (upgradable || downgrade) && (permits.is_some() || take != 1) {
            Some("false with permits or take")
        } else {
            (shared && permits.is_some()).then_some("false with permits")
        };
        if let Some(bounds) = conflict {
            // The error names the conversion, if there is one.
            let options = [
                (upgrade, "upgrade"),
                (downgrade, "downgrade"),
                (exclusive, "exclusive"),
                (upgradable, "upgradable"),
            ];
            let option = options.iter().find(|(is_set, _)| *is_set).map_or("shared", |it| it.1);
            return Err(ConfigError::out_of_bounds(option, &true, bounds));
        }
        check_count(take, total.unwrap_or(1))?;
        Ok(match total {
            _ if upgrade => Want::Upgrade { follows: None, replaces_reader: true },
            _ if downgrade => Want::Downgrade { follows: None },
            _ if upgradable => Want::UpgradableRead,
            Some(total) => Want::permits(take, total),
            None => Want::Whole,
        })
    }
}

/// Checks the numbers of a request for permits.
pub(crate) fn check_want(want: Want) -> Result<(), ConfigError> {
    let Want::Permits { count, total } = want else { return Ok(()) };
    check_total(total).and_then(|()| check_count(count, total))
}

fn check_total(total: u32) -> Result<(), ConfigError> {
    ConfigError::check_number("permits", total, 1..=MAX_PERMITS)
}

fn check_count(count: u32, total: u32) -> Result<(), ConfigError> {
    if (1..=total).contains(&count) {
        return Ok(());
    }
    let bounds = format!("1 to {total}, the number of permits");
    Err(ConfigError::out_of_bounds("take", &count, bounds))
}

/// Who makes a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// An application, through a low-level method.
    Application,
    /// A handle, in Rust or in Python. Its guard gets the note of the process by default.
    Handle,
    /// The proxy or a lease, which goes on after an outage by itself.
    Repeater,
}

impl Caller {
    /// What its requests wait for besides a busy lock.
    pub(crate) const fn outlasts(self) -> Outlasts {
        match self {
            Self::Application => Outlasts::Outages,
            Self::Handle => Outlasts::Everything,
            Self::Repeater => Outlasts::Nothing,
        }
    }
}

/// The number of attempts that an acquire has made so far. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct AttemptCounter(Arc<AtomicU32>);

impl AttemptCounter {
    /// The number of attempts; at most 1 + retries.
    pub fn made(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn raise(&self, made: u32) {
        self.0.fetch_max(made, Ordering::Relaxed);
    }
}

/// The ticket or the priority of a waiter, from one request to the next. Clones share it.
///
/// It is a place in a lock's queue that outlasts one request. The proxy gives it to its clients as text.
#[derive(Clone, Debug, Default)]
pub struct QueuePlace(Arc<Mutex<State>>);

impl QueuePlace {
    /// The place with this [text](Self::text), or a new one. If the waiter `continues`, its ticket stays on the nodes
    /// after its wait has ended, until it expires. `None` if the text is not that of a place.
    pub fn new(text: Option<&str>, continues: bool) -> Option<Self> {
        let turn = match text {
            Some(text) => Some(parse_place(text)?),
            None => None,
        };
        Some(Self(Arc::new(Mutex::new(State { turn, continues, has_timed_out: false }))))
    }

    /// The place for the next request, if there will be one and the waiter has a ticket.
    pub fn text(&self) -> Option<String> {
        let state = self.0.lock();
        let turn = state.turn.filter(|_| state.continues)?;
        Some(format!("{:016x}{:016x}", turn.ticket.as_u64(), turn.request))
    }

    pub(crate) fn turn(&self) -> Option<Turn> {
        self.0.lock().turn
    }

    pub(crate) fn continues(&self) -> bool {
        self.0.lock().continues
    }

    /// The priority of a waiter without a ticket. Its first request decides.
    pub(crate) fn priority_or(&self, priority: u64, request: u64) -> u64 {
        let first = Turn { request, ticket: FencingToken::new(priority.max(1)), accepted: true };
        self.0.lock().turn.get_or_insert(first).ticket.as_u64()
    }

    pub(crate) fn accept(&self, turn: Turn) {
        self.0.lock().turn = Some(turn);
    }

    /// Notes that another owner held the lock until the wait was over.
    pub(crate) fn time_out(&self) {
        self.0.lock().has_timed_out = true;
    }

    /// Whether this ticket must stay in the queue after its request.
    pub(crate) fn keeps(&self, turn: Turn) -> bool {
        let state = self.0.lock();
        state.continues && state.has_timed_out && state.turn == Some(turn)
    }
}

#[derive(Debug, Default)]
struct State {
    /// A ticket that a quorum has accepted. Without FIFO, the priority and the id of the first request.
    turn: Option<Turn>,
    /// Whether another request will follow if the wait ends.
    continues: bool,
    has_timed_out: bool,
}

fn parse_place(text: &str) -> Option<Turn> {
    if text.len() != 32 || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let (ticket, request) = text.split_at(16);
    let ticket = u64::from_str_radix(ticket, 16).ok()?;
    let ticket = (1..=FencingToken::MAX.as_u64()).contains(&ticket).then_some(ticket)?;
    let request = u64::from_str_radix(request, 16).ok()?;
    Some(Turn { request, ticket: FencingToken::new(ticket), accepted: true })
}

/// The settings of a client, which apply to all of its operations.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Settings {
    pub(crate) node_timeout: Duration,
    /// The part of each lease that is reserved for the drift of clocks.
    pub(crate) drift: Drift,
    /// How long an acquire goes on without a quorum of nodes before it fails.
    pub(crate) patience: Duration,
    /// The patience, if the user has set it.
    pub(crate) given_patience: Option<Duration>,
    /// A maximum lease below that of the cluster; `None` for the cluster's.
    pub(crate) max_lease: Option<Duration>,
    pub(crate) allow_eviction: bool,
    /// Whether the application states for all nodes that clients can't write to an old server.
    pub(crate) is_fenced: bool,
    /// Whether the client's own URL or options ask for a recovery wait of zero.
    pub(crate) allows_no_pause: bool,
    /// The parameters `init` and `pause` of a single node's URL.
    pub(crate) init: Option<Init>,
    pub(crate) prefix_mistake: Option<PrefixMistake>,
    /// The warning for a setting that has no effect on these nodes.
    pub(crate) ignored: Option<&'static str>,
    /// Whether a proxy keeps deleted API keys and usage on the nodes.
    pub(crate) stores_identities: bool,
}

/// The note that lets an operator find the holder of a lock: its host and its process id.
#[derive(Clone)]
pub(crate) struct ProcessNote {
    text: Arc<str>,
    /// Otherwise only handles get it.
    is_for_all_guards: bool,
}

impl ProcessNote {
    /// By the builder's `setting`. A simulation gets none by default, since its seeds must replay in another process.
    pub(crate) fn new(setting: Option<bool>, is_simulated: bool) -> Option<Self> {
        setting.unwrap_or(!is_simulated).then(|| Self {
            text: note_text(&host(), std::process::id()).into(),
            is_for_all_guards: setting.is_some(),
        })
    }

    /// The note for a guard of this caller, if that has chosen neither a note nor an owner.
    pub(crate) fn for_guard_of(&self, caller: Caller) -> Option<Arc<str>> {
        (self.is_for_all_guards || caller == Caller::Handle).then(|| Arc::clone(&self.text))
    }
}

fn note_text(host: &str, process: u32) -> String {
    let (host, end) = (host.replace(char::is_control, "_"), format!(" pid {process}"));
    format!("{}{end}", &host[..host.floor_char_boundary(MAX_NOTE_BYTES - end.len())])
}

#[cfg(unix)]
fn host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_host_is_shortened_and_the_process_id_stays() {
        let note = note_text(&"ä".repeat(100), 42_424);
        assert!(note.len() == MAX_NOTE_BYTES - 1 && note.ends_with("ä pid 42424"), "{note}");
    }
}
