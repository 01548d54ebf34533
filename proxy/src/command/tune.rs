//! `everlock tune`: advises settings from `/insights` of the admin listener, or from a copy of it in a file.
//!
//! It changes no settings. The advice for groups of keys is computed here, for the goals in the arguments.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use everlock_http_api::millis_up;
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::insights::BusyKey;
use crate::insights::advisor::{
    Advice, DEFAULT_FAILURE, Goals, Group, Samples, Setting, Weight, advise, shown,
};
use crate::printable;
use crate::remote::{client, set_token};
use crate::settings::{self, ADMIN_TOKEN_ENV};
use crate::terminal::output::{Failure, JsonArg, Result, is_json};

/// Time for the proxy's response.
const TIMEOUT: Duration = Duration::from_secs(10);
const PATH: &str = "/insights";
/// The limit for a file, since a group may need 50 KB of memory. A proxy reports at most 64.
const MAX_GROUPS: usize = 1_000;

#[derive(Args)]
pub(super) struct TuneArgs {
    /// Read this file instead of a proxy: a copy of /insights, or the samples of one group. - is standard input
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Admin listener of a running proxy
    #[arg(long, value_name = "URL", env = "EVERLOCK_ADMIN_URL")]
    #[arg(default_value = "http://127.0.0.1:9090")]
    url: String,
    /// File with the token of the admin listener. Can be given in EVERLOCK_ADMIN_TOKEN instead
    #[arg(long, value_name = "FILE", env = "EVERLOCK_ADMIN_TOKEN_FILE")]
    admin_token_file: Option<PathBuf>,
    /// Show only the keys and groups whose name or identity contains this text
    #[arg(long, value_name = "TEXT")]
    group: Option<String>,
    /// Share of the acquires that may give up because the lock is held, such as 0.01 or 1%
    #[arg(long, value_name = "SHARE", value_parser = share, default_value_t = DEFAULT_FAILURE)]
    failure: f64,
    /// Timeout of the clients' function or load balancer. Warns if their retries take longer
    #[arg(long, value_name = "TIME", value_parser = settings::any_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    json: JsonArg,
}

