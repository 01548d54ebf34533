//! The proxies and the nodes of one run, the links between them, and their faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use everlock::node::Node;
use everlock::{Redlock, Resource};
use everlock_proxy::config::{Limits, Settings, Sources};
use everlock_proxy::{App, Authenticator, Recorders, serve_body};

use everlock_testkit::Dice;
use everlock_testkit::history::{Event, Response, Schedule, Stopped};
use everlock_testkit::workload::{Proxies, burst};
use futures_util::future::join_all;
use serde_json::Value;
use tokio::sync::{Mutex, Notify, oneshot};
use tokio::time::sleep;

use crate::connection::Connection;
use crate::notes::Notes;
use crate::plan::{CLIENTS, Fault, Harm, Link, Message, Plan};
use crate::process::{Process, REQUEST};
use crate::servers::Servers;
use crate::single::Single;
use crate::wire::Wire;

/// The beginning of the keys on the nodes.
const PREFIX: &str = "e";
/// A node must vote again within this time after its restart.
const RECOVERY: Duration = Duration::from_mins(1);
/// The Redis client has a new connection this many microseconds after a cut.
const RECONNECT: u64 = 400_000;
/// A stall that must be alone waits this long for its message, and then begins anyway.
const STALL_WITHIN: Duration = Duration::from_millis(500);
/// The simulated Redis server publishes no releases, so its waiters try again after this many milliseconds.
const RETRY_DELAY: u64 = 300;

static LIMITS: LazyLock<Limits> = LazyLock::new(|| {
    let flags = BTreeMap::from([("dev".into(), vec!["true".into()])]);
    let sources = Sources { flags, env: Vec::new() };
    Settings::read(sources).unwrap().limits
});

struct Proxy {
    process: Arc<Process>,
    /// Whether it has a single node, and has answered its last acquire with 503.
    is_unavailable: AtomicBool,
    /// A move replaces them.
    running: parking_lot::Mutex<Option<(Redlock, Arc<App>)>>,
}

enum Nodes {
    Quorum(Arc<Servers>),
    Single(Single),
}

pub(crate) struct World {
    pub(crate) notes: Arc<Notes>,
    nodes: Nodes,
    max_lease: u64,
    /// The clients that have stopped renewing.
    negligent: parking_lot::Mutex<BTreeSet<usize>>,
    /// By client and proxy: when the last request was sent, if a fault has closed its connection.
    closed: parking_lot::Mutex<BTreeMap<(usize, usize), u64>>,
    proxies: Vec<Proxy>,
    wires: Vec<(Link, Arc<Wire>)>,
    /// Nodes restart one at a time.
    restarting: Mutex<()>,
    /// When a fault that must be alone may begin. It is locked during such a fault.
    rested_at: Mutex<u64>,
}

impl World {
    pub(crate) async fn open(plan: &Plan, is_traced: bool) -> Arc<Self> {
        let notes = Arc::new(Notes::new(is_traced));
        let wires = plan.delays.iter().map(|(link, delay)| (*link, Wire::new(*delay, &notes)));
        let wires = wires.collect();
        let servers = match plan.nodes.len() {
            1 => Nodes::Single(Single::open(plan, &notes).await),
            _ => Nodes::Quorum(Servers::open(plan, &notes).await),
        };
        let proxy = |(number, skew)| Proxy {
            process: Process::new(number, skew, &notes),
            is_unavailable: false.into(),
            running: None.into(),
        };
        let proxies = plan.proxies.iter().copied().enumerate().map(proxy).collect();
        let (negligent, closed, restarting, rested_at) = Default::default();
        let world = Self {
            notes,
            nodes: servers,
            max_lease: plan.max_lease,
            negligent,
            closed,
            proxies,
            wires,
            restarting,
            rested_at,
        };
        world.start_proxies().await;
        Arc::new(world)
    }

    async fn start_proxies(&self) {
        join_all(self.proxies.iter().map(|proxy| self.start(proxy))).await;
    }

