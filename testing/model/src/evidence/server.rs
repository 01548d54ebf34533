//! The servers, their replication, and what happens to them.
//!
//! A replica has each write at once, unless its link is cut. Offsets are only compared, so a write raises one only if it
//! leaves another server behind.

use std::ops::{Index, IndexMut};

use super::marker::Marker;
use super::{LAG_LIMIT, State};

/// A machine, which has one address and runs one server at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Machine {
    /// It has the first primary.
    #[default]
    P,
    /// Tests use it for the successor.
    N,
    /// Tests use it for another replica.
    R,
    /// Tests use it for a server that the witness does not know.
    X,
}

impl Machine {
    pub(super) const ALL: [Self; 4] = [Self::P, Self::N, Self::R, Self::X];
}

/// A value for each machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Each<T>(pub(super) [T; 4]);

impl<T> Index<Machine> for Each<T> {
    type Output = T;

    fn index(&self, machine: Machine) -> &T {
        &self.0[machine as usize]
    }
}

impl<T> IndexMut<Machine> for Each<T> {
    fn index_mut(&mut self, machine: Machine) -> &mut T {
        &mut self.0[machine as usize]
    }
}

/// Replicas, each with the ticks since its primary has last heard it.
pub(super) type Replicas = Each<Option<u8>>;

/// A random id. It is the number of the event that has drawn it.
pub(super) type Id = u8;

/// Something that happens to the servers or to their name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// The name moves to this machine. [`crate::takeover`] has the servers that already vote or wait.
    Move(Machine),
    /// `REPLICAOF`: the first server continues the stream of the second if it can, and otherwise gets a full copy.
    Follow(Machine, Machine),
    /// `REPLICAOF NO ONE`.
    Promote(Machine),
    /// The second server is promoted, the first follows it, and the name moves.
    FailOver(Machine, Machine),
    /// The link of this replica goes silent, and neither end notices.
    Cut(Machine),
    /// The server restarts as an empty primary.
    Restart(Machine),
    /// It restarts as a primary, from a snapshot that is older than all locks.
    Restore(Machine),
    /// It restarts as a primary, from a snapshot that has all its writes.
    Reload(Machine),
    /// This primary is flushed.
    Flush(Machine),
    /// The server evicts the lock.
    Evict(Machine),
    /// The clock of this replica is set ahead by one tick.
    Skew(Machine),
}

