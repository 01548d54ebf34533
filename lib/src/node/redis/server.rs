//! Direct access to the server of a node, beside the commands for locks.
//!
//! Through a [`Server`], callers read its highest token and its clients, ask about evictions, try an extension, replace
//! the marker during a move, and change waiting lists.

use std::time::Duration;

use redis::{Pipeline, Script, Value};

pub(crate) use super::connect::connection::Connection;
use super::ops::rebuilding;
use crate::names::Resource;
use crate::node::redis::codec::{self, Keys, PING_KEY};
use crate::node::redis::connect::PRODUCT;
use crate::node::redis::connect::connection::Sections;
use crate::node::redis::connect::info::{Info, text};
use crate::node::redis::format::{refusal, unreadable};
use crate::node::redis::marker::{self, ask_for_marker};
use crate::node::redis::ops::{self, listing};
use crate::node::redis::scripts::{WAITING_LIST, script, variant};
use crate::protocol::clocks::Span;
use crate::protocol::members::clock_monitor::ClockSample;
use crate::protocol::members::marker::{Marked, StoredMarker};
use crate::protocol::members::moving::{Stage, Staged};
use crate::protocol::stored::Entry;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind};
use crate::protocol::waiting::list::{HIGHEST_ORDER, Place, PlaceChange};
use crate::time::{Moment, WallTime};

const OWNER: &str = "probe";
const LIFE_MILLIS: u64 = 1_000;

/// A marker is replaced within this time after it was read, or read again.
const ALLOWANCE: Duration = Duration::from_secs(10);

/// Direct access to the data of a node, for the commands of operators and for waiting lists. It is bound to one run of
/// the server.
#[derive(derive_more::Debug)]
#[debug("Server")]
pub struct Server(pub(crate) Connection);

impl Server {
    /// The highest token of any lock that has counted on the node, up to this one.
    pub(crate) async fn highest_token(
        &mut self,
        up_to: FencingToken,
    ) -> Result<FencingToken, Fault> {
        rebuilding::highest_token(&mut self.0, up_to).await
    }

    /// See [`Connection::failover_warning`].
    pub(crate) fn failover_warning(&self) -> Option<&'static str> {
        self.0.failover_warning()
    }
}

// These methods read who is connected to the server.
impl Server {
    /// Whether a client is connected that would refuse format 5; `None` if the server does not show its clients.
    pub(crate) async fn has_client_of_format_4(&mut self) -> Option<bool> {
        Some(self.clients().await?.iter().any(Connected::refuses_format_5))
    }

    /// The connections of this server; `None` if it does not show them.
    pub(crate) async fn clients(&mut self) -> Option<Vec<Connected>> {
        let answer = self.0.send(Pipeline::new().cmd("CLIENT").arg("LIST")).await.ok()?.pop()?;
        Some(codec::decode::<String>(answer).ok()?.lines().filter_map(connected).collect())
    }
}

// Asks an empty server whether an eviction may have taken its marker.
impl Server {
    /// The eviction policy, if it spares no key, and the server has evicted some.
    pub(crate) async fn evicting_policy(&mut self) -> Option<String> {
        let answer = self.0.send(Pipeline::new().cmd("INFO")).await.ok()?.pop()?;
        let answer = text(answer).ok()?;
        let info = Info::new(&answer);
        let facts = info.facts();
        facts.evicts_any_key().filter(|_| info.number("evicted_keys") > 0).map(ToOwned::to_owned)
    }
}

// Tries what an extension needs beyond an acquire: a script that reads a key that it has not declared.
impl Server {
    /// Why the server would refuse extensions; `None` if it would not, or has failed for another reason.
    pub(crate) async fn extension_problem(&mut self) -> Option<String> {
        let (value, mut write) =
            (Entry::Pinned { number: 2, since: 2 }.head() + OWNER, Pipeline::new());
        write.cmd("SET").arg(&*self.0.keys.ping()).arg(value).arg("PX").arg(LIFE_MILLIS);
        self.0.send(&write).await.ok()?;
        // This script looks for a revocation as an extension does, and changes nothing without one.
        let (key, most) = (Resource::new(PING_KEY).ok()?, Duration::from_millis(LIFE_MILLIS));
        let fault: Fault = listing::shorten(&mut self.0, &key, OWNER, most).await.err()?;
        matches!(fault.kind, FaultKind::NoPermission | FaultKind::Unexpected).then(|| {
            format!(
                "its scripts must be able to read keys that they don't declare: allow that, and the keys \
                 {}everlock~* ({})",
                self.0.keys.prefix(),
                fault.detail
            )
        })
    }
}

