//! What the commands that change the nodes print: the rebuilds during the change, and the state after it.

use std::collections::HashSet;
use std::sync::Arc;

use everlock::cluster::Cluster;
use everlock::observer::{Event, Observer};
use everlock_http_api::millis;
use parking_lot::Mutex;
use serde_json::json;

use super::status::ClusterState;
use crate::settings::{CertificateWarnings, NodeAccess};
use crate::terminal::output::{Result, is_json, print_stderr};

/// A cluster that reports its own rebuilds on standard error.
pub(super) fn observed(nodes: &NodeAccess) -> Result<Cluster> {
    Ok(nodes.for_operator().observer(Arc::new(Rebuilds::default())).cluster()?)
}

#[derive(Default)]
struct Rebuilds {
    /// A rebuild is tried again, and each failure is reported once.
    failures: Mutex<HashSet<String>>,
}

impl Observer for Rebuilds {
    fn event(&self, event: &Event<'_>) {
        match event {
            Event::Rebuilt { node, locks, took, .. } => {
                let took = millis(*took);
                print_stderr(&format!("node {node} is rebuilt: {locks} locks in {took} ms"));
            }
            Event::RebuildFailed { node, fault, .. } => {
                let line = format!("the rebuild of node {node} failed: {fault}");
                if self.failures.lock().insert(line.clone()) {
                    print_stderr(&line);
                }
            }
            _ => CertificateWarnings.event(event),
        }
    }
}

pub(super) fn print(state: &ClusterState, notes: &[String]) {
    if is_json() {
        let object = json!({
            "ready": state.is_ready(),
            "complete": state.is_complete(),
            "maxLease": state.overview.as_ref().map(|overview| millis(overview.max_lease)),
            "recoveryWait": state.overview.as_ref().map(|overview| millis(overview.recovery_wait)),
            "notes": notes,
            "nodes": state.rows,
        });
        println!("{object}");
        return;
    }
    state.print_table();
    for note in notes {
        println!("note: {note}");
    }
}
