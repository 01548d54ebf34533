//! The model of acquire, undo, extend, copy and release. Connections may be lost before the server has
//! read all commands, and nodes may lose their data.
//!
//! **One node is enough.** A valid lock needs the votes of a quorum, and two quorums share a node. So P1
//! holds if no node votes for two valid holders at once. P4 is about single nodes anyway. The model
//! explores [`Config::nodes`] nodes, and assumes the replies of the others that make a step possible.
//! With three nodes, the quorums are exact.
//!
//! **Tokens** are the subject of [`super::tokens`]. Here, any reply to `ZADD` may mean that another
//! client has proposed a higher token. So each owner has a separate token clock and a separate floor.
//! It also has a separate release number, since the releases of others could only refuse more copies.
//!
//! **Time.** A lease may end at any moment after the validities that it outlasts. Clients may pause
//! between any two steps, and read replies late where this makes a difference.

mod client;
mod copies;
mod forgetting;
mod promises;
mod rules;
mod server;
mod state;

use stateright::{Model, Property};

pub use promises::{NOTHING_LEFT, ONE_HOLDER};
pub use rules::{Kill, Limit, Rules};
pub use state::{Action, State, When};
use state::{Answer, Command, Confirmation, Node, Phase};

use crate::Name;

/// The number of nodes.
pub const NODES: usize = 3;
/// The number of nodes in a quorum.
pub const QUORUM: usize = NODES / 2 + 1;
/// The maximum number of clients.
pub const CLIENTS: usize = 3;

/// The configuration of the model.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "the switches are independent of each other")]
pub struct Config {
    /// The number of explored nodes. The others may reply anything.
    pub nodes: u8,
    /// Each client's owner. Clients of one owner are different processes or requests.
    pub owners: [usize; CLIENTS],
    /// The maximum number of attempts of each client.
    pub attempts: [u8; CLIENTS],
    /// Which clients extend their lock once.
    pub extends: [bool; CLIENTS],
    /// Whether the first client stores copies within its validity: after an inspection, and after an
    /// extension that is not confirmed. It does not notice if another process releases its lock.
    pub copies: bool,
    /// Whether copies have the sequence number of the round, as the first tries do, and not a new one.
    pub first_copies: bool,
    /// A limit of P4 that counts as a broken promise.
    pub forbidden: Option<Limit>,
    /// The maximum number of lost connections.
    pub lost_connections: u8,
    /// Whether a node may lose its data, once.
    pub lost_data: bool,
    /// Whether the nodes' memory may be full at any time.
    pub full: bool,
    /// Whether nodes execute the commands of a write together, without other steps in between.
    pub whole_writes: bool,
    /// Whether the token clock is behind if another process than the holder's releases the lock.
    pub slow_release: bool,
    /// Which lost connections a new one kills.
    pub kill: Kill,
    /// The rules.
    pub rules: Rules,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            nodes: 1,
            owners: [0, 1, 2],
            attempts: [1, 1, 0],
            extends: [false; CLIENTS],
            copies: false,
            first_copies: false,
            forbidden: None,
            lost_connections: 0,
            lost_data: false,
            full: false,
            whole_writes: false,
            slow_release: false,
            kill: Kill::Every,
            rules: Rules::default(),
        }
    }
}

impl Config {
    fn of_owner(&self, owner: usize) -> impl Iterator<Item = usize> {
        (0..CLIENTS).filter(move |client| self.owners[*client] == owner)
    }

    /// The clients of the same owner.
    fn kin(&self, client: usize) -> impl Iterator<Item = usize> {
        self.of_owner(self.owners[client])
    }

    /// An owner starts no request while it waits for the result of a release.
    fn may_begin(&self, state: &State, client: usize) -> bool {
        state.clients[client].begun < self.attempts[client]
            && self.kin(client).all(|kin| {
                let answered = |node: &Node| !node.links[kin].releases();
                !state.clients[kin].releasing || state.quorum(answered)
            })
    }

    /// An owner releases its lock only while it has no other request in progress, except for a request
    /// that began after the end of the validity.
    fn may_release(&self, state: &State, client: usize) -> bool {
        let one = &state.clients[client];
        let phase = |kin: usize| state.clients[kin].phase;
        let is_later = |kin: usize| {
            one.has_ended() && state.clients[kin].round_id > one.last_number(&self.rules)
        };
        matches!(one.phase, Phase::Idle | Phase::Holding)
            && self.kin(client).any(|kin| phase(kin) == Phase::Holding)
            && self.kin(client).all(|kin| phase(kin) != Phase::Trying || is_later(kin))
    }

