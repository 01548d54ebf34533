//! Each documented job runs once in each period.
//!
//! The jobs have the flags of the manual. Between two of them, the server's clock is advanced, so a day takes no time.

use std::time::Duration;

use everlock_testkit::RedisServer;
use tokio::time::Instant;

use super::{initialised, succeeds};
use crate::support::words;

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

fn time_of(flags: &str, flag: &str) -> Duration {
    everlock::internal::duration::parse_duration(words(flags.split_once(flag).unwrap().1)[0])
        .unwrap()
}

struct Schedule<'a> {
    server: RedisServer,
    url: String,
    flags: &'a str,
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
        self.advance_to(time + MOMENT + time_of(flags, "--patience"));
        let runs = [first, second, self.runs(flags).await];
        assert!(first != second && !runs[2], "{flags}, {when}: {runs:?}");
    }
}

async fn check(flags: &str, period: Duration) {
    let server = RedisServer::builder().with_clock().start();
    let url = initialised(&server.url(), "30s").await;
    let mut job = Schedule { server, url, flags, started: Instant::now(), offset: Duration::ZERO };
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
    assert!(time_of(flags, "--min-hold") <= period / 2, "{flags}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nightly_jobs_of_cron_systemd_and_the_help_run_once_a_day() {
    for text in [section(), UNIT, succeeds("help lock").await.as_str()] {
        check(flags_in(text, "--if-held skip"), DAY).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_with_shorter_periods_run_once_in_each() {
    for (row, period) in [("| an hour | `", DAY / 24), ("| 5 minutes | `", DAY / 288)] {
        let (flags, _) = section().split_once(row).unwrap().1.split_once('`').unwrap();
        check(&format!("--if-held skip {flags}"), period).await;
    }
}
