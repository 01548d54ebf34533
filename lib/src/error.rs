//! The public errors, and the messages that users read.
//!
//! [`Error`] has a variant for each reaction of a caller: retry if the lock is contended, alert if the nodes are
//! unavailable, stop working if the lock was lost. [`ConfigError`] says why options or nodes can't be used.
//!
//! `Debug` shows the message, since Rust prints an error that `main` returns by `Debug`.

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::names::{InvalidName, NodeId};
use crate::protocol::step::Step;
use crate::protocol::vote::{Blocker, Fault, FaultKind, Report, Vote, majority};
use crate::runtime::advice_for_loss;
use crate::runtime::thread::CannotBlock;

/// Why an operation failed.
///
/// Its `Debug` output is the message, with the responses of the nodes.
#[derive(Clone, derive_more::Display)]
#[non_exhaustive]
pub enum Error {
    /// Others held the lock during all attempts. Nothing is held. [`holder`](Self::holder) says who has it.
    #[display("the lock is held by {}{}", holder_in(report), try_again(*retry_after))]
    Contended {
        /// Attempts made.
        attempts: u32,
        /// When the present holder's lease ends unless it is renewed, if that is known.
        retry_after: Option<Duration>,
        /// The response of each node to the last attempt.
        report: Report,
    },
    /// The lock's queue is full.
    #[display("the queue for the lock is full: {length} wait already")]
    QueueFull {
        /// Attempts made.
        attempts: u32,
        /// The number of waiters in the queue.
        length: u32,
        /// The response of each node.
        report: Report,
    },
    /// The lock's key holds another Redis type on so many nodes that no quorum is left. Nothing was changed,
    /// and a retry would fail as well.
    #[display("the lock's key holds something that is no lock: another Redis type")]
    NotALock {
        /// Attempts made; zero unless this is the answer to an acquire.
        attempts: u32,
        /// The response of each node.
        report: Report,
    },
    /// No quorum of nodes responded in time and may vote. After a failed acquire, locks that single
    /// nodes may have granted are released in the background.
    ///
    /// The nodes may be healthy if the client [is overloaded](Self::is_overloaded).
    #[display("{}", unavailable(report))]
    Unavailable {
        /// Attempts made; zero unless this is the answer to an acquire.
        attempts: u32,
        /// The response of each node.
        report: Report,
    },
    /// The lock does not exist: it never did, has expired, or was released.
    #[display("the lock is not held: it never was, has expired, or was released")]
    NotHeld {
        /// The response of each node.
        report: Report,
    },
    /// The lock is held under another owner id.
    #[display("the lock is held by another owner{}", try_again(*retry_after))]
    HeldByAnother {
        /// When that holder's lease ends unless it is renewed, if that is known.
        retry_after: Option<Duration>,
        /// The response of each node.
        report: Report,
    },
    /// The lock was [revoked](crate::Redlock::revoke), so its holder can't extend it or acquire it again. It is valid
    /// as before: end the work within that time, and then release it.
    #[display("the lock was revoked: end the work, and then release it")]
    #[non_exhaustive]
    Revoked {
        /// The response of each node.
        report: Report,
    },
    /// The lock was held, and its validity has ended.
    #[display("the lock was lost: its validity ended{}", cause_of_loss())]
    Lost,
    /// The owner has the lock with a later step than the request has named. Only requests to the proxy name
    /// steps.
    #[display("the lock was extended or acquired again after this step")]
    StepOutdated {
        /// The present step.
        step: Step,
    },
    /// An option is out of its bounds, or the nodes don't support it.
    #[display("{_0}")]
    Config(ConfigError),
}

impl Error {
    /// The error if a lock was lost before the caller got it.
    pub(crate) fn lost_early() -> Self {
        Self::unavailable(Report::default())
    }

    /// The error if no quorum of nodes responds to a request other than an acquire.
    pub(crate) const fn unavailable(report: Report) -> Self {
        let attempts = 0;
        Self::Unavailable { attempts, report }
    }

