//! Each documented job runs once in each period.
//!
//! The jobs have the flags of the manual. Between two of them, the server's clock is advanced, so a day takes no time.

use std::time::Duration;

use everlock::internal::schedule;
use everlock_testkit::{RedisCluster, RedisServer};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{finished, initialised, lock, succeeds};

const PAGE: &str = include_str!("../../../../docs/guides/recipes.md");
const UNIT: &str = include_str!("../../../../deploy/systemd/everlock-lock.service");
const DAY: Duration = Duration::from_hours(24);
/// A command starts within this time, also on a busy machine.
const MOMENT: Duration = Duration::from_secs(30);

/// The page's section on scheduled jobs.
fn section() -> &'static str {
    PAGE.split_once("\n## Scheduled jobs\n").unwrap().1.split("\n## ").next().unwrap()
}

/// The flags of the first job in the text that has this flag.
fn flags_in<'a>(text: &'a str, flag: &str) -> &'a str {
    let jobs = text.lines().filter_map(|line| line.split_once("everlock lock nightly-report "));
    let mut flags = jobs.filter_map(|(_, rest)| Some(rest.split_once(" -- ")?.0));
    flags.find(|flags| flags.contains(flag)).unwrap()
}

struct Schedule<'a> {
    server: RedisServer,
    url: String,
    flags: &'a str,
    period: Duration,
    started: Instant,
    offset: Duration,
}

impl Schedule<'_> {
    fn advance_to(&mut self, time: Duration) {
        self.offset = self.offset.max(time.saturating_sub(self.started.elapsed()));
        self.server.set_clock_offset(self.offset.as_millis().try_into().unwrap());
    }

    async fn runs(&self, flags: &str) -> bool {
        let output = succeeds(&format!("lock job --node {} {flags} -- echo ran", self.url)).await;
        output.lines().any(|line| line == "ran")
    }

    /// Two machines start the job at this time. A third starts late, and needs all of its patience.
    async fn runs_once_at(&mut self, time: Duration, when: &str) {
        let flags = self.flags;
        self.advance_to(time);
        let (first, second) = tokio::join!(self.runs(flags), self.runs(flags));
        self.advance_to(time + MOMENT + schedule(self.period, 0).unwrap().patience());
        let runs = [first, second, self.runs(flags).await];
        assert!(first != second && !runs[2], "{flags}, {when}: {runs:?}");
    }
}

async fn check(flags: &str, period: Duration) {
    let server = RedisServer::builder().with_clock().start();
    let url = initialised(&server.url(), "30s").await;
    let mut job =
        Schedule { server, url, flags, period, started: Instant::now(), offset: Duration::ZERO };
    job.runs_once_at(period / 24 + MOMENT, "at first").await;
    job.runs_once_at(period, "after a short day").await;
    job.runs_once_at(period * 2 + period / 3, "with a delay").await;
    job.runs_once_at(period * 3, "after a delay").await;

    let revoke = format!("revoke job --node {}", job.url);
    succeeds(&revoke).await;
    job.runs_once_at(period * 3 + period / 3, "when its line is repeated").await;
    job.runs_once_at(period * 4, "after its line was repeated").await;

    let by_hand = flags_in(section(), "--if-held fail");
    succeeds(&revoke).await;
    assert!(job.runs(by_hand).await, "{flags}");
    job.advance_to((period * 5).saturating_sub(MOMENT));
    assert!(job.runs(by_hand).await, "{flags}");
    job.runs_once_at(period * 5, "just after a run by hand").await;

    job.server.command(&["FLUSHALL"]);
    initialised(&job.server.url(), "30s").await;
    assert!(job.runs(flags).await, "{flags}");
    job.runs_once_at(period * 6, "after its minimum hold was lost").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nightly_jobs_of_cron_systemd_and_the_help_run_once_a_day() {
    for text in [section(), UNIT, succeeds("help lock").await.as_str()] {
        check(flags_in(text, "--period 1d"), DAY).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_with_shorter_periods_run_once_in_each() {
    for (flags, period) in [("--period 1h", DAY / 24), ("--period 5m", DAY / 288)] {
        check(flags, period).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_machines_run_a_job_once_in_each_of_twenty_periods_also_without_a_node() {
    let (nodes, day) =
        (RedisCluster::start_with_clocks(3), i64::try_from(DAY.as_millis()).unwrap());
    let urls = nodes.urls().join(",");
    succeeds(&format!("cluster init --new --node {urls}")).await;
    let job = format!("lock job --node {urls} --period 1d -- echo ran");
    for period in 0..20 {
        if period == 10 {
            nodes.kill(1);
        }
        let mut runs = Vec::new();
        for late in [0, day / 6, day / 3] {
            (0..3).for_each(|node| nodes.set_clock_offset(node, period * day + late));
            runs.push(succeeds(&job).await.lines().any(|line| line == "ran"));
        }
        assert_eq!(runs, [true, false, false], "period {period}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_patience_of_a_period_covers_the_pause_after_a_restart() {
    let server = RedisServer::start();
    let url = initialised(&server.url(), "5s").await + "&stale=0s";
    server.restart();
    let job = || lock(&format!("job --node {url} --period 1h"), "echo ran");
    let started = Instant::now();
    let outputs = join_all([job(), job(), job()].map(finished)).await;
    assert_eq!(outputs.concat(), "ran\n");
    assert!(started.elapsed() > Duration::from_secs(5), "there was no pause");
}
