//! Removes details that no later step depends on, so that there are fewer different states.
//!
//! This must not change which steps are possible later.

use super::Config;
use super::state::{Answer, Client, Command, Confirmation, Heard, Node, Number, Phase, State};

impl State {
    pub(super) fn normalise(&mut self, config: &Config) {
        let running = self.running();
        for client in 0..self.clients.len() {
            self.forget_client(config, client);
        }
        for node in &mut self.nodes {
            if !config.copies && !config.extends.contains(&true) {
                node.released = Default::default();
            }
            node.outlasts &= running;
            node.guard = node.guard.map(|guard| guard & running);
            for owner in 0..node.floors.len() {
                let lowest = lowest_number(config, &self.clients, node, owner);
                let floors = [&mut node.floors, &mut node.floor_bases, &mut node.released];
                for floor in floors.map(|floors| &mut floors[owner]) {
                    if *floor < lowest {
                        *floor = 0;
                    }
                }
            }
        }
        // States that differ only in the order of the nodes are equal.
        self.nodes.sort_unstable();
    }

    fn forget_client(&mut self, config: &Config, client: usize) {
        let one = &mut self.clients[client];
        let releases = |node: &Node| node.links[client].releases();
        one.releasing &= self.nodes.iter().any(releases);
        if one.phase == Phase::Idle {
            *one = Client {
                begun: one.begun,
                releasing: one.releasing,
                round_id: if config.rules.new_round_ids { 0 } else { one.round_id },
                ..Client::default()
            };
        }
        for node in &mut self.nodes {
            let link = &mut node.links[client];
            if one.phase == Phase::Idle {
                link.answer = Answer::None;
                link.heard = Heard::default();
            }
            if !one.follows_extension() {
                link.confirmation = Confirmation::None;
            }
            if one.copied || !one.relies() {
                link.inspection = Confirmation::None;
            }
            if one.phase != Phase::Holding {
                link.counted = 0;
            }
            link.counted &= [3, 2, 0][usize::from(one.over)];
            let kills = |command: &Command| matches!(command, Command::Kill(_));
            if link.lost.iter().all(Vec::is_empty) && !link.sent.iter().any(kills) {
                link.lost.clear();
            }
        }
    }
}

/// The lowest sequence number that may still be compared with an owner's floor. Numbers that come later are
/// higher than all floors.
fn lowest_number(config: &Config, clients: &[Client], node: &Node, owner: usize) -> Number {
    let of_client = |client: usize| {
        let link = &node.links[client];
        let commands = link.lost.iter().flatten().chain(&link.sent);
        let one = &clients[client];
        let copies = [one.extension, if config.first_copies { one.round_id } else { one.copy }];
        let copies = copies.into_iter().filter(|number| *number > 0);
        let sent = commands.filter_map(|command| match command {
            Command::Copy(number) => Some(*number),
            command => command.acquires(),
        });
        sent.chain(copies).min()
    };
    let lowest = config.of_owner(owner).filter_map(of_client).min();
    lowest.unwrap_or(Number::MAX)
}
