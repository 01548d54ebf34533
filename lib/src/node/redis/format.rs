//! The formats of the data on a node. `compat.rs` reads and converts the earlier ones.
//!
//! From format 2 on, the marker is a text that begins with its format. During an upgrade it begins with
//! `upgrading` and the old format, which no client accepts.
//!
//! Invariant: clients only use nodes of formats 2 to 4. `cluster/compat/` has the steps between these.

use std::cmp::Ordering;

use super::connect::connection::Connection;
use crate::core::members::marker::Marker;
use crate::core::members::marker::stored::StoredMarker;
use crate::core::members::moving::Stage;
use crate::core::vote::{Fault, FaultKind};

/// The newest format in which this version stores data.
pub(crate) const FORMAT: u32 = 4;
/// The first word of the marker during an upgrade.
pub(super) const UPGRADING: &str = "upgrading";

/// Direct access to the data of a node, for upgrades and to count waiters. It is bound to one run of the server.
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
    /// The content by a marker of format 2 or later. Without its index, the upgrade from format 2 is not finished.
    pub(crate) fn of(stored: StoredMarker) -> Self {
        let is_indexed = stored.recovery.as_ref().is_some_and(|recovery| recovery.is_indexed);
        Self::Marked(if is_indexed { stored.format() } else { 2 }, Box::new(stored.marker))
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

/// The format that a marker's text has or is upgraded to, and the old format if the upgrade is not finished.
pub(super) fn format_of(text: &str) -> Option<(u32, Option<u32>)> {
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
    if let Some(problem) = Stage::of(text).0.problem() {
        return unsuitable(problem);
    }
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
            ("upgrading 4 and more", "it has format 5"),
            ("5 1 1 1", "it has format 5"),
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
