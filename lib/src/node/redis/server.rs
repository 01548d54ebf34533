//! Direct access to the server of a node, beside the commands for locks.

pub(crate) mod clients;
mod evictions;
mod extension;
mod moving;
pub(super) mod waiting_list;

pub(crate) use super::connect::connection::Connection;
use super::ops::rebuilding;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Fault;

/// Direct access to the data of a node, for the commands of operators and for waiting lists. It is bound to one run of the server.
#[derive(derive_more::Debug)]
#[debug("Server")]
pub struct Server(pub(crate) Connection);

impl Server {
    /// The highest token of any lock that has counted on the node, up to this one.
    pub(crate) async fn highest_token(
        &mut self,
        up_to: FencingToken,
    ) -> Result<FencingToken, Fault> {
        rebuilding::highest_token(&mut self.0, up_to).await
    }

    /// See [`Connection::failover_warning`].
    pub(crate) fn failover_warning(&self) -> Option<&'static str> {
        self.0.failover_warning()
    }
}