/// A replication id with an offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Position {
    pub(super) stream: Id,
    offset: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Role {
    Primary,
    Replica(Machine),
    /// A replica that gets no writes.
    CutOff,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Server {
    pub(super) run: Id,
    /// The run together with its last promotion.
    pub(super) id: Id,
    /// The last event for which clients must guard it. That becomes the generation of their marker.
    pub(super) last_loss: Id,
    role: Role,
    pub(super) position: Position,
    /// `master_replid2` and `second_repl_offset`.
    pub(super) former: Option<Position>,
    /// Each full copy begins a new backlog.
    pub(super) backlog: Option<Id>,
    pub(super) replicas: Replicas,
    /// `sync_full` and `sync_partial_ok` together.
    pub(super) syncs: u8,
    pub(super) evictions: u8,
    pub(super) is_ahead: bool,
    pub(super) marker: Option<Marker>,
    /// The rest of the lease of the holder's key.
    pub(super) key: u8,
}

impl Server {
    pub(super) fn empty(id: Id) -> Self {
        Self {
            run: id,
            id,
            last_loss: id,
            role: Role::Primary,
            position: Position { stream: id, offset: 1 },
            former: None,
            backlog: None,
            replicas: Replicas::default(),
            syncs: 0,
            evictions: 0,
            is_ahead: false,
            marker: None,
            key: 0,
        }
    }

    pub(super) fn is_primary(&self) -> bool {
        self.role == Role::Primary
    }

    /// The marker of a primary, if it has recorded the last loss of data.
    pub(super) fn own_marker(&self) -> Option<Marker> {
        self.marker.filter(|it| self.is_primary() && it.generation == self.last_loss)
    }

    pub(super) fn votes(&self) -> bool {
        self.own_marker().is_some_and(|it| it.wait == 0)
    }
}

impl State {
    pub(super) fn happen(&mut self, event: Event) -> Option<()> {
        self.last_event += 1;
        match event {
            Event::Move(machine) if self.servers[machine].own_marker().is_some() => return None,
            Event::Move(machine) => {
                (self.name, self.servers[machine].last_loss) = (machine, self.last_event);
            }
            Event::Follow(replica, primary) => self.follow(replica, primary)?,
            Event::Promote(machine) => self.promote(machine)?,
            Event::FailOver(old, new) => {
                self.promote(new)?;
                self.follow(old, new)?;
                self.name = new;
            }
            Event::Cut(machine) => {
                let role = &mut self.servers[machine].role;
                let Role::Replica(_) = role else { return None };
                *role = Role::CutOff;
            }
            Event::Restart(machine) => self.restart(machine),
            Event::Restore(machine) => {
                self.restart(machine);
                let server = &mut self.servers[machine];
                (server.former, server.backlog) = (Some(Position::default()), Some(server.run));
                server.marker = Some(Marker::default());
            }
            Event::Reload(machine) => {
                let Server { position, marker, key, .. } = self.servers[machine];
                self.restart(machine);
                let server = &mut self.servers[machine];
                (server.former, server.backlog) = (Some(position), Some(server.run));
                (server.marker, server.key, server.position.offset) =
                    (marker, key, position.offset);
            }
            Event::Flush(machine) => {
                let server = Some(&mut self.servers[machine]).filter(|it| it.is_primary())?;
                (server.marker, server.key, server.last_loss) = (None, 0, self.last_event);
                self.replicate(machine);
            }
            Event::Evict(machine) => {
                let server = &mut self.servers[machine];
                (server.key, server.last_loss) = (0, self.last_event);
                server.evictions += 1;
                if server.is_primary() {
                    self.replicate(machine);
                }
            }
            Event::Skew(machine) => {
                Some(&mut self.servers[machine]).filter(|it| !it.is_primary())?.is_ahead = true;
            }
        }
        Some(())
    }

    /// Sends a write to the server's replicas, and to theirs.
    pub(super) fn replicate(&mut self, machine: Machine) {
        let Server { marker, key, mut position, .. } = self.servers[machine];
        let is_reached = Each(Machine::ALL.map(|it| self.upstream(it).any(|it| it == machine)));
        let is_here = |it: Server| it.position == position || it.former == Some(position);
        let leaves_behind =
            Machine::ALL.iter().any(|it| !is_reached[*it] && is_here(self.servers[*it]));
        position.offset += u8::from(leaves_behind);
        for reached in Machine::ALL.into_iter().filter(|it| is_reached[*it]) {
            let server = &mut self.servers[reached];
            (server.marker, server.key, server.position) = (marker, key, position);
        }
    }

    /// This machine, and those whose writes reach it.
    fn upstream(&self, machine: Machine) -> impl Iterator<Item = Machine> {
        std::iter::successors(Some(machine), |it| match self.servers[*it].role {
            Role::Replica(primary) => Some(primary),
            Role::Primary | Role::CutOff => None,
        })
    }

    pub(super) fn tick_servers(&mut self) {
        let roles = Each(self.servers.0.map(|it| it.role));
        for machine in Machine::ALL {
            let server = &mut self.servers[machine];
            server.key = server.key.saturating_sub(1);
            server.marker.iter_mut().for_each(Marker::tick);
            for silent in Machine::ALL.into_iter().filter(|it| roles[*it] != Role::Replica(machine))
            {
                server.replicas[silent] = server.replicas[silent].map(older);
            }
        }
    }

    fn linked_to(&self, primary: Machine) -> impl Iterator<Item = Machine> + use<> {
        let roles = Each(self.servers.0.map(|it| it.role));
        Machine::ALL.into_iter().filter(move |it| roles[*it] == Role::Replica(primary))
    }

    /// Closes the server's link. Its primary notices that unless the link is cut.
    fn unlink(&mut self, machine: Machine) {
        if let Role::Replica(primary) = self.servers[machine].role {
            self.servers[primary].replicas[machine] = None;
        }
        self.servers[machine].role = Role::CutOff;
    }

    /// A server with a new stream or new data drops its replicas. Those that can reach it come back.
    fn reconnect_replicas(&mut self, machine: Machine) {
        self.servers[machine].replicas = Replicas::default();
        for replica in self.linked_to(machine) {
            self.synchronise(replica, machine);
        }
    }

    fn follow(&mut self, replica: Machine, primary: Machine) -> Option<()> {
        self.unlink(replica);
        // A server that is told to follow its own replica gets no further writes, and neither does that replica.
        let own =
            self.upstream(primary).find(|it| self.servers[*it].role == Role::Replica(replica));
        if let Some(own) = own {
            self.servers[own].role = Role::CutOff;
        }
        (replica != primary).then(|| self.synchronise(replica, primary))
    }

    fn synchronise(&mut self, machine: Machine, primary: Machine) {
        let source = &mut self.servers[primary];
        source.backlog.get_or_insert(self.last_event);
        (source.replicas[machine], source.syncs) = (Some(0), source.syncs + 1);
        let (source, replica) = (*source, &mut self.servers[machine]);
        let own = replica.position;
        let contains = |it: Position| it.stream == own.stream && it.offset >= own.offset;
        let continues = contains(source.position) || source.former.is_some_and(contains);
        let has_new_stream = own.stream != source.position.stream;
        if !continues {
            (replica.former, replica.backlog) = (None, Some(self.last_event));
        } else if has_new_stream {
            replica.former = Some(own);
        }
        if !continues || own.offset < source.position.offset {
            (replica.marker, replica.key) = (source.marker, source.key);
        }
        (replica.role, replica.position) = (Role::Replica(primary), source.position);
        if !continues || own != source.position {
            self.reconnect_replicas(machine);
        }
    }

    fn promote(&mut self, machine: Machine) -> Option<()> {
        if self.servers[machine].is_primary() {
            return None;
        }
        self.unlink(machine);
        let (server, id) = (&mut self.servers[machine], self.last_event);
        (server.role, server.former) = (Role::Primary, Some(server.position));
        (server.id, server.last_loss, server.position.stream) = (id, id, id);
        // Leases are replicated as absolute times.
        server.key = server.key.saturating_sub(server.is_ahead.into());
        self.reconnect_replicas(machine);
        Some(())
    }

    /// The server's replicas come back only in an event of their own.
    fn restart(&mut self, machine: Machine) {
        self.unlink(machine);
        for replica in self.linked_to(machine) {
            self.unlink(replica);
        }
        self.servers[machine] = Server::empty(self.last_event);
    }
}

/// The time since a replica was heard, a tick later. All times above the limit are alike.
pub(super) fn older(lag: u8) -> u8 {
    lag.min(LAG_LIMIT) + 1
}
