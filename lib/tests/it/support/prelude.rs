//! The names that most tests use.

pub(crate) use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
pub(crate) use std::sync::{Arc, Mutex};
pub(crate) use std::time::Duration;

pub(crate) use everlock::clock::{Clock, Moment, SystemClock, WallTime};
pub(crate) use everlock::internal::NewLease;
pub(crate) use everlock::observer::{Event, Observer};
pub(crate) use everlock::protocol::{Fault, FaultKind, Vote};
pub(crate) use everlock::testing::prelude::*;
pub(crate) use everlock::testing::{AcquireMode, Node, Op, RoundId, Turn};
pub(crate) use everlock::{
    AcquireOptions, ConfigError, Error, FencingToken, Grant, Held, LockRef, LossReason, NodeId,
    Outcome, OwnerId, Redlock, RedlockBuilder, Resource,
};
pub(crate) use everlock_testkit::nodes::faulty::{FaultyNode, Mishap};
pub(crate) use everlock_testkit::{
    Dice, Door, FaultProxy, Flow, InitNew, InitialiseNew, RedisCluster, RedisServer, SETTLED,
    TokioClock, Typed, eventually, new_servers,
};
pub(crate) use futures_util::future::join_all;
pub(crate) use tokio::task::{JoinHandle, JoinSet, yield_now};
pub(crate) use tokio::time::{Instant, sleep, timeout};

pub(crate) use super::redis::*;
pub(crate) use super::requests::*;
pub(crate) use super::{World, bare, pair_of_format, simulated, simulated_pair};
