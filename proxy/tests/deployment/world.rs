//! The proxies and the nodes of one run, the links between them, and their faults.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use everlock::node::Node;
use everlock::{OwnerId, Redlock, Resource};
use everlock_proxy::config::{Limits, Settings, Sources};
use everlock_proxy::{App, Authenticator, Recorders, serve_body};

use everlock_testkit::history::{Event, Response};
use everlock_testkit::workload::{Proxies, keys_of};
use serde_json::Value;
use tokio::sync::{Mutex, Notify, oneshot};
use tokio::time::sleep;

use crate::connection::Connection;
use crate::notes::Notes;
use crate::plan::{Fault, Harm, Link, Message, Plan};
use crate::process::{Process, REQUEST};
use crate::servers::Servers;
use crate::wire::Wire;

/// The beginning of the keys on the nodes.
const PREFIX: &str = "e";
/// A node must vote again within this time after its restart.
const RECOVERY: Duration = Duration::from_mins(1);

static LIMITS: LazyLock<Limits> = LazyLock::new(|| {
    let flags = BTreeMap::from([("dev".into(), vec!["true".into()])]);
    let sources = Sources { flags, env: Vec::new() };
    Settings::read(sources).unwrap().limits
});

struct Proxy {
    process: Arc<Process>,
    redlock: Redlock,
    app: Arc<App>,
}

pub(crate) struct World {
    pub(crate) notes: Arc<Notes>,
    pub(crate) servers: Arc<Servers>,
    proxies: Vec<Proxy>,
    wires: Vec<(Link, Arc<Wire>)>,
    /// Nodes restart one at a time.
    restarting: Mutex<()>,
}

impl World {
    pub(crate) async fn open(plan: &Plan, is_traced: bool) -> Arc<Self> {
        let notes = Arc::new(Notes::new(is_traced));
        let wires = plan.delays.iter().map(|(link, delay)| (*link, Wire::new(*delay, &notes)));
        let (wires, servers) = (wires.collect(), Servers::open(plan, &notes).await);
        let mut world =
            Self { notes, servers, proxies: Vec::new(), wires, restarting: Mutex::default() };
        for (proxy, skew) in plan.proxies.iter().enumerate() {
            let process = Process::new(proxy, *skew, &world.notes);
            let connect = |node| {
                let wire = world.wire(Link::Node { proxy, node });
                Arc::new(Connection::new(&process, &world.servers, node, wire)) as Arc<dyn Node>
            };
            let builder = Redlock::builder()
                .global_prefix("")
                .nodes((0..plan.nodes.len()).map(connect))
                .clock(process.clone())
                .entropy(process.clone());
            let redlock = builder.connect().await.unwrap();
            let (limits, open) = (LIMITS.clone(), Authenticator::open());
            let app = App::new(redlock.clone(), PREFIX, limits, open, Recorders::default());
            world.proxies.push(Proxy { process, redlock, app });
        }
        Arc::new(world)
    }

    fn wire(&self, link: Link) -> Arc<Wire> {
        Arc::clone(&self.wires.iter().find(|(of, _)| *of == link).unwrap().1)
    }

    /// Lets a fault happen now, and waits for its end.
    pub(crate) async fn suffer(&self, Fault { length, harm, .. }: Fault) {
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
            Harm::LateDisconnects { proxy } => {
                self.proxies[proxy].process.deaf_until.fetch_max(until, Ordering::Relaxed);
            }
            Harm::Delay(link) => {
                self.wire(link).hold(until);
                notes.record(Event::Pause { from, until });
            }
            Harm::Cut(link) => self.wire(link).cut(until),
        }
        if let Harm::Delay(Link::Node { proxy, node }) | Harm::Cut(Link::Node { proxy, node }) =
            harm
        {
            notes.record(Event::LinkDown { proxy, node, from, until });
        }
        notes.say(format_args!("{harm:?} for {length} ms"));
        notes.wait_until(|| until).await;
        if let Harm::Cut(Link::Node { proxy, .. }) = harm {
            self.proxies[proxy].redlock.check_nodes_soon();
        }
    }

    /// Restarts a node that is down for this many milliseconds, and waits until it votes again.
    pub(crate) async fn restart(&self, node: usize, length: u64) {
        let _alone = self.restarting.lock().await;
        let from = self.notes.now();
        let until = from + length * 1_000;
        self.notes.say(format_args!("node {node} is down for {length} ms, and then empty"));
        for proxy in 0..self.proxies.len() {
            self.wire(Link::Node { proxy, node }).cut(until);
        }
        self.record_values();
        self.servers.restart(node);
        self.notes.wait_until(|| until).await;
        self.proxies.iter().for_each(|proxy| proxy.redlock.check_nodes_soon());
        let rebuilding = async {
            while !self.servers.all_vote() {
                sleep(Duration::from_millis(50)).await;
            }
        };
        let rebuilt = tokio::time::timeout(RECOVERY, rebuilding).await;
        assert!(rebuilt.is_ok(), "node {node} does not vote again");
        self.notes.record(Event::NodeLost { node, from, until: self.notes.now() });
        self.notes.say(format_args!("node {node} votes again"));
    }

    /// The nodes that have a value for this key, each with its owner.
    pub(crate) fn values(&self, key: &str) -> Vec<(usize, OwnerId)> {
        let name = Resource::new(format!("{PREFIX}:anonymous:{key}")).unwrap();
        let owners = self
            .servers
            .memory
            .iter()
            .map(|node| node.read(|data, now| data.holder(&name, now).cloned()));
        owners.enumerate().filter_map(|(node, owner)| Some((node, owner?))).collect()
    }

    /// Records the writers on each node.
    fn record_values(&self) {
        let keys = keys_of(&self.notes.events.lock());
        for key in keys {
            for (node, owner) in self.values(&key) {
                if let Some(owner) = owner.as_str().strip_prefix("u#") {
                    let (key, owner, at) = (key.clone(), owner.to_owned(), self.notes.now());
                    self.notes.record(Event::Stored { key, owner, node, at });
                }
            }
        }
    }

    /// Drops the stalls that have not begun.
    pub(crate) fn end_stalls(&self) {
        self.proxies.iter().for_each(|proxy| proxy.process.stalls.lock().clear());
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

    fn now(&self) -> u64 {
        self.world.notes.now()
    }

    async fn send(&self, proxy: usize, path: &'static str, body: &Value) -> Option<Response> {
        let wire = self.world.wire(Link::Client { client: self.client, proxy });
        let (world, body, sent) = (Arc::clone(&self.world), body.to_string(), self.now());
        let (mut sender, response) = oneshot::channel();
        let closed = Arc::new(Notify::new());
        tokio::spawn(REQUEST.scope((path, Arc::clone(&closed)), async move {
            if wire.carries(sent).await {
                let response =
                    world.proxies[proxy].serve(path, &body, &wire, sender.closed()).await;
                let _ = sender.send(response);
            }
        }));
        tokio::select! {
            biased;
            response = response => response.ok().flatten(),
            () = closed.notified() => None,
        }
    }

    fn record(&self, event: Event) {
        self.world.notes.record(event);
    }
}

impl Proxy {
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
        let started = process.time();
        let (status, body) = tokio::select! {
            biased;
            answer = serve_body(&self.app, path, body.as_bytes()) => answer,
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