    /// A stable name of the error, for programs: the `code` of the HTTP API's answers.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Contended { .. } => "contended",
            Self::QueueFull { .. } => "queue_full",
            Self::NotALock { .. } => "not_a_lock",
            Self::Unavailable { .. } => "unavailable",
            Self::NotHeld { .. } => "not_held",
            Self::HeldByAnother { .. } => "held_by_another",
            Self::Revoked { .. } => "revoked",
            Self::Lost => "lost",
            Self::StepOutdated { .. } => "step_outdated",
            Self::Config(error) => error.code(),
        }
    }

    /// The response of each node, if there was a request.
    pub const fn report(&self) -> Option<&Report> {
        match self {
            Self::Contended { report, .. }
            | Self::QueueFull { report, .. }
            | Self::NotALock { report, .. }
            | Self::Unavailable { report, .. }
            | Self::NotHeld { report }
            | Self::Revoked { report }
            | Self::HeldByAnother { report, .. } => Some(report),
            Self::Lost | Self::StepOutdated { .. } | Self::Config(_) => None,
        }
    }

    /// The [note](crate::Mutex::note) of the holder that the last attempt has found, such as `web-1 pid 977`, if the
    /// error is [`Error::Contended`]. Of the holders of a full semaphore, it is the one whose lease ends first.
    ///
    /// It is `None` if the holder has no note, or if the attempt has not seen one holder, as with a writer that waits
    /// for readers: [`status`](crate::Redlock::status) shows those. The note is another program's text, so escape it
    /// before you print it.
    pub fn holder(&self) -> Option<&str> {
        self.report()?.holder.as_deref()
    }

    /// Whether the request has got no turn on the nodes within its wait, since this client has too many others.
    ///
    /// The error is then [`Error::Unavailable`], with [`FaultKind::Backlog`] for each node.
    pub fn is_overloaded(&self) -> bool {
        matches!(self, Self::Unavailable { report, .. } if is_backlog(report))
    }

    /// Whether this error of a release shows that the lock was not held until then.
    pub(crate) const fn shows_loss(&self) -> bool {
        matches!(
            self,
            Self::Lost | Self::NotHeld { .. } | Self::HeldByAnother { .. } | Self::NotALock { .. }
        )
    }

    /// Whether a node has answered that readers or permits hold the lock.
    pub(crate) fn shows_shared_lock(&self) -> bool {
        let mut votes = self.report().into_iter().flat_map(|report| &report.nodes);
        votes.any(|(_, vote)| vote.as_ref().and_then(Vote::blocker) == Some(Blocker::Shares))
    }

    /// The number of attempts of a failed acquire.
    pub const fn attempts(&self) -> u32 {
        match self {
            Self::Contended { attempts, .. }
            | Self::QueueFull { attempts, .. }
            | Self::NotALock { attempts, .. }
            | Self::Unavailable { attempts, .. } => *attempts,
            _ => 0,
        }
    }
}

impl std::error::Error for Error {}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)?;
        match self.report() {
            // The message has it already.
            _ if matches!(self, Self::Unavailable { .. }) => Ok(()),
            Some(report) if !report.nodes.is_empty() => write!(f, " ({report})"),
            _ => Ok(()),
        }
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl From<InvalidName> for Error {
    fn from(error: InvalidName) -> Self {
        Self::Config(error.into())
    }
}

impl From<std::convert::Infallible> for Error {
    fn from(never: std::convert::Infallible) -> Self {
        match never {}
    }
}

impl From<CannotBlock> for Error {
    fn from(refusal: CannotBlock) -> Self {
        Self::Config(refusal.into())
    }
}

