//! The credentials of a node's connections, which may change.
//!
//! Some services close a connection when its token expires, unless it has logged in with a new one.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use redis::Cmd;
use redis::aio::MultiplexedConnection;

use crate::config::{Credentials, Provider};
use crate::names::NodeId;
use crate::node::redis::access::ServerAccess;
use crate::protocol::vote::{Fault, FaultKind};

/// The provider is asked this often for the credentials of an open connection.
const RENEW_EVERY: Duration = Duration::from_secs(5);
/// A call of the provider is given up after this time.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(30);

type ProviderCall = Shared<BoxFuture<'static, Result<Credentials, String>>>;

#[derive(Clone)]
pub(crate) enum Login {
    Fixed(Option<Credentials>),
    Provided(Arc<Provided>),
}

pub(crate) struct Provided {
    provider: Provider,
    node: NodeId,
    /// The user of the URL.
    user: Option<String>,
    /// A call that has not ended yet. It may take longer than one attempt to connect, so the next one continues it.
    call: Mutex<Option<ProviderCall>>,
}

impl Login {
    /// The provider is used unless the URL has a password.
    pub(crate) fn new(access: &ServerAccess, provider: Option<&Provider>, node: &NodeId) -> Self {
        match provider.filter(|_| access.password.is_none()) {
            None => Self::Fixed(access.credentials()),
            Some(provider) => Self::Provided(Arc::new(Provided {
                provider: provider.clone(),
                node: node.clone(),
                user: access.user.clone(),
                call: Mutex::default(),
            })),
        }
    }

    pub(crate) async fn credentials(&self) -> Result<Option<Credentials>, Fault> {
        match self {
            Self::Fixed(credentials) => Ok(credentials.clone()),
            Self::Provided(provided) => provided.credentials().await,
        }
    }

    /// For a connection that has logged in with these credentials. `None` if they never change.
    pub(crate) fn renewal(
        &self,
        redis: &MultiplexedConnection,
        used: Option<Credentials>,
    ) -> Option<LoginRenewal> {
        let Self::Provided(provided) = self else { return None };
        let (provided, used) = (Arc::clone(provided), Arc::new(Mutex::new(used)));
        Some(LoginRenewal { provided, redis: redis.clone(), used })
    }
}

impl Provided {
    /// An empty user counts as none. So does an empty password without a user.
    async fn credentials(&self) -> Result<Option<Credentials>, Fault> {
        let call = self.call.lock().get_or_insert_with(|| self.begin()).clone();
        let provided = call.await;
        self.call.lock().take_if(|call| call.peek().is_some());
        let provided = provided.map_err(|why| Fault::unsent(FaultKind::NotAuthenticated, why))?;
        let user = provided.user.filter(|user| !user.is_empty()).or_else(|| self.user.clone());
        let is_login = user.is_some() || !provided.password.is_empty();
        Ok(is_login.then_some(Credentials { user, password: provided.password }))
    }

    fn begin(&self) -> ProviderCall {
        let provided = self.provider.clone().provide(self.node.clone());
        let task = tokio::spawn(tokio::time::timeout(PROVIDER_TIMEOUT, provided));
        let ended = async move {
            match task.await {
                Ok(Ok(provided)) => provided,
                Ok(Err(_)) => Err("the provider of credentials did not answer in 30 s".to_owned()),
                Err(_) => Err("the provider of credentials has panicked or was ended".to_owned()),
            }
        };
        ended.boxed().shared()
    }
}

/// Keeps one connection logged in.
#[derive(Clone)]
pub(crate) struct LoginRenewal {
    provided: Arc<Provided>,
    redis: MultiplexedConnection,
    used: Arc<Mutex<Option<Credentials>>>,
}

impl LoginRenewal {
    /// Logs in again whenever the credentials have changed. If the server refuses them, the earlier login stays, and
    /// the next look-up reports the problem.
    pub(crate) async fn run(mut self) {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            let Ok(Some(present)) = self.provided.credentials().await else { continue };
            let is_used = self.used.lock().as_ref() == Some(&present);
            if !is_used && auth(&present).exec_async(&mut self.redis).await.is_ok() {
                *self.used.lock() = Some(present);
            }
        }
    }
}

pub(crate) fn auth(credentials: &Credentials) -> Cmd {
    let mut auth = redis::cmd("AUTH");
    auth.arg(&credentials.user).arg(&credentials.password);
    auth
}
