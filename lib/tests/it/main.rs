//! Tests of the library's public interface, one file for each hazard. They form one program, so they are
//! linked once and run in parallel.

#![allow(clippy::unwrap_used, reason = "a test may panic if something that it needs is missing")]

mod acquire;
mod hold;
mod inspect;
mod lease;
mod members;
mod node;
mod quorum;
mod rebuild;
mod shared;
mod support;
mod tidy;
mod wait;
