//! Remembers the server of each node, from one reading of all markers to the next.

use std::time::Duration;

use super::marker::stored::Marked;
use super::recovery::Markers;
use crate::time::Moment;

/// A client guesses the position of an empty server only after this time, since another client may know it. A wrong
/// guess takes the vote from a node that was only silent.
const GUESS_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default)]
struct NotedServer {
    position: Option<usize>,
    /// Its generation, if it voted when it last answered.
    voting: Option<u64>,
    is_replaced: bool,
    /// Since when it has needed a position.
    lost_since: Option<Moment>,
}

/// The servers, by node.
#[derive(Default)]
pub(crate) struct Servers {
    all: Vec<NotedServer>,
    returns: u64,
}

impl Servers {
    /// Notes a reading of all markers.
    pub(crate) fn note(&mut self, markers: Markers<'_>) {
        self.all.resize(markers.0.len(), NotedServer::default());
        for (node, (server, marked)) in self.all.iter_mut().zip(markers.0).enumerate() {
            let generations = marked.as_ref().and_then(Marked::generations);
            server.position = generations.map(|it| it.position).or(server.position);
            server.is_replaced = markers.is_outdated(node);
            if marked.is_some() {
                let voting = generations.filter(|_| markers.votes(node)).map(|it| it.own);
                self.returns += u64::from(voting.is_some() && voting != server.voting);
                server.voting = voting;
            }
        }
    }

    /// The last position of a node.
    pub(crate) fn position(&self, node: usize) -> Option<usize> {
        self.all.get(node)?.position
    }

    /// Whether the client is connected to a server that another one has replaced.
    pub(crate) fn is_replaced(&self, node: usize) -> bool {
        self.all.get(node).is_some_and(|server| server.is_replaced)
    }

    /// A number that rises whenever a node votes again, or with another server.
    pub(crate) const fn returns(&self) -> u64 {
        self.returns
    }

    /// Notes the nodes that need a position. Returns whether any has waited for so long that it is guessed.
    pub(crate) fn may_guess(&mut self, lost: &[usize], now: Moment) -> bool {
        for (node, server) in self.all.iter_mut().enumerate() {
            server.lost_since = lost.contains(&node).then(|| server.lost_since.unwrap_or(now));
        }
        self.all
            .iter()
            .filter_map(|server| server.lost_since)
            .any(|since| since + GUESS_AFTER <= now)
    }
}