/// Why options or nodes can't be used. Names the option and its bounds.
///
/// Its `Debug` output is the message.
#[derive(Clone, PartialEq, Eq, derive_more::Display)]
#[non_exhaustive]
pub enum ConfigError {
    /// A name is empty, too long or reserved.
    #[display("{_0}")]
    Name(InvalidName),
    /// A value lies outside its bounds.
    #[display("{field} is {value}: it takes {bounds}")]
    OutOfBounds {
        /// The name of the option.
        field: &'static str,
        /// The given value.
        value: String,
        /// The allowed values.
        bounds: String,
    },
    /// [`extend_by`](crate::Redlock::extend_by) can't add its whole time. The lock is valid as before.
    #[display(
        "{} ms can't be added to the {} ms that the lock has left, since the maximum lease is {} ms. The lock is still \
         held as before: extend it with `lease` instead, which counts from now",
        by.as_millis(), remaining.as_millis(), max_lease.as_millis()
    )]
    #[non_exhaustive]
    ExtensionTooLong {
        /// The time that was to be added.
        by: Duration,
        /// The rest of the lock's lease, or of its minimum hold.
        remaining: Duration,
        /// The cluster's maximum lease.
        max_lease: Duration,
    },
    /// A [list](crate::Redlock::list) can't continue at this cursor.
    #[display("the cursor {problem}: list again without a cursor")]
    #[non_exhaustive]
    BadCursor {
        /// The reason.
        problem: &'static str,
    },
    /// A lock can't be [revoked](crate::Redlock::revoke), since another Redlock client holds it.
    #[display(
        "another Redlock client holds the lock, and would ignore a revocation: stop that client"
    )]
    ForeignLock,
    /// No nodes were given.
    #[display("no nodes: give the URL of at least one Redis server")]
    NoNodes,
    /// A node's URL can't be read.
    #[display("node {index}: {problem}")]
    BadUrl {
        /// The number of the node, counted from 1.
        index: usize,
        /// The problem; without the URL, which may contain a password.
        problem: String,
    },
    /// The certificates for nodes behind TLS can't be used.
    #[display("TLS to the nodes: {problem}{}", pem_remedy(problem))]
    BadTls {
        /// The problem.
        problem: &'static str,
    },
    /// The file with the nodes' password can't be used.
    #[display("the nodes' password file {problem}")]
    BadPasswordFile {
        /// The problem; without the file's content.
        problem: String,
    },
    /// Servers that can't be nodes of this cluster, and are needed.
    #[display("{}", unfit_message(need, nodes))]
    UnfitNodes {
        /// The purpose that they are needed for.
        need: &'static str,
        /// These servers, each with the reason.
        nodes: Vec<(NodeId, String)>,
    },
    /// The nodes are new: they have not been initialised. Programs can do that with
    /// [`RedlockBuilder::initialise`](crate::RedlockBuilder::initialise).
    #[display(
        "Redis is not initialised: it is new, or has lost its data. For one new server, add `?init=30s` to the URL (with & \
         after another parameter, and before any #), or 60s with Sentinel. If it has lost its data, give init its earlier \
         maximum lease, which is 5m unless you have chosen another. For several servers, run `everlock cluster init` with \
         their earlier limits. New locks then pause once. If the servers are new, `everlock cluster init --new` with your \
         URLs skips that pause. On a laptop or in tests, add `?init=test`, which has no pause but is not safe in production"
    )]
    NotInitialised,
    /// Nodes that don't answer are needed to initialise the cluster.
    #[display("the nodes can't be initialised: {problem}")]
    CannotInitialise {
        /// The reason.
        problem: String,
    },
    /// A method of the [blocking API](crate::blocking) was called where it must not block.
    #[display("a blocking method can't run: {problem}")]
    #[non_exhaustive]
    CannotBlock {
        /// The reason, and the remedy.
        problem: &'static str,
    },
    /// No server of a Redis Cluster answers, so its nodes are not known. A later attempt may succeed.
    #[display("the Redis Cluster does not answer: {problem}")]
    #[non_exhaustive]
    Unreachable {
        /// The last failure.
        problem: String,
    },
    /// The nodes are prepared for a [move](crate::cluster::Move). A later attempt succeeds once that is finished.
    #[display(
        "the nodes are prepared for a move, and can be used once `everlock cluster move` is finished"
    )]
    AwaitsMove,
    /// The client's settings, its variables or its nodes leave open which locks it should have.
    #[display("{problem}")]
    #[non_exhaustive]
    Ambiguous {
        /// The cause, and both ways out.
        problem: String,
    },
}

