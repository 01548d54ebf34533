//! The model of a reader or a permit that deletes a part of a rival's entry on one node.
//!
//! The rival has sent two requests, each with a permit and a total. The first was granted, and the second reached only
//! this node, where the entry has both permits and the lower total. The holder's entry conflicts with nothing on a
//! quorum, which shares a node with that of the rival's grant. Or the rival is granted its request only later, on other
//! nodes, and then extends it with this node's vote.

use stateright::{Model, Property};

use super::KEPT;

const MOST: u8 = 3;

rules! {
    /// The cutoff counts only on nodes where no entry conflicts with the holder's.
    checks_conflicts,
    /// The rival keeps the permits that don't conflict with the holder's entry.
    keeps_permits,
    /// If the holder's permit is beyond the rival's total, that is raised to it, and no further.
    raises_total,
    /// An extension counts only nodes whose total is not above the granted one.
    compares_totals,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Request {
    permit: u8,
    total: u8,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    holder: Request,
    granted: Request,
    /// The rival's entry on the node.
    permits: Vec<u8>,
    total: u8,
    was_cleared: bool,
    is_granted_later: bool,
}

impl Request {
    fn conflicts_with(self, permits: &[u8], total: u8) -> bool {
        permits.iter().any(|permit| *permit == self.permit || *permit > self.total)
            || self.permit > total
    }
}

impl Model for Config {
    type State = State;
    /// The holder deletes what is in its way.
    type Action = ();

    fn init_states(&self) -> Vec<State> {
        let all = || {
            (1..=MOST).flat_map(|total| (1..=total).map(move |permit| Request { permit, total }))
        };
        let states = |holder, granted: Request, other: Request| {
            [false, true].map(|is_granted_later| {
                let first = if is_granted_later { other } else { granted };
                let (permits, total) =
                    (vec![first.permit, other.permit], first.total.min(other.total));
                State { holder, granted, permits, total, was_cleared: false, is_granted_later }
            })
        };
        let pairs = all().flat_map(|holder| all().map(move |granted| (holder, granted)));
        pairs.flat_map(|(one, two)| all().flat_map(move |other| states(one, two, other))).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<()>) {
        let State { holder, granted, .. } = state;
        let conflicts =
            !state.is_granted_later && holder.conflicts_with(&[granted.permit], granted.total);
        if !(state.was_cleared || conflicts && self.rules.checks_conflicts) {
            actions.push(());
        }
    }

    fn next_state(&self, last: &State, (): ()) -> Option<State> {
        let (mut state, holder) = (State { was_cleared: true, ..last.clone() }, last.holder);
        if holder.conflicts_with(&last.permits, MOST) && !self.rules.keeps_permits {
            state.permits.clear();
        }
        state.permits.retain(|permit| !holder.conflicts_with(&[*permit], MOST));
        if holder.permit > state.total {
            state.total = if self.rules.raises_total { holder.permit } else { holder.total };
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, |config: &Self, state: &State| {
                let has_permit = state.permits.contains(&state.granted.permit);
                let has_total = state.total <= state.granted.total;
                let is_extended = has_permit && (has_total || !config.rules.compares_totals);
                has_permit && has_total || state.is_granted_later && !is_extended
            }),
            Property::always("nothing is left in the holder's way", |_, state: &State| {
                !(state.was_cleared && state.holder.conflicts_with(&state.permits, state.total))
            }),
        ]
    }
}
