//! `GET /insights`: the load, the busiest keys, and the advice for groups of keys.

use std::time::Duration;

use everlock::internal::DEFAULT_DRIFT_MARGIN;
use everlock_http_api::millis;
use futures_util::future::join_all;
use serde::Serialize;
use serde_json::{Value, json};

use crate::app::App;
use crate::identity::Identity;
use crate::insights::advisor::{Goals, Group, advise};
use crate::insights::{BusyKey, Insights, InsightsReport};

/// `everlock tune` of every release reads a response of this size. The least busy groups are left out of a
/// larger one.
const MAX_BYTES: usize = 250 * 1024;
/// The response does not wait longer for the present holders of the keys.
const STATUS_WITHIN: Duration = Duration::from_secs(1);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InsightsResponse {
    #[serde(flatten)]
    report: InsightsReport,
    scope: &'static str,
    /// How often a group had to make room for a busier one.
    groups_forgotten: u64,
    groups: Vec<Group>,
}

/// The response, in which each key has its `occupiedMs`. It and each key also have the `waitedMs` of their earliest
/// waiter. Null if nothing is recorded.
pub(super) async fn with_holders(app: &App, drift_factor: f64) -> Value {
    let Some(report) = app.insights.report() else { return Value::Null };
    // These are read before the wait for the nodes, so that they agree with the report's numbers of waiters.
    let waited_for = |key: &BusyKey| app.insights.waited_for(&key.identity, &key.key);
    let waited: Vec<_> = report.keys.iter().map(waited_for).collect();
    let longest = app.insights.waited();
    // The advice counts the present holders, too.
    let occupied = join_all(report.keys.iter().map(|key| occupied(app, key))).await;
    let Some(response) = response(&app.insights, report, drift_factor) else { return Value::Null };
    let mut json = json!(response);
    json["waitedMs"] = longest.map(millis).into();
    for (index, (occupied, waited)) in occupied.into_iter().zip(waited).enumerate() {
        json["keys"][index]["occupiedMs"] = occupied.into();
        json["keys"][index]["waitedMs"] = waited.map(millis).into();
    }
    json
}

/// The milliseconds for which a key was held: by the releases that this proxy has seen, and by its present holders.
async fn occupied(app: &App, busy: &BusyKey) -> u64 {
    let held = async {
        let name = app.resource(&Identity::new(&busy.identity)?, &busy.key);
        let status =
            tokio::time::timeout(STATUS_WITHIN, app.redlock.status(name)).await.ok()?.ok()?;
        status.holder.iter().chain(&status.holders).filter_map(|holder| holder.held_for).max()
    };
    let occupied = app.insights.occupied(&busy.identity, &busy.key, held.await);
    millis(occupied).min(busy.samples.window_ms)
}

/// The response; `None` if nothing is recorded.
fn response(
    insights: &Insights,
    report: InsightsReport,
    drift_factor: f64,
) -> Option<InsightsResponse> {
    let (groups, groups_forgotten) = insights.groups()?;
    let scope = "this replica only";
    let mut response = InsightsResponse { report, scope, groups_forgotten, groups: Vec::new() };
    let mut bytes = size(&response);
    for mut group in groups {
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is below 1")]
        let drift_ppm = (drift_factor * 1e6).round() as u64;
        group.samples.drift_ppm = drift_ppm;
        group.samples.drift_margin_ms = millis(DEFAULT_DRIFT_MARGIN);
        group.advice = advise(&group.samples, &Goals::default());
        bytes += size(&group) + 1;
        if bytes <= MAX_BYTES {
            response.groups.push(group);
        } else {
            response.groups_forgotten += 1;
        }
    }
    Some(response)
}

fn size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

#[cfg(test)]
mod tests {
    use everlock::internal::AttemptCounter;

    use super::*;
    use crate::insights::advisor::Setting;

    #[test]
    fn the_least_busy_groups_are_left_out_of_a_large_response() {
        let (insights, attempts) = (Insights::on(), AttemptCounter::default());
        for length in 1..=64 {
            let key = "k".repeat(length);
            for _ in 0..length {
                drop(insights.begin_acquire("a", &key, "u", Setting::default(), &attempts));
            }
            for step in 0..400 {
                let held = Duration::from_millis(50).mul_f64(1.025_f64.powi(step));
                insights.released("a", &key, "u", Some(held));
            }
        }
        let response = response(&insights, insights.report().unwrap(), 0.01).unwrap();
        assert!(size(&response) <= MAX_BYTES + 1 && response.groups_forgotten > 0);
        assert_eq!(response.groups.len() as u64 + response.groups_forgotten, 64);
        assert!(response.groups[0].name.len() > 55);
    }
}
