//! Hazard: a rule of the protocol that is wrong, missing or not needed.
//!
//! No promise is broken while all rules are on. Each test switches one rule off, and shows which promise
//! breaks.

#![allow(clippy::unwrap_used, reason = "a test may panic when something is missing")]

mod clock;
mod copies;
mod copy_retries;
mod evictions;
mod evidence;
mod generations;
mod locks;
mod minimum;
mod moving;
mod newcomer;
mod pauses;
mod permits;
mod promises;
mod rebuild;
mod reclaims;
mod revocations;
mod settings;
mod shares;
mod stale;
mod strays;
mod succession;
mod takeover;
mod tickets;
mod tokens;
mod zones;

use everlock_model::run::{Explorable, breaks};
use everlock_model::walk::{Walkable, walk};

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
