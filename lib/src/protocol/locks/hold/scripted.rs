//! The client of a [scripted](crate::protocol::machine::scripted) extension or release.

use std::sync::Arc;
use std::time::Duration;

use super::receipt::ReceiptPart;
use super::{HolderView, NeedsNumber};
use crate::names::{OwnerId, Resource};
use crate::protocol::machine::Machine;
use crate::protocol::machine::scripted::ScriptedClient;
use crate::protocol::op::Hold;
use crate::protocol::shared::PermitNumbers;
use crate::time::Moment;

/// A caller that has only the name of its lock, with a token clock that stands still.
#[derive(Clone)]
pub(crate) struct ScriptedHolder {
    pub(crate) nodes: usize,
    pub(crate) lock: Resource,
    pub(crate) owner: OwnerId,
    pub(crate) share: Option<Arc<PermitNumbers>>,
    pub(crate) step: Option<u64>,
    pub(crate) valid_until: Option<Moment>,
    pub(crate) number: u64,
}

impl<M: Machine<Self, Needs = NeedsNumber, Input = u64>> ScriptedClient<M> for ScriptedHolder {
    fn draw(&mut self, _: NeedsNumber, _: Moment) -> u64 {
        self.number
    }
}

impl HolderView for ScriptedHolder {
    fn nodes(&self) -> usize {
        self.nodes
    }

    fn node_timeout(&self) -> Duration {
        Duration::from_millis(300)
    }

    fn hold(&self) -> Hold<'_> {
        Hold {
            lock: &self.lock,
            owner: &self.owner,
            share: self.share.as_ref(),
            min_hold: Duration::ZERO,
        }
    }

    fn has_grant(&self) -> bool {
        false
    }

    fn step(&self) -> Option<u64> {
        self.step
    }

    fn valid_until(&self) -> Option<Moment> {
        self.valid_until
    }

    fn knows_of_rebuild(&self) -> bool {
        false
    }

    fn is_connecting(&self) -> bool {
        false
    }

    fn reclaimable(&self) -> Option<(Arc<ReceiptPart>, Duration)> {
        None
    }
}
