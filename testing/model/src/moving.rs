//! The model of a move from three old nodes to other ones.
//!
//! Two runs of the command may overlap, stall for ever, and name the same or different targets. A run that can't decide
//! is repeated once. A target stands for all its nodes: each gets the same copy, and [`rebuild`](super::rebuild) covers
//! those that lose it later. Clients of the old nodes keep running, and no holder releases the lock. A node that waits
//! does so for ever.

use stateright::{Model, Property};

const NODES: usize = 3;
const QUORUM: usize = NODES / 2 + 1;

/// The name of the promise of exclusion.
pub const ONE_HOLDER: &str = "the lock is granted at most once";
/// The name of the promise that the deployment does not split.
pub const ONE_TARGET: &str = "at most one target is activated";
/// The name of the promise that a move is not decided in vain. The old nodes would then allow no other one.
pub const KEEPS_COPY: &str = "the target of a decided move is not taken by another run";

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The target of the second run. The first one has target 0.
    pub second_target: usize,
    /// The rules.
    pub rules: Rules,
}

rules! {
    /// A quorum of the old nodes is retired before they are read.
    retires_quorum,
    /// A node on which a move is decided is not retired by another run.
    keeps_decision,
    /// A run decides only on nodes that it has retired, or has read before it claimed its target again.
    compares_run,
    /// A run claims its target again before it decides on nodes that another run has retired.
    claims_again,
    /// A quorum of the old nodes has the decision before the target is activated.
    decides_on_quorum,
    /// A target that has lost data since the copy began waits.
    binds_server,
    /// If fewer than a quorum of the retired nodes have their data, the target waits.
    passes_wait,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Stage {
    #[default]
    Votes,
    Retired(usize),
    Moved(usize),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Old {
    stage: Stage,
    has_lock: bool,
    waits: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Target {
    /// The run that fills it, or has filled it.
    run: Option<usize>,
    /// How often it was claimed again.
    claims: u8,
    is_active: bool,
    has_lock: bool,
    waits: bool,
}

/// The next step of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Next {
    #[default]
    Look,
    /// It has seen this run and these claims in the marker of its target.
    Retire(Option<usize>, u8),
    Copy,
    /// It decides the move of this run, which is its own or one that it continues.
    Decide(usize),
    /// It has read these old nodes, and claims the target of this run again.
    Claim(usize, [Stage; NODES]),
    /// It decides on the nodes that are still as it has read them.
    Insist(usize, [Stage; NODES]),
    Done,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    old: [Old; NODES],
    targets: [Target; 2],
    runs: [Next; 2],
    grants: u8,
    activated: [bool; 2],
    has_lost: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// A client asks the old nodes for the lock, except this one.
    AcquireOld(usize),
    /// A client asks a target for the lock.
    AcquireNew(usize),
    /// A run writes the marker of an old node.
    Mark(usize, usize),
    /// A run takes its next step.
    Step(usize),
    /// An old node returns without the lock.
    LoseOld(usize),
    /// A target returns with its marker, and without the lock.
    Restart(usize),
    /// A target returns empty.
    Empty(usize),
}

impl State {
    fn with(&self, stage: Stage) -> impl Iterator<Item = &Old> + Clone {
        self.old.iter().filter(move |node| node.stage == stage)
    }
}

impl Config {
    fn step(&self, state: &mut State, run: usize) -> Option<()> {
        let (rules, place) = (self.rules, [0, self.second_target][run]);
        let mut target = state.targets[place];
        let needed = |rule: bool| if rule { QUORUM } else { 1 };
        state.runs[run] = match state.runs[run] {
            Next::Look if target.is_active => Next::Done,
            Next::Look => {
                let decided = target.run.filter(|it| state.with(Stage::Moved(*it)).count() > 0);
                decided.map_or(Next::Retire(target.run, target.claims), Next::Decide)
            }
            Next::Retire(seen, claims) => {
                let retired = state.with(Stage::Retired(run)).count();
                let is_changed = (target.run, target.claims) != (seen, claims) || target.is_active;
                if retired < needed(rules.retires_quorum) || is_changed {
                    return None;
                }
                target = Target { run: Some(run), waits: false, ..target };
                Next::Copy
            }
            Next::Copy if target.run == Some(run) && !target.is_active => {
                let retired = state.with(Stage::Retired(run));
                let complete = retired.clone().filter(|node| !node.waits).count();
                target.has_lock |= retired.clone().any(|node| node.has_lock);
                target.waits |= rules.passes_wait && complete < needed(rules.retires_quorum);
                (retired.count() >= needed(rules.retires_quorum)).then_some(Next::Decide(run))?
            }
            Next::Decide(of)
                if state.with(Stage::Moved(of)).count() == 1 && rules.decides_on_quorum =>
            {
                Next::Claim(of, state.old.map(|node| node.stage))
            }
            Next::Claim(of, seen) if target.run == Some(of) && !target.is_active => {
                target.claims += u8::from(rules.claims_again);
                Next::Insist(of, seen)
            }
            Next::Decide(of) | Next::Insist(of, _) if target.run == Some(of) => {
                if state.with(Stage::Moved(of)).count() < needed(rules.decides_on_quorum) {
                    return None;
                }
                (target.is_active, state.activated[place]) = (true, true);
                Next::Done
            }
            _ => return None,
        };
        state.targets[place] = target;
        Some(())
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.grants > 1 {
            return;
        }
        actions.extend((0..NODES).map(Action::AcquireOld));
        for one in 0..2 {
            actions.extend([Action::AcquireNew(one), Action::Step(one)]);
            actions.extend((0..NODES).map(|node| Action::Mark(one, node)));
        }
        if !state.has_lost {
            actions.extend([Action::LoseOld(0), Action::Restart(0), Action::Empty(0)]);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, rules) = (last.clone(), self.rules);
        match action {
            Action::AcquireOld(other) => {
                for (_, node) in state.old.iter_mut().enumerate().filter(|(it, _)| *it != other) {
                    if node.stage != Stage::Votes || node.has_lock || node.waits {
                        return None;
                    }
                    node.has_lock = true;
                }
                state.grants += 1;
            }
            Action::AcquireNew(place) => {
                let target = &mut state.targets[place];
                if !target.is_active || target.has_lock || target.waits {
                    return None;
                }
                target.has_lock = true;
                state.grants += 1;
            }
            Action::Mark(run, node) => {
                let marker = &mut state.old[node].stage;
                *marker = match (last.runs[run], *marker) {
                    (Next::Retire(..), Stage::Moved(_)) if rules.keeps_decision => return None,
                    (Next::Retire(..), _) => Stage::Retired(run),
                    (Next::Insist(..), Stage::Moved(_)) => return None,
                    (Next::Insist(of, seen), found) if found == seen[node] => Stage::Moved(of),
                    (Next::Decide(of), Stage::Retired(by)) if of == by || !rules.compares_run => {
                        Stage::Moved(of)
                    }
                    _ => return None,
                };
            }
            Action::Step(run) => self.step(&mut state, run)?,
            Action::LoseOld(node) => {
                state.old[node] = Old { has_lock: false, waits: true, ..last.old[node] };
                state.has_lost = true;
            }
            Action::Restart(place) => {
                let target = &mut state.targets[place];
                target.waits |= target.is_active || rules.binds_server;
                (target.has_lock, state.has_lost) = (false, true);
            }
            Action::Empty(place) => {
                (state.targets[place], state.has_lost) = (Target::default(), true);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_HOLDER, |_, state: &State| state.grants <= 1),
            Property::always(ONE_TARGET, |_, state: &State| state.activated != [true; 2]),
            Property::always(KEEPS_COPY, |_, state: &State| {
                let is_decided = |run: &usize| state.with(Stage::Moved(*run)).count() >= QUORUM;
                let has_target = |run| state.targets.iter().any(|it| it.run == Some(run));
                state.has_lost || (0..2).filter(is_decided).all(has_target)
            }),
            Property::sometimes(
                "a run finishes where another has retired its nodes",
                |_, state: &State| {
                    let is_taken = |next: &Next| match next {
                        Next::Insist(of, seen) => (0..NODES).any(|node| {
                            seen[node] == Stage::Retired(1 - of)
                                && state.old[node].stage == Stage::Moved(*of)
                        }),
                        _ => false,
                    };
                    state.runs.iter().any(is_taken)
                },
            ),
            Property::sometimes("the second run moves a held lock", |_, state: &State| {
                let has_it = |it: &Target| it.is_active && it.has_lock && it.run == Some(1);
                state.runs[0] == Next::Copy
                    && state.old.iter().any(|node| node.has_lock)
                    && state.targets.iter().any(has_it)
            }),
        ]
    }
}