    async fn start(&self, Proxy { process, running, .. }: &Proxy) {
        let wire = |node| self.wire(Link::Node { proxy: process.number, node });
        let builder = match &self.nodes {
            Nodes::Single(single) => single.client(process, wire(0)),
            Nodes::Quorum(servers) => {
                let connect = |node| {
                    Arc::new(Connection::new(process, servers, node, wire(node))) as Arc<dyn Node>
                };
                let builder = Redlock::builder().nodes((0..servers.memory.len()).map(connect));
                builder.clock(process.clone()).entropy(process.clone())
            }
        };
        let redlock = builder.global_prefix("").connect().await.unwrap();
        let (limits, open) = (LIMITS.clone(), Authenticator::open());
        let app = App::new(redlock.clone(), PREFIX, limits, open, Recorders::default());
        *running.lock() = Some((redlock, app));
    }

    /// Sometimes replaces a proxy that can't reach the single node by one whose clock is wrong by a minute.
    async fn start_in_outage(&self, proxy: usize, seed: u64) {
        let (proxy, dice) = (&self.proxies[proxy], Dice::stream(seed, 1));
        if matches!(&self.nodes, Nodes::Single(it) if it.init.is_some()) && dice.one_in(2) {
            let seconds = if dice.one_in(2) { 60 } else { -60 };
            self.notes.count("start with a wrong clock");
            self.notes
                .say(format_args!("proxy {} starts, {seconds} s ahead", proxy.process.number));
            proxy.process.ahead.store(seconds * 1_000_000, Ordering::Relaxed);
            self.start(proxy).await;
        }
    }

    /// Whether no proxy grants locks on the single node.
    pub(crate) fn is_paused(&self) -> bool {
        self.proxies.iter().all(|proxy| proxy.is_unavailable.load(Ordering::Relaxed))
    }

    const fn is_single(&self) -> bool {
        matches!(self.nodes, Nodes::Single(_))
    }

    fn wire(&self, link: Link) -> Arc<Wire> {
        Arc::clone(&self.wires.iter().find(|(of, _)| *of == link).unwrap().1)
    }

    /// Lets a fault happen once the deployment has rested from the last one, and waits until all nodes vote again.
    pub(crate) async fn suffer_alone(self: &Arc<Self>, fault: Fault) {
        let mut rested_at = self.rested_at.lock().await;
        self.notes.wait_until(|| *rested_at).await;
        self.suffer(fault).await;
        if let Harm::Stall { proxy, .. } = fault.harm {
            sleep(STALL_WITHIN).await;
            self.proxies[proxy].process.stall_if(|_| true);
        }
        let end = self.notes.events.lock().iter().filter_map(end_of_fault).max();
        self.notes.wait_until(|| end.unwrap_or(0)).await;
        if let Nodes::Quorum(servers) = &self.nodes {
            until_all_vote(servers).await;
        }
        *rested_at = self.notes.now() + Schedule::REST.as_secs() * 1_000_000;
    }

    /// Lets a fault happen now, and waits for its end.
    pub(crate) async fn suffer(self: &Arc<Self>, Fault { at, length, harm }: Fault) {
        let (notes, from) = (&self.notes, self.notes.now());
        let until = from + length * 1_000;
        notes.record(Event::Fault { at: from });
        match harm {
            Harm::Stall { proxy, stall } => {
                let process = &self.proxies[proxy].process;
                process.stalls.lock().push((stall, length));
                if stall.is_due {
                    sleep(Duration::from_millis(2)).await;
                    if let Some(late) =
                        process.stalls.lock().iter_mut().find(|it| **it == (stall, length))
                    {
                        late.1 -= 1;
                    }
                    process.stall_if(|waiting| *waiting == stall);
                }
                return;
            }
            Harm::Restart { node } => {
                notes.count("restart");
                return self.restart(node, length).await;
            }
            Harm::Incident(incident) => {
                let Nodes::Single(single) = &self.nodes else {
                    panic!("{harm:?} needs a single node")
                };
                let _alone = self.restarting.lock().await;
                return Box::pin(single.suffer(
                    incident,
                    length,
                    &Dice::new(at),
                    (self.start_proxies(), self.start_in_outage(0, at)),
                ))
                .await;
            }
            Harm::Burst { proxy, size } => {
                let grants = burst(&View { world: Arc::clone(self), client: 0 }, proxy, size).await;
                (0..grants).for_each(|_| notes.count("grant in a burst"));
            }
            Harm::NoRenewals { client } => _ = self.negligent.lock().insert(client),
            Harm::LateDisconnects { proxy } => {
                self.proxies[proxy].process.deaf_until.fetch_max(until, Ordering::Relaxed);
            }
            Harm::Delay(link) => {
                self.wire(link).hold(until);
                notes.record(outage(link, from, until, 0));
            }
            Harm::Cut(link) => {
                self.wire(link).cut(until);
                notes.record(outage(
                    link,
                    from,
                    until,
                    if self.is_single() { RECONNECT } else { 0 },
                ));
            }
        }
        notes.say(format_args!("{harm:?} for {length} ms"));
        if let Harm::Cut(Link::Node { proxy, .. }) = harm
            && let Ok(_no_incident) = self.restarting.try_lock()
        {
            Box::pin(self.start_in_outage(proxy, at)).await;
        }
        notes.wait_until(|| until).await;
        if let Harm::Cut(Link::Node { proxy, .. }) = harm
            && !self.is_single()
        {
            self.proxies[proxy].check_nodes_soon();
        }
    }

