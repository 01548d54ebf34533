//! The model of a minimum hold: a job's lock stays until the later of the job's end and the minimum.
//!
//! [`locks`](super::locks) shows that an ordinary lock has at most one holder. Here, a job has acquired one at
//! time zero, on a bare quorum or on all three nodes. It may die at any time, its release may arrive late, and the
//! first node may lose its data and be rebuilt.

use stateright::{Model, Property};

const NODES: usize = 3;
const LEASE: u8 = 3;
const LAST_TIME: u8 = 8;

/// The name of the promise that no rival gets the lock too early.
pub const STAYS: &str = "no quorum is free within the minimum or the validity";
/// The name of the promise that a short job does not keep its lease.
pub const ENDS: &str = "a released lock is free after the rest of the minimum";
/// The name of the promise that a late release does no harm.
pub const BOUNDED: &str = "no key outlasts both the minimum and the last lease";

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The minimum hold. The lease is 3.
    pub minimum: u8,
    /// The rules.
    pub rules: Rules,
}

rules! {
    /// The key lasts for the minimum from the start.
    covers_minimum,
    /// A release leaves the key for the rest of the minimum only.
    shortens,
    /// A release never makes a key last longer.
    never_lengthens,
    /// A rebuild takes a job and its finished entry for one owner.
    same_owner,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Key {
    is_finished: bool,
    expires: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Job {
    Runs,
    Died,
    /// It has sent its release with this rest of the minimum. These nodes have not executed it.
    Ended {
        rest: u8,
        pending: [bool; NODES],
    },
}

/// The state of the first node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Rebuild {
    NotNeeded,
    Lost,
    /// The first witness had a running job, and a finished one.
    Witnessed([bool; 2]),
    Done,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    now: u8,
    keys: [Key; NODES],
    job: Job,
    valid_until: u8,
    /// When the last node executed the release.
    released_at: u8,
    rebuild: Rebuild,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Time passes.
    Tick,
    /// The job extends its lease.
    Extend,
    /// The job dies.
    Die,
    /// The job ends, and sends its release.
    End,
    /// A node executes the release.
    Finish(usize),
    /// The first node loses its data, or the next witness for its rebuild is read.
    Rebuild,
}

impl State {
    fn has(&self, node: usize) -> bool {
        self.keys[node].expires > self.now
    }

    fn voters(&self) -> impl Iterator<Item = usize> {
        usize::from(matches!(self.rebuild, Rebuild::Lost | Rebuild::Witnessed(_)))..NODES
    }

    fn is_free(&self) -> bool {
        self.voters().filter(|node| !self.has(*node)).count() > NODES / 2
    }

    fn peers(&self) -> impl Iterator<Item = Key> {
        (1..NODES).filter(|node| self.has(*node)).map(|node| self.keys[node])
    }

    fn is_valid(&self) -> bool {
        self.job == Job::Runs && self.now < self.valid_until
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let first = if self.rules.covers_minimum { LEASE.max(self.minimum) } else { LEASE };
        let state = |lacking| State {
            now: 0,
            keys: std::array::from_fn(|node| Key {
                is_finished: false,
                expires: if node == lacking { 0 } else { first },
            }),
            job: Job::Runs,
            valid_until: LEASE,
            released_at: 0,
            rebuild: Rebuild::NotNeeded,
        };
        (0..=NODES).map(state).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend((state.now < LAST_TIME).then_some(Action::Tick));
        actions.extend((state.rebuild != Rebuild::Done).then_some(Action::Rebuild));
        if state.is_valid() {
            actions.extend([Action::Extend, Action::Die, Action::End]);
        }
        if let Job::Ended { pending, .. } = state.job {
            actions.extend((0..NODES).filter(|node| pending[*node]).map(Action::Finish));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, now) = (last.clone(), last.now);
        match action {
            Action::Tick => state.now += 1,
            Action::Extend => {
                let confirming: Vec<_> = last.voters().filter(|node| last.has(*node)).collect();
                if confirming.len() <= NODES / 2 {
                    return None;
                }
                state.valid_until = now + LEASE;
                for node in confirming {
                    state.keys[node].expires = last.keys[node].expires.max(now + LEASE);
                }
            }
            Action::Die => state.job = Job::Died,
            Action::End => {
                let rest = self.minimum.saturating_sub(now);
                state.job = Job::Ended { rest, pending: [true; NODES] };
            }
            Action::Finish(node) => {
                let Job::Ended { rest, pending } = &mut state.job else { return None };
                (pending[node], state.released_at) = (false, now);
                let (present, asked) = (last.keys[node].expires, now + *rest);
                let expires = match (self.rules.shortens, self.rules.never_lengthens) {
                    (false, _) => present,
                    (true, true) => present.min(asked),
                    (true, false) => asked,
                };
                if last.has(node) {
                    state.keys[node] = Key { is_finished: true, expires };
                }
            }
            Action::Rebuild => match last.rebuild {
                Rebuild::NotNeeded => {
                    (state.keys[0], state.rebuild) = (Key::default(), Rebuild::Lost);
                }
                Rebuild::Lost => {
                    let has = |is_finished| last.peers().any(|key| key.is_finished == is_finished);
                    state.rebuild = Rebuild::Witnessed([false, true].map(has));
                }
                Rebuild::Witnessed(seen) => {
                    let continues = |key: &Key| {
                        seen[usize::from(key.is_finished)]
                            || (self.rules.same_owner && seen.contains(&true))
                    };
                    let copy = last.peers().filter(continues).max_by_key(|key| key.expires);
                    (state.keys[0], state.rebuild) = (copy.unwrap_or_default(), Rebuild::Done);
                }
                Rebuild::Done => return None,
            },
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(STAYS, |model: &Self, state: &State| {
                !(state.is_free() && (state.now < model.minimum || state.is_valid()))
            }),
            Property::always(ENDS, |_, state: &State| match state.job {
                Job::Ended { rest, pending: [false, false, false] } => {
                    state.now < state.released_at + rest || state.is_free()
                }
                _ => true,
            }),
            Property::always(BOUNDED, |model: &Self, state: &State| {
                state.keys.iter().all(|key| key.expires <= model.minimum.max(state.valid_until))
            }),
            Property::sometimes("a finished job is rebuilt", |_, state: &State| {
                state.rebuild == Rebuild::Done && state.has(0) && state.keys[0].is_finished
            }),
        ]
    }
}
