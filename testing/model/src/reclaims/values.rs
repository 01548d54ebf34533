//! The model of the values that a reclaim replaces, on a node that waits.
//!
//! Three acquisitions have followed each other, each with one or both of two permits; a whole lock has both. Those that
//! no later one conflicts with are still held. Reclaims and releases of all three arrive in any order, and a rival
//! makes attempts. The last acquisition may be an upgrade that the node has kept, and whose response was lost.

use std::collections::BTreeSet;

use stateright::{Model, Property};

/// The name of the promise in the output.
pub const STAYS: &str = "P1: the value of a holder stays once it is reclaimed";
/// The name of the promise in the output.
pub const SUCCEEDS: &str = "P3: no value keeps a holder from its reclaim";
/// The name of the promise in the output.
pub const STAYS_FREE: &str = "P4: a lock that is released in the wait is not stored again";

const ACQUISITIONS: usize = 3;
const RIVAL: usize = ACQUISITIONS;
/// The acquisitions of a reader and of its unanswered upgrade.
const READER: usize = 1;
const UPGRADE: usize = 2;

rules! {
    /// A reclaim replaces the values of earlier acquisitions.
    replaces_earlier,
    /// It replaces unpinned values, whatever their sequence numbers.
    replaces_unpinned,
    /// It does not replace the pinned values of later acquisitions.
    keeps_later,
    /// A reader is stored beside its own later upgrade.
    joins_own_upgrade,
    /// It replaces only values that conflict with it.
    only_conflicts,
    /// If the owner's value is of an earlier acquisition, it gets the later `acquired_at`.
    raises_acquired_at,
    /// A release leaves a tombstone, which refuses the reclaims of its acquisition.
    honours_release,
    /// That tombstone does not refuse the owner's later acquisitions, whose tokens are higher.
    compares_token,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Value {
    owner: usize,
    /// One bit for each permit.
    permits: u8,
    acquired_at: usize,
}

impl Value {
    const fn excludes(self, other: Self) -> bool {
        self.owner == other.owner || self.permits & other.permits != 0
    }
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// In the order of their tokens.
    acquisitions: [Value; ACQUISITIONS],
    stored: BTreeSet<Value>,
    /// Its owner neither reclaims nor releases this upgrade, and still relies on its read lock.
    unanswered: Option<Value>,
    is_reclaimed: [bool; ACQUISITIONS],
    is_released: [bool; ACQUISITIONS],
    was_refused: bool,
    was_replaced: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The reclaim of this acquisition arrives. If that has ended, this also stands for a release that was lost.
    Reclaim(usize),
    /// The release of this acquisition arrives.
    Release(usize),
    /// The rival takes these permits, although the node does not vote.
    Attempt(u8),
}

impl State {
    fn is_held(&self, index: usize) -> bool {
        !self.is_released[index]
            && !self.acquisitions[index + 1..]
                .iter()
                .filter(|it| index != READER || Some(**it) != self.unanswered)
                .any(|it| it.excludes(self.acquisitions[index]))
    }

    /// The same beginning with an unanswered upgrade, if the last two acquisitions allow one.
    fn with_unanswered_upgrade(mut self) -> Option<Self> {
        let (reader, upgrade) = (self.acquisitions[READER], self.acquisitions[UPGRADE]);
        self.stored.insert(upgrade);
        (self.unanswered, self.is_reclaimed[UPGRADE]) = (Some(upgrade), true);
        (reader.owner == upgrade.owner && (reader.permits, upgrade.permits) == (1, 3))
            .then_some(self)
    }

    fn release(&mut self, index: usize) {
        let owner = self.acquisitions[index].owner;
        self.stored.retain(|it| it.owner != owner || it.acquired_at > index);
        (self.is_released[index], self.is_reclaimed[index]) = (true, false);
    }

    /// The acquisitions whose releases have arrived.
    fn tombstones(&self) -> impl Iterator<Item = Value> {
        self.acquisitions.into_iter().filter(|it| self.is_released[it.acquired_at])
    }
}

impl Config {
    fn reclaim(self, state: &mut State, index: usize) {
        let (rules, asked) = (self.rules, state.acquisitions[index]);
        let is_same = |it: &Value| (it.owner, it.permits) == (asked.owner, asked.permits);
        let yields = |it: &Value| match it.owner {
            RIVAL => rules.replaces_unpinned,
            _ if it.acquired_at < asked.acquired_at => rules.replaces_earlier,
            _ => !rules.keeps_later,
        };
        let is_in_the_way = |it: &Value| it.excludes(asked) || !rules.only_conflicts && yields(it);
        let is_reader = rules.joins_own_upgrade && is_same(&state.acquisitions[READER]);
        let own_upgrade = state.unanswered.filter(|_| is_reader);
        let (gone, mut kept): (BTreeSet<_>, BTreeSet<_>) = state
            .stored
            .iter()
            .copied()
            .partition(|it| is_in_the_way(it) && Some(*it) != own_upgrade);
        let covers = |it: Value| {
            it.owner == asked.owner
                && (it.acquired_at >= asked.acquired_at || !rules.compares_token)
        };
        let is_released = rules.honours_release && state.tombstones().any(covers);
        if is_released || !gone.iter().all(|it| is_same(it) || yields(it)) {
            state.was_refused |= state.is_held(index);
            return;
        }
        let own = gone.iter().find(|it| is_same(it)).map_or(asked.acquired_at, |it| it.acquired_at);
        kept.insert(Value {
            acquired_at: if rules.raises_acquired_at { own.max(asked.acquired_at) } else { own },
            ..asked
        });
        state.was_replaced |= (0..ACQUISITIONS).any(|other| {
            let Value { owner, permits, .. } = state.acquisitions[other];
            state.is_reclaimed[other]
                && !kept.iter().any(|it| (it.owner, it.permits) == (owner, permits))
        });
        (state.is_reclaimed[index], state.stored) = (state.is_held(index), kept);
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        // Each acquisition has one of the earlier owners or a new one.
        let of = |acquired_at| {
            (0..=acquired_at).flat_map(move |owner| {
                (1..=3).map(move |permits| Value { owner, permits, acquired_at })
            })
        };
        let pairs = of(0).flat_map(|first| of(1).map(move |second| (first, second)));
        let all = pairs.flat_map(|(first, second)| of(2).map(move |third| [first, second, third]));
        all.map(|acquisitions| State {
            acquisitions,
            stored: BTreeSet::new(),
            unanswered: None,
            is_reclaimed: [false; ACQUISITIONS],
            is_released: [false; ACQUISITIONS],
            was_refused: false,
            was_replaced: false,
        })
        .flat_map(|state| state.clone().with_unanswered_upgrade().into_iter().chain([state]))
        .collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let known = if state.unanswered.is_some() { UPGRADE } else { ACQUISITIONS };
        actions.extend((0..known).map(Action::Reclaim).chain((1..=3).map(Action::Attempt)));
        actions.extend((0..known).map(Action::Release));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Reclaim(index) => self.reclaim(&mut state, index),
            Action::Release(index) => state.release(index),
            Action::Attempt(permits) => {
                let unpinned = Value { owner: RIVAL, permits, acquired_at: ACQUISITIONS };
                if !state.stored.iter().any(|it| it.excludes(unpinned)) {
                    state.stored.insert(unpinned);
                }
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(STAYS, |_, state: &State| !state.was_replaced),
            Property::always(SUCCEEDS, |_, state: &State| !state.was_refused),
            Property::always(STAYS_FREE, |_, state: &State| {
                state.tombstones().all(|it| !state.stored.contains(&it))
            }),
            Property::sometimes("two holders reclaim their permits", |_, state: &State| {
                state.is_reclaimed.iter().filter(|it| **it).count() == 2
            }),
        ]
    }
}