    /// Restarts a node of a quorum that is down for this many milliseconds, and waits until it votes again.
    pub(crate) async fn restart(&self, node: usize, length: u64) {
        let Nodes::Quorum(servers) = &self.nodes else { return };
        let _alone = self.restarting.lock().await;
        let from = self.notes.now();
        let until = from + length * 1_000;
        self.notes.say(format_args!("node {node} is down for {length} ms, and then empty"));
        for proxy in 0..self.proxies.len() {
            self.wire(Link::Node { proxy, node }).cut(until);
        }
        servers.restart(node);
        self.notes.wait_until(|| until).await;
        self.proxies.iter().for_each(Proxy::check_nodes_soon);
        until_all_vote(servers).await;
        self.notes.record(Event::NodeLost { node, from, until: self.notes.now() });
        self.notes.say(format_args!("node {node} votes again"));
    }

    /// Whether any node has a value for this key.
    pub(crate) fn stores(&self, key: &str) -> bool {
        let name = Resource::new(format!("{PREFIX}:anonymous:{key}")).unwrap();
        match &self.nodes {
            Nodes::Quorum(servers) => (servers.memory.iter())
                .any(|node| node.read(|data, now| data.holder(&name, now).is_some())),
            Nodes::Single(single) => single.has(name.as_str()),
        }
    }

    /// Records that an acquire has gone on until now, although its client has left.
    fn record_unread_grant(&self, request: &Value, from: u64) {
        let Some(owner) = request["uuid"].as_str().and_then(|it| it.strip_prefix("u#")) else {
            return;
        };
        let (until, lease) = (self.notes.now(), request["lease"].as_u64().unwrap() * 1_000);
        let keys = request["also"].as_array().into_iter().flatten().chain([&request["key"]]);
        for key in keys.filter_map(Value::as_str) {
            let (key, owner) = (key.to_owned(), owner.to_owned());
            self.notes.record(Event::Acquiring {
                key,
                owner,
                from,
                until,
                lease,
                is_answered: false,
            });
        }
    }

    /// Drops the stalls that have not begun, and ends an old primary.
    pub(crate) fn end_faults(&self) {
        if let Nodes::Single(single) = &self.nodes {
            single.end_old_primary();
        }
        self.proxies.iter().for_each(|proxy| proxy.process.stalls.lock().clear());
    }
}

