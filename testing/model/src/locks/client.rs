//! The steps of the clients.

use super::rules::{Kill, Limit, Rules};
use super::server::Reply;
use super::state::{
    Answer, Command, Confirmation, Heard, Link, Node, Number, Phase, State, Validities, When,
    validities,
};
use super::{Config, NODES, QUORUM};
use crate::node::{Acquired, Entry, Extended, Released};

impl Link {
    fn acquire(&mut self, rules: &Rules, round_id: Number, script: bool) {
        let marker = Command::ReadMarker(round_id);
        if !rules.marker_last {
            self.sent.push(marker);
        }
        if script {
            self.sent.push(Command::Acquire(round_id));
        } else {
            self.sent.push(Command::SetIfAbsent(round_id));
            self.sent.push(Command::RaiseIfGreater(round_id));
        }
        if rules.marker_last {
            self.sent.push(marker);
        }
    }
}

impl State {
    pub(super) fn node(&self, name: u8) -> usize {
        let found = self.nodes.iter().position(|node| node.name.0 == name);
        found.unwrap_or_default()
    }

    /// Whether `did` holds for a quorum, assuming that it holds for all nodes that are not explored.
    pub(super) fn quorum(&self, did: impl Fn(&Node) -> bool) -> bool {
        let others = NODES - self.nodes.len();
        self.nodes.iter().filter(|node| did(node)).count() + others >= QUORUM
    }

    /// The validities that have not ended.
    pub(super) fn running(&self) -> Validities {
        let mut running = 0;
        for (client, one) in self.clients.iter().enumerate() {
            let (attempt, extension) = validities(client);
            if matches!(one.phase, Phase::Trying | Phase::Holding) {
                running |= if one.over == 0 { attempt } else { 0 };
                running |= if one.extension > 0 && one.over < 2 { extension } else { 0 };
            }
        }
        running
    }

    pub(super) fn next_number(&mut self, config: &Config, client: usize) -> Number {
        self.note_crossed_release(config, client);
        let clock = &mut self.clocks[config.owners[client]];
        *clock += 1;
        *clock
    }

    pub(super) fn begin(&mut self, config: &Config, client: usize, script: bool) {
        for kin in config.kin(client) {
            let is_behind = |node: &Node| {
                let link = &node.links[kin];
                !link.backlog.is_empty() || kin != client && !link.sent.is_empty()
            };
            let is_heard = !self.nodes.iter().any(is_behind);
            let one = &mut self.clients[kin];
            one.releasing = false;
            self.overlapped |= matches!(one.phase, Phase::Trying | Phase::Holding) || !is_heard;
        }
        let number = self.next_number(config, client);
        let one = &mut self.clients[client];
        one.phase = Phase::Trying;
        one.begun += 1;
        if one.round_id == 0 || config.rules.new_round_ids {
            one.round_id = number;
        }
        for node in &mut self.nodes {
            node.links[client].acquire(&config.rules, one.round_id, script);
        }
    }

    pub(super) fn give_up(&mut self, rules: &Rules, client: usize) {
        let one = &mut self.clients[client];
        one.phase = Phase::Idle;
        for node in &mut self.nodes {
            let link = &mut node.links[client];
            let undoes = match link.answer {
                Answer::None => rules.undo_unanswered,
                answer => answer != Answer::Refused,
            };
            if undoes {
                link.sent.push(Command::Undo(one.round_id));
            }
        }
    }

    pub(super) fn win(&mut self, rules: &Rules, client: usize) {
        let one = &mut self.clients[client];
        one.phase = Phase::Holding;
        for node in &mut self.nodes {
            let link = &mut node.links[client];
            link.counted = u8::from(link.answer == Answer::Taken);
            let is_own = |command: &Command| command.acquires() == Some(one.round_id);
            let lost = link.answer == Answer::None && !link.sent.iter().any(is_own);
            let uncounted = link.answer == Answer::Uncounted;
            link.answer = if lost && rules.undo_lost || uncounted && rules.undo_uncounted {
                Answer::Unwanted
            } else {
                Answer::None
            };
        }
    }

    pub(super) fn take_back(&mut self, node: usize, client: usize) {
        let link = &mut self.nodes[node].links[client];
        link.answer = Answer::None;
        link.sent.push(Command::Undo(self.clients[client].round_id));
    }

