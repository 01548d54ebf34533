//! Where the nodes are in a Redis Cluster, and which slots should move.

use super::slot_groups::SlotGroups;
use crate::error::ConfigError;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::layout::{PlannedMove, Shape, Tag};
use crate::protocol::vote::Fault;

/// The primaries of a Redis Cluster, and the slots that are everlock's nodes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Placement {
    /// Whether `cluster init` has chosen the slots. Otherwise these are the ones that it would choose by default.
    pub is_initialised: bool,
    /// The primaries that have slots, in the order of their lowest slots.
    pub primaries: Vec<Primary>,
    /// The nodes of each group. A lock needs a quorum of one group.
    pub groups: Vec<Vec<SlotNode>>,
    /// After these moves, no primary has two nodes of a group, as far as there are enough primaries.
    pub moves: Vec<SlotMove>,
}

/// A primary of a Redis Cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Primary {
    /// Its host and port.
    pub address: String,
    /// The number of replicas that follow it; zero if it does not answer.
    pub replicas: usize,
    /// The number of everlock's nodes that it has.
    pub nodes: usize,
    /// Its description of itself, or why it does not answer.
    pub facts: Result<ServerFacts, Fault>,
    /// Whether it refuses all commands while any slot has no primary; `None` if that can't be read.
    pub requires_full_coverage: Option<bool>,
}

/// A node in a Redis Cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlotNode {
    /// Its hash slot.
    pub slot: u16,
    /// The address of the slot's primary; `None` if it has none.
    pub primary: Option<String>,
}

/// A slot that shares its primary with another node of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlotMove {
    /// The index of the group.
    pub group: usize,
    /// The hash slot.
    pub slot: u16,
    /// The address of its present primary.
    pub from: String,
    /// The address of a primary without a node of this group.
    pub to: String,
}

impl Placement {
    /// Reads the layout and the primaries of a Redis Cluster.
    pub(super) async fn read(groups: &SlotGroups) -> Result<Self, ConfigError> {
        let stored = groups.find_layout().await?;
        let is_initialised = stored.is_some();
        let layout = stored.map_or_else(|| groups.choose(Shape::default()), Ok)?;
        let map = groups.slots.map();
        let address = |primary: usize| map.primaries()[primary].to_string();
        let owners = layout.groups().iter().flatten().filter_map(|tag| map.owner(tag.slot()));
        let facts = groups.slots.facts(&map).await.into_iter().enumerate();
        let primaries = facts.map(|(index, primary)| Primary {
            address: address(index),
            replicas: primary.facts.as_ref().map_or(0, |it| it.replicas.try_into().unwrap_or(0)),
            nodes: owners.clone().filter(|owner| *owner == index).count(),
            facts: primary.facts,
            requires_full_coverage: primary.requires_full_coverage,
        });
        let node =
            |tag: &Tag| SlotNode { slot: tag.slot(), primary: map.owner(tag.slot()).map(address) };
        let moves = layout.moves(map.primaries().len(), |slot| map.owner(slot)).into_iter();
        let moves = moves.map(|PlannedMove { group, slot, from, to }| SlotMove {
            group,
            slot,
            from: address(from),
            to: address(to),
        });
        Ok(Self {
            is_initialised,
            primaries: primaries.collect(),
            groups: layout.groups().iter().map(|tags| tags.iter().map(node).collect()).collect(),
            moves: moves.collect(),
        })
    }
}
