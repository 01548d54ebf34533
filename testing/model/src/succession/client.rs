//! What a client remembers, and what it writes into a marker. All times count down to zero.

use super::doubt::{Doubt, LongWait};
use super::server::{Identity, Marker, Server};
use super::{Config, DISCOVERY, Rules, State, Url};

/// It is above the ranks of the generations in two markers and two clients.
const NEW_GENERATION: u8 = 4;

/// A server as a client has seen it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Sight {
    pub(super) server: usize,
    pub(super) identity: Identity,
    pub(super) generation: u8,
    /// Whether it would still answer on the client's connection.
    pub(super) is_connected: bool,
}

/// The last server that a client has seen voting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Predecessor {
    pub(super) identity: Identity,
    pub(super) place: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Client {
    pub(super) predecessor: Option<Predecessor>,
    /// The last server that it has seen at all.
    pub(super) last: Option<Sight>,
    pub(super) has_seen_replica: bool,
    /// Whether its present look-up has ended at another address of the same machine.
    pub(super) has_detoured: bool,
    /// Whether it remembers the id of a Sentinel of the other deployment.
    pub(super) has_glimpsed: bool,
    pub(super) doubt: Doubt,
    /// The rest of a long wait that has begun when it first doubted the last server.
    long_wait: Option<u8>,
    /// The longest protection that it has seen in the settings.
    protection: u8,
}

impl Client {
    pub(super) fn tick(&mut self) {
        for time in self.long_wait.iter_mut().chain([&mut self.protection]) {
            *time = time.saturating_sub(1);
        }
    }
}

impl Config {
    /// A client reads a server's marker, and writes what its doubt calls for.
    pub(super) fn visit(self, state: &mut State, client: usize, place: usize) -> Option<()> {
        let rules = self.rules_of(client);
        let (client, server) = (&mut state.clients[client], state.servers[place].as_mut()?);
        let identity = server.identity;
        if !rules.distrusts_disk {
            let is_trusted = identity.promotion.is_none() && !server.shows_replica;
            server.marker.iter_mut().filter(|_| is_trusted).for_each(|it| it.writer = identity);
        }
        let other = client.last.filter(|it| it.identity != identity);
        let generations = other.zip(server.own_marker());
        let has_returned = rules.guards_returned
            && generations.is_some_and(|(last, marker)| marker.generation < last.generation);
        client.has_seen_replica |= server.shows_replica;
        if server.votes() && !has_returned {
            // The set of addresses is that from which the connection was opened.
            client.predecessor.take_if(|it| it.identity != identity);
            client.predecessor.get_or_insert(Predecessor { identity, place: rules.place(server) });
            (client.doubt, client.long_wait) = (Doubt::default(), None);
        } else {
            let earlier = if rules.keeps_doubt { client.doubt } else { Doubt::default() };
            client.doubt = self.doubt(rules, client, server, has_returned).and(earlier);
            client.long_wait.take_if(|_| other.is_some() && rules.counts_per_server);
            if client.doubt.long_wait != LongWait::Never {
                client.long_wait.get_or_insert(self.longest_wait() - self.shortfall(rules));
            }
            if has_returned || server.has_evicted || server.own_marker().is_none() {
                self.record_loss(rules, client, server, has_returned);
            }
            self.tighten(rules, client, server.marker.as_mut()?);
        }
        let Marker { generation, protection, .. } = server.marker?;
        let is_connected = self.keeps_connections;
        client.last = Some(Sight { server: place, identity, generation, is_connected });
        client.has_detoured = false;
        client.protection = client.protection.max(protection);
        Some(())
    }

    fn record_loss(self, rules: Rules, client: &Client, server: &mut Server, has_returned: bool) {
        let asked = client.long_wait.filter(|_| client.doubt.long_wait != LongWait::Never);
        let kept = server.marker.map_or(0, |it| it.protection).max(client.protection);
        let protection = asked.unwrap_or(0).max(if rules.keeps_protection { kept } else { 0 });
        let is_delayed = self.url == Url::FewSentinels && rules.delays_reclaims && asked.is_some();
        let delay = DISCOVERY + if is_delayed { self.stale } else { 0 };
        // After an eviction, reclaims count as before.
        let evicted = server.own_marker().filter(|_| !has_returned);
        server.has_evicted = false;
        server.marker = Some(Marker {
            writer: server.identity,
            generation: NEW_GENERATION,
            wait: self.short_wait().max(protection),
            long_wait: self.longest_wait(),
            reclaims_in: evicted.map_or(Some(delay), |it| it.reclaims_in),
            protection,
            has_voted: evicted.is_some_and(|it| it.has_voted),
            is_long: protection > self.short_wait(),
        });
    }

    /// Applies a client's evidence to a wait that has begun.
    fn tighten(self, rules: Rules, client: &Client, marker: &mut Marker) {
        let from_start = marker.long_wait.saturating_sub(self.shortfall(rules));
        let long_wait = from_start.min(client.long_wait.unwrap_or(0));
        let has_evidence = client.doubt.long_wait == LongWait::Always;
        if has_evidence && rules.lengthens && long_wait > marker.wait {
            (marker.wait, marker.protection, marker.is_long) = (long_wait, long_wait, true);
        }
        marker.reclaims_in.take_if(|_| client.doubt.closes_reclaims);
    }
}
