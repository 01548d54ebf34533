//! Hazard: a program that was written against an earlier release no longer compiles, or behaves differently.

#![allow(deprecated, reason = "these are the names that such programs use")]

#[cfg(feature = "metrics")]
mod metrics;
mod old_names;
mod prefix;
mod test_tools;
