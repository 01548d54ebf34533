//! Locks with the library, in the process of the client.

use std::sync::Arc;
use std::time::Duration;

use everlock::{AcquireOptions, Error, Grant, OwnerId, Redlock};

use super::places::Places;
use super::{
    AcquireRequest, Config, DELAY, GrantData, JITTER, Kind, Locks, Miss, PERMITS, Refusal, WORKERS,
};
use crate::record::Stay;
use crate::{LEASE, micros};

pub(crate) struct Library {
    shared: Redlock,
    /// One client for each worker, since events of the observer don't name the request.
    fifo: Vec<(Redlock, Arc<Places>)>,
}

impl Library {
    /// Retries until the client is connected, since the nodes may have faults.
    pub(crate) async fn connect(config: &Config) -> Self {
        let mut fifo = Vec::new();
        for _ in 0..WORKERS {
            let places = Arc::new(Places::default());
            let client = connect(config, Some(&places)).await;
            fifo.push((client, places));
        }
        let shared = connect(config, None).await;
        Self { shared, fifo }
    }
}

async fn connect(config: &Config, places: Option<&Arc<Places>>) -> Redlock {
    loop {
        let mut builder = Redlock::builder().node_urls(&config.to);
        if let Some(timeout) = config.node_timeout {
            builder = builder.node_timeout(timeout);
        }
        if let Some(places) = places {
            builder = builder.observer(Arc::<Places>::clone(places));
        }
        match builder.connect().await {
            Ok(redlock) => return redlock,
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

fn of_kind(options: AcquireOptions, kind: Kind) -> AcquireOptions {
    match kind {
        Kind::Plain | Kind::Pair => options,
        Kind::Permit => options.permits(PERMITS),
        Kind::Reader => options.shared(),
        Kind::Exclusive => options.exclusive(),
    }
}

impl Locks for Library {
    /// The grant, and the client that acquired it.
    type Grant = (Grant, Redlock);

    async fn acquire(
        &self,
        request: &AcquireRequest<'_>,
    ) -> Result<(Self::Grant, GrantData), Miss> {
        let options = AcquireOptions::new()
            .lease(request.lease)
            .retries(request.retries)
            .delay(DELAY)
            .jitter(JITTER)
            .fifo(request.fifo);
        let options = if request.is_unnamed {
            options
        } else {
            options.owner(OwnerId::new(request.owner).unwrap())
        };
        let options = of_kind(options, request.kind);
        let resource = format!("chaos-{}", request.key);
        let own = self.fifo.get(request.worker).filter(|_| request.fifo);
        let redlock = own.map_or(&self.shared, |(redlock, _)| redlock);
        let acquired = if request.kind == Kind::Pair {
            let next = format!("chaos-{}", request.key + 1);
            redlock.acquire_all([resource, next], options).await
        } else {
            redlock.acquire(resource, options).await
        };
        match acquired {
            Ok(grant) => {
                let data = GrantData {
                    token: grant.token().as_u64(),
                    valid_until: micros(grant.valid_until().since_origin()),
                    permit: grant.permit(),
                    next: grant.tokens().get(1).map(|(_, token)| token.as_u64()),
                };
                Ok(((grant, redlock.clone()), data))
            }
            Err(Error::Contended { .. }) => Err("contended"),
            Err(Error::Unavailable { .. }) => Err("unavailable"),
            Err(Error::Lost) if request.kind != Kind::Plain => Err("lost"),
            Err(error) => panic!("{error}"),
        }
    }

    async fn acquire_free(&self, name: &str, kind: Kind) -> Result<Self::Grant, String> {
        let acquired = self.shared.acquire(name, of_kind(AcquireOptions::new(), kind)).await;
        acquired.map(|grant| (grant, self.shared.clone())).map_err(|error| error.to_string())
    }

    fn asks(&self, worker: usize, at: u64) {
        self.fifo[worker].1.begin(at);
    }

    fn stood(&self, worker: usize) -> Vec<Stay> {
        self.fifo[worker].1.end()
    }

    async fn extend(&self, (grant, redlock): &Self::Grant) -> Option<u64> {
        let extension = redlock.extend(grant, LEASE).await.ok()?;
        Some(micros(extension.valid_until().since_origin()))
    }

    async fn renew(
        &self,
        (grant, redlock): &Self::Grant,
        lease: Duration,
        _: u64,
    ) -> Result<u64, Refusal> {
        match redlock.extend(grant, lease).await {
            Ok(extension) => Ok(micros(extension.valid_until().since_origin())),
            Err(error @ Error::Unavailable { .. }) => Err(Refusal::Unavailable(error.to_string())),
            Err(error) => Err(Refusal::Gone(format!("{error:?}"))),
        }
    }

    async fn release(&self, (grant, redlock): Self::Grant) {
        let _ = redlock.release(&grant).await;
    }

    /// A release does not end later grants of the same owner.
    fn released_up_to((grant, _): &Self::Grant) -> u64 {
        grant.token().as_u64()
    }
}
