//! Turns what a URL says into the ways to its servers.

use std::sync::Arc;

use futures_util::future::FutureExt;

use super::{NamedServers, Target};
use crate::config::Provider;
use crate::names::NodeId;
use crate::node::redis::access::{Address, Encryption, ServerAccess};
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::connect::login::Login;
use crate::node::redis::dns::previous_answer::PreviousAnswer;
use crate::node::redis::look_up::endpoint::Endpoint;
use crate::node::redis::look_up::sentinel::{Asker, Sentinels};
use crate::node::redis::tls::ClientCertificates;
use crate::protocol::members::statements::Statements;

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
        let (id, addressing) = (self.id(), self.addressing());
        let Self { servers, access, prefix, statements, .. } = self;
        let login = Login::new(&access, provider, &id);
        let dialer = Dialer::new(&access, tls, &announcers(&servers, &access), login)?;
        let endpoint = match servers {
            NamedServers::One(address) => {
                let previous_answer = PreviousAnswer::within(statements.answer_life());
                let connect_at = Some(dialer.connect_at(&address));
                let connect = dialer.using(previous_answer.clone()).connect_to(&address);
                Endpoint { previous_answer, connect_at, ..Endpoint::new(id, connect) }
            }
            NamedServers::Sentinel { sentinels, name } => {
                through(Sentinels::new(sentinels, name, tls, asker)?, id, dialer)
            }
            NamedServers::Cluster(seeds) => {
                return Ok(Located::Cluster {
                    seeds,
                    dialer: dialer.for_cluster(),
                    prefix,
                    statements,
                });
            }
        };
        let has_tls = access.encryption != Encryption::None;
        Ok(Located::Node(Endpoint { prefix, has_tls, statements, addressing, ..endpoint }))
    }
}

/// The hosts of a URL that announce the addresses of servers, and prove their names.
fn announcers<'a>(servers: &'a NamedServers, access: &ServerAccess) -> Vec<&'a str> {
    let addresses: Vec<_> = match servers {
        NamedServers::One(_) => Vec::new(),
        NamedServers::Sentinel { sentinels, .. } => {
            let verified = sentinels.iter().filter(|(_, own)| own.encryption == access.encryption);
            verified.map(|(address, _)| address).collect()
        }
        NamedServers::Cluster(seeds) => seeds.iter().collect(),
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
        let opening = async move {
            let (primary, deployment) = sentinels.primary().await?;
            let mut link = dialer.open(&primary).await?;
            link.place.deployment = deployment;
            Ok(link)
        };
        opening.boxed()
    };
    Endpoint { sentinels: Some(sentinels), ..Endpoint::new(id, Arc::new(connect)) }
}