async fn until_all_vote(servers: &Servers) {
    let rebuilding = async {
        while !servers.all_vote() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(RECOVERY, rebuilding).await.expect("each node votes again");
}

/// When the fault of this event is over, with the pause that it causes.
const fn end_of_fault(event: &Event) -> Option<u64> {
    match *event {
        Event::Pause { until, .. }
        | Event::LinkDown { until, .. }
        | Event::NodeLost { until, .. }
        | Event::DataLost { until, .. }
        | Event::Refusing { until, .. }
        | Event::Moved { until, .. } => Some(until),
        _ => None,
    }
}

/// The event for a link that carries nothing. A proxy needs the time to `reconnect`, too.
fn outage(link: Link, from: u64, until: u64, reconnect: u64) -> Event {
    match link {
        Link::Node { proxy, node } => {
            Event::LinkDown { proxy, node, from, until: until + reconnect }
        }
        Link::Client { client, proxy } => Event::Pause {
            of: Stopped::ClientLink { client: CLIENTS[client].into(), proxy },
            from,
            until,
        },
    }
}

/// The deployment, as one client reaches it.
pub(crate) struct View {
    pub(crate) world: Arc<World>,
    pub(crate) client: usize,
}

impl Proxies for View {
    fn count(&self) -> usize {
        self.world.proxies.len()
    }

    fn max_lease(&self) -> u64 {
        self.world.max_lease
    }

    fn now(&self) -> u64 {
        self.world.notes.now()
    }

    async fn send(&self, proxy: usize, path: &'static str, body: &Value) -> Option<Response> {
        if path == "/lock/extend" && self.world.negligent.lock().contains(&self.client) {
            return None;
        }
        let mut body = body.clone();
        let polls = path == "/lock/acquire" && self.world.is_single();
        if polls && self.world.proxies[proxy].is_unavailable.load(Ordering::Relaxed) {
            // Waits in the pause would take most of the time of a run.
            body["wait"] = 0.into();
        } else if polls {
            body["retryDelay"] = RETRY_DELAY.into();
        }
        let wire = self.world.wire(Link::Client { client: self.client, proxy });
        let (world, body, sent) = (Arc::clone(&self.world), body.to_string(), self.now());
        let (mut sender, response) = oneshot::channel();
        let closed = Arc::new(Notify::new());
        let closed_since = self.world.closed.lock().remove(&(self.client, proxy));
        tokio::spawn(REQUEST.scope((path, Arc::clone(&closed)), async move {
            if wire.carries(sent).await {
                let response =
                    world.proxies[proxy].serve(path, &body, &wire, sender.closed()).await;
                if let Some(response) = response.as_ref().filter(|_| polls) {
                    world.proxies[proxy]
                        .is_unavailable
                        .store(!response.is_final(), Ordering::Relaxed);
                }
                if let Err(Some(unread)) = sender.send(response)
                    && path == "/lock/acquire"
                    && unread.is_success()
                {
                    world.record_unread_grant(&serde_json::from_str(&body).unwrap(), sent);
                }
            }
        }));
        tokio::select! {
            biased;
            response = response => response.ok().flatten(),
            () = closed.notified() => {
                self.world.closed.lock().insert((self.client, proxy), sent);
                // After two in a row, the link has carried no response since the first.
                if let Some(from) = closed_since {
                    let link = Link::Client { client: self.client, proxy };
                    self.record(outage(link, from, self.now(), 0));
                }
                None
            }
        }
    }

    fn record(&self, event: Event) {
        self.world.notes.record(event);
    }
}

impl Proxy {
    fn check_nodes_soon(&self) {
        self.running.lock().as_ref().unwrap().0.check_nodes_soon();
    }

    /// Serves a request until the proxy learns that the client has `aborted` it. Returns the response when that
    /// reaches the client.
    async fn serve(
        &self,
        path: &str,
        body: &str,
        wire: &Wire,
        aborted: impl Future,
    ) -> Option<Response> {
        let (process, notes) = (&self.process, &self.process.notes);
        notes.wait_until(|| process.time()).await;
        let disconnected = async {
            aborted.await;
            wire.carries(notes.now()).await;
            let deaf_until = process.deaf_until.load(Ordering::Relaxed);
            if deaf_until > notes.now() {
                notes.count("late disconnect");
            }
            notes.wait_until(|| process.time().max(deaf_until)).await;
        };
        let (started, app) = (process.time(), Arc::clone(&self.running.lock().as_ref().unwrap().1));
        let (status, body) = tokio::select! {
            biased;
            answer = serve_body(&app, path, body.as_bytes()) => answer,
            () = disconnected => {
                notes.count("handler dropped");
                notes.trace(format_args!("  proxy {} drops the handler of {body}", process.number));
                return None;
            }
        };
        let leaves = process.sends(Message::Response);
        let (body, dur) = (serde_json::from_slice(&body).unwrap(), (leaves - started) / 1_000);
        wire.carries(leaves).await.then_some(Response { status, body, dur })
    }
}