    fn client_actions(&self, state: &State, client: usize, actions: &mut Vec<Action>) {
        let one = &state.clients[client];
        let taken = || state.quorum(|node| node.links[client].answer == Answer::Taken);
        let is_extended = |node: &Node| node.links[client].confirmation == Confirmation::Own;
        match one.phase {
            Phase::Idle if self.may_begin(state, client) => {
                actions.extend([false, true].map(|script| Action::Begin { client, script }));
            }
            Phase::Trying => {
                actions.push(Action::GiveUp { client });
                if one.over == 0 && taken() {
                    actions.push(Action::Win { client });
                }
            }
            Phase::Holding if one.over == 0 && one.extension == 0 && self.extends[client] => {
                actions.push(Action::Extend { client });
            }
            _ => {}
        }
        if one.follows_extension() && !one.extended && state.quorum(is_extended) {
            actions.push(Action::Extended { client });
        }
        if self.copies && client == 0 {
            self.copy_actions(state, client, actions);
        }
        if self.may_release(state, client) {
            actions.push(Action::Release { client });
        }
        let validities = match one.phase {
            Phase::Trying => 1,
            Phase::Holding => 1 + u8::from(one.extension > 0),
            _ => 0,
        };
        if one.over < validities {
            actions.push(Action::EndValidity { client });
        }
    }

    fn link_actions(&self, state: &State, node: &Node, client: usize, actions: &mut Vec<Action>) {
        let link = &node.links[client];
        let one = &state.clients[client];
        let node = node.name.0;
        if let Some(command) = link.sent.first() {
            let mut execute = |when| actions.push(Action::Execute { node, client, when });
            execute(When::Normal);
            let fences = match command {
                Command::RaiseIfGreater(round_id) | Command::Acquire(round_id) => {
                    *round_id == one.round_id
                }
                Command::SetIfAbsent(round_id) => self.whole_writes && *round_id == one.round_id,
                _ => false,
            };
            if fences && one.follows(command.acquires()) {
                execute(When::Outbid);
            }
            if self.full && matches!(command, Command::Extend(_) | Command::Acquire(_)) {
                execute(When::Full);
            }
            if state.lost_connections < self.lost_connections {
                actions.push(Action::LoseConnection { node, client });
            }
        }
        for (connection, commands) in link.lost.iter().enumerate() {
            if !commands.is_empty() {
                actions.push(Action::ExecuteLost { node, client, connection });
            }
        }
        if !link.backlog.is_empty() {
            actions.push(Action::Resend { node, client });
        }
        if link.answer == Answer::Unwanted {
            actions.push(Action::TakeBack { node, client });
        }
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let node = |name| Node { name: Name(name), ..Node::default() };
        vec![State { nodes: (0..self.nodes).map(node).collect(), ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for client in 0..CLIENTS {
            self.client_actions(state, client, actions);
        }
        for node in &state.nodes {
            for client in 0..CLIENTS {
                self.link_actions(state, node, client, actions);
            }
            let name = node.name.0;
            if node.lock.is_some() && node.outlasts == 0 {
                actions.push(Action::Expire { node: name });
            }
            if self.lost_data && !state.lost_data {
                actions.push(Action::LoseData { node: name });
            }
            if node.guard == Some(0) {
                actions.push(Action::EndGuard { node: name });
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Begin { client, script } => state.begin(self, client, script),
            Action::GiveUp { client } => state.give_up(&self.rules, client),
            Action::Win { client } => state.win(&self.rules, client),
            Action::TakeBack { node, client } => state.take_back(state.node(node), client),
            Action::Extend { client } => state.extend(self, client),
            Action::Extended { client } => state.extended(client),
            Action::Inspect { client } => state.inspect(self, client),
            Action::Copy { client } => state.copy(client),
            Action::CopyRetry { client } => state.copy_retry(self, client),
            Action::EndValidity { client } => state.clients[client].over += 1,
            Action::Release { client } => state.release(self, client),
            Action::Execute { node, client, when } => {
                state.execute(self, state.node(node), client, when);
            }
            Action::ExecuteLost { node, client, connection } => {
                state.execute_lost(self, state.node(node), client, connection);
            }
            Action::LoseConnection { node, client } => {
                state.lose_connection(self, state.node(node), client);
            }
            Action::Resend { node, client } => state.resend(state.node(node), client),
            Action::Expire { node } => {
                let node = state.node(node);
                state.nodes[node].delete();
            }
            Action::LoseData { node } => state.lose_data(self, state.node(node)),
            Action::EndGuard { node } => {
                let node = state.node(node);
                state.nodes[node].guard = None;
            }
        }
        state.normalise(self);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        promises::of(self)
    }
}
