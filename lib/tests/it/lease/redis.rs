//! Hazard: a lease on real servers that breaks the contract of leases.

use everlock::lease::{Lease, LeaseOptions};
use everlock_testkit::leases::contract::{self, Subject, Waiting, Weather};

use crate::support::leases::{ByOwner, Process, revoke};
use crate::support::prelude::*;

/// Leases over real servers with one client. Faults are injected before calls reach the client.
struct Servers {
    operator: Redlock,
    processes: ByOwner<Process>,
}

impl Servers {
    fn process(&self, owner: &str) -> Arc<Process> {
        self.processes.get(owner, || Process::new(Instant::now()))
    }
}

impl Subject for Servers {
    fn lease(&self, options: LeaseOptions) -> Arc<dyn Lease> {
        let backend = self.operator.lease_backend(&options).unwrap();
        self.process(options.owner()).lease(backend, options)
    }

    /// Long enough for timely renewals on a busy machine.
    fn ttl(&self) -> Duration {
        2 * SECOND
    }

    fn crowd(&self) -> usize {
        30
    }

    fn weather(&self, owner: &str, weather: Weather) -> bool {
        self.process(owner).weather(weather)
    }

    fn revoke<'a>(&'a self, name: &'a str) -> Waiting<'a, bool> {
        Box::pin(revoke(&self.operator, name))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_over_real_servers_keep_the_contract() {
    let (_cluster, operator) = real(3).await;
    let processes = ByOwner::default();
    let servers = Servers { operator, processes };
    contract::run(&servers).await;
}
