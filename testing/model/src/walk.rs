//! Seeded random walks, for models that have too many states for a search.
//!
//! Each walk has its own weights for the steps, so some clients and servers are much slower than others.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::mem::discriminant;

use stateright::{Expectation, Model};

use crate::run::Explorable;
use crate::{generations, rebuild};

const MAX_STEPS: usize = 200;

/// A model for random walks.
pub trait Walkable: Explorable<Action: Hash> {
    /// Whether walks should seldom take this step, because it destroys what earlier steps have built.
    fn is_rare(_action: &Self::Action) -> bool {
        false
    }
}

impl Walkable for generations::Config {}
impl Walkable for crate::together::Config {}

impl Walkable for rebuild::Config {
    fn is_rare(action: &rebuild::Action) -> bool {
        use rebuild::Action::{EndValidity, GiveUp, LoseCopies, Read, Release};
        matches!(
            action,
            GiveUp { .. }
                | Release { .. }
                | EndValidity { .. }
                | LoseCopies
                | Read { stray: Some(_), .. }
        )
    }
}

/// The first steps that broke each promise, or led to each expected event.
pub struct Found<M: Model>(BTreeMap<&'static str, Vec<M::Action>>);

impl<M: Explorable> Found<M> {
    /// The steps that broke this promise, or led to this event.
    pub fn steps_to(&self, property: &str) -> Option<&[M::Action]> {
        self.0.get(property).map(Vec::as_slice)
    }

    /// Checks the result.
    ///
    /// # Panics
    ///
    /// If a promise was broken, or if an expected event never occurred.
    pub fn assert_properties(&self, model: &M) {
        for property in model.properties() {
            let steps = self.steps_to(property.name);
            let is_expected = property.expectation == Expectation::Sometimes;
            assert_eq!(steps.is_some(), is_expected, "{}: {steps:?}", property.name);
        }
    }
}

/// Makes this number of walks, or fewer if this promise is broken.
pub fn walk<M: Walkable>(model: &M, walks: u64, until: Option<&str>) -> Found<M> {
    let (starts, properties) = (model.init_states(), model.properties());
    let mut found = BTreeMap::new();
    let (mut walked, mut total) = (0, 0);
    for (seed, start) in (0..walks).zip(starts.iter().cycle()) {
        let (mut state, mut steps) = (start.clone(), Vec::new());
        while steps.len() < MAX_STEPS {
            let Some((action, next)) = step(model, &state, seed, steps.len()) else { break };
            state = next;
            steps.push(action);
            for property in &properties {
                let is_expected = property.expectation == Expectation::Sometimes;
                if (property.condition)(model, &state) == is_expected {
                    found.entry(property.name).or_insert_with(|| steps.clone());
                }
            }
        }
        walked += 1;
        total += steps.len();
        if until.is_some_and(|promise| found.contains_key(promise)) {
            break;
        }
    }
    println!("{walked} walks, {total} steps");
    Found(found)
}

/// Takes a random step. `None` if none is possible.
fn step<M: Walkable>(
    model: &M,
    state: &M::State,
    seed: u64,
    index: usize,
) -> Option<(M::Action, M::State)> {
    let mut actions = Vec::new();
    model.actions(state, &mut actions);
    let weight = |action: &M::Action| {
        let usual = if M::is_rare(action) { 1 } else { 32 };
        usual << (random((seed, discriminant(action))) % 7 + random((seed, action)) % 7)
    };
    let mut weights: Vec<u64> = actions.iter().map(weight).collect();
    while !actions.is_empty() {
        let mut rest = random((seed, index, actions.len())) % weights.iter().sum::<u64>();
        let is_drawn = |weight: &u64| rest.checked_sub(*weight).map(|left| rest = left).is_none();
        let drawn = weights.iter().position(is_drawn)?;
        weights.swap_remove(drawn);
        let action = actions.swap_remove(drawn);
        if let Some(next) = model.next_state(state, action.clone()) {
            return Some((action, next));
        }
    }
    None
}

/// A number that looks random, and is the same for the same value.
fn random(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
