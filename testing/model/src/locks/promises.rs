//! The promises that hold in every state, and the events that occur in some state.

use stateright::Property;

use super::Config;
use super::state::{Answer, Command, Link, Node, Phase, State};
use crate::node::{Entry, Lock};

/// The name of P1 in the output.
pub const ONE_HOLDER: &str = "P1: no node votes for two holders within their validity";
/// The name of P4 in the output.
pub const NOTHING_LEFT: &str = "P4: no lock stays after a release or a cancelled request";

pub(super) fn of(config: &Config) -> Vec<Property<Config>> {
    let mut properties = vec![
        Property::always(ONE_HOLDER, one_holder),
        Property::always(NOTHING_LEFT, nothing_is_left),
        Property::sometimes("a lock taken late is undone", |_, state: &State| {
            any_link(state, |link| link.answer == Answer::Unwanted)
        }),
    ];
    if config.attempts[1] > 0 {
        properties.push(Property::sometimes(
            "a lock is acquired while its last release is in progress",
            |_, state: &State| {
                let holds = |phase| state.clients.iter().any(|one| one.phase == phase);
                state.clients.iter().any(|one| one.releasing) && holds(Phase::Holding)
            },
        ));
    }
    if config.extends.contains(&true) {
        properties.push(Property::sometimes("a node gets a copy", |_, state| {
            let copies = |command: &Command| matches!(command, Command::Copy(_));
            any_link(state, |link| link.sent.iter().any(copies))
        }));
    }
    if config.copies {
        properties.push(Property::sometimes("a holder's copy is stored", |_, state: &State| {
            let holder = &state.clients[0];
            let is_copy = |lock: Lock| lock.entry == Entry::Pinned(holder.copy);
            holder.is_valid() && state.nodes.iter().filter_map(|node| node.lock).any(is_copy)
        }));
    }
    if config.copies && config.extends[0] {
        properties.push(Property::sometimes("a copy confirms an extension", |_, state: &State| {
            let holder = &state.clients[0];
            holder.retried_with_copies && any_link(state, |link| link.counted == 2)
        }));
    }
    if config.lost_data {
        properties.push(Property::sometimes("a node votes after its guard", |_, state: &State| {
            let votes = |node: &Node| node.guard.is_none();
            state.nodes.iter().all(votes)
                && state.lost_data
                && any_link(state, |link| link.counted > 0)
        }));
    }
    properties
}

fn any_link(state: &State, wanted: impl Fn(&Link) -> bool) -> bool {
    let mut links = state.nodes.iter().flat_map(|node| &node.links);
    links.any(wanted)
}

fn one_holder(config: &Config, state: &State) -> bool {
    state.nodes.iter().all(|node| {
        let clients = state.clients.iter().zip(&node.links).zip(config.owners);
        let mut owners = clients
            .filter(|((client, link), _)| client.is_valid() && link.counted > 0)
            .map(|(_, owner)| owner);
        let first = owners.next();
        owners.all(|owner| Some(owner) == first)
    })
}

/// No lock may stay after all clients of its owner are done and the nodes have executed their commands.
fn nothing_is_left(config: &Config, state: &State) -> bool {
    let is_done = |client: usize| {
        let waits = |link: &Link| {
            let unanswered = !link.sent.is_empty() || !link.backlog.is_empty();
            unanswered || link.answer == Answer::Unwanted
        };
        !matches!(state.clients[client].phase, Phase::Trying | Phase::Holding)
            && !state.nodes.iter().any(|node| waits(&node.links[client]))
    };
    state.nodes.iter().all(|node| {
        let Some(lock) = &node.lock else {
            return true;
        };
        let overlapped = state.overlapped && config.of_owner(lock.owner).count() > 1;
        let is_limit = node.may_stay || overlapped || state.crossed_release;
        is_limit || !config.of_owner(lock.owner).all(is_done)
    })
}
