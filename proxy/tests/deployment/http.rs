//! Carries the requests of the workload to the handlers of the proxies, and their responses back.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use everlock_proxy::serve_body;
use everlock_testkit::history::{Event, Response};
use everlock_testkit::workload::Proxies;
use serde_json::Value;
use tokio::sync::{Notify, oneshot};

use crate::plan::Link;
use crate::process::Request;
use crate::wire::Path;
use crate::world::{Proxy, World};

/// The deployment, as one client reaches it.
pub(crate) struct View {
    pub(crate) world: Arc<World>,
    pub(crate) client: usize,
}

impl Proxies for View {
    fn count(&self) -> usize {
        self.world.plan.proxies()
    }

    fn max_lease(&self) -> u64 {
        self.world.plan.max_lease
    }

    fn now(&self) -> u64 {
        self.world.notes.now()
    }

    async fn send(&self, proxy: usize, path: &'static str, body: &Value) -> Option<Response> {
        if path == "/lock/extend" && self.world.negligent.lock().contains(&self.client) {
            return None;
        }
        let mut body = body.clone();
        let may_meet_pause = path == "/lock/acquire" && self.world.single.is_some();
        if may_meet_pause && self.world.proxies[proxy].is_unavailable.load(Ordering::Relaxed) {
            // Waits in the pause would take most of the time of a run.
            body["wait"] = 0.into();
        }
        let (link, plan) = (Link::Client { client: self.client, proxy }, &self.world.plan);
        let (from, to) = (plan.zone_of_client(self.client), plan.processes[proxy].zone);
        let wire = self.world.zones.path(&self.world.wire(link), from, to);
        let (world, body, sent) = (Arc::clone(&self.world), body.to_string(), self.now());
        let (mut sender, response) = oneshot::channel();
        let request = Arc::new(Request { path, closed: Notify::new() });
        let served = Arc::clone(&request);
        let closed_since = self.world.closed.lock().remove(&(self.client, proxy));
        tokio::spawn(async move {
            if wire.carries(sent).await {
                let response =
                    world.proxies[proxy].serve(&served, &body, &wire, sender.closed()).await;
                if let Some(response) = response.as_ref().filter(|_| may_meet_pause) {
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
        });
        tokio::select! {
            biased;
            response = response => response.ok().flatten(),
            () = request.closed.notified() => {
                self.world.closed.lock().insert((self.client, proxy), sent);
                // After two in a row, the link has carried no response since the first.
                if let Some(from) = closed_since {
                    self.world.record_outage(link, from, self.now());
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
    /// Serves a request until the proxy learns that the client has `aborted` it. Returns the response when that
    /// reaches the client.
    async fn serve(
        &self,
        request: &Arc<Request>,
        body: &str,
        wire: &Path,
        aborted: impl Future,
    ) -> Option<Response> {
        let (process, notes) = (&self.process, &self.process.notes);
        notes.wait_until(|| process.time()).await;
        process.serves(request);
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
            answer = serve_body(&app, request.path, body.as_bytes()) => answer,
            () = disconnected => {
                notes.count("handler dropped");
                notes.trace(format_args!("  proxy {} drops the handler of {body}", process.number));
                return None;
            }
        };
        let leaves = process.responds(request);
        let (body, dur) = (serde_json::from_slice(&body).unwrap(), (leaves - started) / 1_000);
        wire.carries(leaves).await.then_some(Response { status, body, dur })
    }
}

impl World {
    /// Records that an acquire has gone on until now, although its client has left.
    fn record_unread_grant(&self, request: &Value, from: u64) {
        let Some(owner) = request["uuid"].as_str().and_then(|it| it.strip_prefix("u#")) else {
            return;
        };
        let (until, lease) = (self.notes.now(), request["lease"].as_u64().unwrap() * 1_000);
        let minimum = request["minHold"].as_u64().unwrap_or(0) * 1_000;
        let keys = request["also"].as_array().into_iter().flatten().chain([&request["key"]]);
        for key in keys.filter_map(Value::as_str) {
            let (key, owner) = (key.to_owned(), owner.to_owned());
            self.notes.record(Event::Acquiring {
                key,
                owner,
                from,
                until,
                lease,
                minimum,
                is_answered: false,
            });
        }
    }
}
