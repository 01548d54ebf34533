//! Runs the TypeScript SDK as a client. The program is in `testing/chaos/sdk/`, and `scripts/chaos` builds it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::time::Duration;

use everlock_testkit::history::{Event, Response};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};

use super::recorder::Exchange;
use super::{Run, SDK_WORKERS, key_sets_at};
use crate::pauses::Target;
use crate::processes::start_bound;
use crate::{micros, now};

pub(super) const SDK: &str = "calls of the SDK";

const CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/sdk/build/main.js");
const THIS_VERSION: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/typescript");
const HISTORY: &str = "sdk-history";

/// The last turns end within this time after the faults.
const END_WITHIN: Duration = Duration::from_mins(3);
/// The precision with which the SDK follows the keys of the workload, in microseconds.
const TICK: usize = 100_000;

impl Run {
    /// Runs the client until it ends.
    pub(super) async fn run_sdk(&self, folder: &Path) {
        let (settings, history) = (folder.join("sdk-settings"), folder.join(HISTORY));
        let text = json!({
            "sdk": self.options.sdk.clone().unwrap_or_else(|| THIS_VERSION.into()),
            "endpoint": format!("http://{}", self.deployment.balancer.addr()),
            "history": history,
            "seed": self.seed.to_string(),
            "maxLease": self.options.max_lease(),
            "workers": SDK_WORKERS,
            "clockOffset": clock_offset(),
            "periods": self.periods(),
        });
        fs::write(&settings, text.to_string()).unwrap();
        File::create(&history).unwrap();
        let mut node = start_bound("node".as_ref(), &[CLIENT, settings.to_str().unwrap()]);
        self.deployment.probes.watch(node.pid(), Target::Client(0));
        tokio::time::sleep(Duration::from_micros(self.until.saturating_sub(now()))).await;
        let status = node.wait_exit(END_WITHIN).await;

        let counts = serde_json::from_str::<BTreeMap<String, u64>>(&node.stdout());
        let Some(counts) = counts.ok().filter(|_| status.success()) else {
            return self
                .recorder
                .fail(format!("the SDK's client failed: {status}\n{}", node.output()));
        };
        for (what, times) in counts {
            let (action, outcome) = what.split_once(": ").unwrap();
            self.recorder.count(SDK, action, outcome, times);
        }
    }

    /// Adds the events of the client to the history. That blocks the run for seconds, so all holders must have ended.
    pub(super) fn add_events_of_sdk(&self, folder: &Path) {
        let history = folder.join(HISTORY);
        for line in BufReader::new(File::open(&history).unwrap()).lines().map(Result::unwrap) {
            let event =
                serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
            self.note_exchange(&event);
            self.recorder.add(event);
        }
        fs::remove_file(history).unwrap();
    }

    fn note_exchange(&self, event: &Event) {
        if let Event::Call { owner, proxy, path, request, response, sent, ended, .. } = event
            && ["/lock/extend", "/lock/acquire"].contains(&path.as_str())
        {
            let keys = request["also"].as_array().into_iter().flatten().chain([&request["key"]]);
            let keys: Vec<_> = keys.filter_map(Value::as_str).map(str::to_owned).collect();
            let proxy = response.as_ref().map(|_| *proxy);
            let granted = response.as_ref().is_some_and(Response::is_success).then_some(*sent);
            let is_extension = path == "/lock/extend";
            self.recorder.add_exchange(
                &keys,
                owner,
                Exchange { proxy, is_extension, sent: *sent, ended: *ended, granted },
            );
        }
    }

    /// The sets of keys, each with the time until which it is used.
    fn periods(&self) -> Vec<Value> {
        let mut periods: Vec<(u64, _)> = Vec::new();
        for time in (now()..self.until).step_by(TICK) {
            let keys = key_sets_at(time);
            periods.pop_if(|(_, last)| *last == keys);
            periods.push(((time + TICK as u64).min(self.until), keys));
        }
        periods.into_iter().map(|(until, keys)| json!({"until": until, "keys": keys})).collect()
    }
}

/// How far the clock of the run is ahead of the monotonic one, which Node.js reads: the time that the machine was
/// suspended. The thread may be interrupted between two readings, so the least of several differences counts.
fn clock_offset() -> u64 {
    let difference = |_| {
        let monotonic = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap();
        now() - micros(monotonic)
    };
    (0..10).map(difference).min().unwrap()
}
