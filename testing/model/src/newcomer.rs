//! The model of a new client that starts while a single server restarts in place, behind a host name.
//!
//! The first client that writes the marker sets the pause. A running client knows that the server has only restarted,
//! and begins the short wait. A new client can't rule out a move, and begins the long one. Both are safe, as
//! [`super::succession`] shows, so the promises here are about time. A tick is half a second.

use stateright::{Model, Property};

use crate::Release;

/// The name of a promise in the output.
pub const WAIT_IS_SHORT: &str = "a restart beside a running client gives the short wait";
/// The name of a promise in the output.
pub const WAIT_BEGINS: &str = "a new client writes the marker if no other one does";

/// For so many ticks, a server counts as one that has just started.
pub const YOUNG: u8 = 4;
/// For so many ticks, a new client leaves such a server to the others.
pub const DELAY: u8 = 2;

rules! {
    /// A new client waits before it writes the marker of a server that has just started.
    yields,
}

/// The configuration of the model. All times are in ticks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules of the present release.
    pub rules: Rules,
    /// The release of the new client.
    pub release: Release,
    /// For so long after its start, the server loads its data and refuses commands.
    pub loading: u8,
    /// The running client writes at most so long after that. `None` if no client runs.
    pub reconnects_within: Option<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Wait {
    Short,
    Long,
}

/// A state of the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    uptime: u8,
    /// The time until the new client writes. `None` before it has found the server.
    delay: Option<u8>,
    wait: Option<Wait>,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The running client finds the server, and writes its marker.
    Reconnect,
    /// The new client finds the server without a marker of its run.
    Arrive,
    /// The new client writes the marker.
    Write,
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let Some(ready_for) = state.uptime.checked_sub(self.loading) else {
            return actions.push(Action::Tick);
        };
        if state.wait.is_some() {
            return;
        }
        let is_due = self.reconnects_within == Some(ready_for) || state.delay == Some(0);
        let may_idle = state.delay.is_some() || ready_for <= 2 * YOUNG;
        actions.extend((!is_due && may_idle).then_some(Action::Tick));
        actions.extend(self.reconnects_within.map(|_| Action::Reconnect));
        actions.extend(state.delay.is_none().then_some(Action::Arrive));
        actions.extend((state.delay == Some(0)).then_some(Action::Write));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = *last;
        match action {
            Action::Tick => {
                state.uptime += 1;
                state.delay = state.delay.map(|left| left - 1);
            }
            Action::Reconnect => state.wait = Some(Wait::Short),
            Action::Arrive => {
                let yields = self.rules.yields && self.release == Release::Present;
                state.delay = Some(if yields && state.uptime < YOUNG { DELAY } else { 0 });
            }
            Action::Write => state.wait = Some(Wait::Long),
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(WAIT_IS_SHORT, |config: &Self, state: &State| {
                state.wait != Some(Wait::Long) || config.reconnects_within.is_none()
            }),
            Property::eventually(WAIT_BEGINS, |_, state: &State| state.wait.is_some()),
        ]
    }
}
