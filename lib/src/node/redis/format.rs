//! The formats of the data on a node, and the steps from each format to the next.
//!
//! From format 2 on, the marker is a text that begins with its format. During an upgrade it begins with
//! `upgrading` and the old format, which no client accepts.
//!
//! For a new format, raise [`FORMAT`], give the old one a module like [`format1`], and add it to
//! [`Server::stored`], [`Server::count`] and [`Server::upgrade`].
//!
//! Invariant: clients only use nodes of formats 2 and 3. `cluster/upgrade/format2.rs` has the step between these.

mod format1;

use std::cmp::Ordering;

use redis::Value;

use super::codec::values;
use super::connect::connection::Connection;
use crate::core::members::marker::Marker;
use crate::core::members::marker::stored::StoredMarker;
use crate::core::vote::{Fault, FaultKind};

/// The format in which this version stores data.
pub(crate) const FORMAT: u32 = 3;
/// The first word of the marker during an upgrade.
const UPGRADING: &str = "upgrading";

/// Direct access to the data of a node, for upgrades. It is bound to one run of the server.
#[derive(derive_more::Debug)]
#[debug("Server")]
pub struct Server(pub(super) Connection);

/// The content of a node, by its marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    /// It has no marker.
    Empty,
    /// It has this format. The marker is translated into the current one.
    Marked(u32, Box<Marker>),
    /// It has this format, which is newer than the current one.
    Newer(u32),
}

impl Stored {
    /// The content by a marker of format 2 or 3. Without its index, the upgrade from format 2 is not finished.
    pub(crate) fn of(stored: StoredMarker) -> Self {
        let is_current = stored.recovery.is_some_and(|recovery| recovery.is_indexed);
        Self::Marked(if is_current { FORMAT } else { 2 }, Box::new(stored.marker))
    }
}

/// The data that an upgrade converts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Converted {
    /// Locks that are held.
    pub(crate) locks: u64,
    /// Locks with a highest token.
    pub(crate) tokens: u64,
}

impl Server {
    /// Reads the marker in any format.
    pub(crate) async fn stored(&mut self) -> Result<Stored, Fault> {
        let mut read = redis::pipe();
        read.cmd("GET").arg(self.0.keys.marker());
        let answer = self.0.send(&read).await?.pop();
        let (format, marker) = match answer.ok_or_else(unreadable)? {
            Value::Nil => return Ok(Stored::Empty),
            Value::ServerError(error) if error.code() == "WRONGTYPE" => {
                // Nodes of format 1 have no prefix.
                if !self.0.keys.prefix().is_empty() {
                    return Err(damaged());
                }
                return match format1::read(&mut self.0).await? {
                    Some(marker) => Ok(Stored::Marked(1, Box::new(marker))),
                    // Another upgrade has replaced the marker since.
                    None => Box::pin(self.stored()).await,
                };
            }
            Value::ServerError(error) => return Err(error.into()),
            marker => {
                let text = values::text(&marker).ok_or_else(damaged)?;
                match format_of(text).ok_or_else(damaged)? {
                    (_, Some(1)) => (1, format1::parse_stopped(text)),
                    (format, _) if format > FORMAT => return Ok(Stored::Newer(format)),
                    _ => return StoredMarker::parse(text).map(Stored::of).ok_or_else(damaged),
                }
            }
        };
        Ok(Stored::Marked(format, Box::new(marker.ok_or_else(damaged)?)))
    }

    /// Counts what [`Server::upgrade`] would convert, and changes nothing. It fails if the user may not read
    /// all of it.
    pub(crate) async fn count(&mut self, from: u32) -> Result<Converted, Fault> {
        if from < FORMAT {
            let mut scans = redis::pipe();
            scans.cmd("SCAN").arg(&["0", "COUNT", "1"]);
            scans.cmd("ZSCAN").arg(&[self.0.keys.tokens(), "0", "COUNT", "1"]);
            for answer in self.0.send(&scans).await? {
                answer.extract_error()?;
            }
        }
        match from {
            1 => format1::count(&mut self.0).await,
            _ => Ok(Converted::default()),
        }
    }

    /// Brings a node of this cluster from format 1 to format 2. If the future is dropped, the next
    /// call continues.
    pub(crate) async fn upgrade(&mut self, from: u32, cluster: &str) -> Result<Converted, Fault> {
        let mut converted = Converted::default();
        if from <= 1 {
            converted = format1::upgrade(&mut self.0, cluster).await?;
        }
        Ok(converted)
    }
}

/// The format that a marker's text has or is upgraded to, and the old format if the upgrade is not finished.
fn format_of(text: &str) -> Option<(u32, Option<u32>)> {
    let mut words = text.split_ascii_whitespace();
    let first = words.next()?;
    if first != UPGRADING {
        return Some((first.parse().ok()?, None));
    }
    let from: u32 = words.next()?.parse().ok()?;
    Some((from.saturating_add(1), Some(from)))
}

/// Why clients refuse a node whose marker has this text, which they can't read.
pub(super) fn refusal(text: &str) -> Fault {
    match format_of(text) {
        Some((format, from)) => match (format.cmp(&FORMAT), from) {
            (Ordering::Greater, _) => newer(format),
            (_, Some(_)) => {
                unsuitable("its upgrade is not finished: run `everlock cluster upgrade`")
            }
            _ => damaged(),
        },
        None => damaged(),
    }
}

/// The fault of a node with an old format.
pub(super) fn older(format: u32) -> Fault {
    unsuitable(format!("it has the old format {format}: run `everlock cluster upgrade`"))
}

/// The fault of a node with a format that this version does not know.
pub(crate) fn newer(format: u32) -> Fault {
    unsuitable(format!(
        "it has format {format}, and this version of everlock only knows formats up to {FORMAT}: \
         install a newer version"
    ))
}

pub(super) fn damaged() -> Fault {
    unsuitable(
        "its key everlock~marker is not a marker of everlock: replace the node with an empty one",
    )
}

pub(super) fn unreadable() -> Fault {
    Fault::maybe_executed(FaultKind::Unexpected, "the node's marker can't be read")
}

fn unsuitable(detail: impl Into<std::sync::Arc<str>>) -> Fault {
    Fault::maybe_executed(FaultKind::Unsuitable, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_marker_that_clients_refuse_has_its_remedy() {
        for (text, remedy) in [
            ("upgrading 1\nphase\nactive", "everlock cluster upgrade"),
            ("upgrading 3 and more", "it has format 4"),
            ("4 1 1 1", "it has format 4"),
            ("3 1 1", "replace the node"),
            ("2 1 1", "replace the node"),
            ("1", "replace the node"),
            ("upgrading", "replace the node"),
            ("hello", "replace the node"),
        ] {
            let fault = refusal(text);
            assert!(fault.detail.contains(remedy), "{text}: {fault}");
        }
    }
}
