//! How a node finds its server: at a fixed address, or through Sentinels.

mod pools;

use std::sync::Arc;

use futures_util::future::FutureExt;

use super::moves::Moves;
use super::sentinel::{Asker, Sentinels};
use crate::config::Provider;
use crate::node::redis::connect::certificates::ClientCertificates;
use crate::node::redis::connect::connector::Route;
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::connect::link::Connect;
use crate::node::redis::connect::login::Login;
use crate::node::redis::dns::previous_answer::PreviousAnswer;
use crate::node::redis::url::{Access, Address, Encryption, Servers, Target};
use crate::protocol::members::statements::Statements;
use crate::protocol::names::NodeId;

#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) id: NodeId,
    /// The beginning of all keys.
    pub(crate) prefix: String,
    pub(crate) connect: Connect,
    /// Replaces `connect` for locks and look-ups, if the node shares its connection with others.
    pub(crate) route: Option<Arc<dyn Route>>,
    /// For look-ups, if they have a cheaper way.
    pub(crate) look_up: Option<Connect>,
    pub(crate) can_subscribe: bool,
    /// Whether the node's own connections are known to use TLS.
    pub(crate) has_tls: bool,
    pub(crate) statements: Statements,
    /// Whether DNS can't move the address.
    pub(crate) has_fixed_address: bool,
    pub(crate) previous_answer: PreviousAnswer,
    pub(crate) moves: Moves,
    /// The node's task listens for their failovers.
    pub(crate) sentinels: Option<Arc<Sentinels>>,
}

impl Endpoint {
    pub(crate) fn new(id: NodeId, connect: Connect) -> Self {
        let (prefix, moves) = (String::new(), Moves::default());
        Self {
            id,
            prefix,
            connect,
            route: None,
            look_up: None,
            can_subscribe: true,
            has_tls: false,
            statements: Statements::default(),
            has_fixed_address: false,
            previous_answer: PreviousAnswer::default(),
            moves,
            sentinels: None,
        }
    }

    pub(crate) const fn id(&self) -> &NodeId {
        &self.id
    }

    /// For connections that can't subscribe.
    pub(crate) fn without_subscriptions(self) -> Self {
        Self { can_subscribe: false, ..self }
    }
}

/// The ways to the servers of a target.
pub(crate) enum Located {
    Node(Endpoint),
    Cluster { seeds: Vec<Address>, dialer: Dialer, prefix: String, statements: Statements },
}

impl Target {
    /// Does not connect yet.
    pub(crate) fn locate(
        self,
        tls: &ClientCertificates,
        provider: Option<&Provider>,
        asker: Asker,
    ) -> Result<Located, String> {
        let (id, has_fixed_address) = (self.id(), self.has_fixed_address());
        let Self { servers, access, prefix, statements, .. } = self;
        let login = Login::new(&access, provider, &id);
        let dialer = Dialer::new(&access, tls, &announcers(&servers, &access), login)?;
        let endpoint = match servers {
            Servers::One(address) => {
                let previous_answer = PreviousAnswer::within(statements.stale_time);
                let dialer = dialer.using(previous_answer.clone());
                let connect = move || {
                    let (dialer, address) = (dialer.clone(), address.clone());
                    async move { dialer.open(&address).await }.boxed()
                };
                Endpoint { previous_answer, ..Endpoint::new(id, Arc::new(connect)) }
            }
            Servers::Sentinel { sentinels, name } => {
                through(Sentinels::new(sentinels, name, tls, asker)?, id, dialer)
            }
            Servers::Cluster(seeds) => {
                return Ok(Located::Cluster {
                    seeds,
                    dialer: dialer.for_cluster(),
                    prefix,
                    statements,
                });
            }
        };
        let has_tls = access.encryption != Encryption::None;
        Ok(Located::Node(Endpoint { prefix, has_tls, statements, has_fixed_address, ..endpoint }))
    }
}

/// The hosts of a URL that announce the addresses of servers, and prove their names.
fn announcers<'a>(servers: &'a Servers, access: &Access) -> Vec<&'a str> {
    let addresses: Vec<_> = match servers {
        Servers::One(_) => Vec::new(),
        Servers::Sentinel { sentinels, .. } => {
            let verified = sentinels.iter().filter(|(_, own)| own.encryption == access.encryption);
            verified.map(|(address, _)| address).collect()
        }
        Servers::Cluster(seeds) => seeds.iter().collect(),
    };
    let host = |address: &'a Address| match address {
        Address::Tcp(host, _) => Some(host.as_str()),
        Address::Unix(_) => None,
    };
    addresses.into_iter().filter_map(host).collect()
}

/// Each connection asks the Sentinels again, so that it confirms the server as a new connection to an address does.
fn through(sentinels: Sentinels, id: NodeId, dialer: Dialer) -> Endpoint {
    let sentinels = Arc::new(sentinels);
    let asked = Arc::clone(&sentinels);
    let connect = move || {
        let (dialer, sentinels) = (dialer.clone(), Arc::clone(&asked));
        async move { dialer.open(&sentinels.primary().await?).await }.boxed()
    };
    Endpoint { sentinels: Some(sentinels), ..Endpoint::new(id, Arc::new(connect)) }
}
