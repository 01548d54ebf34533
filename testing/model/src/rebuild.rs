//! The model of a rebuild: witnesses, copies, placeholders and claims, while two owners acquire, undo,
//! extend, copy and release one lock.
//!
//! Positions get new servers in turn, so a rebuilt server is a source of the next rebuild. Old servers keep
//! answering. [`super::generations`] explores rebuilds that overlap, the choice of peers, and tokens.
//!
//! **Requests.** A server may execute any request at any time after it was sent, even repeatedly, and a
//! client may miss any answer.
//!
//! **Time.** A lease may end at any moment after the validities for which it was counted. A copy outlasts
//! the validities that its source outlasts.
//!
//! **Stray keys.** So a key on which no validity depends may come and go at any time. The states don't
//! store such keys. Instead, a step may find any key that the owners' requests could have left. This
//! includes the old data of a new server.

mod client;
mod promises;
mod rebuilder;
mod rules;
mod state;

use stateright::{Model, Property};

pub use promises::{NO_ORPHAN, ONE_HOLDER};
pub use rules::Rules;
pub use state::{Action, Command, State, Stray};
use state::{Key, Server, Set};

/// The number of owners. Each has one client.
pub const OWNERS: usize = 2;

/// The configuration of the model.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent of each other")]
pub struct Config {
    /// The number of nodes, at most five.
    pub nodes: usize,
    /// The positions that get a new server, in turn. At most three.
    pub replaced: &'static [usize],
    /// The maximum number of attempts of each owner.
    pub attempts: [u8; OWNERS],
    /// Whether the first owner extends its lock once.
    pub extends: bool,
    /// Whether the first owner stores copies of its lock.
    pub copies: bool,
    /// Whether a process whose clock is behind makes the extension, and has stored copies before.
    pub slow_clock: bool,
    /// The maximum number of claims for each rebuild, one or two.
    pub claims: u8,
    /// Whether a new server may lose its data again before it votes, and keep its marker.
    pub lost_copies: bool,
    /// Whether a placeholder names the first owner as its next owner, as if that had the longest lease.
    pub next_owners: bool,
    /// The rules.
    pub rules: Rules,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            nodes: 3,
            replaced: &[0],
            attempts: [1, 1],
            extends: false,
            copies: false,
            slow_clock: false,
            claims: 1,
            lost_copies: false,
            next_owners: false,
            rules: Rules::default(),
        }
    }
}

impl Config {
    const fn quorum(&self) -> usize {
        self.nodes / 2 + 1
    }

    fn position(&self, server: usize) -> usize {
        server.checked_sub(self.nodes).map_or(server, |turn| self.replaced[turn])
    }

    /// The servers of this position.
    fn servers_of(&self, position: usize) -> Set {
        let all = 0..self.nodes + self.replaced.len();
        all.filter(|server| self.position(*server) == position).map(|server| 1 << server).sum()
    }

    /// The earlier servers of this server's position.
    fn predecessors(&self, server: usize) -> Set {
        self.servers_of(self.position(server)) & ((1 << server) - 1)
    }

    /// The servers that have a successor.
    fn old_servers(&self, state: &State) -> Set {
        (self.nodes..state.servers.len()).fold(0, |old, server| old | self.predecessors(server))
    }

    /// Adds the next new server, if there is one.
    fn replace(&self, state: &mut State) {
        let server = state.servers.len();
        if server < self.nodes + self.replaced.len() {
            state.servers.push(Server { replaced: self.predecessors(server), ..Server::default() });
            state.claims = 0;
            state.rebuilders = Default::default();
        }
    }

    /// Removes details that no later step depends on, so that there are fewer different states.
    fn normalise(&self, state: &mut State) {
        self.forget_rebuilders(state);
        let running = state.running();
        for key in state.servers.iter_mut().filter_map(|server| server.key.as_mut()) {
            key.forget_all_but(running);
        }
        for rebuilder in state.rebuilders.iter_mut().flatten() {
            rebuilder.witness.iter_mut().for_each(|key| key.forget_all_but(running));
            rebuilder.witness.sort_unstable();
        }
        let is_backed = self.is_backed(state);
        if let Some(key) = &mut state.target_mut().key {
            key.orphan &= !is_backed;
        }
        for server in &mut state.servers {
            server.key.take_if(|key| key.outlasts == 0 && key.owner.is_some() && !key.orphan);
        }
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let servers = vec![Server { votes: true, ..Server::default() }; self.nodes];
        let mut state = State { servers, ..State::default() };
        self.replace(&mut state);
        vec![state]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for owner in 0..OWNERS {
            self.client_actions(state, owner, actions);
        }
        self.rebuilder_actions(state, actions);
        for (server, one) in state.servers.iter().enumerate() {
            if one.key.is_some_and(|key| key.outlasts == 0) {
                actions.push(Action::Expire { server });
            }
            let next_owner = one.key.and_then(|key| key.next_owner);
            if next_owner
                .is_some_and(|next_owner| next_owner.waits_for == 0 || !self.rules.next_owner_waits)
            {
                actions.push(Action::Inherit { server });
            }
        }
        if self.lost_copies && !state.target().votes && state.target().key.is_some() {
            actions.push(Action::LoseCopies);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Begin { owner } => state.clients[owner].begin(),
            Action::GiveUp { owner } => state.clients[owner].stop(),
            Action::Extend { owner } => state.clients[owner].extend(),
            Action::EndValidity { owner } => state.clients[owner].valid = 0,
            Action::Release { owner } => state.clients[owner].release(),
            Action::Execute { owner, server, command } => {
                self.execute(&mut state, owner, server, command);
            }
            Action::Vote { owner, server } => self.vote(&mut state, owner, server)?,
            Action::ReadMarker { owner, server } => self.count(&mut state, owner, server)?,
            Action::Claim { peers } => state.claim(peers),
            Action::Announce { rebuilder, peer } => self.announce(&mut state, rebuilder, peer)?,
            Action::Read { rebuilder, peer, stray } => {
                self.read(&mut state, rebuilder, peer, stray)?;
            }
            Action::Write { rebuilder, over_stray } => {
                self.write(&mut state, rebuilder, over_stray)?;
            }
            Action::Finish { rebuilder } => self.finish(&mut state, rebuilder)?,
            Action::Expire { server } => state.servers[server].key = None,
            Action::Inherit { server } => {
                // The key is no new copy, so it is no orphan.
                let key = state.servers[server].key?.inherited()?;
                state.servers[server].key = Some(Key { orphan: false, ..key });
            }
            Action::LoseCopies => state.lose_copies(&self.rules),
        }
        self.normalise(&mut state);
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        promises::of(self)
    }
}