impl ConfigError {
    /// The error as the reason why a node can't be used.
    pub(crate) fn to_fault(&self) -> Fault {
        match self {
            Self::Unreachable { problem } => Fault::unsent(FaultKind::Unreachable, &**problem),
            error => Fault::unsent(FaultKind::Unsuitable, error.to_string()),
        }
    }

    /// A stable name of the error, for programs: `invalid_request` for an invalid option of one
    /// operation, otherwise `configuration`.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Name(_)
            | Self::OutOfBounds { .. }
            | Self::ExtensionTooLong { .. }
            | Self::BadCursor { .. }
            | Self::ForeignLock => "invalid_request",
            _ => "configuration",
        }
    }

    /// Returns an error if the value is out of this range.
    pub(crate) fn check(
        field: &'static str,
        value: Duration,
        range: RangeInclusive<Duration>,
    ) -> Result<(), Self> {
        if range.contains(&value) {
            return Ok(());
        }
        let (least, most) = (range.start().as_millis(), range.end().as_millis());
        let value = format!("{} ms", value.as_millis());
        Err(Self::out_of_bounds(field, &value, format!("{least} to {most} ms")))
    }

    /// Returns an error if a time that the maximum lease bounds is out of this range. If it is too long, the error has
    /// a remedy.
    pub(crate) fn check_lease(
        field: &'static str,
        value: Duration,
        range: RangeInclusive<Duration>,
    ) -> Result<(), Self> {
        let is_too_long = value > *range.end();
        let mut checked = Self::check(field, value, range);
        if let (Err(Self::OutOfBounds { bounds, .. }), true) = (&mut checked, is_too_long) {
            bounds.push_str(Self::remedy_for_too_long(field));
        }
        checked
    }

    /// The end of the error for a time above the maximum lease. It does not advise a higher maximum, which would shut
    /// out the clients whose URL has the present one. This is for the proxy.
    pub(crate) fn remedy_for_too_long(field: &str) -> &'static str {
        if field.starts_with("min") {
            "; only a plain lock can have a longer minimum hold"
        } else {
            "; ask for less: a lease need not cover the work if it is renewed or extended in time"
        }
    }

    /// Returns an error if a number without a unit is out of this range.
    pub(crate) fn check_number<T: Copy + PartialOrd + fmt::Display>(
        field: &'static str,
        value: T,
        range: RangeInclusive<T>,
    ) -> Result<(), Self> {
        if range.contains(&value) {
            return Ok(());
        }
        let bounds = format!("{} to {}", range.start(), range.end());
        Err(Self::out_of_bounds(field, &value, bounds))
    }

    pub(crate) fn out_of_bounds(
        field: &'static str,
        value: &dyn ToString,
        bounds: impl Into<String>,
    ) -> Self {
        let (value, bounds) = (value.to_string(), bounds.into());
        Self::OutOfBounds { field, value, bounds }
    }
}

impl std::error::Error for ConfigError {}

impl fmt::Debug for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl From<InvalidName> for ConfigError {
    fn from(error: InvalidName) -> Self {
        Self::Name(error)
    }
}

impl From<CannotBlock> for ConfigError {
    fn from(CannotBlock(problem): CannotBlock) -> Self {
        Self::CannotBlock { problem }
    }
}

fn unavailable(report: &Report) -> String {
    if is_backlog(report) {
        return "overloaded: this client has more requests than it can send to the nodes in time. \
                Make fewer at once, or let them wait longer"
            .to_owned();
    }
    let granted = report.nodes.iter().filter(|(_, vote)| *vote == Some(Vote::Granted));
    if granted.count() >= majority(report.nodes.len()) {
        return format!(
            "the lock was granted, but too late to use it: the nodes were slow, the process was paused, or \
             the future was not polled. Try again, or take a longer lease ({report})"
        );
    }
    outage_message(report)
}

/// Whether no node was asked, since too many commands wait for each.
fn is_backlog(report: &Report) -> bool {
    let mut votes = report.nodes.iter().map(|(_, vote)| vote);
    !report.nodes.is_empty()
        && votes.all(|vote| matches!(vote, Some(Vote::Failed(it)) if it.kind == FaultKind::Backlog))
}

