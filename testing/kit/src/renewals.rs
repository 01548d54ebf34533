//! The cases for renewals and time limits that all clients share. `testing/scenarios/README.md` describes their fields.
//! Times are in milliseconds.
#![allow(missing_docs, reason = "the README has each field")]

use serde::Deserialize;

/// The content of `renewals.json`.
///
/// # Panics
///
/// If the table is not valid.
pub fn table() -> Table {
    serde_json::from_str(include_str!("../../scenarios/renewals.json")).expect("the table is valid")
}

#[derive(Debug, Deserialize)]
pub struct Table {
    pub renewals: Vec<Renewal>,
    pub leases: Vec<Lease>,
    pub releases: Vec<Release>,
}

#[derive(Debug, Deserialize)]
pub struct Renewal {
    pub why: String,
    pub after: After,
    pub lease: u64,
    pub left: u64,
    pub took: u64,
    pub within: Option<u64>,
    pub next: u64,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum After {
    Success,
    #[serde(rename = "success at the limit")]
    SuccessAtTheLimit,
    Failure,
    Silence,
    #[serde(rename = "awaited silence")]
    AwaitedSilence,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Lease {
    pub why: String,
    pub lease: u64,
    pub until_limit: i64,
    pub left: u64,
    pub reserve: u64,
    pub asks: Option<u64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    pub why: String,
    pub lease: u64,
    pub until_limit: i64,
    pub left: u64,
    pub after: Option<u64>,
}
