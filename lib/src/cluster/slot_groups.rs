//! The groups of a Redis Cluster: their initialisation, their places on the primaries, and the opening of their nodes.
//!
//! Each group is a cluster of its own. They only share the layout, which `cluster init` stores first.
//!
//! [`SlotGroups`] has the groups. [`Placement`] says where their nodes are, and which slots should move. [`Opener`]
//! creates the nodes of one group, with the state that they share.
//!
//! Invariant: while other groups have data, a group without any is not taken for a new one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::admissions::connect_time;
use super::initialising::init_group;
use super::upgrade::with_present_limit;
use super::{Admissions, Cluster, InitOptions, Initialised, NodeUpgrade, Upgrade};
use crate::clock::Clock;
use crate::environment::Environment;
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::redis::{ClientContext, Endpoint, HashSlots, RedisNode};
use crate::node::{ClientNode, Node};
use crate::observer::{Event, Observer};
use crate::protocol::members::admission::{ServerFacts, unfit};
use crate::protocol::members::layout::{Layout, MOST_GROUPS, PlannedMove, Shape, Tag};
use crate::protocol::token::TokenClock;
use crate::protocol::vote::{Fault, FaultKind, majority};

/// How long a Redis Cluster may refuse commands at the start, and another client may take to initialise it.
const PATIENCE: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct SlotGroups {
    pub(super) slots: Arc<HashSlots>,
    opener: Opener,
    /// The groups that an operator's commands use.
    clusters: OnceCell<Vec<Cluster>>,
}

impl SlotGroups {
    pub(crate) fn new(slots: Arc<HashSlots>, opener: Opener) -> Self {
        Self { slots, opener, clusters: OnceCell::new() }
    }

    fn clock(&self) -> &dyn Clock {
        &*self.opener.environment.clock
    }

