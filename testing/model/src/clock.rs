//! The model of a jump of the only server's clock.
//!
//! A jump ahead ends leases and a running wait early, and opens the reclaims of that wait early. No other node can show
//! it, so each client compares the server's time in an answer with that in its previous one.
//!
//! The clients are proxies, and a request is one step. There is no drift, and each jump exceeds a round trip. The
//! address may move once, and the old server then runs on with a correct clock. All times count down to zero.

use stateright::{Model, Property};

use crate::Release;

/// The name of the promise in the output.
pub const ONE_HOLDER: &str = "P1: one holder, although the only clock jumps";
/// The name of an example in the output.
pub const GRANTS_AGAIN: &str = "a lock is granted after a jump";
/// The name of an example in the output.
pub const SURVIVES: &str = "a holder renews its lock through a client that has seen a jump";

const DISCOVERY: u8 = 1;
/// The recovery wait, which is also the length of each lease.
const WAIT: u8 = 3;

rules! {
    /// A client that sees a jump ahead counts no grant for the recovery wait.
    holds_back,
    /// That includes the grant in the answer that shows the jump.
    drops_first_grant,
    /// It holds back for the true rest of a running wait, if that is longer.
    completes_wait,
    /// It counts no reclaim for the discovery time.
    delays_reclaims,
}

/// The configuration of the model. All times are in ticks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules of the present release.
    pub rules: Rules,
    /// The releases of the two clients.
    pub releases: [Release; 2],
    /// The number of jumps ahead.
    pub jumps: u8,
    /// If the address may move: for so long, look-ups still find the old server. With zero, the wait has reclaims.
    pub stale: Option<u8>,
    /// Whether a client may get its first answer from a server after that server's clock has jumped.
    pub has_latecomers: bool,
    /// Whether the clock may be set right again between two answers.
    pub jumps_back: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Client {
    /// Whether the server's next answer shows it a jump.
    will_see_jump: bool,
    /// The time until it counts grants again.
    grants_in: u8,
    /// The time until it counts reclaims again.
    reclaims_in: u8,
}

/// A state of the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The rest of the lease of the key on the present server, by that server's clock.
    key: u8,
    /// The rest of its wait, by that clock.
    wait: u8,
    /// The rest of its wait by a correct clock. A client adds the jump to what the marker shows.
    true_wait: u8,
    /// The rest of the lease of the key on the old server.
    old_key: u8,
    /// The ticks in which the old server's grants still count. `None` before the move.
    old_grants: Option<u8>,
    clients: [Client; 2],
    /// The rest of the holder's validity.
    validity: u8,
    jumps: u8,
    has_two_holders: bool,
    /// Whether the last step was a renewal through a client that holds back.
    has_survived: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The clock jumps ahead by so many ticks.
    Jump(u8),
    /// The clock is set right again, and the keys that have expired stay deleted.
    JumpBack,
    /// The address moves to an empty server, whose wait begins.
    Move,
    /// A client with a stale address takes the lock on the old server.
    AcquireOnOld,
    /// A new client takes the place of this one.
    Start(usize),
    /// This client gets an answer.
    Read(usize),
    /// It takes the lock for a new owner.
    Acquire(usize),
    /// It renews or reclaims the holder's lock.
    Renew(usize),
}

fn fall<'a>(times: impl IntoIterator<Item = &'a mut u8>, ticks: u8) {
    for time in times {
        *time = time.saturating_sub(ticks);
    }
}

impl State {
    fn tick(&mut self) {
        fall([&mut self.key, &mut self.wait, &mut self.true_wait], 1);
        fall([&mut self.old_key, &mut self.validity].into_iter().chain(&mut self.old_grants), 1);
        fall(self.clients.iter_mut().flat_map(|it| [&mut it.grants_in, &mut it.reclaims_in]), 1);
    }

    const fn grant(&mut self) {
        (self.has_two_holders, self.validity) = (self.validity > 0, WAIT);
    }
}

impl Config {
    fn read(self, state: &mut State, index: usize) {
        let client = &mut state.clients[index];
        let compares = self.rules.holds_back && self.releases[index] == Release::Present;
        if std::mem::take(&mut client.will_see_jump) && compares {
            let rest = if self.rules.completes_wait { state.true_wait } else { 0 };
            client.grants_in = client.grants_in.max(WAIT).max(rest);
            client.reclaims_in = if self.rules.delays_reclaims { DISCOVERY } else { 0 };
        }
    }

    fn acquire(self, state: &mut State, client: usize) {
        let before = state.clients[client];
        self.read(state, client);
        let client = if self.rules.drops_first_grant { state.clients[client] } else { before };
        if state.key == 0 && state.wait == 0 && client.grants_in == 0 {
            state.key = WAIT;
            state.grant();
        }
    }

    fn renew(self, state: &mut State, client: usize) {
        self.read(state, client);
        let client = state.clients[client];
        let is_open = self.stale == Some(0) && state.wait <= WAIT && client.reclaims_in == 0;
        let counts = if state.wait == 0 { state.key > 0 } else { is_open };
        if counts {
            (state.key, state.validity, state.has_survived) = (WAIT, WAIT, client.grants_in > 0);
        }
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.has_two_holders {
            return;
        }
        actions.push(Action::Tick);
        if state.jumps < self.jumps {
            actions.extend((1..=2 * WAIT).map(Action::Jump));
        }
        actions.extend((self.jumps_back && state.jumps > 0).then_some(Action::JumpBack));
        if self.stale.is_some() && state.old_grants.is_none() && state.jumps == 0 {
            actions.push(Action::Move);
        }
        if state.old_grants > Some(0) && state.old_key == 0 {
            actions.push(Action::AcquireOnOld);
        }
        for client in 0..state.clients.len() {
            actions.extend(self.has_latecomers.then_some(Action::Start(client)));
            actions.extend([Action::Read(client), Action::Acquire(client)]);
            actions.extend((state.validity > 0).then_some(Action::Renew(client)));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = State { has_survived: false, ..*last };
        match action {
            Action::Tick => state.tick(),
            Action::Jump(ticks) => {
                fall([&mut state.key, &mut state.wait], ticks);
                state.clients.iter_mut().for_each(|it| it.will_see_jump = true);
                state.jumps += 1;
            }
            Action::JumpBack => state.clients.iter_mut().for_each(|it| it.will_see_jump = false),
            Action::Move => {
                let last_grant = self.stale? + DISCOVERY;
                (state.old_key, state.key, state.old_grants) = (state.key, 0, Some(last_grant + 1));
                (state.wait, state.true_wait) = (last_grant + WAIT, last_grant + WAIT);
            }
            Action::AcquireOnOld => {
                state.old_key = WAIT;
                state.grant();
            }
            Action::Start(client) => state.clients[client] = Client::default(),
            Action::Read(client) => self.read(&mut state, client),
            Action::Acquire(client) => self.acquire(&mut state, client),
            Action::Renew(client) => self.renew(&mut state, client),
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| !state.has_two_holders),
            Property::sometimes(GRANTS_AGAIN, |_, state: &State| {
                let is_over = |it: &Client| *it == Client::default();
                state.jumps > 0 && state.key == WAIT && state.clients.iter().all(is_over)
            }),
            Property::sometimes(SURVIVES, |_, state: &State| state.has_survived),
        ]
    }
}
