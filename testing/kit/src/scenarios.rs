//! The table of scenarios that all clients play. `testing/scenarios/README.md` describes its format and its steps.
//!
//! A runner implements [`Client`], and calls [`Stage::play`].

mod stage;

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use everlock::AcquireOptions;
use serde::{Deserialize, Deserializer};

pub use self::stage::{Client, Failure, Stage};

/// The content of `table.json`.
pub static TABLE: LazyLock<Table> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../scenarios/table.json")).expect("the table is valid")
});

/// The note of the scenarios with that option.
pub const NOTE: &str = "a note";

/// All scenarios, and what they share.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Table {
    /// The times of all scenarios.
    pub times: Times,
    /// The kinds of lock, by name.
    pub kinds: BTreeMap<String, Kind>,
    /// What clients have no way to ask for.
    pub gaps: Vec<Gap>,
    /// The scenarios.
    pub scenarios: Vec<Scenario>,
}

impl Table {
    /// The scenarios that this client plays.
    pub fn of(&self, client: &str) -> Vec<&Scenario> {
        let plays = |scenario: &&Scenario| !self.is_gap(client, &scenario.labels());
        self.scenarios.iter().filter(plays).collect()
    }

    /// Whether the client has no way to ask for a lock with these labels.
    pub fn is_gap(&self, client: &str, labels: &[&str]) -> bool {
        let mut gaps = self.gaps.iter().filter(|gap| gap.client == client);
        let has_one = |choice: &String| choice.split('|').any(|label| labels.contains(&label));
        gaps.any(|gap| gap.labels.iter().all(has_one))
    }
}

/// The times of all scenarios.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Times {
    /// The lease of a scenario that needs a renewal or an expiry.
    #[serde(deserialize_with = "millis")]
    pub short_lease: Duration,
    /// A lease that outlasts a scenario.
    #[serde(deserialize_with = "millis")]
    pub long_lease: Duration,
    /// The option `minHold`.
    #[serde(deserialize_with = "millis")]
    pub min_hold: Duration,
    /// The option `maxHold` with the ending `overrun`.
    #[serde(deserialize_with = "millis")]
    pub short_max_hold: Duration,
    /// The option `maxHold` with other endings.
    #[serde(deserialize_with = "millis")]
    pub long_max_hold: Duration,
    /// A wait that ends while a rival holds the lock.
    #[serde(deserialize_with = "millis")]
    pub short_wait: Duration,
    /// The longest wait for something that must happen.
    #[serde(deserialize_with = "millis")]
    pub patience: Duration,
}

fn millis<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
    u64::deserialize(from).map(Duration::from_millis)
}

/// A kind of lock.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kind {
    /// The number of its keys.
    pub keys: usize,
    /// The request for it.
    pub request: Request,
    /// A request that is granted while it is held.
    pub admits: Option<Request>,
    /// A request that is refused while it is held.
    pub refuses: Request,
}

/// The fields of the HTTP API that select a kind of lock.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Request {
    /// The number of permits of a semaphore.
    pub permits: Option<u32>,
    /// How many of them to take.
    pub take: Option<u32>,
    /// For a reader.
    pub shared: bool,
    /// For a writer.
    pub exclusive: bool,
    /// For the reader that may upgrade.
    pub upgradable: bool,
}

impl Request {
    /// The same request for the library.
    pub fn options(self) -> AcquireOptions {
        let options = AcquireOptions::new();
        match self {
            Self { permits: Some(total), take, .. } => {
                options.permits(total).take(take.unwrap_or(1))
            }
            Self { shared: true, .. } => options.shared(),
            Self { exclusive: true, .. } => options.exclusive(),
            Self { upgradable: true, .. } => options.upgradable(),
            Self { .. } => options,
        }
    }
}

/// Scenarios that a client leaves out.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Gap {
    /// The name of the client.
    pub client: String,
    /// The scenarios have all of these labels. `a|b` stands for either.
    pub labels: Vec<String>,
    /// Why the client can't ask for them.
    pub reason: String,
}

/// One lock, from its request to its end.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The name of its kind.
    pub kind: String,
    /// The names of its options.
    pub options: Vec<String>,
    /// `upgrade` and `downgrade`, in their order.
    pub conversions: Vec<String>,
    /// How the work ends.
    pub ending: String,
    /// Whether the client reports a loss.
    pub lost: bool,
    /// Whether the lock is still held afterwards.
    pub stays: bool,
    /// Present if the request or the conversion fails.
    pub refused: Option<Refusal>,
}

/// The refusal of a request or a conversion.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Refusal {
    /// A part of the error's message.
    pub message: String,
    /// Why it is refused.
    pub reason: String,
}

impl Scenario {
    /// Its kind, options, conversions and ending, and `refused` if it is.
    pub fn labels(&self) -> Vec<&str> {
        let own = [&self.kind].into_iter().chain(&self.options).chain(&self.conversions);
        let own = own.chain([&self.ending]).map(String::as_str);
        own.chain(self.refused.as_ref().map(|_| "refused")).collect()
    }

    /// Whether it has this label.
    pub fn has(&self, label: &str) -> bool {
        self.labels().contains(&label)
    }

    /// Its name, which is also its first key.
    pub fn name(&self) -> String {
        self.labels().join("-")
    }

    /// The names of its locks.
    pub fn keys(&self) -> Vec<String> {
        (0..TABLE.kinds[&self.kind].keys).map(|index| self.name() + &"+".repeat(index)).collect()
    }

    /// The request for its kind of lock.
    pub fn request(&self) -> Request {
        TABLE.kinds[&self.kind].request
    }

    /// Its lease.
    pub fn lease(&self) -> Duration {
        match self.ending.as_str() {
            "release" | "error" | "abort" => TABLE.times.long_lease,
            _ => TABLE.times.short_lease,
        }
    }

    /// Its minimum hold, if it has one.
    pub fn min_hold(&self) -> Option<Duration> {
        self.has("minHold").then_some(TABLE.times.min_hold)
    }

    /// Its maximum hold, if it has one.
    pub fn max_hold(&self) -> Option<Duration> {
        let Times { short_max_hold, long_max_hold, .. } = TABLE.times;
        let time = if self.has("overrun") { short_max_hold } else { long_max_hold };
        self.has("maxHold").then_some(time)
    }
}
