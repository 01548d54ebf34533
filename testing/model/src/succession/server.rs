//! The servers, and what happens to them. All times count down to zero.

use super::client::Client;
use super::{Config, Replica, State, Url};

/// Something that happens to the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// The address moves to an empty server on a new machine, which starts only now, as a cold standby does.
    Move,
    /// It moves to an empty server that has run for long, as a warm standby has.
    MoveToWarm,
    /// An empty server begins to listen at a second address, which the name has listed all along.
    Join,
    /// The name gains a second address of the present server, as for IPv6.
    GainAddress,
    /// The present server stops, and a replica of the same deployment takes over.
    FailOver,
    /// It moves to a promoted replica on a new machine, which has the marker and lacks the lock.
    Promote,
    /// It moves back to the old machine, whose server has restarted empty.
    MoveBack,
    /// It moves back to the old server, which has become a replica and is promoted in the same run.
    FailBack,
    /// It moves back to the old server, which is unchanged.
    Return,
    /// The present server restarts empty.
    Restart,
    /// The old server restarts empty.
    RestartOld,
    /// The present server restarts from a disk that has all its writes.
    Reload,
    /// It restarts from an old copy of its disk.
    Restore,
    /// It is flushed.
    Flush,
    /// It evicts the lock, and keeps its marker.
    Evict,
}

impl Event {
    pub(super) const fn goes_back(self) -> bool {
        matches!(self, Self::MoveBack | Self::FailBack | Self::Return)
    }

    /// Whether the server that it replaces stops.
    const fn ends_run(self) -> bool {
        use Event::{FailOver, MoveBack, Reload, Restart, RestartOld, Restore};
        matches!(self, FailOver | MoveBack | Reload | Restart | RestartOld | Restore)
    }
}

/// What a client can tell a server by. Each number is that of the event that has set it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Identity {
    pub(super) run: u8,
    pub(super) promotion: Option<u8>,
    /// The peer address of a socket.
    pub(super) address: u8,
    /// The ids of the Sentinels that name it, or those of the nodes of its Redis Cluster.
    pub(super) deployment: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Marker {
    /// The server for which it was written.
    pub(super) writer: Identity,
    pub(super) generation: u8,
    /// The time until the server votes.
    pub(super) wait: u8,
    /// The rest of the wait if it had been the longest one from its start.
    pub(super) long_wait: u8,
    /// The time until reclaims count. `None` if they are closed.
    pub(super) reclaims_in: Option<u8>,
    /// The time until the discovery time has passed after `protected_until` of the settings.
    pub(super) protection: u8,
    /// Whether this writer has voted, and has at most evicted keys since.
    pub(super) has_voted: bool,
    /// Whether the last wait was longer than the short one.
    pub(super) is_long: bool,
}

impl Marker {
    /// The marker of the first server before any event.
    fn first() -> Self {
        Self { reclaims_in: Some(0), has_voted: true, ..Self::default() }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) identity: Identity,
    /// The set of addresses that DNS returns with that of this server.
    pub(super) listing: u8,
    /// Whether its process began before the last answer of each other server.
    pub(super) is_warm: bool,
    pub(super) marker: Option<Marker>,
    /// The rest of the lease of the holder's key.
    pub(super) key: u8,
    pub(super) shows_replica: bool,
    pub(super) has_evicted: bool,
}

impl Server {
    pub(super) fn first(replica: Replica) -> Self {
        let shows_replica = replica != Replica::Never;
        Self { marker: Some(Marker::first()), shows_replica, ..Self::default() }
    }

    /// The marker, if it was written for this run and this promotion.
    pub(super) fn own_marker(&self) -> Option<Marker> {
        self.marker.filter(|it| it.writer == self.identity)
    }

    pub(super) const fn has_two_addresses(&self) -> bool {
        self.listing > self.identity.address
    }

    pub(super) fn votes(&self) -> bool {
        !self.has_evicted && self.own_marker().is_some_and(|it| it.wait == 0)
    }

    pub(super) fn tick(&mut self) {
        self.key = self.key.saturating_sub(1);
        let Some(marker) = &mut self.marker else { return };
        let times = [&mut marker.wait, &mut marker.long_wait, &mut marker.protection];
        for time in times.into_iter().chain(&mut marker.reclaims_in) {
            *time = time.saturating_sub(1);
        }
        if marker.wait == 0 {
            (marker.long_wait, marker.reclaims_in) = (0, Some(0));
            marker.has_voted |= !self.has_evicted;
        }
    }
}

impl Config {
    pub(super) fn happen(self, state: &mut State, event: Event) -> Option<()> {
        state.events += 1;
        let (run, here, there) = (state.events, state.present, 1 - state.present);
        let (present, old) = (state.servers[here]?, state.servers[there]);
        let empty = |machine: Server| Server {
            identity: Identity { run, promotion: None, ..machine.identity },
            listing: machine.listing,
            shows_replica: self.replica == Replica::Always,
            ..Server::default()
        };
        let promoted = |replica: Server| Server {
            identity: Identity { promotion: Some(run), ..replica.identity },
            listing: replica.listing,
            is_warm: true,
            marker: present.marker,
            shows_replica: true,
            ..Server::default()
        };
        let address = if self.url == Url::Ip { 0 } else { run };
        let mut neighbour = empty(present);
        (neighbour.identity.address, neighbour.listing) = (address, address);
        let mut elsewhere = neighbour;
        elsewhere.identity.deployment = if self.url == Url::Deployment { run } else { 0 };
        let restarted = empty(present);
        let (place, server) = match event {
            Event::Move => (there, elsewhere),
            Event::MoveToWarm => (there, Server { is_warm: true, ..elsewhere }),
            Event::Join => (there, Server { listing: present.listing, ..elsewhere }),
            Event::GainAddress => (here, Server { listing: address, ..present }),
            Event::FailOver => (here, promoted(neighbour)),
            Event::Promote => (there, promoted(elsewhere)),
            Event::MoveBack | Event::RestartOld => (there, empty(old?)),
            Event::FailBack => (there, promoted(old?)),
            Event::Return => (there, old?),
            Event::Restart => (here, restarted),
            Event::Reload if present.has_evicted => return None,
            Event::Reload => {
                let key = present.key;
                (here, Server { marker: Some(present.own_marker()?), key, ..restarted })
            }
            Event::Restore => (here, Server { marker: Some(Marker::first()), ..restarted }),
            Event::Flush | Event::Evict if present.marker.is_none() => return None,
            Event::Flush => (here, Server { marker: None, key: 0, ..present }),
            Event::Evict => (here, Server { has_evicted: true, key: 0, ..present }),
        };
        let replaced = state.servers[place].replace(server);
        if let Some(ended) = replaced.filter(|_| self.keeps_connections && event.ends_run()) {
            for last in state.clients.iter_mut().filter_map(|it| it.last.as_mut()) {
                last.is_connected &= last.identity.run != ended.identity.run;
            }
        }
        if place == there && event != Event::RestartOld {
            (state.present, state.left) = (there, 0);
        }
        let is_missed = |client: &Client| match (event, client.last) {
            (Event::MoveBack, Some(last)) => last.server != here,
            (Event::Return, Some(last)) => {
                server.marker.is_some_and(|it| it.generation >= last.generation)
            }
            _ => false,
        };
        (self.has_sleepers || !state.clients.iter().any(is_missed)).then_some(())
    }
}
