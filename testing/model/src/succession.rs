//! The model of a single node whose address may lead to an old server for the *stale time*.
//!
//! The old server runs for ever. So a successor also waits for the stale time, unless the client that finds it has no
//! doubt that the old server has stopped granting locks. Each successor here has lost its data. [`super::takeover`] has
//! those that already vote or wait.
//!
//! The clients are proxies, so the holder may renew its lock through each of them. A client's last look-up is as late
//! as DNS allows, and all later ones may fail. A request is one step, which may come at any time for which that
//! look-up counts. [`super::reclaims`] has late replies.
//!
//! Time passes in ticks. Each deadline includes its last tick, which stands for the instant before it.

mod client;
mod doubt;
mod rules;
mod server;

use stateright::{Model, Property};

use self::client::Client;
use self::doubt::{Doubt, LongWait};
pub use self::rules::Rules;
pub use self::server::Event;
use self::server::{Marker, Server};
use crate::Release;

/// The name of the promise in the output.
pub const ONE_HOLDER: &str = "P1: one holder, although the old server runs on";
/// The name of a promise in the output. It holds only for events that leave no doubt.
pub const WAIT_IS_SHORT: &str = "no wait is a long one";
/// The name of an example in the output.
pub const SURVIVES: &str = "a holder keeps its lock through a short wait";
/// The name of an example in the output.
pub const GRANTS_AGAIN: &str = "a lock is granted after a long wait";

const DISCOVERY: u8 = 1;

/// How the clients find the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Url {
    /// A host name, which leads to another IP address for each machine.
    Name,
    /// An IP address, which a load balancer may move.
    Ip,
    /// A full list of Sentinels with IP addresses, or `failover=fenced`.
    Fenced,
    /// The host names of all Sentinels, or of the seeds of a Redis Cluster. A move takes them to another deployment.
    Deployment,
    /// A short list of Sentinels.
    FewSentinels,
}

/// Which servers show a sign of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replica {
    /// The node has no replica.
    Never,
    /// A new run shows none.
    UntilRestart,
    /// All servers do.
    Always,
}

/// The configuration of the model. All times are in ticks.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Config {
    /// The rules of the present release.
    pub rules: Rules,
    /// The URL of all clients.
    pub url: Url,
    /// The signs of a replica.
    pub replica: Replica,
    /// The releases of the two clients.
    pub releases: [Release; 2],
    /// The choices for the first event, for the second one, and so on.
    pub events: &'static [&'static [Event]],
    /// The recovery wait.
    pub wait: u8,
    /// The longest lease.
    pub lease: u8,
    /// The stale time that the clients assume.
    pub stale_time: u8,
    /// For so long after a change, DNS, a load balancer or a Sentinel really leads to the old server.
    pub stale: u8,
    /// The greatest age of a previous answer of DNS that a client uses behind a host name.
    pub answer_age: u8,
    /// Whether an old server that runs on answers on its open connections. Otherwise a partition cuts them.
    pub keeps_connections: bool,
    /// Whether a new client may take the place of another at any time.
    pub has_new_clients: bool,
    /// Whether the holder may change its client. Otherwise it is a program with the library.
    pub has_receipts: bool,
    /// Whether the address may go back to a machine although a client has not seen that it was away.
    pub has_sleepers: bool,
    /// Whether the first client stays, and reads the marker right after each write, until the second event.
    pub has_watcher: bool,
    /// Whether each doubt keeps a client from reclaims, also after a restart beside a replica.
    pub is_strict: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            rules: Rules::default(),
            url: Url::Name,
            replica: Replica::Never,
            releases: [Release::Present; 2],
            events: &[&[Event::Move]],
            wait: 2,
            lease: 2,
            stale_time: 1,
            stale: 1,
            answer_age: 0,
            keeps_connections: false,
            has_new_clients: true,
            has_receipts: true,
            has_sleepers: false,
            has_watcher: false,
            is_strict: false,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Holder {
    validity: u8,
    /// The client that it is bound to, if any.
    client: Option<usize>,
    has_reclaimed: bool,
}

/// A state of the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    servers: [Option<Server>; 2],
    /// The server that the address leads to.
    present: usize,
    /// The ticks since the address has left the other server.
    left: u8,
    clients: [Client; 2],
    holder: Holder,
    has_two_holders: bool,
    /// The number of events so far.
    events: u8,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the client, the server and the lease of the step")]