    pub(super) fn extend(&mut self, config: &Config, client: usize) {
        let number = self.next_number(config, client);
        self.clients[client].extension = number;
        for node in &mut self.nodes {
            node.links[client].sent.push(Command::Extend(number));
        }
    }

    pub(super) fn extended(&mut self, client: usize) {
        let one = &mut self.clients[client];
        one.extended = true;
        for node in &mut self.nodes {
            let link = &mut node.links[client];
            match link.confirmation {
                Confirmation::Own => link.counted |= 2,
                Confirmation::Absent | Confirmation::Other => {
                    link.sent.push(Command::Copy(one.extension));
                }
                Confirmation::None => {}
            }
        }
    }

    pub(super) fn release(&mut self, config: &Config, client: usize) {
        let one = &self.clients[client];
        let ended = one.has_ended().then(|| one.last_number(&config.rules));
        let number = match ended {
            Some(last) if config.rules.ended_release_spares => last,
            None if config.slow_release && one.phase == Phase::Idle => 0,
            _ => self.next_number(config, client),
        };
        for kin in config.kin(client) {
            let one = &mut self.clients[kin];
            let is_meant = ended.is_none_or(|last| one.round_id <= last);
            if one.phase == Phase::Holding && is_meant {
                one.phase = match one.extension {
                    _ if kin != client => Phase::Released,
                    0 => Phase::Idle,
                    _ => Phase::Done,
                };
            }
        }
        self.clients[client].releasing = ended.is_none();
        self.send_release(client, number);
    }

    fn send_release(&mut self, client: usize, number: Number) {
        for node in &mut self.nodes {
            node.links[client].send_once(Command::Release(number));
        }
    }

    pub(super) fn execute(&mut self, config: &Config, node: usize, client: usize, when: When) {
        loop {
            let command = self.nodes[node].links[client].sent.remove(0);
            if when != When::Full {
                let reply = self.run(config, node, client, command);
                self.read_reply(config, (node, client), command, reply, when);
            } else if let Command::Extend(_) = command {
                self.extend_full(config, node, client, command);
            }
            let Some(next) = self.nodes[node].links[client].sent.first() else {
                return;
            };
            // While no data are lost, it does not matter when the marker is read.
            let at_once =
                config.whole_writes || matches!(next, Command::ReadMarker(_)) && !config.lost_data;
            let same_write = command.acquires().is_some() && command.acquires() == next.acquires();
            if !(at_once && same_write) {
                return;
            }
        }
    }

    pub(super) fn execute_lost(
        &mut self,
        config: &Config,
        node: usize,
        client: usize,
        connection: usize,
    ) {
        let command = self.nodes[node].links[client].lost[connection].remove(0);
        self.run(config, node, client, command);
    }

    /// Extends a lock on a full node. If the rule is off, only the expiry changes.
    fn extend_full(&mut self, config: &Config, node: usize, client: usize, command: Command) {
        let before = self.nodes[node].lock.map(|lock| lock.entry);
        let raises = config.rules.full_node_raises;
        if let (false, Some(Entry::Unpinned(_))) = (raises, before) {
            return;
        }
        let reply = self.run(config, node, client, command);
        if let (false, Some(entry), Some(lock)) = (raises, before, &mut self.nodes[node].lock) {
            lock.entry = entry;
        }
        self.read_reply(config, (node, client), command, reply, When::Full);
    }

    fn run(&mut self, config: &Config, node: usize, client: usize, command: Command) -> Reply {
        let one = (client, &self.clients[client]);
        let had = self.nodes[node].lock;
        let reply = self.nodes[node].run(config, one, command);
        let was_unpinned = had.is_some_and(|lock| matches!(lock.entry, Entry::Unpinned(_)));
        if was_unpinned && matches!(reply, Reply::Released(Released::Deleted)) {
            self.note_missed_release(config, node, Limit::ReleasedUnpinned);
        }
        reply
    }

