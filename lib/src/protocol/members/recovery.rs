//! Decides the next step for nodes that have lost data, from the markers of all nodes.
//!
//! Any client takes these steps, in this order: *renew* a server that was replaced and is back, *number* one that
//! has lost data, *announce* its generation, begin its *wait*, and *rebuild* it from its peers.
//!
//! [`Markers`] chooses the step, and [`Servers`] remembers each node's server between two readings.
//!
//! Invariant: a generation is chosen only while a quorum of nodes answers, and a rebuild reads a quorum of others.

use std::time::Duration;

use super::generation::{Generations, RANDOM_BITS, generation_at};
use super::marker::change::Change;
use super::marker::{Marked, NotVoting, Phase, Recovery};
use super::settings::ClusterSettings;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::majority;
use crate::time::{Moment, WallTime, median};

/// The markers of a client's nodes; `None` for nodes that did not answer, or belong to no cluster or another one.
#[derive(Clone, Copy)]
pub(crate) struct Markers<'a>(pub(crate) &'a [Option<Marked>]);

impl<'a> Markers<'a> {
    fn answered(self) -> impl Iterator<Item = (usize, &'a Marked)> + Clone {
        self.0.iter().enumerate().filter_map(|(node, marked)| Some((node, marked.as_ref()?)))
    }

    fn quorum(self) -> usize {
        majority(self.0.len())
    }

