//! The model of a single node whose long wait ends early if the servers show that the old one has stopped.
//!
//! Four servers replicate, fail over and restart behind one host name. Each look-up may lead to any machine that the name
//! has left within the time for which DNS is stale. Two clients remember what they see, and may become *witnesses*. All
//! other requests come through new clients, which know nothing.
//!
//! A request and its look-up are one step, so there is no discovery time. [`super::succession`] has that, and the waits
//! without evidence. Time passes in ticks. Each deadline includes its last tick, which stands for the instant before it.

mod client;
mod marker;
mod rows;
mod rules;
mod server;

use stateright::{Model, Property};

use self::client::Client;
use self::marker::{Marker, Row};
pub use self::rules::Rules;
use self::server::{Each, Id, Server};
pub use self::server::{Event, Machine};

/// The name of the promise in the output.
pub const ONE_HOLDER: &str = "P1: one holder, although evidence shortens a wait";
/// The name of a promise in the output. It holds only for events that leave no evidence.
pub const WAIT_STAYS: &str = "no wait is shortened";
/// The name of an example in the output.
pub const DEMOTION: &str = "A: a holder keeps its lock through a short wait after a demotion";
/// The name of an example in the output.
pub const RESTART: &str = "B: a holder keeps its lock through a short wait after a restart";
/// The name of an example in the output.
pub const HANDOVER: &str = "C: a holder keeps its lock, and its successor has no wait";

/// The recovery wait, which is also the length of each lease.
const WAIT: u8 = 2;
/// A replica that was heard at most this long ago is a recent one.
const LAG_LIMIT: u8 = WAIT / 2;

/// The behaviour of the first client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum First {
    /// There is no such client.
    Absent,
    /// It makes look-ups at any time, like the second one.
    Free,
    /// It follows the name at once to these machines, and comes to a server as soon as that has evidence.
    Prompt(&'static [Machine]),
    /// It follows the name at once to this machine, writes any evidence that it finds, and does nothing else.
    Witness(Machine),
}

/// The behaviour of the second client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Second {
    /// It reads `INFO` after each step, as the first one does.
    Watches,
    /// It reads nothing until its first look-up, and knows that.
    Sleeps,
    /// It does not know that.
    Blinks,
    /// A new client may take its place at any time.
    Restarts,
}

/// The configuration of the model. All times are in ticks.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
    /// What has happened before the clients start. The first primary votes, and all other servers are empty.
    pub setup: &'static [Event],
    /// The choices for the first event, for the second one, and so on.
    pub events: &'static [&'static [Event]],
    /// The stale time that the clients assume.
    pub stale_time: u8,
    /// For so long after a move, DNS really leads to the old machine.
    pub stale: u8,
    /// The first client.
    pub first: First,
    /// The second client.
    pub second: Second,
    /// Whether a witness may stall between its evidence and its write.
    pub has_stalls: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            rules: Rules::default(),
            setup: &[Event::Follow(Machine::N, Machine::P)],
            events: &[&[Event::FailOver(Machine::P, Machine::N)]],
            stale_time: 1,
            stale: 1,
            first: First::Free,
            second: Second::Watches,
            has_stalls: false,
        }
    }
}

/// A state of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct State {
    servers: Each<Server>,
    /// The machine that the name leads to.
    name: Machine,
    /// The number of ticks, including this one, in which a look-up may lead to each machine.
    reach: Each<u8>,
    clients: [Client; 2],
    /// The rest of the holder's validity.
    validity: u8,
    has_two_holders: bool,
    last_event: Id,
    /// The number of events since the set-up.
    events: u8,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// Something happens to the servers or to their name.
    Happen(Event),
    /// A look-up leads this client to a server. It reads the marker, and records a loss of data or a doubt.
    Visit(usize, Machine),
    /// It does so, and gathers evidence. Unless it may stall, it also writes that.
    Gather(usize, Machine),
    /// It writes the evidence that it has gathered.
    Write(usize),
    /// A new client takes the place of the second one.
    Start,
    /// A client that knows nothing records a loss of data.
    Guard(Machine),
    /// A new owner takes the lock.
    Acquire(Machine),
    /// The holder renews or reclaims its lock.
    Renew(Machine),
}