pub enum Action {
    /// Time passes.
    Tick,
    /// Something happens to the node.
    Happen(Event),
    /// A new client takes the place of this one.
    Start(usize),
    /// A client reads the marker, and records a loss of data.
    Visit { client: usize, server: usize },
    /// It does so on a new run, which it reaches at the second address of the name, since the first was too slow.
    Detour(usize),
    /// A look-up fails after one Sentinel of another deployment has answered.
    Glimpse(usize),
    /// A client reads the marker, and takes the lock for a new owner.
    Acquire { client: usize, server: usize, lease: u8 },
    /// It does so, and renews or reclaims the holder's lock.
    Renew { client: usize, server: usize, lease: u8 },
}

impl State {
    fn markers(&mut self) -> impl Iterator<Item = &mut Marker> {
        self.servers.iter_mut().flatten().filter_map(|it| it.marker.as_mut())
    }

    /// The marker of the present server, if that votes and has the holder's lock.
    fn marker_beside_lock(&self) -> Option<Marker> {
        self.servers[self.present].filter(|it| it.votes() && it.key > 0)?.marker
    }

    /// Replaces the generations by their ranks.
    fn rank_generations(&mut self) {
        let known = self.clients.iter().filter_map(|it| it.last).map(|it| it.generation);
        let mut used = known.fold(0_u8, |used, it| used | 1 << it);
        used = self.markers().fold(used, |used, it| used | 1 << it.generation);
        let rank = |generation: &mut u8| {
            *generation = (0..*generation).map(|lower| used >> lower & 1).sum();
        };
        self.markers().for_each(|it| rank(&mut it.generation));
        for last in self.clients.iter_mut().filter_map(|it| it.last.as_mut()) {
            rank(&mut last.generation);
        }
    }
}

impl Config {
    const fn short_wait(self) -> u8 {
        self.wait + DISCOVERY
    }

    fn rules_of(self, client: usize) -> Rules {
        match self.releases[client] {
            Release::Present => self.rules,
            Release::Former => Rules::former(),
        }
    }

    fn previous_answer(self) -> u8 {
        if self.url == Url::Name { self.answer_age } else { 0 }
    }

    /// The long wait if it covers the age of a previous answer.
    fn longest_wait(self) -> u8 {
        self.stale_time + self.previous_answer() + self.short_wait()
    }

    /// By how much the long wait of these rules is shorter.
    fn shortfall(self, rules: Rules) -> u8 {
        if rules.covers_answer_age { 0 } else { self.previous_answer() }
    }

    /// The least age of a look-up by which a client has found this server.
    fn age(self, state: &State, server: usize) -> u8 {
        let lag = self.stale + self.previous_answer();
        if server == state.present { 0 } else { state.left.saturating_sub(lag) }
    }

    fn tick(self, state: &mut State) {
        state.servers.iter_mut().flatten().for_each(Server::tick);
        state.clients.iter_mut().for_each(Client::tick);
        state.holder.validity = state.holder.validity.saturating_sub(1);
        if state.holder.validity == 0 {
            state.holder = Holder::default();
        }
        let old = &mut state.servers[1 - state.present];
        let end = self.stale + self.previous_answer() + self.short_wait();
        if old.is_some() && state.left < end {
            state.left += 1;
        }
        let later = &self.events[usize::from(state.events)..];
        let may_go_back = later.iter().copied().flatten().any(|it| it.goes_back());
        if state.left == end && self.rules.limits_renewal && !may_go_back {
            // No client can count the old server any more.
            (*old, state.left) = (None, 0);
        }
    }

    fn acquire(self, state: &mut State, client: usize, server: usize, lease: u8) -> Option<()> {
        let is_recent = self.age(state, server) <= DISCOVERY;
        let server = state.servers[server].as_mut();
        server.filter(|it| is_recent && it.votes() && it.key == 0)?.key = lease;
        state.has_two_holders = state.holder.validity > 0;
        let client = (!self.has_receipts).then_some(client);
        state.holder = Holder { validity: lease, client, has_reclaimed: false };
        Some(())
    }

