//! Why clients refuse a node whose marker they can't read.
//!
//! A marker is a text that begins with its format, or with `upgrading` and the old format. `cluster/upgrade.rs` has all
//! other knowledge of earlier formats.

use crate::protocol::members::marker;
use crate::protocol::members::moving::Stage;
use crate::protocol::vote::{Fault, FaultKind};

/// The oldest format that clients use.
pub(crate) const OLDEST: u32 = 3;
/// The newest format in which this version stores data.
pub(crate) const FORMAT: u32 = 5;
/// The first word of the marker during an upgrade.
pub(crate) const UPGRADING: &str = "upgrading";

/// The format that a marker's text has or is upgraded to, and the old format if the upgrade is not finished.
pub(crate) fn format_of(text: &str) -> Option<(u32, Option<u32>)> {
    let mut words = text.split_ascii_whitespace();
    let first = words.next()?;
    if first != UPGRADING {
        return Some((first.parse().ok()?, None));
    }
    let from: u32 = words.next()?.parse().ok()?;
    Some((from.saturating_add(1), Some(from)))
}

/// Why clients refuse a node whose marker has this text, which they can't read.
pub(crate) fn refusal(text: &str) -> Fault {
    if let Some(problem) = Stage::of(text).0.problem() {
        return unsuitable(problem);
    }
    // A marker that ends before the words of all markers is none of everlock's.
    let is_marker = marker::read_common_words(&mut text.split(' ').skip(1)).is_some();
    match format_of(text) {
        Some((format, _)) if format > FORMAT => newer(format),
        Some((format, None)) if format < OLDEST && is_marker => older(format),
        Some((_, from)) if from.is_some() || is_marker => {
            unsuitable("its upgrade is not finished: run `everlock cluster upgrade`")
        }
        _ => damaged(),
    }
}

/// The fault of a node with an old format.
pub(crate) fn older(format: u32) -> Fault {
    unsuitable(format!("it has the old format {format}: run `everlock cluster upgrade`"))
}

/// The fault of a node with a format that this version does not know.
pub(crate) fn newer(format: u32) -> Fault {
    unsuitable(format!(
        "it has format {format}, and this version of everlock only knows formats up to {FORMAT}: \
         install a newer version"
    ))
}

pub(crate) fn damaged() -> Fault {
    unsuitable(
        "its key everlock~marker is not a marker of everlock: replace the node with an empty one",
    )
}

pub(crate) fn unreadable() -> Fault {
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
            ("upgrading 5 and more", "it has format 6"),
            ("6 1 1 1", "it has format 6"),
            ("2 1 60000 0 0 - run 0 id 5 - - -", "old format 2: run `everlock cluster upgrade`"),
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
