//! The promises that hold in every state, and the events that occur in some state.

use stateright::Property;

use super::Config;
use super::state::{Key, Pass, State, members};

/// The name of P1 in the output.
pub const ONE_HOLDER: &str = "P1: one holder within its validity, before and after a rebuild";
/// The name of P4 in the output.
pub const NO_ORPHAN: &str =
    "P4: no server votes with a copy that it got after the lock left all peers";

pub(super) fn of(config: &Config) -> Vec<Property<Config>> {
    let mut properties = vec![
        Property::always(ONE_HOLDER, |_, state: &State| {
            state.clients.iter().any(|client| client.valid == 0)
        }),
        Property::always(NO_ORPHAN, |_, state: &State| {
            !state.servers.iter().any(|one| one.votes && one.key.is_some_and(|key| key.orphan))
        }),
        Property::sometimes("the last new server grants the lock", |_, state: &State| {
            let target = 1 << (state.servers.len() - 1);
            state.clients.iter().any(|client| client.granted & target != 0)
        }),
        Property::sometimes("a lock outlives all rebuilds", |_, state: &State| {
            outlives(state).is_some_and(|key| key.is_of(0))
        }),
    ];
    if config.attempts[1] > 0 {
        properties.push(Property::sometimes("a placeholder protects a lock", |_, state| {
            outlives(state).is_some_and(|key| key.owner.is_none())
        }));
        properties.push(Property::sometimes(
            "a placeholder is reduced",
            |config, state: &State| {
                (0..state.rebuilders.len()).any(|rebuilder| reduces(config, state, rebuilder))
            },
        ));
    }
    if config.next_owners {
        properties.push(Property::sometimes("a holder may inherit", |_, state: &State| {
            outlives(state)
                .and_then(|key| key.next_owner)
                .is_some_and(|next_owner| next_owner.waits_for == 0)
        }));
    }
    if config.extends {
        properties.push(Property::sometimes("a holder extends a copy", |_, state: &State| {
            let holder = &state.clients[0];
            let extended = holder.round.map_or(0, |round| round.votes & !holder.granted);
            // Only a copy outlasts the attempt's validity on a server that did not grant the lock.
            let is_copy =
                |server: usize| state.servers[server].key.is_some_and(|key| key.outlasts & 1 != 0);
            holder.valid == 1 && members(extended).any(is_copy)
        }));
    }
    properties
}

/// The key of the last new server, if that votes and protects a lock that the first old server granted to
/// the first owner.
fn outlives(state: &State) -> Option<Key> {
    let (holder, target) = (&state.clients[0], state.target());
    let holds = target.votes && holder.valid == 1 && holder.granted & 1 != 0;
    target.key.filter(|key| holds && key.outlasts & 1 != 0)
}

/// Whether the rebuilder's next write replaces a placeholder with a lock.
fn reduces(config: &Config, state: &State, rebuilder: usize) -> bool {
    let one = state.rebuilders[rebuilder].as_ref();
    if !one.is_some_and(|one| one.pass == Pass::Compare && one.read == one.peers)
        || state.target().key.is_none_or(|key| key.owner.is_some())
    {
        return false;
    }
    let mut next = state.clone();
    config.write(&mut next, rebuilder, false);
    next.target().key.is_some_and(|key| key.owner.is_some())
}