    /// The settings with the highest version; `None` if no node is active.
    pub(crate) fn settings(self) -> Option<&'a ClusterSettings> {
        self.answered().filter_map(|(_, marked)| Some(&marked.recovery()?.settings)).max()
    }

    /// The highest generation that any node knows, for each position.
    pub(crate) fn known(self) -> Vec<u64> {
        let all = self.answered().filter_map(|(_, marked)| marked.recovery());
        let highest = |position| all.clone().map(|it| it.generations.highest(position)).max();
        (0..self.0.len()).map(|position| highest(position).unwrap_or_default()).collect()
    }

    /// Whether another node knows that this server was replaced, or is its twin.
    pub(crate) fn is_outdated(self, node: usize) -> bool {
        let Some(marked) = &self.0[node] else { return false };
        let Some(own) = marked.generations() else { return false };
        self.answered().any(|(index, other)| {
            let is_twin = |other: &Generations| other.is_twin_of(own);
            other.recovery().is_some_and(|other| other.generations.outdates(Some(own)))
                || index < node && other.generations().is_some_and(is_twin)
        })
    }

    /// Whether the node's votes count.
    pub(crate) fn votes(self, node: usize) -> bool {
        let votes = |marked: &Marked| marked.not_voting().is_none() && marked.has_baseline();
        self.0[node].as_ref().is_some_and(votes) && !self.is_outdated(node)
    }

    /// The nodes that this one can be rebuilt from; `None` if they are fewer than a quorum. With an even number of
    /// nodes, one less would share a node with every quorum, but two rebuilds might miss each other.
    pub(crate) fn peers(self, node: usize) -> Option<Vec<usize>> {
        let peers: Vec<_> =
            (0..self.0.len()).filter(|peer| *peer != node && self.votes(*peer)).collect();
        (peers.len() >= self.quorum()).then_some(peers)
    }

    /// Whether all other nodes vote, and know no successor of this server. They may have been replaced themselves, so
    /// this counts only for a limited time: see `protocol/confirmation.rs`.
    pub(crate) fn confirm(self, node: usize) -> bool {
        let is_numbered =
            |node: usize| self.0[node].as_ref().and_then(Marked::generations).is_some();
        self.0.len() > 1
            && (0..self.0.len()).all(|any| is_numbered(any) && (any == node || self.votes(any)))
            && !self.is_outdated(node)
    }

    /// The change that lets a replaced server become the node again. If it has no peers to be rebuilt from, it must be
    /// at one of the cluster's addresses, because servers at other addresses could form a second quorum.
    pub(crate) fn renewal(
        self,
        node: usize,
        address: u32,
        settings: &ClusterSettings,
    ) -> Option<Change> {
        let generation = self.0[node].as_ref()?.generations()?.own;
        let may_return = self.peers(node).is_some() || settings.addresses.contains(&address);
        (self.is_outdated(node) && may_return).then_some(Change::Returned { generation })
    }

    /// Chooses positions for the nodes that `need` one. Each gets the first of its `hints` that no other node has. The
    /// remaining nodes get the free positions, apart from those that the hints give to silent nodes. If that leaves a
    /// choice, they get a position only if the caller allows a `guess`.
    pub(crate) fn positions(
        self,
        need: &[usize],
        hints: impl Fn(usize) -> [Option<usize>; 3],
        guess: bool,
    ) -> Vec<(usize, usize)> {
        let current = self.answered().filter(|(node, _)| !self.is_outdated(*node));
        let taken: Vec<_> =
            current.filter_map(|(_, it)| Some(it.generations()?.position)).collect();
        let mut free: Vec<_> = (0..self.0.len()).filter(|it| !taken.contains(it)).collect();
        let (mut need, mut chosen) = (need.to_vec(), Vec::new());
        for rank in 0..3 {
            need.retain(|node| {
                let found = free.iter().position(|free| Some(*free) == hints(*node)[rank]);
                chosen.extend(found.map(|found| (*node, free.remove(found))));
                found.is_none()
            });
        }
        let silent = (0..self.0.len()).filter(|node| self.0[*node].is_none());
        let of_silent: Vec<_> =
            silent.filter_map(|node| hints(node).into_iter().flatten().next()).collect();
        free.sort_by_key(|position| of_silent.contains(position));
        let left = free.iter().filter(|position| !of_silent.contains(position)).count();
        if guess || free.len() == need.len() || left == need.len() {
            chosen.extend(need.into_iter().zip(free));
        }
        chosen
    }

    /// The servers that can get a new generation now. Each must have its baseline first, because a new baseline would
    /// later count as another loss of data.
    pub(crate) fn lost(self) -> Vec<usize> {
        let is_lost = |marked: &Marked| marked.recovery().is_some_and(|it| it.numbered().is_none());
        let lost = self.answered().filter(|(_, marked)| is_lost(marked) && marked.has_baseline());
        let has_quorum =
            self.answered().filter(|(_, it)| it.stored.is_some()).count() >= self.quorum();
        lost.map(|(node, _)| node).filter(|_| has_quorum).collect()
    }

    /// A new generation for a position. It also follows the time, so that it is higher than one that only silent
    /// nodes know.
    pub(crate) fn next_generation(self, position: usize, now: WallTime, random: u64) -> u64 {
        let counter = (self.known()[position] >> RANDOM_BITS).saturating_add(1);
        (counter << RANDOM_BITS).max(generation_at(now)) | random >> (u64::BITS - RANDOM_BITS)
    }

    /// The change for a node that does not know all generations, or has old settings.
    pub(crate) fn announcement(self, node: usize, settings: &ClusterSettings) -> Option<Change> {
        let (recovery, known) = (self.0[node].as_ref()?.recovery()?, self.known());
        let is_behind =
            recovery.generations.known != known || recovery.settings.version < settings.version;
        is_behind.then(|| Change::Announce { known, settings: settings.clone(), were_lost: false })
    }

    /// Like an [announcement](Self::announcement), for settings that the client remembers.
    pub(crate) fn reminder(self, node: usize, settings: &ClusterSettings) -> Option<Change> {
        let mut change = self.announcement(node, settings)?;
        if let Change::Announce { were_lost, .. } = &mut change {
            let has_them = |marked: &Marked| {
                marked.recovery().is_some_and(|it| it.settings.version >= settings.version)
            };
            let voters = self.answered().filter(|(peer, it)| self.votes(*peer) && has_them(it));
            *were_lost = voters.count() < self.quorum();
        }
        Some(change)
    }

    /// The change that begins a node's wait, once a quorum knows its generation. That ensures that the settings of
    /// those nodes were read after the loss of data.
    pub(crate) fn wait(self, node: usize, remembered: &ClusterSettings) -> Option<Change> {
        let recovery = self.0[node].as_ref()?.recovery()?;
        let Generations { position, own, .. } = *recovery.generations;
        let all = self.answered().filter_map(|(_, marked)| marked.recovery());
        let informed = all.filter(|other| other.generations.highest(position) == own).count();
        if recovery.phase != Phase::Numbered {
            return None;
        }
        // The node's own clock may have jumped ahead.
        let times = self.answered().map(|(_, marked)| marked.time);
        let (lost_at, settings) = (times.clone().min()?, self.settings()?.max(remembered));
        let last_token = median(times.collect())?.plus(settings.old_tokens_end(lost_at));
        let floor_base = FencingToken::new(last_token.as_micros());
        let change = Change::Wait { generation: own, wait: settings.wait(lost_at), floor_base };
        (informed >= self.quorum()).then_some(change)
    }

    /// Whether a node of an active cluster answers, but does not vote.
    pub(crate) fn is_recovering(self) -> bool {
        self.settings().is_some() && self.answered().any(|(node, _)| !self.votes(node))
    }

    /// Whether a rebuild of this node can begin now.
    pub(crate) fn can_rebuild(self, node: usize) -> bool {
        let is_waiting = |marked: &Marked| {
            let is_free = |it: &Recovery| matches!(it.phase, Phase::VotesFrom { claim, .. } if claim.is_none_or(|it| it.until <= marked.time));
            matches!(marked.not_voting(), Some(NotVoting::Guarded(_)))
                && marked.recovery().is_some_and(is_free)
        };
        self.0[node].as_ref().is_some_and(is_waiting)
            && !self.is_outdated(node)
            && self.peers(node).is_some()
    }
}

/// A client guesses the position of an empty server only after this time, since another client may know it. A wrong
/// guess takes the vote from a node that was only silent.
const GUESS_AFTER: Duration = Duration::from_secs(2);

/// The servers, by node.
///
/// A client remembers them from one reading of all markers to the next.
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

#[derive(Clone, Copy, Default)]
struct NotedServer {
    position: Option<usize>,
    /// Its generation, if it voted when it last answered.
    voting: Option<u64>,
    is_replaced: bool,
    /// Since when it has needed a position.
    lost_since: Option<Moment>,
}