    fn read_reply(
        &mut self,
        config: &Config,
        (node, client): (usize, usize),
        command: Command,
        reply: Reply,
        when: When,
    ) {
        let one = &self.clients[client];
        let node = &mut self.nodes[node];
        let votes = node.guard.is_none();
        let link = &mut node.links[client];
        match reply {
            Reply::Extended(extended) => {
                if !one.follows_extension() || command != Command::Extend(one.extension) {
                    return;
                }
                link.confirmation = match extended {
                    Extended::For(_) if votes => Confirmation::Own,
                    Extended::Nothing { held: false } => Confirmation::Absent,
                    Extended::Nothing { held: true } => Confirmation::Other,
                    Extended::For(_) | Extended::TooLong(_) => Confirmation::None,
                };
                if one.extended && matches!(extended, Extended::Nothing { .. }) {
                    link.sent.push(Command::Copy(one.extension));
                }
                return;
            }
            Reply::Inspected(shown) => {
                link.inspection = if votes { shown } else { Confirmation::None };
                return;
            }
            Reply::Released(Released::Newer(number)) => {
                if one.releasing || !config.rules.release_repeats_end {
                    self.send_release(client, number);
                }
                return;
            }
            Reply::Released(_) | Reply::Done => return,
            _ if !one.follows(command.acquires()) => return,
            Reply::Set(taken) => link.heard.taken = Some(taken),
            Reply::Raised(greater) => link.heard.greater = Some(greater),
            Reply::Acquired(acquired) => {
                link.heard.taken = Some(matches!(acquired, Acquired::Taken { .. }));
                link.heard.greater = Some(acquired == Acquired::Taken { fenced: true });
            }
            Reply::Votes(votes) => link.heard.votes = Some(votes),
        }
        if when == When::Outbid && link.heard.greater.is_some() {
            link.heard.greater = Some(false);
        }
        let Heard { taken: Some(taken), greater: Some(greater), votes: Some(votes) } = link.heard
        else {
            return;
        };
        link.heard = Heard::default();
        // A marker that was read first does not show a later loss of data.
        let base = node.floor_bases[config.owners[client]];
        let fenced = greater && votes && (one.round_id > base || !config.rules.marker_last);
        link.answer = match one.phase {
            Phase::Trying if !taken => Answer::Refused,
            Phase::Trying if fenced || votes && !config.rules.fences_where_taken => Answer::Taken,
            Phase::Trying => Answer::Uncounted,
            // If the node took the lock late and counts, the lock stays there.
            _ if taken && !fenced && config.rules.undo_uncounted => Answer::Unwanted,
            _ => Answer::None,
        };
    }

    pub(super) fn lose_connection(&mut self, config: &Config, node: usize, client: usize) {
        self.lost_connections += 1;
        let one = &self.clients[client];
        let link = &mut self.nodes[node].links[client];
        let old = std::mem::take(&mut link.sent);
        link.heard = Heard::default();
        link.lost.push(old.clone());
        let every = (1 << link.lost.len()) - 1;
        match config.kill {
            Kill::Every => link.sent.push(Command::Kill(every)),
            Kill::Last => link.sent.push(Command::Kill(every ^ every >> 1)),
            Kill::None => {}
        }
        for command in &old {
            let cleans_up = matches!(command, Command::Undo(_) | Command::Release(_));
            if cleans_up && config.rules.resend && !link.backlog.contains(command) {
                link.backlog.push(*command);
            }
        }
        link.backlog.sort_unstable();
        let is_late = matches!(one.phase, Phase::Holding | Phase::Released);
        let is_own = |command: &Command| command.acquires() == Some(one.round_id);
        if is_late && old.iter().any(is_own) && config.rules.undo_lost {
            link.answer = Answer::Unwanted;
        }
    }

    pub(super) fn resend(&mut self, node: usize, client: usize) {
        let link = &mut self.nodes[node].links[client];
        for command in std::mem::take(&mut link.backlog) {
            link.send_once(command);
        }
    }

    pub(super) fn lose_data(&mut self, config: &Config, node: usize) {
        if self.nodes[node].released.iter().any(|number| *number > 0) {
            self.note_missed_release(config, node, Limit::LostReleaseNumber);
        }
        let running = self.running();
        self.lost_data = true;
        let node = &mut self.nodes[node];
        node.delete();
        node.floors = Default::default();
        node.released = Default::default();
        if config.rules.guard {
            node.guard = Some(running);
            node.floor_bases = self.clocks;
        }
    }
}