/// The note is another program's text, so it is quoted and escaped.
fn holder_in(report: &Report) -> String {
    report.holder.as_ref().map_or_else(|| "others".to_owned(), |note| format!("{note:?}"))
}

fn cause_of_loss() -> String {
    advice_for_loss().map_or_else(String::new, |advice| format!(", since {advice}"))
}

fn try_again(retry_after: Option<Duration>) -> String {
    retry_after.map_or_else(String::new, |after| {
        format!(": its lease ends in {} ms at the latest, unless it is renewed", after.as_millis())
    })
}

// These are the messages that users read if Redis can't be used. A message names its cause first, and then one remedy.
//
// `proxy/tests/it/messages/messages.txt` shows the messages, and the tests beside it follow their advice.

/// The `need` of nodes that a client needs for its locks. It goes without saying.
pub(crate) const FOR_LOCKS: &str = "no quorum of the nodes can be used";

/// What a message says after the name of a server that does not vote yet.
pub const MAY_HAVE_LOST: &str = "is new or may have lost data";

/// Why too few nodes grant locks.
fn outage_message(report: &Report) -> String {
    let (all, votes) = (report.nodes.len(), report.nodes.iter());
    let problems = grouped(votes.filter_map(|(node, vote)| match vote.as_ref()? {
        // Such a node answers, so the cause is elsewhere.
        Vote::Failed(fault) if fault.kind == FaultKind::UnknownCluster => None,
        Vote::Failed(fault) => Some((node, fault.explained())),
        Vote::Guarded { .. } => Some((node, MAY_HAVE_LOST.to_owned())),
        _ => None,
    }));
    let left = report.votes_in();
    if problems.is_empty() {
        format!("no quorum of nodes can grant locks: {report}")
    } else if left.is_some() || matches!(report.nodes[..], [(_, Some(Vote::Guarded { .. }))]) {
        format!("{}, because {problems}. Try again after the pause", paused(left))
    } else if all == 1 {
        problems
    } else {
        format!("{problems}. Locks need {} of the {all} nodes", majority(all))
    }
}

/// The remedy for a problem of the client's own PEM files, with its separator. It is empty if the problem has one.
fn pem_remedy(problem: &str) -> &'static str {
    if problem.ends_with("no certificate in PEM") {
        ": give the whole certificate, from its line with BEGIN CERTIFICATE to that with END CERTIFICATE"
    } else if problem.ends_with("no private key in PEM") {
        ": give the whole key, from its line with BEGIN to that with END, and without a password"
    } else if problem.ends_with("not that of its certificate") {
        ": give the key for which that certificate was issued"
    } else {
        ""
    }
}

/// Such as `new locks are paused for 40 s`.
pub(crate) fn paused(left: Option<Duration>) -> String {
    let time = left.map(|left| format!(" for {} s", left.as_millis().div_ceil(1_000)));
    format!("new locks are paused{}", time.unwrap_or_default())
}

/// Why these servers can't be used for this `need`.
fn unfit_message(need: &str, nodes: &[(NodeId, String)]) -> String {
    let problems = grouped(nodes.iter().map(|(node, problem)| {
        let said = problem.strip_prefix("it ");
        (node, said.map_or_else(|| format!("can't be used: {problem}"), str::to_owned))
    }));
    match need {
        FOR_LOCKS => problems,
        _ if nodes.is_empty() => need.to_owned(),
        _ => format!("{problems} ({need})"),
    }
}

/// One sentence for each problem, with all nodes that have it.
fn grouped<'a>(problems: impl Iterator<Item = (&'a NodeId, String)>) -> String {
    let mut groups: Vec<(Vec<&str>, String)> = Vec::new();
    for (node, problem) in problems {
        match groups.iter_mut().find(|(_, known)| *known == problem) {
            Some((nodes, _)) => nodes.push(node.as_str()),
            None => groups.push((vec![node.as_str()], problem)),
        }
    }
    let sentence =
        |(nodes, problem): &(Vec<&str>, String)| format!("Redis at {} {problem}", nodes.join(", "));
    groups.iter().map(sentence).collect::<Vec<_>>().join(". ")
}
