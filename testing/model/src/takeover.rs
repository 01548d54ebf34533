//! The model of a single node whose address moves to a successor that already votes or waits.
//!
//! An operator may prepare the successor at any time before the move, so its wait may end before the leases of the old
//! server do. A client compares the two when it first meets the successor, and guards one that is too early.
//! [`quorum`] explores the same on three nodes.
//!
//! Each client recognises the move, and none goes back to the old server. [`super::succession`] explores those steps,
//! and reclaims. A renewal follows the rules of a grant here. All times are ticks since the start, and each deadline
//! includes its last tick, which stands for the instant before it.

mod client;
pub mod quorum;
mod successor;

use stateright::{Model, Property};

use self::client::Client;
pub use self::successor::Plan;
use self::successor::Successor;
use crate::Release;

/// The name of the promise in the output.
pub const ONE_HOLDER: &str = "P1: one holder, although the successor was prepared";
/// The name of a promise in the output. It holds only for successors that are not too early.
pub const NO_GUARD: &str = "no client guards the successor";
/// The name of a promise in the output.
pub const ONE_GUARD: &str = "no client guards the successor a second time";
/// The name of a promise in the output.
pub const ENDS_IN_TIME: &str =
    "the successor votes at most one long wait after a client has first seen the move";
/// The name of an example in the output.
pub const GRANTS_AGAIN: &str = "the successor grants a lock";

const DISCOVERY: u8 = 1;
/// The recovery wait of the old server, which is also the length of its leases.
pub const WAIT: u8 = 2;
/// The stale time that the clients assume, with the age of a previous answer of DNS.
pub const STALE_TIME: u8 = 2;
/// The address moves by this tick. That leaves time for a successor's long wait to end before the move.
const LAST_MOVE: u8 = 9;
/// For so long after the move, the search goes on. That leaves time for a guard at the end of the stale time.
const AFTERMATH: u8 = 2 * (STALE_TIME + 1) + DISCOVERY + WAIT;

rules! {
    /// A client guards a successor whose planned wait ends before the leases of the last server may.
    guards_early,
    /// Those leases include the ones that the last server's settings protect.
    counts_protection,
    /// The guarded successor waits for the stale time.
    guard_covers_stale_time,
    /// It also waits for the leases that the last server's settings protect.
    guard_keeps_protection,
    /// The waits that a client sets cover the recovery wait of the old server.
    keeps_old_wait,
    /// The planned end of a wait counts, and not only the stored one that `cluster resume` has moved.
    counts_planned_end,
    /// A client guards another cluster that has voted while its look-ups still found the last server.
    guards_overlap,
    /// The first client that finds an older wait of another cluster counts the stale time from then, and not from the start of that wait.
    counts_from_sight,
    /// Later clients don't.
    only_first_witness,
    /// A restart in place passes.
    passes_restart,
    /// The same cluster passes under a certain fence.
    passes_fenced,
    /// It does not if it has voted for longer than the stale time while look-ups still found the last server.
    guards_copy,
    /// The same cluster and generation pass with `aof=trusted`.
    passes_trusted,
    /// The target of a `cluster move` passes if that came after the last look-up.
    passes_target,
    /// A look-up that finds a retired server does not count as the last one.
    ignores_retired,
}

/// What the old server does after the move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Old {
    /// It grants locks for ever.
    Runs,
    /// It answers, but refuses writes.
    RefusesWrites,
    /// It has stopped.
    Stops,
}

/// The configuration of the model. All times are in ticks.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Config {
    /// The rules of the present release.
    pub rules: Rules,
    /// The releases of the two clients.
    pub releases: [Release; 2],
    /// How the successor comes about.
    pub plan: Plan,
    /// What the old server does.
    pub old: Old,
    /// Whether the successor has the cluster id of the old server, as a replica or a restored backup does.
    pub is_same_cluster: bool,
    /// Whether the URL has a certain fence, so that clients assume no stale time.
    pub is_fenced: bool,
    /// For so long after the move, look-ups may find the old server.
    pub stale: u8,
    /// The successor's recovery wait.
    pub wait: u8,
    /// Until then, the old server's settings protect longer leases from before the start.
    pub protected_until: u8,
    /// The address moves no sooner than so long after the operator's last step.
    pub lead: u8,
    /// Whether a client may let a tick pass without a look-up before any client has seen the move.
    pub has_idle_clients: bool,
    /// Whether a new client may take the place of another at any time.
    pub has_new_clients: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            rules: Rules::default(),
            releases: [Release::Present; 2],
            plan: Plan::New,
            old: Old::Runs,
            is_same_cluster: false,
            is_fenced: false,
            stale: STALE_TIME,
            wait: WAIT,
            protected_until: 0,
            lead: 0,
            has_idle_clients: false,
            has_new_clients: false,
        }
    }
}