    fn renew(self, state: &mut State, client: usize, server: usize, lease: u8) -> Option<()> {
        let (age, rules) = (self.age(state, server), self.rules_of(client));
        let server = state.servers[server].as_mut()?;
        let counts = if server.votes() {
            let is_halved = self.replica != Replica::Never && rules.halves_renewal;
            let limit = DISCOVERY + if is_halved { self.wait / 2 } else { self.wait };
            let is_in_time = age <= DISCOVERY || age + lease <= limit;
            server.key > 0 && (is_in_time || !rules.limits_renewal)
        } else {
            state.holder.has_reclaimed = true;
            let is_open = server.marker?.reclaims_in == Some(0);
            let Doubt { long_wait, stops_reclaims, .. } = state.clients[client].doubt;
            let refuses = stops_reclaims || self.is_strict && long_wait != LongWait::Never;
            is_open && age <= DISCOVERY && !refuses
        };
        server.key = server.key.max(lease);
        state.holder.validity = lease;
        counts.then_some(())
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        state.servers[0] = Some(Server::first(self.replica));
        for client in 0..state.clients.len() {
            self.visit(&mut state, client, 0);
        }
        state.rank_generations();
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.has_two_holders {
            return;
        }
        actions.push(Action::Tick);
        let events = self.events.get(usize::from(state.events)).copied().unwrap_or_default();
        actions.extend(events.iter().copied().map(Action::Happen));
        let Holder { validity, client: bound, .. } = state.holder;
        for (client, own) in state.clients.iter().enumerate() {
            let stays = bound == Some(client) || self.has_watcher && client == 0;
            if self.has_new_clients && !stays {
                actions.push(Action::Start(client));
            }
            if let Some((last, present)) = own.last.zip(state.servers[state.present]) {
                if present.has_two_addresses() && last.identity.run != present.identity.run {
                    actions.push(Action::Detour(client));
                }
                if last.identity.deployment != present.identity.deployment {
                    actions.push(Action::Glimpse(client));
                }
            }
            for (server, it) in state.servers.iter().enumerate() {
                let Some(it) = it else { continue };
                let is_connected = own.last.is_some_and(|last| last.server == server);
                if !is_connected && self.age(state, server) > 0 {
                    continue;
                }
                actions.push(Action::Visit { client, server });
                for lease in 1..=self.lease {
                    if it.key == 0 && it.marker.is_some_and(|it| it.wait == 0) {
                        actions.push(Action::Acquire { client, server, lease });
                    }
                    if (1..=lease).contains(&validity) && bound.is_none_or(|it| it == client) {
                        actions.push(Action::Renew { client, server, lease });
                    }
                }
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = *last;
        match action {
            Action::Tick => self.tick(&mut state),
            Action::Happen(event) => self.happen(&mut state, event)?,
            Action::Start(client) => state.clients[client] = Client::default(),
            Action::Visit { client, server } => self.visit(&mut state, client, server)?,
            Action::Detour(client) => {
                state.clients[client].has_detoured = !self.rules_of(client).retries_place;
                self.visit(&mut state, client, last.present)?;
            }
            Action::Glimpse(client) => {
                state.clients[client].has_glimpsed = !self.rules_of(client).remembers_only_namers;
            }
            Action::Acquire { client, server, lease } => {
                self.visit(&mut state, client, server)?;
                self.acquire(&mut state, client, server, lease)?;
            }
            Action::Renew { client, server, lease } => {
                self.visit(&mut state, client, server)?;
                self.renew(&mut state, client, server, lease)?;
            }
        }
        let present = state.present;
        if self.has_watcher && state.events == 1 && state.servers[present]?.marker.is_some() {
            self.visit(&mut state, 0, present)?;
        }
        state.rank_generations();
        if self.has_receipts && !self.has_watcher && self.releases[0] == self.releases[1] {
            state.clients.sort_unstable();
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| !state.has_two_holders),
            Property::always(WAIT_IS_SHORT, |_, state: &State| {
                !state.servers.iter().flatten().filter_map(|it| it.marker).any(|it| it.is_long)
            }),
            Property::sometimes(SURVIVES, |_, state: &State| {
                let marker = state.marker_beside_lock();
                state.holder.has_reclaimed && marker.is_some_and(|it| !it.is_long)
            }),
            Property::sometimes(GRANTS_AGAIN, |_, state: &State| {
                let marker = state.marker_beside_lock();
                !state.holder.has_reclaimed && marker.is_some_and(|it| it.is_long)
            }),
        ]
    }
}
