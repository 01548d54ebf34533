//! Tests of the library's public interface, one file for each hazard. They form one program, so they are
//! linked once and run in parallel.

#![allow(clippy::unwrap_used, reason = "a test may panic if something that it needs is missing")]

mod attacks;
mod attacks_opening;
mod attacks_redis;
mod attacks_waiting;
mod blocking;
mod cancellation;
mod clock_guard;
mod clock_monitor;
mod conformance_differential;
mod conformance_memory;
mod conformance_redis;
mod connecting;
mod coordination;
mod copies;
mod credentials;
mod deferred;
mod ending;
mod eviction;
mod failover;
mod fairness;
mod fencing;
mod fifo;
mod fifo_cost;
mod fuzz_seeds;
mod handing;
mod handles;
mod holding;
mod idle;
mod late_messages;
#[cfg(feature = "kubernetes")]
mod lease_api_server;
mod lease_election;
#[cfg(feature = "kubernetes")]
mod lease_kubernetes;
mod lease_memory;
mod lease_redis;
mod lease_redlock;
mod lease_simulation;
mod line;
mod links;
mod listing;
mod loss_handlers;
mod managed_servers;
mod membership;
mod min_validity;
mod minimum;
mod minority_down;
mod names;
mod nodes_failing;
mod nodes_refusing;
mod observed;
mod one_server;
mod operator;
mod other_clients;
mod permits;
mod pools;
mod power_loss;
mod prefix;
mod quorum_exhaustive;
mod rebuild;
mod redis_cluster;
mod releases;
mod relied_on;
mod renewals;
mod restart;
mod revoking;
mod rotation;
mod schedule;
mod sentinel;
mod several;
mod shares;
mod stale;
mod status;
mod support;
mod suspended;
mod tidy;
mod tls;
#[cfg(feature = "tracing")]
mod traced;
mod under_token;
mod waiting;
mod wakeups;
mod wrong_servers;