impl State {
    /// The primaries that a look-up may lead to.
    fn primaries(&self) -> impl Iterator<Item = Machine> {
        Machine::ALL.into_iter().filter(|it| self.reach[*it] > 0 && self.servers[*it].is_primary())
    }

    /// The marker of the present server, if evidence of this row has let it vote early, and it has the holder's lock.
    fn marker_beside_lock(&self, row: Row) -> Option<Marker> {
        let server = Some(&self.servers[self.name]).filter(|it| it.votes() && it.key > 0)?;
        server.marker.filter(|it| it.long_wait > 0 && it.proof().is_some_and(|it| it.row == row))
    }

    /// Whether the holder has stored its lock during the wait. A lease from after the wait would be whole.
    fn has_reclaimed(&self, row: Row, config: &Config) -> bool {
        self.marker_beside_lock(row)
            .is_some_and(|it| it.long_wait == config.stale_time && self.validity < WAIT)
    }
}

impl Config {
    const fn long_wait(self) -> u8 {
        self.stale_time + WAIT
    }

    /// A look-up leads one of the two clients to a machine, or a new client. `None` if that has a replica.
    fn look_up(self, state: &mut State, client: Option<usize>, machine: Machine) -> Option<()> {
        let server = Some(&mut state.servers[machine]).filter(|it| it.is_primary())?;
        let (before, mut new) = (server.marker, Client::default());
        let client = client.map_or(&mut new, |it| &mut state.clients[it]);
        let is_other = client.last.is_some_and(|it| it.id != server.id);
        if is_other && server.votes() && server.last_loss < client.generation {
            // The client has met a successor of this server, so it guards it.
            state.last_event += 1;
            server.last_loss = state.last_event;
        }
        self.visit(client, machine, server);
        if server.marker != before {
            state.replicate(machine);
        }
        Some(())
    }

    /// What the first client does when the name has moved.
    fn follow_name(self, state: &mut State) -> Option<()> {
        let name = state.name;
        match self.first {
            First::Prompt(machines) if machines.contains(&name) => {
                self.look_up(state, Some(0), name)
            }
            First::Witness(machine) if machine == name => {
                self.ask(state, 0, name)?;
                self.write(state, 0)
            }
            _ => None,
        }
    }

    fn ask(self, state: &mut State, client: usize, machine: Machine) -> Option<()> {
        self.look_up(state, Some(client), machine)?;
        let witness = &mut state.clients[client];
        witness.evidence = Some(self.gather(witness, &state.servers)?);
        Some(())
    }

    fn write(self, state: &mut State, client: usize) -> Option<()> {
        let evidence = state.clients[client].evidence.take()?;
        self.shorten(evidence, &mut state.servers[evidence.machine])?;
        state.replicate(evidence.machine);
        if matches!(self.first, First::Prompt(_)) {
            self.look_up(state, Some(0), evidence.machine)?;
        }
        Some(())
    }

    fn takes_reclaims(self, state: &State, server: &Server) -> bool {
        let has_client = state.clients.iter().any(|it| self.reclaims_without_evidence(it, server));
        let marker = server.own_marker().filter(|it| it.wait > 0 && !it.has_closed_reclaims);
        marker.is_some_and(|it| it.proof().is_some() || has_client)
    }

    fn tick(self, state: &mut State) {
        state.tick_servers();
        state.clients.iter_mut().for_each(|it| it.tick(self.stale_time));
        for time in state.reach.0.iter_mut().chain([&mut state.validity]) {
            *time = time.saturating_sub(1);
        }
    }

    /// Completes a step.
    fn settle(self, state: &mut State) {
        state.reach[state.name] = self.stale + 1;
        state.clients.iter_mut().for_each(|it| it.watch(&state.servers));
        if usize::from(state.events) == self.events.len() {
            for (server, reach) in state.servers.0.iter_mut().zip(state.reach.0) {
                if reach == 0 || !server.is_primary() {
                    // No client can read these data any more.
                    (server.marker, server.key) = (None, 0);
                }
            }
        }
        if self.is_decided(state) {
            state.clients = Default::default();
        } else if (self.first, self.second) == (First::Free, Second::Watches) {
            state.clients.sort_unstable();
        }
    }