impl TuneArgs {
    pub(super) async fn run(self) -> Result<ExitCode> {
        let (mut json, mut report) = match &self.file {
            Some(file) => read(file).map_err(|problem| {
                Failure::new("invalid_file", format!("{}: {problem}", file.display()))
            })?,
            None => self.fetch().await?,
        };
        let wanted = self.group.as_deref().unwrap_or_default();
        let is_wanted =
            |name: &str, identity: &str| name.contains(wanted) || identity.contains(wanted);
        report.groups.retain(|group| is_wanted(&group.name, &group.identity));
        let goals = Goals { failure: self.failure, timeout_ms: self.timeout.map(millis_up) };
        for group in &mut report.groups {
            group.advice = advise(&group.samples, &goals);
        }
        json["groups"] = json!(report.groups);
        if let Some(keys) = &mut report.keys {
            let is_kept = |busy: &BusyKey| is_wanted(&busy.key, &busy.identity);
            let kept = keys.iter().enumerate().filter(|(_, busy)| is_kept(busy));
            json["keys"] = kept.map(|(index, busy)| row(busy, &json["keys"][index])).collect();
            keys.retain(is_kept);
        }
        if is_json() {
            println!("{json}");
        } else {
            println!("{}", lines(&report).join("\n"));
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn fetch(&self) -> Result<(Value, Report)> {
        let (flag, file) = ("admin-token-file", self.admin_token_file.as_ref());
        let token = settings::command_secret(flag, file, ADMIN_TOKEN_ENV)?;
        let token = token.as_deref().map(settings::text::trim);
        let url = self.url.trim_end_matches('/');
        let url = url.strip_suffix(PATH).unwrap_or(url);
        let mut server = client("url", url, None)?;
        set_token(std::slice::from_mut(&mut server), token, "the admin token");
        let response = server.request(Method::GET, PATH, None, TIMEOUT).await?;
        let url = &server.url;
        if response.status == StatusCode::UNAUTHORIZED {
            let message = format!("{url} needs the admin token: --{flag} or {ADMIN_TOKEN_ENV}");
            return Err(Failure::new("unauthenticated", message));
        }
        let json = response.json();
        let report = Report::deserialize(&json).ok().filter(|_| is_report(&json));
        let report = report.ok_or_else(|| {
            let status = response.status.as_u16();
            let question = "is it the admin listener (--admin-listen)?";
            let message = format!("unexpected response from {url}: status {status}; {question}");
            Failure::new("unexpected_response", message)
        })?;
        Ok((json, report))
    }
}

/// The parts of `/insights` that are shown. A file may have only one of the two lists.
#[derive(Deserialize)]
struct Report {
    keys: Option<Vec<BusyKey>>,
    #[serde(default)]
    groups: Vec<Group>,
}

/// The JSON of a key, with the fields that `/insights` adds to [`BusyKey`].
fn row(busy: &BusyKey, original: &Value) -> Value {
    let mut row = json!(busy);
    for field in ["occupiedMs", "waitedMs"] {
        if let Some(value) = original.get(field) {
            row[field] = value.clone();
        }
    }
    row
}

/// Whether this is a whole report. In the samples of one group, `keys` is a number.
fn is_report(json: &Value) -> bool {
    json.get("groups").is_some() || json["keys"].is_array()
}

fn read(file: &Path) -> Result<(Value, Report), String> {
    let read = if file == Path::new("-") {
        settings::text::read_all(std::io::stdin())
    } else {
        settings::text::read_file(file)
    };
    let bytes = read.map_err(|error| format!("it can't be read: {error}"))?;
    parse(&settings::text::decode(&bytes)?)
        .map_err(|problem| format!("it is not a copy of {PATH} of the admin listener: {problem}"))
}

fn parse(text: &str) -> Result<(Value, Report), String> {
    let mut json: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    if !is_report(&json) {
        let known = json!(Samples::default());
        let names = json.as_object().ok_or("it is not a JSON object")?;
        if !names.is_empty() && names.keys().all(|name| known.get(name).is_none()) {
            return Err("it has no groups, keys or samples".to_owned());
        }
        json = json!({"scope": "", "version": "", "groupsForgotten": 0, "groups": [{"samples": json}]});
    }
    if json["groups"].as_array().is_some_and(|groups| groups.len() > MAX_GROUPS) {
        return Err(format!("it has more than {MAX_GROUPS} groups"));
    }
    let report = serde_path_to_error::deserialize(&json).map_err(|error| error.to_string())?;
    Ok((json, report))
}

fn share(text: &str) -> Result<f64, String> {
    let (number, unit) = text.strip_suffix('%').map_or((text, 1.0), |number| (number, 100.0));
    let share = number.trim().parse::<f64>().map(|number| number / unit);
    let share = share.ok().filter(|share| *share > 0.0 && *share < 1.0);
    share
        .ok_or_else(|| "it takes a number between 0 and 1, or a percentage such as 0.1%".to_owned())
}

// These functions format the output for people.

/// The number of other delays that are shown on each side of the current and of the advised one.
const NEIGHBOURS: usize = 2;

/// The lines for the busiest keys, and then for each group.
fn lines(report: &Report) -> Vec<String> {
    let mut lines: Vec<_> = report.keys.iter().flatten().map(key).collect();
    if let Some(count) = report.keys.as_ref().map(Vec::len) {
        lines.push(format!("The proxy has recorded {count} keys, and only its own requests."));
    }
    for one in &report.groups {
        lines.extend((!lines.is_empty()).then(String::new));
        lines.extend(group(one));
    }
    if lines.is_empty() {
        lines.push("No acquires were recorded.".to_owned());
    }
    lines.iter().map(|line| printable::line(line).into_owned()).collect()
}

fn key(BusyKey { key, identity, samples, .. }: &BusyKey) -> String {
    format!("{key} of {identity}: {} acquires, {} attempts", samples.acquires, samples.attempts)
}

fn group(Group { name, identity, advice, .. }: &Group) -> Vec<String> {
    let Advice { acquires, holds, cost, .. } = advice;
    let mut lines = vec![
        if name.is_empty() { "Samples".to_owned() } else { format!("Group {name} of {identity}") },
        format!("  {acquires} acquires and {holds} holds in {}", shown(advice.window_ms)),
        format!(
            "  {:.1} attempts per acquire, {:.1} % gave up, p99 wait {}",
            cost.attempts_per_acquire,
            cost.failure_share * 100.0,
            shown(cost.p99_wait_ms)
        ),
    ];
    lines.extend(settings_lines(advice).into_iter().flatten());
    lines.extend(advice.findings.iter().map(|finding| {
        let mark = match finding.weight {
            Weight::Warning => '!',
            Weight::Advice => '>',
            Weight::Note => '-',
        };
        format!("  {mark} {}", finding.text)
    }));
    lines.extend(delays(advice).into_iter().flatten());
    lines
}

/// The table of the current and the advised setting.
fn settings_lines(advice: &Advice) -> Option<[String; 3]> {
    let row = |name: &str, lease: &str, [delay, jitter, retries]: [String; 3]| {
        format!("  {name:<8} {lease:>9} {delay:>9} {jitter:>9} {retries:>8}")
    };
    let cells = |one: Setting| [shown(one.delay_ms), shown(one.jitter_ms), one.retries.to_string()];
    let current = advice.current?;
    let lease = advice.lease.map_or_else(|| "-".to_owned(), |lease| shown(lease.advised_ms));
    let polling = advice.polling.as_ref().map(|polling| cells(polling.advised));
    Some([
        row("", "lease", ["delay", "jitter", "retries"].map(str::to_owned)),
        row("now", &shown(current.lease_ms), cells(current)),
        row("advised", &lease, polling.unwrap_or_else(|| ["-"; 3].map(str::to_owned))),
    ])
}

/// The table of the estimates for delays near the current and the advised one.
fn delays(advice: &Advice) -> Option<Vec<String>> {
    let curve = &advice.polling.as_ref().filter(|polling| polling.expected.is_some())?.curve;
    let mut lines = vec![format!("  {:>9} {:>9}", "delay", "attempts")];
    for (at, point) in curve.iter().enumerate() {
        let mut near =
            curve[at.saturating_sub(NEIGHBOURS)..].iter().take(at.min(NEIGHBOURS) + 1 + NEIGHBOURS);
        if near.any(|point| point.current || point.advised) {
            let mark = match (point.current, point.advised) {
                (true, true) => "  now and advised",
                (true, false) => "  now",
                (false, true) => "  advised",
                (false, false) => "",
            };
            lines.push(format!("  {:>9} {:>9.1}{mark}", shown(point.delay_ms), point.attempts));
        }
    }
    Some(lines)
}
