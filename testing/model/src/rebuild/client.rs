//! The steps of the owners, and their commands on a server.

use super::Config;
use super::state::{
    Action, Client, Command, Key, Number, Round, Set, State, Stray, Validities, members,
};

fn numbers(set: Set) -> impl Iterator<Item = Number> {
    (1..8).filter(move |number| set & 1 << number != 0)
}

impl Client {
    fn next_number(&mut self) -> Number {
        self.clock += 1;
        self.clock
    }

    /// The validity that the current round gives if it succeeds.
    pub(super) const fn next_validity(&self) -> Validities {
        if self.granted == 0 { 1 } else { 2 }
    }

    /// Whether two rounds belong to one request. A new request begins after each release.
    fn is_one_request(&self, earlier: Number, later: Number) -> bool {
        !numbers(self.releases).any(|release| (earlier..later).contains(&release))
    }

    pub(super) fn begin(&mut self) {
        self.round_id = self.next_number();
        self.round_ids |= 1 << self.round_id;
        self.round = Some(Round::default());
    }

    pub(super) fn extend(&mut self) {
        self.extension = self.next_number();
        self.round = Some(Round::default());
    }

    pub(super) fn stop(&mut self) {
        *self = Self { round_id: 0, round: None, granted: 0, valid: 0, ..*self };
    }

    pub(super) fn release(&mut self) {
        self.releases |= 1 << self.next_number();
        self.stop();
    }
}

impl Config {
    pub(super) fn client_actions(&self, state: &State, owner: usize, actions: &mut Vec<Action>) {
        let one = &state.clients[owner];
        let may_begin = one.round_ids.count_ones() < self.attempts[owner].into();
        if one.round_id == 0 {
            actions.extend(may_begin.then_some(Action::Begin { owner }));
        } else if one.granted == 0 {
            actions.push(Action::GiveUp { owner });
        } else {
            actions.push(Action::Release { owner });
            if self.extends && owner == 0 && one.extension == 0 {
                actions.push(Action::Extend { owner });
            }
            if one.round.is_some() && one.valid != 0 {
                actions.push(Action::EndValidity { owner });
            }
        }
        for (server, node) in state.servers.iter().enumerate() {
            if let Some(round) = one.round.filter(|round| round.votes & 1 << server == 0) {
                if node.votes || !self.rules.time_first {
                    actions.push(Action::Vote { owner, server });
                }
                if node.votes && round.early & 1 << server != 0 {
                    actions.push(Action::ReadMarker { owner, server });
                }
            }
            if let Some(key) = node.key.filter(|key| key.is_of(owner) && key.outlasts != 0) {
                let execute = |command| actions.push(Action::Execute { owner, server, command });
                self.commands(state, owner, (server, key), execute);
            }
        }
    }

    /// The commands that may arrive at a server that has this key of the owner.
    fn commands(
        &self,
        state: &State,
        owner: usize,
        (server, key): (usize, Key),
        mut add: impl FnMut(Command),
    ) {
        let one = &state.clients[owner];
        // An undo goes to an address, so it may reach the successor of a server that granted the lock.
        if key.number != one.round_id || one.granted != 0 && one.granted & 1 << server == 0 {
            add(Command::Undo(key.number));
        }
        numbers(one.releases).map(Command::Release).for_each(&mut add);
        // No rebuild reads an old server, and a pinned entry would only keep its key longer.
        if self.old_servers(state) & 1 << server != 0 {
            return;
        }
        numbers(one.round_ids).map(Command::Acquire).for_each(&mut add);
        if self.copies && owner == 0 && one.granted != 0 {
            add(Command::Copy(one.clock));
        }
        if one.extension > 0 {
            add(Command::Extend(one.extension));
        }
    }

    /// The keys that the owners' requests may have left on any server. A rebuilder treats a pinned entry like an
    /// unpinned one, unless it began with an earlier one.
    pub(super) fn strays(state: &State) -> Vec<Stray> {
        let mut strays = Vec::new();
        for (owner, one) in state.clients.iter().enumerate() {
            let Some(acquired_at) = numbers(one.round_ids).next() else { continue };
            strays.extend(numbers(one.round_ids).map(|number| Stray {
                owner,
                number,
                acquired_at: number,
            }));
            let later = numbers(one.round_ids).skip(1).chain(numbers(1 << one.extension));
            strays.extend(later.map(|number| Stray { owner, number, acquired_at }));
        }
        strays
    }

    pub(super) fn execute(&self, state: &mut State, owner: usize, server: usize, command: Command) {
        let (one, stored) = (&state.clients[owner], &mut state.servers[server].key);
        let Some(key) = stored else { return };
        match command {
            _ if !key.is_of(owner) => {}
            Command::Acquire(round_id)
                if !key.pinned
                    && key.number <= round_id
                    && one.is_one_request(key.number, round_id) =>
            {
                (key.number, key.acquired_at) = (round_id, round_id);
            }
            Command::Acquire(number) | Command::Extend(number) => key.hold(number),
            Command::Copy(number) => {
                key.hold(number);
                if !self.rules.copy_keeps_acquired_at {
                    key.acquired_at = number;
                }
            }
            Command::Undo(round_id) if !key.pinned && key.number == round_id => *stored = None,
            Command::Release(number) if key.number <= number => *stored = None,
            Command::Undo(_) | Command::Release(_) => {}
        }
    }

    /// `None` if the answer does not count.
    pub(super) fn vote(&self, state: &mut State, owner: usize, server: usize) -> Option<()> {
        let one = state.clients[owner];
        // An acquire stores this key. For an extension, it is a stray key.
        let mut key = Key::unpinned(owner, one.round_id);
        let command = if one.granted == 0 {
            Command::Acquire(one.round_id)
        } else if self.slow_clock {
            key.number = 0;
            Command::Extend(0)
        } else {
            Command::Extend(one.clock)
        };
        state.servers[server].key.get_or_insert(key);
        self.execute(state, owner, server, command);
        let key = state.servers[server].key.as_mut().filter(|key| key.is_of(owner))?;
        key.outlasts |= one.next_validity() << (2 * owner);
        if state.servers[server].votes {
            return self.count(state, owner, server);
        }
        state.clients[owner].round.as_mut()?.early |= 1 << server;
        Some(())
    }

    /// Counts a vote. `None` if it is void, or makes another one void.
    pub(super) fn count(&self, state: &mut State, owner: usize, server: usize) -> Option<()> {
        let one = &mut state.clients[owner];
        let round = one.round.as_mut()?;
        round.votes |= 1 << server;
        round.replaced |= state.servers[server].replaced;
        let Round { votes, replaced, .. } = *round;
        if members(votes).count() >= self.quorum() {
            one.valid = one.next_validity();
            one.round = None;
            if one.granted == 0 {
                one.granted = votes;
            }
        }
        (votes & replaced == 0).then_some(())
    }
}
