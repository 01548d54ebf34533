//! Tests of the proxy from outside, with one folder for each subject. All files are one program,
//! which is linked only once.

#![allow(clippy::unwrap_used, reason = "an error in a test helper should fail the test")]

mod admin;
mod cli;
mod defaults;
mod hardening;
mod identity;
mod layers;
mod locks;
mod messages;
mod recipes;
mod releases;
mod routes;
mod server;
mod settings;
mod setups;
mod support;
mod traces;
