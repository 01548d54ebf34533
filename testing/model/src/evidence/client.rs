//! What a client remembers, and what it writes into a marker without evidence of its own.

use super::marker::{Ids, Marker, Outcome, Row, Settings};
use super::rows::Evidence;
use super::server::{Each, Id, Machine, Replicas, Server, older};
use super::{Config, Second, WAIT};

/// The last server that a client has seen voting, with the fields of its last `INFO` as a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Predecessor {
    pub(super) sight: Sight,
    pub(super) generation: Id,
    pub(super) evictions: u8,
    pub(super) backlog: Option<Id>,
    pub(super) syncs: u8,
    /// The ticks since the last look-up that found it.
    pub(super) age: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Sight {
    pub(super) machine: Machine,
    pub(super) run: Id,
    /// It is also the replication id of a primary.
    pub(super) id: Id,
}

/// What a client has learnt since it last saw a server vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct History {
    /// The servers that it has left, beginning with the predecessor.
    pub(super) left: Ids,
    /// Their replicas.
    pub(super) replicas: Replicas,
    /// Whether any change of the server was no restart in place.
    pub(super) has_moved: bool,
    /// Whether it has missed the end of a server.
    pub(super) has_gap: bool,
    pub(super) has_seen_demotion: bool,
    pub(super) has_doubt: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Client {
    pub(super) predecessor: Option<Predecessor>,
    /// The server of its connection.
    pub(super) last: Option<Sight>,
    /// The generation of its marker.
    pub(super) generation: Id,
    /// Each replica that this server has listed.
    replicas: Replicas,
    has_seen_replica: bool,
    pub(super) history: History,
    settings: Settings,
    /// Whether it reads nothing until its next look-up.
    pub(super) is_asleep: bool,
    /// The evidence that it has not yet written.
    pub(super) evidence: Option<Evidence>,
}

/// Adds replicas to a list, which keeps the later time of each.
fn add(list: &mut Replicas, more: Replicas) {
    for (known, new) in list.0.iter_mut().zip(more.0) {
        *known = known.iter().copied().chain(new).min();
    }
}

impl Client {
    pub(super) fn tick(&mut self, stale_time: u8) {
        self.settings.protection = self.settings.protection.saturating_sub(1);
        for lag in self.replicas.0.iter_mut().chain(&mut self.history.replicas.0).flatten() {
            *lag = older(*lag);
        }
        if let Some(predecessor) = &mut self.predecessor {
            predecessor.age = predecessor.age.min(stale_time) + 1;
        }
    }

    /// Reads `INFO` on the open connection.
    pub(super) fn watch(&mut self, servers: &Each<Server>) {
        let Some(last) = self.last.filter(|_| !self.is_asleep) else { return };
        let server = &servers[last.machine];
        if server.run != last.run {
            return;
        }
        if server.id != last.id || !server.is_primary() {
            self.history.has_seen_demotion = true;
            return;
        }
        add(&mut self.replicas, server.replicas);
        self.has_seen_replica |= server.backlog.is_some();
        if let Some(predecessor) = self.predecessor.as_mut().filter(|it| it.sight == last) {
            (predecessor.backlog, predecessor.syncs) = (server.backlog, server.syncs);
        }
    }

    /// The servers that it has met, apart from the present one and those that evidence has covered.
    pub(super) fn doubted(&self, server: &Server, stopped: Ids) -> Ids {
        self.history.left.without(stopped.and(Ids::of(server.id)))
    }

    /// The known replicas that are no followers, each with the ticks since it was heard.
    pub(super) fn missing(&self, followers: Each<bool>) -> impl Iterator<Item = u8> {
        let known = self.history.replicas.0.into_iter().zip(followers.0);
        known.filter_map(|(lag, follows)| lag.filter(|_| !follows))
    }
}

