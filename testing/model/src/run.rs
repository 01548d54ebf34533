//! Explores the models.

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model};

use crate::{
    copy_retries, evictions, generations, locks, permits, rebuild, revocations, settings,
    share_tokens, shares, stale, strays, tickets, tokens,
};

/// A model whose states and steps can be compared and printed.
pub trait Explorable:
    Model<
        State: Clone + Debug + Hash + PartialEq + Send + Sync,
        Action: Clone + Debug + PartialEq + Send + Sync,
    > + Send
    + Sync
    + 'static
{
}

impl Explorable for crate::clock::Config {}
impl Explorable for evictions::Config {}
impl Explorable for crate::evidence::Config {}
impl Explorable for generations::Config {}
impl Explorable for locks::Config {}
impl Explorable for crate::minimum::Config {}
impl Explorable for crate::moving::Config {}
impl Explorable for crate::newcomer::Config {}
impl Explorable for crate::pauses::Config {}
impl Explorable for permits::Config {}
impl Explorable for rebuild::Config {}
impl Explorable for crate::reclaims::Config {}
impl Explorable for crate::reclaims::values::Config {}
impl Explorable for copy_retries::Config {}
impl Explorable for stale::Config {}
impl Explorable for stale::entries::Config {}
impl Explorable for stale::times::Config {}
impl Explorable for strays::Config {}
impl Explorable for crate::succession::Config {}
impl Explorable for revocations::Config {}
impl Explorable for settings::Config {}
impl Explorable for settings::lost::Config {}
impl Explorable for share_tokens::Config {}
impl Explorable for shares::Config {}
impl Explorable for crate::takeover::Config {}
impl Explorable for crate::takeover::quorum::Config {}
impl Explorable for tickets::Config {}
impl Explorable for crate::together::Config {}
impl Explorable for crate::together::attempt::Config {}
impl Explorable for tokens::Config {}
impl Explorable for crate::zones::Config {}

/// Explores a model breadth first: all states, or only until this promise is broken.
pub fn explore<M: Explorable>(model: M, until: Option<&'static str>) -> impl Checker<M> {
    let threads = std::thread::available_parallelism().map_or(1, Into::into);
    let mut builder = model.checker().threads(threads);
    if let Some(promise) = until {
        builder = builder.finish_when(HasDiscoveries::AllOf([promise].into()));
    }
    let checker = builder.spawn_bfs().join();
    println!(
        "{} states, {} steps, depth {}",
        checker.unique_state_count(),
        checker.state_count(),
        checker.max_depth()
    );
    checker
}

/// Prints the steps that break this promise, and panics if there are none.
#[track_caller]
pub fn breaks(model: impl Explorable, promise: &'static str) {
    println!("{promise}:");
    let steps = explore(model, Some(promise)).assert_any_discovery(promise).into_actions();
    println!("broken in {} steps: {steps:?}", steps.len());
}
