//! Records that clients write for the checks, in files that remain after the client has ended.
//!
//! A record is one line of JSON. The client writes it with one call, before it acts on the recorded event. So
//! the records of a killed client are complete up to its last action.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;

use everlock_testkit::history::{Hold, Kind};
use serde::{Deserialize, Serialize};

use crate::outage::Outage;

/// The time for which a ticket is known to have been in the queue of one node.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Stay {
    /// The position of the node, or its slot in a Redis Cluster.
    pub(crate) node: usize,
    pub(crate) from: u64,
    pub(crate) until: u64,
}

/// A request that waited in a FIFO queue, or tried to.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Waited {
    pub(crate) client: usize,
    pub(crate) resource: usize,
    pub(crate) asked: u64,
    /// When it got the lock; otherwise the last time at which it certainly still waited.
    pub(crate) ended: u64,
    pub(crate) won: bool,
    /// The nodes that are known to have had its ticket.
    pub(crate) stood: Vec<Stay>,
}

/// The fields of [`Hold`], for serde.
#[derive(Deserialize, Serialize)]
#[serde(remote = "Hold")]
struct HoldFields {
    client: usize,
    resource: usize,
    owner: String,
    token: u64,
    asked: u64,
    acquired: u64,
    valid_until: u64,
    released: Option<u64>,
}

/// One record.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Note {
    /// The client got a lock. `fresh` is false for an extension and for a repeated acquire.
    Held {
        #[serde(with = "HoldFields")]
        hold: Hold,
        kind: Kind,
        permit: Option<u32>,
        fresh: bool,
    },
    /// The client is about to release its grants up to this token.
    Freed { resource: usize, owner: String, token: u64, at: u64 },
    /// The client waited in a FIFO queue.
    Waited(Waited),
    /// An acquire ended without a lock.
    Missed { why: String },
    /// The client is about to renew a lock that is held for long. Each such hold has an owner of its own.
    Renewing { owner: String },
    /// The renewal has succeeded between these times.
    Renewed { from: u64, until: u64 },
    /// A free name was acquired with the default options, in this many microseconds.
    Free { took: u64 },
    /// A lock was lost, or a free one was refused.
    Outage(Outage),
}

/// The file of one client.
pub(crate) struct Notes(File);

impl Notes {
    pub(crate) fn create(path: &Path) -> Self {
        let file = OpenOptions::new().create_new(true).append(true).open(path);
        Self(file.unwrap())
    }

    pub(crate) fn add(&self, note: &Note) {
        let line = serde_json::to_string(note).unwrap() + "\n";
        (&self.0).write_all(line.as_bytes()).unwrap();
    }
}

/// The records of a file, in order.
pub(crate) fn read(path: &Path) -> Vec<Note> {
    let text = std::fs::read_to_string(path).unwrap();
    let parse = |line: &str| -> Note {
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))
    };
    text.lines().map(parse).collect()
}