impl Config {
    /// A look-up leads a client to a primary. The client reads its marker, and writes what its doubt calls for.
    pub(super) fn visit(self, client: &mut Client, machine: Machine, server: &mut Server) {
        let sight = Sight { machine, run: server.run, id: server.id };
        self.arrive(client, sight, server);
        let mut marker = match server.own_marker() {
            Some(marker) => marker,
            None => self.record_loss(client, server),
        };
        if client.history.has_doubt {
            self.doubt(client, server, &mut marker);
        }
        if marker.wait == 0 {
            if client.predecessor.is_some_and(|it| it.sight.run == sight.run) {
                add(&mut client.replicas, client.history.replicas);
            }
            let (Marker { generation, evictions, .. }, Server { backlog, syncs, .. }) =
                (marker, *server);
            client.predecessor =
                Some(Predecessor { sight, generation, evictions, backlog, syncs, age: 0 });
            client.history = History::default();
        }
        (client.generation, client.settings) =
            (marker.generation, client.settings.max(marker.settings));
        server.marker = Some(marker);
    }

    fn arrive(self, client: &mut Client, sight: Sight, server: &Server) {
        let has_gap = std::mem::take(&mut client.is_asleep) && self.second == Second::Sleeps;
        client.has_seen_replica |= server.backlog.is_some();
        if let Some(last) = client.last.replace(sight).filter(|it| *it != sight) {
            let is_restart = last.machine == sight.machine && last.run != sight.run;
            let history = &mut client.history;
            history.left = history.left.and(Ids::of(last.id));
            history.has_moved |= !is_restart;
            history.has_gap |= has_gap;
            add(&mut history.replicas, std::mem::take(&mut client.replicas));
            if is_restart && has_gap && !client.has_seen_replica && self.rules.forgets_unwatched {
                (client.predecessor, client.history) = (None, History::default());
            }
        }
        let history = &mut client.history;
        history.has_doubt |= client.predecessor.is_none()
            || history.has_moved
            || client.has_seen_replica && !history.left.is_empty();
    }

    /// The marker with which a server begins the short wait.
    fn record_loss(self, client: &Client, server: &Server) -> Marker {
        let own = server.marker.map(|it| it.settings);
        let settings = own.filter(|it| it.version >= client.settings.version);
        let settings = settings.unwrap_or(client.settings);
        let inherited = server.marker.filter(|it| it.wait == 0 && it.generation < server.id);
        Marker {
            generation: server.last_loss,
            evictions: server.evictions,
            settings,
            wait: WAIT.max(settings.protection),
            long_wait: self.long_wait(),
            inherited: inherited.map(|it| it.generation),
            earlier: settings.protection,
            stopped: inherited.filter(|it| it.proof().is_some()).map_or_default(|it| it.stopped),
            outcome: if client.history.has_doubt { Outcome::Missing } else { Outcome::NoDoubt },
            ..Marker::default()
        }
    }

    /// Applies a client's doubt to a marker that has recorded the last loss.
    fn doubt(self, client: &Client, server: &Server, marker: &mut Marker) {
        let doubted = client.doubted(server, marker.stopped);
        let has_seen_change = !client.history.left.is_empty();
        match marker.outcome {
            Outcome::Proven(proof) => {
                let missing = client.missing(proof.followers).count();
                let lacks_replica = match proof.row {
                    Row::Demotion => missing > 1,
                    Row::Restart => missing > 0,
                    Row::Handover => false,
                };
                let is_answered = !(self.rules.disputes_servers && !doubted.is_empty()
                    || self.rules.disputes_replicas && lacks_replica);
                if is_answered {
                    return;
                }
                if marker.wait == 0 {
                    let is_early = !doubted.is_empty() && client.settings.protection > 0;
                    if !(is_early && self.rules.guards_early_voter) {
                        return;
                    }
                    marker.long_wait = self.long_wait();
                }
                marker.lengthen(Outcome::Disputed);
            }
            _ if marker.wait == 0 => return,
            Outcome::NoDoubt if !has_seen_change => return,
            Outcome::NoDoubt | Outcome::Missing => marker.lengthen(Outcome::Missing),
            Outcome::Disputed => {}
        }
        marker.doubted = marker.doubted.and(doubted);
        let closes_reclaims = client.history.has_moved || self.rules.restart_stops_reclaims;
        marker.has_closed_reclaims |= has_seen_change && closes_reclaims;
    }

    /// Whether a client reclaims on a server that has no evidence.
    pub(super) fn reclaims_without_evidence(self, client: &Client, server: &Server) -> bool {
        let History { has_doubt, has_moved, .. } = client.history;
        let is_restart = client.predecessor.is_some() && !has_moved;
        client.last.is_some_and(|it| it.id == server.id)
            && (!has_doubt || is_restart && !self.rules.restart_stops_reclaims)
    }
}
