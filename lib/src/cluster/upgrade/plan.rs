//! Decides whether an upgrade may begin, and which nodes it leaves out.
//!
//! Invariant: an upgrade begins only if it can reach a quorum of one cluster, and no node has a newer format.
//! Otherwise neither the old release nor the new one would have a quorum afterwards.

use super::stored::Stored;
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::redis::format::newer;
use crate::protocol::members::admission::mismatch;
use crate::protocol::members::marker::ClusterInfo;
use crate::protocol::vote::{Fault, FaultKind, majority};

/// A node with the run id and the content of its server, or with the reason why these are not known.
pub(super) type Seen<'a> = (&'a NodeId, Result<(&'a str, &'a Stored), &'a Fault>);

/// Returns the cluster, and the reason for each node that is left out.
pub(super) fn decide(nodes: &[Seen<'_>]) -> Result<(ClusterInfo, Vec<Option<Fault>>), ConfigError> {
    if nodes.is_empty() {
        return Err(ConfigError::NoNodes);
    }
    let stored = || nodes.iter().map(|(_, seen)| seen.ok().map(|(_, stored)| stored));
    let too_new = stored().map(|stored| match stored {
        Some(Stored::Newer(format)) => Some(newer(*format)),
        _ => None,
    });
    let too_new: Vec<_> = too_new.collect();
    if too_new.iter().any(Option::is_some) {
        return Err(refusal("no node was upgraded", nodes, &too_new));
    }
    let markers = stored().filter_map(|stored| match stored? {
        Stored::Marked(_, marker) => Some(marker),
        _ => None,
    });
    let markers: Vec<_> = markers.collect();
    // A prepared marker may name a cluster that was never initialised.
    let rank = |of: &&ClusterInfo| {
        let own = markers.iter().filter(|marker| marker.cluster == **of);
        (own.clone().filter(|marker| marker.nonce.is_none()).count(), own.count())
    };
    let cluster = markers.iter().map(|marker| &marker.cluster).max_by_key(rank);
    let faults: Vec<_> = (0..nodes.len()).map(|index| fault(nodes, index, cluster)).collect();
    let left_out = faults.iter().flatten().count();
    // Empty nodes complete a quorum only if no other node belongs elsewhere, as for `Cluster::init`.
    let is_unsuitable = |fault: &Fault| fault.kind == FaultKind::Unsuitable;
    let empty = stored().filter(|stored| *stored == Some(&Stored::Empty)).count();
    let doubtful = if faults.iter().flatten().any(is_unsuitable) { empty } else { 0 };
    match cluster {
        Some(cluster) if nodes.len() >= majority(nodes.len()) + left_out + doubtful => {
            Ok((cluster.clone(), faults))
        }
        None if left_out == 0 => Err(ConfigError::NotInitialised),
        _ => Err(refusal("no node was upgraded, since a quorum is needed", nodes, &faults)),
    }
}

/// Why the node at this index is left out; `None` if it is not.
fn fault(nodes: &[Seen<'_>], index: usize, cluster: Option<&ClusterInfo>) -> Option<Fault> {
    let (run_id, stored) = match nodes[index].1 {
        Ok(seen) => seen,
        Err(fault) => return Some(fault.clone()),
    };
    let is_same = |(_, seen): &Seen<'_>| seen.is_ok_and(|(other, _)| other == run_id);
    let problem = match (nodes[..index].iter().position(is_same), stored) {
        (Some(other), _) => format!("it is the same server as node {}", other + 1),
        (None, Stored::Marked(_, marker)) => mismatch(&marker.cluster, cluster, nodes.len())?,
        (None, _) => return None,
    };
    Some(Fault::unsent(FaultKind::Unsuitable, problem))
}

fn refusal(need: &'static str, nodes: &[Seen<'_>], faults: &[Option<Fault>]) -> ConfigError {
    let problems = nodes.iter().zip(faults).filter_map(|((node, _), fault)| {
        let problem = match fault.as_ref()? {
            Fault { kind: FaultKind::Unsuitable, detail, .. } => detail.to_string(),
            fault => fault.to_string(),
        };
        Some(((*node).clone(), problem))
    });
    ConfigError::UnfitNodes { need, nodes: problems.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::upgrade::format2;

    /// Decides for one node of each letter: `o`ld, `c`urrent, `n`ewer, `e`mpty, `d`own, of a `f`oreign cluster,
    /// `p`repared for a foreign cluster, or the `s`ame server as the first. Returns `x` for nodes that are left out.
    fn decided(letters: &str) -> Result<String, String> {
        let marked = |format, nonce: &str, id: &str| {
            let marker =
                format2::parse(&format!("2 1 60000 0 0 {nonce} run 0 {id} 5 - - -")).unwrap();
            Ok(Stored::Marked(format, Box::new(marker)))
        };
        let nodes = letters.char_indices().map(|(index, letter)| {
            let stored = match letter {
                'o' | 's' => marked(1, "-", "own"),
                'c' => marked(2, "-", "own"),
                'f' => marked(1, "-", "foreign"),
                'p' => marked(1, "nonce", "foreign"),
                'n' => Ok(Stored::Newer(5)),
                'e' => Ok(Stored::Empty),
                _ => Err(Fault::unsent(FaultKind::Timeout, "")),
            };
            let run_id = if letter == 's' { 0 } else { index };
            (NodeId::new(index.to_string()), run_id.to_string(), stored)
        });
        let nodes: Vec<_> = nodes.collect();
        let seen = nodes
            .iter()
            .map(|(id, run_id, stored)| (id, stored.as_ref().map(|it| (run_id.as_str(), it))));
        let (cluster, faults) =
            decide(&seen.collect::<Vec<_>>()).map_err(|error| error.to_string())?;
        assert_eq!(cluster.id, "own");
        Ok(faults.iter().map(|fault| if fault.is_some() { 'x' } else { '-' }).collect())
    }

    #[test]
    fn a_minority_is_left_out() {
        for (nodes, left_out) in [
            ("ooooo", "-----"),
            ("ccodd", "---xx"),
            ("oeedd", "---xx"),
            ("ooofs", "---xx"),
            ("ffooc", "xx---"),
        ] {
            assert_eq!(decided(nodes).as_deref(), Ok(left_out), "{nodes}");
        }
    }

    #[test]
    fn nothing_is_upgraded_without_a_quorum_or_beside_a_newer_format() {
        for (nodes, problem) in [
            ("oooon", "4 has format 5"),
            ("ooddd", "timeout (no node was upgraded, since a quorum is needed)"),
            ("ossss", "the same server as node 1"),
            ("ooo", "its cluster has 5 nodes, but 3 are configured"),
            ("ooeef", "belongs to cluster foreign"),
            ("ooppp", "belongs to cluster foreign"),
            ("eeeee", "not initialised"),
            ("eeeed", "a quorum is needed"),
            ("", "no nodes"),
        ] {
            let error = decided(nodes).unwrap_err();
            assert!(error.contains(problem), "{nodes}: {error}");
        }
    }
}
