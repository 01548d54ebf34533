//! The groups of a Redis Cluster, and their initialisation.
//!
//! Each group is a cluster of its own. They only share the layout, which `cluster init` stores first.
//!
//! Invariant: while other groups have data, a group without any is not taken for a new one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::OnceCell;

use super::initialising::init_group;
use super::opening::{OpenedNodes, Opener};
use super::upgrade::with_present_limit;
use super::{Admissions, Cluster, InitOptions, Initialised, NodeUpgrade, Upgrade};
use crate::clock::Clock;
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::redis::{Endpoint, HashSlots, RedisNode};
use crate::protocol::members::admission::unfit;
use crate::protocol::members::layout::{Layout, MOST_GROUPS, Shape};
use crate::protocol::vote::{Fault, FaultKind};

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
