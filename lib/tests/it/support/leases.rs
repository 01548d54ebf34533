//! Support for the contract's suite: connections with faults, and the subjects that need no servers.

use std::collections::BTreeMap;

use everlock::lease::memory::MemoryLeases;
use everlock::lease::{Backend, Lease, LeaseOptions, ManagedLease};
use everlock_testkit::leases::contract::{Subject, Waiting, Weather};
use everlock_testkit::leases::faulty::{Faults, FaultyBackend, Mishap as CallMishap};

use super::prelude::*;
use super::{LONGEST_LEASE, SILENCE, over};

/// The fault for this weather.
fn mishap(weather: Weather) -> Option<CallMishap> {
    match weather {
        Weather::Fine => None,
        Weather::Silent => Some(CallMishap::RequestLost(SILENCE)),
        Weather::Deaf => Some(CallMishap::ReplyLost(SILENCE)),
        Weather::Slow(late) => Some(CallMishap::RequestDelayed(late)),
        Weather::Lagging(late) => Some(CallMishap::ReplyDelayed(late)),
    }
}

/// A value for each owner, created when it is first needed.
pub(crate) struct ByOwner<T>(Mutex<BTreeMap<String, Arc<T>>>);

impl<T> Default for ByOwner<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> ByOwner<T> {
    pub(crate) fn get(&self, owner: &str, make: impl FnOnce() -> T) -> Arc<T> {
        let mut all = self.0.lock().unwrap();
        let of_owner = all.entry(owner.to_owned());
        Arc::clone(of_owner.or_insert_with(|| Arc::new(make())))
    }
}

/// The process of an owner: its clock, and the faults between it and the backend.
pub(crate) struct Process {
    faults: Faults,
    clock: Arc<TokioClock>,
}

impl Process {
    pub(crate) fn new(origin: Instant) -> Self {
        Self { faults: Faults::none(), clock: Arc::new(TokioClock::new(origin)) }
    }

    pub(crate) fn lease(&self, backend: impl Backend, options: LeaseOptions) -> Arc<dyn Lease> {
        let backend = FaultyBackend::new(backend, self.faults.clone());
        let backend = backend.with_clock(self.clock.clone());
        Arc::new(ManagedLease::new(backend, options))
    }

    pub(crate) fn weather(&self, weather: Weather) -> bool {
        self.faults.plan(move |_| mishap(weather));
        true
    }

    fn suspend(&self, time: Duration) -> bool {
        self.clock.miss(time);
        true
    }
}

/// In-memory leases on tokio's time.
pub(crate) struct MemorySubject {
    origin: Instant,
    leases: MemoryLeases,
    processes: ByOwner<Process>,
}

impl MemorySubject {
    pub(crate) fn new() -> Self {
        let origin = Instant::now();
        Self {
            origin,
            leases: MemoryLeases::with_clock(Arc::new(TokioClock::new(origin))),
            processes: ByOwner::default(),
        }
    }

    fn process(&self, owner: &str) -> Arc<Process> {
        self.processes.get(owner, || Process::new(self.origin))
    }
}

impl Subject for MemorySubject {
    fn lease(&self, options: LeaseOptions) -> Arc<dyn Lease> {
        let process = self.process(options.owner());
        process.lease(self.leases.backend(&options), options)
    }

    fn weather(&self, owner: &str, weather: Weather) -> bool {
        self.process(owner).weather(weather)
    }

    fn suspend(&self, owner: &str, time: Duration) -> bool {
        self.process(owner).suspend(time)
    }

    fn revoke<'a>(&'a self, name: &'a str) -> Waiting<'a, bool> {
        self.leases.revoke(name);
        Box::pin(std::future::ready(true))
    }
}

/// Leases over in-memory nodes, on tokio's time. Each owner has a client and links of its own.
pub(crate) struct QuorumSubject {
    world: World,
    node_clocks: Vec<Arc<TokioClock>>,
    operator: Redlock,
    processes: ByOwner<(Process, Redlock, Vec<FaultyNode>)>,
}

impl QuorumSubject {
    pub(crate) async fn new() -> Self {
        let (world, node_clocks) = World::with_node_clocks(5);
        world.initialise(LONGEST_LEASE).await;
        let operator = world.client(1).await;
        Self { world, node_clocks, operator, processes: ByOwner::default() }
    }

    fn process(&self, owner: &str) -> Arc<(Process, Redlock, Vec<FaultyNode>)> {
        self.processes.get(owner, || {
            let (process, links) = (Process::new(self.world.origin), self.world.links(SILENCE));
            let connecting = over(&links).clock(process.clock.clone()).connect();
            // In-memory nodes respond at once, so `connect` does not wait.
            let client = futures_util::FutureExt::now_or_never(connecting);
            let client = client.expect("in-memory nodes respond at once");
            (process, client.unwrap(), links)
        })
    }
}

/// Releases the lock of its present holder.
pub(crate) async fn revoke(operator: &Redlock, name: &str) -> bool {
    let resource = Resource::new(name).unwrap();
    let votes = operator.inspect(&resource).await.unwrap();
    let owner = votes.into_iter().find_map(|(_, vote)| match vote {
        Vote::Holder { owner, .. } => Some(OwnerId::new(owner).unwrap()),
        _ => None,
    });
    let held = (&resource, &owner.unwrap());
    operator.release(held).await.unwrap();
    true
}

impl Subject for QuorumSubject {
    fn lease(&self, options: LeaseOptions) -> Arc<dyn Lease> {
        let (process, client, _) = &*self.process(options.owner());
        process.lease(client.lease_backend(&options).unwrap(), options)
    }

    fn weather(&self, owner: &str, weather: Weather) -> bool {
        let (process, _, links) = &*self.process(owner);
        for link in links {
            match weather {
                Weather::Silent => link.always(Mishap::RequestLost),
                Weather::Deaf => link.always(Mishap::ReplyLost),
                _ => link.heal(),
            }
        }
        // The quorum client ignores late responses of single nodes, so the whole operation is delayed
        // instead.
        process.weather(match weather {
            Weather::Silent | Weather::Deaf => Weather::Fine,
            other => other,
        })
    }

    fn suspend(&self, owner: &str, time: Duration) -> bool {
        // The time passes for the nodes, too. Otherwise the owner's tokens would be ahead of their clocks.
        for clock in &self.node_clocks {
            clock.miss(time);
        }
        self.process(owner).0.suspend(time)
    }

    fn revoke<'a>(&'a self, name: &'a str) -> Waiting<'a, bool> {
        Box::pin(revoke(&self.operator, name))
    }
}