    /// Repeats a request for a few seconds while the Redis Cluster answers that it is down or moves a slot.
    async fn persist<T, F>(&self, request: impl Fn() -> F) -> Result<T, ConfigError>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let deadline = self.clock().now() + PATIENCE;
        loop {
            let fault = match request().await {
                Ok(done) => return Ok(done),
                Err(fault) => fault,
            };
            if fault.needs_operator() {
                let nodes = vec![(self.slots.id().clone(), fault.to_string())];
                return Err(ConfigError::UnfitNodes {
                    need: "the Redis Cluster can't be used",
                    nodes,
                });
            }
            if fault.kind != FaultKind::Redirected || self.clock().now() >= deadline {
                return Err(ConfigError::Unreachable { problem: fault.to_string() });
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// The stored layout; `None` if the Redis Cluster is not initialised.
    pub(super) async fn find_layout(&self) -> Result<Option<Layout>, ConfigError> {
        self.persist(|| self.slots.find_layout()).await
    }

    /// The layout for the present primaries.
    pub(super) fn choose(&self, shape: Shape) -> Result<Layout, ConfigError> {
        ConfigError::check_number("groups", shape.groups.unwrap_or(1), 1..=MOST_GROUPS)?;
        if let Some(size) = shape.size.filter(|size| ![1, 3, 5].contains(size)) {
            return Err(ConfigError::out_of_bounds("group size", &size, "1, 3 or 5"));
        }
        Layout::choose(&self.slots.map().slots(), shape).map_err(|primaries| {
            let bounds = format!("at most the number of primaries with slots, {primaries}");
            ConfigError::out_of_bounds("group size", &shape.size.unwrap_or(1), bounds)
        })
    }

    /// Opens the groups of the stored layout. With `options`, it stores one if there is none.
    pub(crate) async fn open(
        &self,
        options: Option<InitOptions>,
    ) -> Result<Vec<OpenedNodes>, ConfigError> {
        if let Some(options) = options {
            if let Some(format) = options.format.filter(|format| *format != 3) {
                return Err(ConfigError::out_of_bounds("format", &format, "3 in a Redis Cluster"));
            }
            options.check_limits()?;
        }
        let layout = match (self.find_layout().await?, options) {
            (Some(layout), _) => layout,
            (None, None) => return Err(ConfigError::NotInitialised),
            (None, Some(options)) => {
                let proposal = self.choose(options.shape())?;
                self.persist(|| self.slots.store_layout(&proposal)).await?
            }
        };
        let groups = self.slots.endpoints(&layout);
        let ids: Vec<_> = groups.iter().flatten().map(Endpoint::id).collect();
        self.opener.report(&ids, layout.group_size());
        let open = |group: &Vec<Endpoint>| {
            let mut opened = self.opener.open(group.len(), |index, context| {
                Ok(Arc::new(RedisNode::new(group[index].clone(), index, context)))
            })?;
            opened.cluster.is_single_server = false;
            Ok(opened)
        };
        groups.iter().map(open).collect()
    }

    pub(super) async fn clusters(
        &self,
        options: Option<InitOptions>,
    ) -> Result<&[Cluster], ConfigError> {
        let open = || async {
            Ok::<_, ConfigError>(
                self.open(options).await?.into_iter().map(|it| it.cluster).collect(),
            )
        };
        Ok(self.clusters.get_or_try_init(open).await?)
    }

    /// The options for groups without data. If others have data, and no other client is about to initialise them,
    /// they have lost theirs and must wait.
    pub(crate) async fn protect(&self, groups: &[Cluster], options: InitOptions) -> InitOptions {
        let deadline = self.clock().now() + PATIENCE;
        loop {
            let check = |group: usize| groups[group].check(INTERVAL);
            let seen = join_all((0..groups.len()).map(check)).await;
            let has_data = seen.iter().any(|group| !group.members.is_empty());
            let is_empty = |group: &Admissions| group.members.is_empty() && !group.new.is_empty();
            if !has_data || !seen.iter().any(is_empty) {
                return options;
            }
            if self.clock().now() >= deadline {
                return options.new_servers(false);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    pub(super) async fn init(&self, options: InitOptions) -> Result<Initialised, ConfigError> {
        let groups = self.clusters(Some(options)).await?;
        let options = self.protect(groups, options).await.without_shape();
        let mut each = join_all(groups.iter().map(|group| init_group(group, options))).await;
        let mut all = each.remove(0)?;
        for group in each {
            let group = group?;
            all.is_new |= group.is_new;
            all.guarded.extend(group.guarded);
            all.away.extend(group.away);
        }
        Ok(all)
    }

    /// Fails unless the Redis Cluster has groups of this shape, or could get them on suitable primaries.
    pub(super) async fn check_for_move(
        &self,
        options: InitOptions,
        need: &'static str,
    ) -> Result<(), ConfigError> {
        let shape = options.shape();
        if let Some(groups) = self.clusters.get() {
            let (count, size) = (groups.len(), groups[0].nodes().len());
            if shape.groups.unwrap_or(count) == count && shape.size.unwrap_or(size) == size {
                return Ok(());
            }
            let problem = format!("it has {count} groups of {size} nodes, which can't be changed");
            let nodes = vec![(self.slots.id().clone(), problem)];
            return Err(ConfigError::UnfitNodes { need, nodes });
        }
        self.choose(shape)?;
        let (map, settings) = (self.slots.map(), &self.opener.environment.settings);
        let primaries = map.primaries().iter().zip(self.slots.facts(&map).await);
        let unfit = primaries.filter_map(|(address, primary)| {
            let problem = match primary.facts {
                Ok(facts) => unfit(&facts.of_slot(), settings.allow_eviction)?,
                Err(fault) => fault.to_string(),
            };
            Some((NodeId::new(address.to_string()), problem))
        });
        let nodes: Vec<_> = unfit.collect();
        if nodes.is_empty() { Ok(()) } else { Err(ConfigError::UnfitNodes { need, nodes }) }
    }

    /// A Redis Cluster never had an earlier format.
    pub(super) async fn upgrade(&self) -> Result<Upgrade, ConfigError> {
        let groups = self.clusters(None).await?;
        let seen = groups[0].check(INTERVAL).await;
        if seen.cluster().is_none() {
            seen.require_all("a quorum of the first group is needed")?;
        }
        let cluster = seen.largest.ok_or(ConfigError::NotInitialised)?;
        let cluster = with_present_limit(&groups[0], cluster).await;
        let nodes = groups.iter().flat_map(Cluster::nodes);
        let nodes = nodes.map(|node| (node.id().clone(), NodeUpgrade::Current)).collect();
        Ok(Upgrade { cluster, nodes, format: 3 })
    }
}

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

/// The nodes of one quorum.
pub(crate) struct OpenedNodes {
    pub(crate) environment: Arc<Environment>,
    /// The nodes guard empty servers only while this exists. An operator's commands drop it.
    pub(crate) tokens: Arc<Mutex<TokenClock>>,
    pub(crate) cluster: Cluster,
}

/// The settings that all groups of a client have.
#[derive(Clone)]
pub(crate) struct Opener {
    pub(crate) environment: Environment,
    /// The application's observer.
    pub(crate) observer: Option<Arc<dyn Observer>>,
}

impl Opener {
    /// Opens a group of `count` nodes. `node` creates the one with an index.
    pub(crate) fn open(
        &self,
        count: usize,
        mut node: impl FnMut(usize, &Arc<ClientContext>) -> Result<Arc<dyn Node>, ConfigError>,
    ) -> Result<OpenedNodes, ConfigError> {
        let environment =
            Environment { maintenance_due: Arc::default(), ..self.environment.clone() };
        let environment = Arc::new(environment);
        let (clock, entropy) = (Arc::clone(&environment.clock), Arc::clone(&environment.entropy));
        let tokens = Arc::new(Mutex::new(TokenClock::new(clock.now(), clock.wall())));
        let context = ClientContext::new(count, &environment, &tokens);
        let nodes =
            (0..count).map(|index| Ok(ClientNode::wrap(node(index, &context)?, &environment)));
        let nodes = nodes.collect::<Result<_, ConfigError>>()?;
        let mut cluster = Cluster::new(nodes, clock, entropy, self.observer.clone());
        cluster.refuses_eviction = !environment.settings.allow_eviction;
        cluster.url_init = environment.settings.init;
        cluster.prefix_mistake = environment.settings.prefix_mistake;
        cluster.connect_time = connect_time(environment.settings.node_timeout);
        Ok(OpenedNodes { environment, tokens, cluster })
    }

    /// Tells the observer the nodes of all groups, which have this size.
    pub(crate) fn report(&self, nodes: &[&NodeId], size: usize) {
        self.environment.event(&Event::Opened { nodes, quorum: majority(size) });
        if nodes.len() > size {
            self.environment.event(&Event::Grouped { size });
        }
    }
}