/// A state of the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    now: u8,
    moved_at: Option<u8>,
    successor: Option<Successor>,
    clients: [Client; 2],
    /// The end of the lease of the last lock that the old server has granted.
    old_lease_end: u8,
    /// Whether the successor has granted a lock, which its holder then keeps.
    has_granted: bool,
    has_two_holders: bool,
}

/// A step. The number is a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The operator prepares the successor.
    Prepare,
    /// The operator ends its wait.
    Resume,
    /// The address moves.
    Move,
    /// A new client takes the place of this one.
    Start(usize),
    /// A look-up finds the old server.
    FindOld(usize),
    /// A look-up finds the successor.
    FindSuccessor(usize),
    /// The client takes the lock on its server.
    Acquire(usize),
}

impl Config {
    const fn stale_time(self) -> u8 {
        if self.is_fenced { 0 } else { STALE_TIME }
    }

    fn may_find_old(self, state: &State) -> bool {
        state.moved_at.is_none_or(|it| self.old != Old::Stops && state.now <= it + self.stale)
    }

    fn is_retired(self, state: &State) -> bool {
        self.plan == Plan::Target && state.successor.is_some()
    }

    fn acquire(self, state: &mut State, client: Client) -> Option<()> {
        if client.has_met {
            state.successor.filter(|it| it.votes_from <= state.now)?;
            let is_held = state.old_lease_end > state.now;
            let has_lock = matches!(self.plan, Plan::Target | Plan::TrustedDisk);
            state.has_two_holders = is_held && !has_lock;
            state.has_granted |= !is_held;
        } else {
            let takes_writes = state.moved_at.is_none() || self.old == Old::Runs;
            let is_recent = state.now <= client.found_at? + DISCOVERY;
            (takes_writes && is_recent && !self.is_retired(state)).then_some(())?;
            state.old_lease_end = state.old_lease_end.max(state.now + WAIT);
            state.has_two_holders = state.has_granted;
        }
        Some(())
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let client = Client { found_at: Some(0), ..Client::default() };
        let old_lease_end = self.protected_until;
        vec![State { clients: [client; 2], old_lease_end, ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.has_two_holders {
            return;
        }
        let end = state.moved_at.map_or(LAST_MOVE, |it| it + AFTERMATH);
        let has_looked = |it: &Client| it.has_met || it.looked_at == state.now;
        let may_idle =
            self.has_idle_clients || state.successor.is_some_and(|it| it.witnessed_at.is_some());
        if state.now < end && (may_idle || state.clients.iter().all(has_looked)) {
            actions.push(Action::Tick);
        }
        actions.extend([Action::Prepare, Action::Resume, Action::Move]);
        for (index, client) in state.clients.iter().enumerate() {
            actions.extend(self.has_new_clients.then_some(Action::Start(index)));
            actions.push(Action::Acquire(index));
            if !client.has_met {
                actions.extend(self.may_find_old(state).then_some(Action::FindOld(index)));
                actions.extend(state.moved_at.map(|_| Action::FindSuccessor(index)));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = *last;
        match action {
            Action::Tick => state.now += 1,
            Action::Prepare => self.prepare(&mut state)?,
            Action::Resume => self.resume(&mut state)?,
            Action::Move => self.move_address(&mut state)?,
            Action::Start(client) => state.clients[client] = Client::default(),
            Action::FindOld(client) => self.find_old(&mut state, client),
            Action::FindSuccessor(client) => self.meet(&mut state, client),
            Action::Acquire(client) => self.acquire(&mut state, last.clients[client])?,
        }
        if state.old_lease_end <= state.now {
            state.old_lease_end = 0;
        }
        if self.releases[0] == self.releases[1] {
            state.clients.sort_unstable();
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn guards(state: &State) -> u8 {
            state.successor.map_or(0, |it| it.guards)
        }
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| !state.has_two_holders),
            Property::always(NO_GUARD, |_, state| guards(state) == 0),
            Property::always(ONE_GUARD, |_, state| guards(state) <= 1),
            Property::always(ENDS_IN_TIME, |config: &Self, state: &State| {
                let Some(successor) = state.successor else { return true };
                let long_wait = config.stale_time() + DISCOVERY + WAIT;
                successor.witnessed_at.is_none_or(|it| successor.votes_from <= it + long_wait)
            }),
            Property::sometimes(GRANTS_AGAIN, |_, state: &State| state.has_granted),
        ]
    }
}
