//! Lets the simulation look into a request, and change it. This is no part of the public API.

use super::{RecoveryOp, RecoveryRequest};
use crate::names::Resource;
use crate::protocol::members::marker::change::Change;

impl RecoveryRequest {
    /// Whether it only reads the marker, or confirms the server.
    pub fn is_routine(&self) -> bool {
        matches!(&self.request, RecoveryOp::Confirm(_))
            || matches!(&self.request, RecoveryOp::Mark(change) if *change == Change::READ)
    }

    /// Whether it asks if the node's address leads to this server.
    pub const fn is_look_up(&self) -> bool {
        matches!(self.request, RecoveryOp::LookUp)
    }

    /// Whether it is the last step of a rebuild.
    pub const fn ends_rebuild(&self) -> bool {
        matches!(self.request, RecoveryOp::Mark(Change::Finish { .. }))
    }

    /// The locks that it copies to a node.
    pub fn copies(&self) -> Vec<Resource> {
        let RecoveryOp::Store { locks, .. } = &self.request else { return Vec::new() };
        locks.iter().filter(|(_, lock)| lock.is_some()).map(|(name, _)| name.clone()).collect()
    }

    /// Removes the locks that it copies to a node.
    pub fn drop_copies(&mut self) {
        if let RecoveryOp::Store { locks, .. } = &mut self.request {
            locks.retain(|(_, lock)| lock.is_none());
        }
    }
}
