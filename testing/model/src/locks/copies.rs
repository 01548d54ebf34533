//! The steps in which a holder stores copies within its validity, and the limits of P4 that follow.

use super::rules::Limit;
use super::state::{Action, Client, Command, Confirmation, Link, Node, Phase, State, validities};
use super::{Config, NODES};

impl Client {
    /// Whether the client relies on its lock, which another process may have released.
    pub(super) fn relies(&self) -> bool {
        matches!(self.phase, Phase::Holding | Phase::Released)
            && self.over <= u8::from(self.extended)
    }
}

impl Config {
    pub(super) fn copy_actions(&self, state: &State, client: usize, actions: &mut Vec<Action>) {
        let one = &state.clients[client];
        if !one.relies() {
            return;
        }
        if one.copy == 0 {
            actions.push(Action::Inspect { client });
        } else if !one.copied && self.may_have_quorum(state, |node| node.links[client].inspection) {
            actions.push(Action::Copy { client });
        }
        if one.phase == Phase::Released && one.extension == 0 && self.extends[client] {
            actions.push(Action::Extend { client });
        }
        let shown = |node: &Node| node.links[client].confirmation;
        let has_gap = state.nodes.iter().any(|node| shown(node) == Confirmation::Absent);
        if has_gap
            && !one.extended
            && !one.retried_with_copies
            && self.may_have_quorum(state, shown)
        {
            actions.push(Action::CopyRetry { client });
        }
    }

    /// Whether one node shows the owner, and a quorum shows it or has not answered.
    fn may_have_quorum(&self, state: &State, shown: impl Fn(&Node) -> Confirmation) -> bool {
        let is_own = |node: &Node| shown(node) == Confirmation::Own;
        let is_shown = state.nodes.len() < NODES || state.nodes.iter().any(is_own);
        is_shown && state.quorum(|node| is_own(node) || shown(node) == Confirmation::None)
            || !self.rules.copy_needs_evidence
    }
}

impl State {
    pub(super) fn inspect(&mut self, config: &Config, client: usize) {
        let round_id = self.clients[client].round_id;
        self.clients[client].copy =
            if config.first_copies { round_id } else { self.next_number(config, client) };
        // If other nodes may reply anything, the replies of these make no difference.
        if self.nodes.len() == NODES {
            for node in &mut self.nodes {
                node.links[client].sent.push(Command::Inspect);
            }
        }
    }

    pub(super) fn copy(&mut self, client: usize) {
        let one = &mut self.clients[client];
        one.copied = true;
        let confirmed = if one.extended { 2 } else { 1 };
        for node in &mut self.nodes {
            let link = &mut node.links[client];
            if link.counted & confirmed == 0 {
                link.sent.push(Command::Copy(one.copy));
            }
        }
    }

    pub(super) fn copy_retry(&mut self, config: &Config, client: usize) {
        let one = &mut self.clients[client];
        one.retried_with_copies = true;
        let (_, extension) = validities(client);
        for node in &mut self.nodes {
            let link = &mut node.links[client];
            if std::mem::take(&mut link.confirmation) == Confirmation::Absent {
                link.sent.push(Command::Copy(one.extension));
            }
            node.outlasts &= !extension;
            node.guard = node.guard.map(|guard| guard & !extension);
        }
        self.extend(config, client);
    }

    /// Call this before a client takes a sequence number.
    pub(super) fn note_crossed_release(&mut self, config: &Config, client: usize) {
        let stores =
            |command: &Command| command.acquires().is_some() || matches!(command, Command::Copy(_));
        let will_store = |link: &Link| link.lost.iter().flatten().chain(&link.sent).any(stores);
        let has_key = |node: &Node| {
            node.lock.is_some_and(|lock| lock.owner == config.owners[client])
                || will_store(&node.links[client])
        };
        self.crossed_release |= self.clients[client].phase == Phase::Released
            && config.forbidden != Some(Limit::UnfinishedRelease)
            && (self.nodes.len() < NODES || self.nodes.iter().any(has_key));
    }

    /// Call this if a node's release number does not show a release.
    pub(super) fn note_missed_release(&mut self, config: &Config, node: usize, limit: Limit) {
        // After its own release, a holder may still answer a late reply to its extension with a copy.
        let may_copy = |one: &Client| {
            one.phase == Phase::Released
                || one.phase == Phase::Done && limit == Limit::LostReleaseNumber
        };
        self.nodes[node].missed_release |=
            self.clients.iter().any(may_copy) && config.forbidden != Some(limit);
    }
}
