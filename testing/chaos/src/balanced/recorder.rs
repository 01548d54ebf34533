//! Sends the requests of the workload to the load balancer, and keeps the history of all clients.
//!
//! All events go to a file, with the faults as notes between them. The calls are only there, since they are many.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use everlock_testkit::history::{Event, Response};
use everlock_testkit::workload::Proxies;
use serde_json::{Value, json};

use crate::http::Client;
use crate::now;
use crate::options::RunOptions;

/// An acquire or an extension of the SDK or of `everlock lock`.
#[derive(Clone, Copy)]
pub(super) struct Exchange {
    /// Only a response names it.
    pub(super) proxy: Option<usize>,
    pub(super) is_extension: bool,
    pub(super) sent: u64,
    pub(super) ended: u64,
    /// After a success, the time from which its lease counts.
    pub(super) granted: Option<u64>,
}

pub(super) struct Recorder {
    client: Client,
    balancer: String,
    max_lease: u64,
    path: PathBuf,
    state: Mutex<State>,
}

struct State {
    file: BufWriter<File>,
    events: Vec<Event>,
    counts: Counts,
    failures: Vec<String>,
}

/// By section of the report and by action, how often each outcome occurred.
pub(super) type Counts = BTreeMap<&'static str, BTreeMap<String, BTreeMap<String, u64>>>;

pub(super) const FAULTS: &str = "faults";
pub(super) const WORKLOAD: &str = "requests of the workload";
pub(super) const RESPONSES: &str = "responses to the workload";

impl Recorder {
    pub(super) fn new(folder: &Path, balancer: SocketAddr, options: &RunOptions) -> Self {
        let path = folder.join("history");
        let file = BufWriter::new(File::create(&path).unwrap());
        let state = State { file, events: Vec::new(), counts: Counts::new(), failures: Vec::new() };
        let (client, balancer) = (Client::new(), balancer.to_string());
        let max_lease = options.max_lease();
        Self { client, balancer, max_lease, path, state: Mutex::new(state) }
    }

    /// Adds an event of any client to the history.
    pub(super) fn add(&self, event: Event) {
        let line = serde_json::to_string(&event).unwrap();
        let mut state = self.state.lock().unwrap();
        writeln!(state.file, "{line}").unwrap();
        if !matches!(event, Event::Call { .. }) {
            state.events.push(event);
        }
    }

    /// Adds the success or the failure of a request for these keys.
    pub(super) fn add_exchange(&self, keys: &[String], owner: &str, exchange: Exchange) {
        let Exchange { proxy, is_extension, sent, ended, granted } = exchange;
        for (key, owner) in keys.iter().map(|key| (key.clone(), owner.to_owned())) {
            if is_extension {
                let (key, owner, is_success) = (key.clone(), owner.clone(), granted.is_some());
                self.add(Event::Renewing { key, owner, from: sent, until: ended, is_success });
            }
            self.add(match granted {
                Some(_) => Event::Succeeded { key, owner, proxy, sent, at: ended },
                None => Event::Failed { key, owner, proxy, from: sent, until: ended },
            });
        }
    }

    /// Sends a request of the workload to the load balancer or to a proxy.
    pub(super) async fn post(&self, address: &str, path: &str, body: &Value) -> Option<Response> {
        let mut response = self.client.post(address, path, body).await?;
        if let Some(proxy) = response.proxy {
            self.count(RESPONSES, &format!("proxy {proxy}"), "sent", 1);
            response.body["proxy"] = proxy.into();
        }
        // The specification checks that the added time can have exceeded the maximum lease.
        let is_too_long = response.status == 400 && !body["extendBy"].is_null();
        let is_expected = matches!(
            (response.status, path),
            (200 | 404 | 409 | 502..=504, _) | (429, "/lock/acquire")
        );
        if !is_expected && !is_too_long {
            self.fail(format!("an unexpected response to {path} {body}: {response:?}"));
        }
        Some(Response { status: response.status, body: response.body, dur: response.dur })
    }

    /// Adds a line for people.
    pub(super) fn note(&self, text: &str) {
        writeln!(self.state.lock().unwrap().file, "{}", json!({"at": now(), "note": text}))
            .unwrap();
    }

    /// The same for a line that only concerns these locks.
    pub(super) fn note_on(&self, keys: &[String], text: &str) {
        let line = json!({"at": now(), "keys": keys, "note": text});
        writeln!(self.state.lock().unwrap().file, "{line}").unwrap();
    }

    /// Called before a fault is injected.
    pub(super) fn fault(&self, kind: &str, target: &str) {
        self.add(Event::Fault { at: now() });
        self.note(&format!("{target}: {kind}"));
        self.count(FAULTS, kind, "injected", 1);
    }

    pub(super) fn count(&self, section: &'static str, action: &str, outcome: &str, times: u64) {
        let mut state = self.state.lock().unwrap();
        let outcomes = state.counts.entry(section).or_default().entry(action.into()).or_default();
        *outcomes.entry(outcome.into()).or_default() += times;
    }

    /// Fails the run for a reason that is not in the history.
    pub(super) fn fail(&self, why: String) {
        self.state.lock().unwrap().failures.push(why);
    }

    pub(super) fn counts(&self) -> Counts {
        self.state.lock().unwrap().counts.clone()
    }

    pub(super) fn failures(&self) -> Vec<String> {
        self.state.lock().unwrap().failures.clone()
    }

    /// Reads the events so far, without the calls.
    pub(super) fn with_events<T>(&self, read: impl FnOnce(&[Event]) -> T) -> T {
        read(&self.state.lock().unwrap().events)
    }

    /// The lines of the file so far.
    pub(super) fn lines(&self) -> impl Iterator<Item = String> + use<> {
        self.state.lock().unwrap().file.flush().unwrap();
        BufReader::new(File::open(&self.path).unwrap()).lines().map(Result::unwrap)
    }
}

impl Proxies for Recorder {
    /// The load balancer chooses the proxy.
    fn count(&self) -> usize {
        1
    }

    fn max_lease(&self) -> u64 {
        self.max_lease
    }

    fn now(&self) -> u64 {
        now()
    }

    async fn send(&self, _: usize, path: &'static str, body: &Value) -> Option<Response> {
        self.post(&self.balancer, path, body).await
    }

    fn served_by(&self, _: usize, response: Option<&Response>) -> Option<usize> {
        serde_json::from_value(response?.body.get("proxy")?.clone()).ok()
    }

    fn record(&self, mut event: Event) {
        if let Event::Call { what, response, .. } = &mut event {
            let outcome = response.as_ref().map_or("no response", |it| it.code().unwrap_or("ok"));
            self.count(WORKLOAD, what, outcome, 1);
            if let Some(body) = response.as_mut().and_then(|it| it.body.as_object_mut()) {
                body.remove("proxy");
            }
        }
        self.add(event);
    }
}
