//! Tests of the proxy from outside, with one file for each hazard. All files are one program, which
//! is linked only once.

#![allow(clippy::unwrap_used, reason = "an error in a test helper should fail the test")]

mod admin;
mod cluster;
mod command_lines;
mod config;
mod cors;
mod disconnect;
mod fencing;
mod forms;
mod hardening;
mod header_timeout;
mod help;
mod http2;
mod identity;
mod insights;
mod layers;
mod limits;
mod locks;
mod log_stalled;
mod node_acl;
mod notify;
mod openapi;
mod outage;
mod panics;
mod printing;
mod recovery;
mod releases;
mod requests;
mod routes;
mod serving_tls;
mod setups;
mod shutdown;
mod support;
mod tls;
mod traces;
mod tune;
mod unix_socket;
mod variables;
