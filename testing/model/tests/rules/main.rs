//! Hazard: a rule of the protocol that is wrong, missing or not needed.
//!
//! No promise is broken while all rules are on. Each test switches one rule off, and shows which promise
//! breaks.

#![allow(clippy::unwrap_used, reason = "a test may panic when something is missing")]

mod copies;
mod evictions;
mod generations;
mod locks;
mod minimum;
mod moving;
mod node;
mod pauses;
mod permits;
mod rebuild;
mod reclaims;
mod refills;
mod revocations;
mod settings;
mod shares;
mod stale;
mod strays;
mod tickets;
mod together;
mod tokens;

use everlock_model::configs::all;
use everlock_model::run::{Explorable, explore};
use everlock_model::walk::{Walkable, walk};
use stateright::Checker as _;

#[track_caller]
fn breaks(model: impl Explorable, promise: &'static str) {
    println!("{promise}:");
    let steps = explore(model, Some(promise)).assert_any_discovery(promise).into_actions();
    println!("broken in {} steps: {steps:?}", steps.len());
}

/// For models that have too many states for a search.
#[track_caller]
fn breaks_in_a_walk(model: &impl Walkable, promise: &'static str) {
    let found = walk(model, 200_000, Some(promise));
    let steps = found.steps_to(promise).unwrap();
    println!("broken in {} steps: {steps:?}", steps.len());
}

fn may_follow<M: Explorable>(model: &M, state: &M::State, step: &M::Action) -> bool {
    let mut possible = Vec::new();
    model.actions(state, &mut possible);
    possible.contains(step)
}

/// The state after these steps.
fn follow<M: Explorable>(model: &M, steps: &[M::Action]) -> M::State {
    let mut state = model.init_states().remove(0);
    for step in steps {
        assert!(may_follow(model, &state, step), "{step:?} in {state:?}");
        state = model.next_state(&state, step.clone()).unwrap();
    }
    state
}

/// Explores the short configurations of the model `together`, or those of all others.
fn keeps_promises(is_together: bool) {
    let mut configs = all();
    configs.retain(|named| named.short && named.name.starts_with("together") == is_together);
    assert!(!configs.is_empty());
    for named in configs {
        println!("{}:", named.name);
        (named.explore)();
    }
}

#[test]
fn with_all_rules_every_promise_is_kept() {
    keeps_promises(false);
}