// Reads and replaces the marker of a node that takes part in a move, which clients refuse.
impl Server {
    /// Reads the marker's text and the server's state, but does not parse the text. The times are those of the request
    /// and the answer.
    pub(crate) async fn marker_text(&mut self) -> Result<(String, Marked, [Moment; 2]), Fault> {
        let (connection, mut read) = (&mut self.0, Pipeline::new());
        ask_for_marker(&mut read, &connection.keys);
        let sent = connection.clock.now();
        let sections = Sections::All { asked_at: sent };
        sections.add_to(&mut read);
        let mut answers = connection.send(&read).await?;
        let received = connection.clock.now();
        let run = connection.run(sections, &mut answers, sent)?;
        let [value, time] = &answers[..] else { return Err(unreadable()) };
        let (text, time) = (marker::text(value)?, codec::time(time).ok_or_else(unreadable)?);
        Ok((text, Marked { time, run, stored: None }, [sent, received]))
    }

    pub(crate) async fn staged(&mut self) -> Result<Staged, Fault> {
        let (text, Marked { time, run, .. }, [sent, received]) = self.marker_text().await?;
        let (stage, stored) = match Stage::of(&text) {
            (stage, "") => (stage, None),
            (stage, inner) => {
                (stage, Some(StoredMarker::parse(inner).ok_or_else(|| refusal(inner))?))
            }
        };
        let marked = Marked { time, run, stored };
        let clock = ClockSample::new(marked.to_public(), sent, received);
        Ok(Staged { text, stage, marked, clock, offset: Span::measured(time, sent, received) })
    }

    /// Writes the marker if it is still the one that was `seen`, and reads it again.
    pub(crate) async fn replace(&mut self, seen: &Staged, new: &str) -> Result<Staged, Fault> {
        self.replace_text(&seen.text, new, seen.marked.time.plus(ALLOWANCE)).await?;
        self.staged().await
    }

    /// Writes the marker if it still has the text that was `seen`, and the `latest` time has not passed.
    pub(crate) async fn replace_text(
        &mut self,
        seen: &str,
        new: &str,
        latest: WallTime,
    ) -> Result<(), Fault> {
        let write = ops::mark(&self.0.keys, seen, new, latest);
        match self.0.send_with_scripts(&write).await?.pop() {
            Some(Value::ServerError(error)) => Err(codec::fault_of_answer("EVALSHA", error)),
            _ => Ok(()),
        }
    }
}

// Changes a lock's waiting list on the server. `protocol/waiting/list.rs` describes that list.
impl Server {
    pub(crate) async fn change_list(
        self,
        lock: &Resource,
        change: PlaceChange,
    ) -> Result<(), Fault> {
        let Self(mut connection) = self;
        let code = variant(&WAITING_LIST, connection.keys.is_sharded);
        let write = waiting_list_call(code, &connection.keys, lock, change);
        connection.call(code, &write).await
    }
}

/// A connection that is everlock's, or has no name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "internal"),
    allow(unnameable_types, reason = "no public signature has it")
)]
pub struct Connected {
    /// The version of everlock; `None` without a name, as with most other programs.
    pub version: Option<String>,
    /// The client's address without its port, or the path of the server's socket.
    pub host: String,
}

impl Connected {
    /// Whether this client would refuse a server of format 5. Releases before 0.10.0 give their connections no name.
    pub fn refuses_format_5(&self) -> bool {
        self.version.as_ref().is_some_and(|it| it.starts_with("0.10."))
    }
}

/// Reads a line of `CLIENT LIST`. `None` for replication, and for programs that have another name.
fn connected(line: &str) -> Option<Connected> {
    let field = |start: &str| line.split(' ').find_map(|field| field.strip_prefix(start));
    let version = match field("name=")? {
        "" => None,
        name => Some(name.strip_prefix(PRODUCT)?.to_owned()),
    };
    let (host, _) = field("addr=")?.rsplit_once(':')?;
    (!field("flags=")?.contains(['S', 'M'])).then(|| Connected { version, host: host.to_owned() })
}

/// The call of `waiting_list.lua`, which has this `code`.
pub(crate) fn waiting_list_call(
    code: &Script,
    keys: &Keys,
    lock: &Resource,
    change: PlaceChange,
) -> Pipeline {
    let text = |place: Option<Place>| place.map_or_default(|it| it.to_string());
    let key = |suffix| [keys.prefix(), &lock.companion(suffix)].concat();
    let mut write = Pipeline::new();
    script(&mut write, code, &["", "~holders", "~slots", "~waiting"].map(key))
        .arg(text(change.old.filter(|_| change.old != change.new)))
        .arg(text(change.new))
        .arg(change.order.min(HIGHEST_ORDER))
        .arg(change.permits)
        .arg(change.roll_call);
    write
}
