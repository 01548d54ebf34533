//! Named configurations. The tests list them, so that the search of a model is only compiled for the tests that run it.
//!
//! `EVERLOCK_MODEL=NAME` explores only this one, which may be long.

use stateright::Checker as _;

use crate::run::{Explorable, explore};
use crate::walk::{Walkable, walk};

/// A configuration of one of the models.
pub struct Named {
    name: &'static str,
    short: bool,
    explore: Box<dyn FnOnce()>,
}

/// Each test run explores it.
pub const SHORT: bool = true;
/// It is only explored by its name.
pub const LONG: bool = false;

/// A configuration for random walks.
pub fn walked<M: Walkable>(name: &'static str, short: bool, walks: u64, model: M) -> Named {
    let explore = Box::new(move || walk(&model, walks, None).assert_properties(&model));
    Named { name, short, explore }
}

/// A configuration for a search of all states.
pub fn named<M: Default + Explorable>(
    name: &'static str,
    short: bool,
    change: impl FnOnce(&mut M),
) -> Named {
    let mut model = M::default();
    change(&mut model);
    let explore = Box::new(|| explore(model, None).assert_properties());
    Named { name, short, explore }
}

/// Explores the short configurations, or the chosen one.
///
/// # Panics
///
/// If a promise is broken, or if an expected event never occurs.
pub fn keep_promises(mut configs: Vec<Named>) {
    let names: Vec<_> = configs.iter().map(|named| named.name).collect();
    let chosen = std::env::var("EVERLOCK_MODEL").ok();
    configs.retain(|named| chosen.as_ref().map_or(named.short, |name| name == named.name));
    assert!(!configs.is_empty(), "EVERLOCK_MODEL must be one of {names:?}");
    for named in configs {
        println!("{}:", named.name);
        (named.explore)();
    }
}
