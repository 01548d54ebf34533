//! The model of holders that reclaim their lock on a single node, during its recovery wait.
//!
//! The node's address moves to an empty server, and the old one keeps answering. Requests and replies may be late.
//! Servers evict the lock. After a promotion, the address may also lead to the old server for a while.
//! All waits here are short ones. [`super::succession`] explores the long wait.
//! [`values`] explores which values a reclaim replaces. All times here count down to zero.

pub mod values;

use stateright::{Model, Property};

/// The name of the promise in the output.
pub const ONE_HOLDER: &str = "P1: a lock that is reclaimed has one holder";

const LEASE: u8 = 3;
/// The lease and the recovery wait beside a short pause.
const LONG_LEASE: u8 = 5;
const SHORT_WAIT: u8 = 1;
/// How long an old primary takes writes after a promotion. The recovery wait exceeds the lease by as much.
const MARGIN: u8 = 4;
const DISCOVERY_TIME: u8 = 2;
/// The longest time for which look-ups may be stale during a short wait: half of the recovery wait.
pub const HALF_WAIT: u8 = LEASE.midpoint(MARGIN);
/// That of format 3.
const OLD_DISCOVERY_TIME: u8 = 4;

rules! {
    /// A reclaim counts only when the discovery time has passed since the wait began.
    follows_discovery,
    /// It counts only if its reply arrives within the validity.
    within_validity,
    /// It stores nothing after the wait.
    only_while_waiting,
    /// A vote counts only if its reply arrives within the discovery time.
    limits_arrival,
    /// Another loss of data begins the wait again.
    waits_again,
    /// After an upgrade, the old discovery time is kept for as long as it lasts.
    keeps_old_discovery,
    /// After a promotion, reclaims count only if no client can reach the old primary.
    needs_fence,
    /// Without a recent look-up, a renewal counts only if its lease ends before a successor's wait.
    limits_renewal,
    /// With a replica, such a renewal gets half of the wait.
    halves_renewal,
    /// An eviction does not let reclaims count sooner.
    keeps_reclaim_time,
    /// A server that the address returns to waits.
    guards_returned,
    /// Each holder stores its lock again before a short pause ends.
    renews_in_pause,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Config {
    /// The rules.
    pub rules: Rules,
    /// Whether the node was just upgraded, and the second client only knows format 3.
    pub is_upgraded: bool,
    /// Whether the new server is a promoted replica, and look-ups lead to either server until the old one stops.
    pub is_unfenced: bool,
    /// After a promotion: for how long look-ups lead to an old primary that never stops. `None` if it stops.
    pub stale_for: Option<u8>,
    /// Whether both clients use one proxy, whose address may return to the old server.
    pub has_one_proxy: bool,
    /// Whether the lease outlasts the pause.
    pub has_short_pause: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Server {
    /// The owner and the rest of the lease.
    key: Option<(usize, u8)>,
    /// The time until it votes.
    wait: u8,
    /// The time until reclaims count.
    closed: u8,
    /// Whether it was promoted, and has not voted since.
    is_promoted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Request {
    is_renewal: bool,
    /// The validity that it gives.
    validity: u8,
    is_confirmed: bool,
    is_reclaim: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Client {
    is_on_old_server: bool,
    /// The rest of the discovery time and the recovery wait since the last look-up.
    trust: u8,
    validity: u8,
    request: Option<Request>,
}

/// A state of the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The present server and the old one.
    servers: [Server; 2],
    clients: [Client; 2],
    /// The time until clients of format 3 count no server any more.
    old_discovery: u8,
    /// After a promotion, the time until no look-up leads to the old primary.
    old_writes: Option<u8>,
}

/// A step. The number is a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The address moves to an empty server, whose wait begins.
    Replace,
    /// The address returns to the old server.
    Return,
    /// The present server evicts the lock, and its wait begins again.
    Evict,
    /// The client looks up the address, and a cache leads it to the old primary.
    LookUpOld(usize),
    /// The client looks up the address.
    LookUp(usize),
    /// It sends a renewal if it holds the lock, and otherwise an acquire.
    Send(usize),
    /// Its server executes the request.
    Execute(usize),
    /// The reply arrives, or the request is lost.
    End(usize),
}

impl State {
    /// Whether this server's pause ends with the next tick, and it lacks the lock of a holder. A client whose grant is still
    /// under way is a holder, too.
    fn has_late_holder(&self, Server { key, wait, .. }: Server) -> bool {
        let is_late = |(owner, client): (usize, &Client)| {
            let granted = client.request.filter(|it| it.is_confirmed).map_or(0, |it| it.validity);
            client.validity.max(granted) > 1 && key.is_none_or(|(holder, _)| holder != owner)
        };
        wait == 1 && self.clients.iter().enumerate().any(is_late)
    }

    fn tick(&mut self) {
        let fall = |time: &mut u8| *time = time.saturating_sub(1);
        fall(&mut self.old_discovery);
        self.old_writes.iter_mut().for_each(fall);
        for server in &mut self.servers {
            fall(&mut server.wait);
            fall(&mut server.closed);
            server.is_promoted &= server.wait > 0;
            server.key = server.key.map(|(owner, left)| (owner, left - 1)).filter(|it| it.1 > 0);
        }
        for client in &mut self.clients {
            fall(&mut client.trust);
            fall(&mut client.validity);
            client.request.iter_mut().for_each(|request| fall(&mut request.validity));
        }
    }
}

impl Config {
    const fn recovery_wait(self) -> u8 {
        match (self.has_short_pause, self.is_unfenced) {
            (true, _) => SHORT_WAIT,
            (false, true) => LEASE + MARGIN,
            (false, false) => LEASE,
        }
    }

    const fn lease(self) -> u8 {
        if self.has_short_pause { LONG_LEASE } else { LEASE }
    }

    /// Whether the client's last look-up is within the discovery time.
    const fn is_confirmed(self, client: Client) -> bool {
        client.trust > self.recovery_wait()
    }

    /// The present server after a loss of its data.
    fn emptied(self, state: &State) -> Server {
        let old = if self.rules.keeps_old_discovery { state.old_discovery } else { 0 };
        let (left, whole) = (state.servers[0].wait, self.recovery_wait() + DISCOVERY_TIME.max(old));
        let wait = if left > 0 && !self.rules.waits_again { left } else { whole };
        let closed = wait.saturating_sub(self.recovery_wait());
        Server { key: None, wait, closed, is_promoted: self.is_unfenced }
    }

    /// Clears what no later step depends on, and sorts the clients, so that the search has fewer states.
    fn merge_equal(self, state: &mut State) {
        for client in &mut state.clients {
            let may_renew = client.validity > 0 || client.request.is_some_and(|it| it.is_renewal);
            if !may_renew && !self.is_confirmed(*client) {
                client.trust = 0;
            }
            // Such a reply gives no validity.
            client.request.take_if(|it| it.is_confirmed && it.validity == 0);
            client.is_on_old_server &= client.trust > 0 || client.request.is_some();
        }
        let is_used = self.has_one_proxy || state.clients.iter().any(|it| it.is_on_old_server);
        if !state.old_writes.map_or(is_used, |left| left > 0 || is_used && self.stale_for.is_some())
        {
            state.servers[1] = Server::default();
        }
        if !self.is_upgraded && state.clients[0] > state.clients[1] {
            state.clients.swap(0, 1);
            for server in &mut state.servers {
                server.key = server.key.map(|(owner, left)| (1 - owner, left));
            }
        }
    }

    fn evict(self, state: &mut State) {
        let Server { closed, is_promoted, .. } = state.servers[0];
        let closed = if self.rules.keeps_reclaim_time { closed } else { 0 };
        state.servers[0] = Server { closed, is_promoted, ..self.emptied(state) };
    }

    fn come_back(self, state: &mut State) {
        let old = state.servers[1];
        self.replace(state);
        let guarded = Server { key: old.key, is_promoted: true, ..state.servers[0] };
        state.servers[0] = if self.rules.guards_returned { guarded } else { old };
    }

    fn replace(self, state: &mut State) {
        state.servers = [self.emptied(state), state.servers[0]];
        state.old_writes = self.is_unfenced.then_some(self.stale_for.unwrap_or(MARGIN));
        for client in &mut state.clients {
            if std::mem::replace(&mut client.is_on_old_server, true) || self.has_one_proxy {
                // The model has two servers, so the oldest one stops. A proxy has one connection.
                client.trust = 0;
                client.request = None;
            }
        }
    }

    fn execute(self, state: &mut State, owner: usize) -> Option<()> {
        let client = &mut state.clients[owner];
        if client.is_on_old_server && state.old_writes == Some(0) && self.stale_for.is_none() {
            return None;
        }
        let server = &mut state.servers[usize::from(client.is_on_old_server)];
        let mut request = client.request.take().filter(|it| !it.is_confirmed)?;
        let is_own = server.key.is_some_and(|(holder, _)| holder == owner);
        request.is_reclaim =
            request.is_renewal && (server.wait > 0 || !self.rules.only_while_waiting);
        // The worst case after the wait: the value is unpinned, so any reclaim replaces it.
        let replaces = request.is_reclaim && server.wait == 0;
        let may_store = request.is_reclaim || !request.is_renewal;
        if is_own || replaces || may_store && server.key.is_none() {
            server.key = Some((owner, self.lease()));
            let is_open = (server.closed == 0 || !self.rules.follows_discovery)
                && !(server.is_promoted && self.rules.needs_fence);
            request.is_confirmed = server.wait == 0 || request.is_reclaim && is_open;
        }
        client.request = Some(request).filter(|it| it.is_confirmed);
        Some(())
    }

    fn end(self, state: &mut State, client: usize) -> Option<()> {
        let client = &mut state.clients[client];
        let request = client.request.take()?;
        let is_late = request.is_renewal && client.validity == 0 && self.rules.within_validity;
        let reserve =
            if self.stale_for.is_some() && self.rules.halves_renewal { HALF_WAIT } else { 0 };
        let ends_in_time = request.validity + reserve <= client.trust || !self.rules.limits_renewal;
        let counts = self.is_confirmed(*client)
            || !self.rules.limits_arrival && !request.is_renewal
            || request.is_renewal && !request.is_reclaim && ends_in_time;
        if request.is_confirmed && !is_late && counts {
            client.validity = client.validity.max(request.validity);
        }
        Some(())
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        if self.is_upgraded {
            // Its server has not got the upgrade.
            (state.old_discovery, state.clients[1].trust) =
                (OLD_DISCOVERY_TIME, OLD_DISCOVERY_TIME + LEASE);
        }
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // The old server counts, too: it may have been replaced during its own pause, and still be in use when that ends.
        let awaits_holder = self.has_short_pause
            && self.rules.renews_in_pause
            && state.servers.iter().any(|it| state.has_late_holder(*it));
        actions.extend((!awaits_holder).then_some(Action::Tick));
        actions.push(Action::Evict);
        actions.extend(state.old_writes.is_none().then_some(Action::Replace));
        actions.extend(self.has_one_proxy.then_some(Action::Return));
        for (index, client) in state.clients.iter().enumerate() {
            let may_look_up = !(self.is_upgraded && index == 1)
                && (client.request.is_none() || !client.is_on_old_server);
            actions.extend(may_look_up.then_some(Action::LookUp(index)));
            if state.old_writes > Some(0) && client.request.is_none() {
                actions.push(Action::LookUpOld(index));
            }
            if client.request.is_some() {
                actions.extend([Action::Execute(index), Action::End(index)]);
            } else if self.is_confirmed(*client) || client.validity > 0 && client.trust > 0 {
                actions.push(Action::Send(index));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = *last;
        match action {
            Action::Tick => state.tick(),
            Action::Replace => self.replace(&mut state),
            Action::Return => self.come_back(&mut state),
            Action::Evict => self.evict(&mut state),
            Action::LookUp(client) | Action::LookUpOld(client) => {
                let client = &mut state.clients[client];
                client.is_on_old_server = matches!(action, Action::LookUpOld(_));
                client.trust = DISCOVERY_TIME + self.recovery_wait();
            }
            Action::Send(client) => {
                let client = &mut state.clients[client];
                client.request = Some(Request {
                    is_renewal: client.validity > 0,
                    validity: self.lease(),
                    is_confirmed: false,
                    is_reclaim: false,
                });
            }
            Action::Execute(client) => self.execute(&mut state, client)?,
            Action::End(client) => self.end(&mut state, client)?,
        }
        self.merge_equal(&mut state);
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| {
                state.clients.iter().any(|client| client.validity == 0)
            }),
            Property::sometimes("a holder reclaims its lock", |config: &Self, state: &State| {
                let reclaims = |it: &Client| it.request.is_some_and(|it| it.is_reclaim);
                state
                    .clients
                    .iter()
                    .any(|it| reclaims(it) && it.validity > 0 && config.is_confirmed(*it))
            }),
        ]
    }
}
