//! The fast simulation: random schedules of the real client on nodes in memory.
//!
//! It has no Redis sessions and no Lua. `proxy/tests/deployment/` runs those.

#![allow(clippy::unwrap_used, reason = "a test may panic if something that it needs is missing")]

mod schedules;

mod support {
    pub(crate) mod holds;
    pub(crate) mod prelude;
    pub(crate) mod sim;
    pub(crate) mod sim_clients;
    pub(crate) mod sim_clock;
    pub(crate) mod sim_crowd;
    pub(crate) mod sim_holders;
    pub(crate) mod sim_keys;
    pub(crate) mod sim_kinds;
    pub(crate) mod sim_line;
    pub(crate) mod sim_nodes;
    pub(crate) mod sim_operator;
    pub(crate) mod sim_process;
    pub(crate) mod sim_rolling;
    pub(crate) mod sim_route;
    pub(crate) mod sim_rules;
    pub(crate) mod sim_shares;
    pub(crate) mod sim_sleepers;
    pub(crate) mod sim_terms;
    pub(crate) mod sim_weather;
    pub(crate) mod sim_world;
}
