//! Creates the nodes of one group, with the state that they share.

use std::sync::Arc;

use parking_lot::Mutex;

use super::Cluster;
use super::admissions::connect_time;
use crate::environment::Environment;
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::redis::ClientContext;
use crate::node::{ClientNode, Node};
use crate::observer::{Event, Observer};
use crate::protocol::token::TokenClock;
use crate::protocol::vote::majority;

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