    /// Whether no further evidence can come, so that clients could only lengthen waits.
    fn is_decided(self, state: &State) -> bool {
        let is_final = |it: Marker| it.wait == 0 || it.proof().is_some();
        usize::from(state.events) == self.events.len()
            && state.primaries().all(|it| state.servers[it].own_marker().is_some_and(is_final))
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State {
            servers: Each([0, 1, 2, 3].map(Server::empty)),
            name: Machine::P,
            reach: Each::default(),
            clients: Default::default(),
            validity: 0,
            has_two_holders: false,
            last_event: 3,
            events: 0,
        };
        state.servers[Machine::P].marker = Some(Marker::default());
        for event in self.setup {
            state.happen(*event).expect("the set-up is possible");
        }
        for client in usize::from(self.first == First::Absent)..state.clients.len() {
            self.look_up(&mut state, Some(client), Machine::P);
        }
        self.settle(&mut state);
        state.clients[1].is_asleep = matches!(self.second, Second::Sleeps | Second::Blinks);
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.has_two_holders {
            return;
        }
        actions.push(Action::Tick);
        let events = self.events.get(usize::from(state.events)).copied().unwrap_or_default();
        actions.extend(events.iter().copied().map(Action::Happen));
        actions.extend((self.second == Second::Restarts).then_some(Action::Start));
        let end = if self.is_decided(state) { 0 } else { state.clients.len() };
        let clients = usize::from(self.first != First::Free)..end;
        actions.extend(clients.clone().filter(|_| self.has_stalls).map(Action::Write));
        for machine in state.primaries() {
            let server = &state.servers[machine];
            actions.extend(clients.clone().map(|it| Action::Visit(it, machine)));
            if server.own_marker().is_none() {
                actions.push(Action::Guard(machine));
            }
            if !server.votes() {
                actions.extend(clients.clone().map(|it| Action::Gather(it, machine)));
            } else if server.key == 0 {
                actions.push(Action::Acquire(machine));
            }
            let renews = server.votes() && server.key > 0;
            if state.validity > 0 && (renews || self.takes_reclaims(state, server)) {
                actions.push(Action::Renew(machine));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = *last;
        match action {
            Action::Tick => self.tick(&mut state),
            Action::Happen(event) => {
                state.events += 1;
                state.happen(event)?;
                if state.name != last.name {
                    self.follow_name(&mut state);
                }
            }
            Action::Visit(client, machine) => self.look_up(&mut state, Some(client), machine)?,
            Action::Gather(client, machine) => {
                self.ask(&mut state, client, machine)?;
                if !self.has_stalls {
                    self.write(&mut state, client)?;
                }
            }
            Action::Write(client) => self.write(&mut state, client)?,
            Action::Start => state.clients[1] = Client::default(),
            Action::Guard(machine) => self.look_up(&mut state, None, machine)?,
            Action::Acquire(machine) | Action::Renew(machine) => {
                state.has_two_holders = action == Action::Acquire(machine) && state.validity > 0;
                (state.servers[machine].key, state.validity) = (WAIT, WAIT);
                state.replicate(machine);
            }
        }
        self.settle(&mut state);
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| !state.has_two_holders),
            Property::always(WAIT_STAYS, |_, state: &State| {
                state.servers.0.iter().all(|it| it.marker.is_none_or(|it| it.proof().is_none()))
            }),
            Property::sometimes(DEMOTION, |config, state: &State| {
                state.has_reclaimed(Row::Demotion, config)
            }),
            Property::sometimes(RESTART, |config, state: &State| {
                state.has_reclaimed(Row::Restart, config)
            }),
            Property::sometimes(HANDOVER, |config: &Self, state: &State| {
                let marker = state.marker_beside_lock(Row::Handover);
                state.validity < WAIT && marker.is_some_and(|it| it.long_wait == config.long_wait())
            }),
        ]
    }
}
