//! The names that most files of the simulation use.

pub(crate) use std::collections::{BTreeMap, BTreeSet};
pub(crate) use std::pin::{Pin, pin};
pub(crate) use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
pub(crate) use std::sync::{Arc, Mutex, OnceLock};
pub(crate) use std::time::Duration;

pub(crate) use everlock::clock::{Clock, Moment, WallTime};
pub(crate) use everlock::protocol::Vote;
pub(crate) use everlock::testing::prelude::*;
pub(crate) use everlock::testing::{
    AcquireMode, Entry, MemoryNode, Node, NodeState, Op, Reply, RoundId,
};
pub(crate) use everlock::{
    AcquireOptions, Error, FencingToken, Grant, Guard, Held, OwnerId, Redlock, Resource,
};
pub(crate) use everlock_testkit::Dice;
pub(crate) use everlock_testkit::history::{History, Hold};
pub(crate) use everlock_testkit::nodes::faulty::{FaultyNode, Mishap};
pub(crate) use strum::VariantArray;
pub(crate) use tokio::time::{Instant, sleep, timeout};

pub(crate) use super::sim::{Notes, Wrong, lock_and_owner, micros, ms};
pub(crate) use super::sim_clients::Client;
pub(crate) use super::sim_clock::SimClock;
pub(crate) use super::sim_nodes::SimNode;
pub(crate) use super::sim_terms::Failures;
pub(crate) use super::sim_world::World;
