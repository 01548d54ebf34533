//! Generations tell the votes of a node's present server from those of an earlier one.
//!
//! A server that may have lost data gets a new generation, which is announced on other nodes before the server
//! votes. The earlier server may still answer, and its answers may still be under way.
//!
//! Invariant: a vote does not count if any answer of the same round knows a higher generation of its node.

use crate::time::WallTime;

/// The low bits of a generation are random, so that two servers don't get the same one.
pub(crate) const RANDOM_BITS: u32 = 20;

/// The lowest generation that a server gets at this time.
pub(crate) const fn generation_at(now: WallTime) -> u64 {
    (now.as_micros() / 1_000) << RANDOM_BITS
}

/// When a server got this generation, or an earlier time.
pub(crate) const fn time_of(generation: u64) -> WallTime {
    WallTime::from_micros((generation >> RANDOM_BITS).saturating_mul(1_000))
}

/// The generation of all nodes of a new or upgraded cluster.
pub(crate) const FIRST_GENERATION: u64 = 0;

/// A node's place in its cluster, and its knowledge of the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Generations {
    /// The node's position among the nodes of its cluster. It need not be the index in a client's configuration.
    pub(crate) position: usize,
    /// The generation of this server.
    pub(crate) own: u64,
    /// The highest generation that was announced here, for each position.
    pub(crate) known: Vec<u64>,
}

impl Generations {
    /// The generations of a node in a new cluster.
    pub(crate) fn first(position: usize, nodes: usize) -> Self {
        Self { position, own: FIRST_GENERATION, known: vec![FIRST_GENERATION; nodes] }
    }

    /// The highest generation that this node knows at a position.
    pub(crate) fn highest(&self, position: usize) -> u64 {
        self.known.get(position).copied().unwrap_or(FIRST_GENERATION)
    }

    /// Whether this node knows that the `other` one was replaced. A reply without generations shows no
    /// position, so any replacement may be its own.
    pub(crate) fn outdates(&self, other: Option<&Self>) -> bool {
        match other {
            Some(other) => self.highest(other.position) > other.own,
            None => self.known.iter().any(|known| *known > FIRST_GENERATION),
        }
    }

    /// Whether both servers claim to be the same generation of one node. Only one of them may count.
    pub(crate) fn is_twin_of(&self, other: &Self) -> bool {
        self.position == other.position && self.own == other.own
    }
}

/// The highest generation of each position that one client has seen in the markers of its cluster.
///
/// All three addresses of a quorum move to successors, and later back to the old servers. None of those has heard of a
/// successor, so they would grant the locks that are held on the successors. Only a client can tell them.
#[derive(Debug, Default)]
pub(crate) struct SeenGenerations {
    cluster: String,
    highest: Vec<u64>,
}

impl SeenGenerations {
    /// Notes the generations of a server. If it was replaced and does not know that, returns those that it must learn.
    pub(crate) fn note(&mut self, cluster: &str, server: &Generations) -> Option<Vec<u64>> {
        if self.cluster != cluster {
            *self = Self { cluster: cluster.to_owned(), highest: server.known.clone() };
        }
        for (highest, known) in self.highest.iter_mut().zip(&server.known) {
            *highest = (*highest).max(*known);
        }
        let is_unaware = *self.highest.get(server.position)? > server.highest(server.position);
        is_unaware.then(|| self.highest.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_higher_generation_of_the_same_position_outdates_a_node() {
        let informed = Generations { position: 1, own: 0, known: vec![7, 0, 0] };
        let at = |position, own| Generations { position, own, known: vec![0; 3] };
        assert!(informed.outdates(Some(&at(0, 6))));
        assert!(!informed.outdates(Some(&at(0, 7))));
        assert!(!informed.outdates(Some(&at(2, 0))));
    }

    #[test]
    fn a_reply_without_generations_counts_until_any_node_is_replaced() {
        assert!(!Generations { position: 0, own: 0, known: vec![0; 3] }.outdates(None));
        assert!(Generations { position: 0, own: 0, known: vec![0, 0, 1] }.outdates(None));
    }
}
