//! Hazard: whoever is on call can't explain an incident. Each test stages one, and runs the commands of its section in
//! "Troubleshooting".

use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, SystemTime};

use everlock::clock::{Clock as _, SystemClock};
use everlock_testkit::{ProcessUnderTest, RedisCluster, RedisServer, TempDir, eventually};
use serde_json::Value;

use super::exists;
use crate::support::{BINARY, Proxy, SOON, cluster, words};

const PAGE: &str = include_str!("../../../../docs/guides/troubleshooting.md");
const HANGS: &str = r#"touch "$DIR/started"; sleep 600"#;

struct Site {
    nodes: RedisCluster,
    dir: TempDir,
}

impl Site {
    async fn start(nodes: usize, max_lease: &str) -> Self {
        let nodes = RedisCluster::start(nodes);
        let (status, output) = cluster("init", &nodes.urls(), &["--max-lease", max_lease]).await;
        assert!(status.success(), "{output}");
        Self { nodes, dir: TempDir::new("audit") }
    }

    fn shell(&self, line: &str) -> ProcessUnderTest {
        let (dir, nodes) = (self.dir.path().to_str().unwrap(), self.nodes.urls().join(","));
        let programs = Path::new(BINARY).parent().unwrap().display();
        let (path, log) = (format!("{programs}:/usr/bin:/bin"), format!("{dir}/audit.log"));
        let env = [
            ("PATH", &*path),
            ("DIR", dir),
            ("EVERLOCK_NODES", &nodes),
            ("EVERLOCK_AUDIT_LOG", &log),
        ];
        let line = format!("exec {}", line.replace("/var/log/everlock", dir));
        ProcessUnderTest::spawn("/bin/sh", &["-c", &line], &env)
    }

    fn job(&self, flags: &str, script: &str) -> ProcessUnderTest {
        self.shell(&format!("everlock lock nightly-report {flags} -- sh -c '{script}'"))
    }

    async fn hanging_job(&self, flags: &str) -> ProcessUnderTest {
        let job = self.job(flags, HANGS);
        assert!(exists(&self.dir.path().join("started"), SOON).await, "{}", job.output());
        job
    }

    /// The output of the commands in a section of the page.
    async fn ask(&self, question: &str) -> String {
        let section = PAGE.split_once(&format!("### {question}\n")).unwrap().1.lines();
        let section = section.take_while(|line| !line.starts_with("##"));
        let commands: Vec<_> = section.filter_map(|line| line.strip_prefix("$ ")).collect();
        assert!((1..=2).contains(&commands.len()), "{commands:?}");
        let mut output = String::new();
        for command in commands {
            let mut process = self.shell(command);
            process.wait_exit(SOON).await;
            output += &process.output();
        }
        output
    }

    /// Asks until the answer has this text.
    async fn ask_until(&self, question: &str, text: &str) -> String {
        eventually(2 * SOON, async || self.ask(question).await.contains(text)).await;
        let answer = self.ask(question).await;
        assert!(answer.contains(text), "{answer}");
        answer
    }
}

fn lines_of_json(text: &str) -> Vec<Value> {
    let lines = text.lines().filter(|line| line.starts_with('{'));
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The beginning and the end of the last pause in the output of `cluster status`, in whole seconds.
fn last_pause(output: &str) -> [SystemTime; 2] {
    let words = words(output.split_once("new locks were last paused from ").unwrap().1);
    [words[0], words[2]].map(|time| time.parse::<jiff::Timestamp>().unwrap().try_into().unwrap())
}

fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_micros(SystemClock.wall().as_micros())
}

fn time_of(line: &Value) -> SystemTime {
    line["time"].as_str().unwrap().parse::<jiff::Timestamp>().unwrap().try_into().unwrap()
}

#[tokio::test]
async fn a_hung_holder() {
    let site = Site::start(3, "5m").await;
    site.nodes.kill(0);
    let holder = site.hanging_job("").await;
    let note = format!("/sh/pid-{}", holder.pid());
    let mut refused = site.job("--wait 200ms", "true");
    assert_eq!(refused.wait_exit(SOON).await.code(), Some(75));
    assert!(
        refused.output().contains(&format!("{note}\": its lease ends in ")),
        "{}",
        refused.output()
    );

    let _waiters = ["", "", "--fifo"].map(|flags| site.job(flags, "true"));
    let answer =
        site.ask_until("Why does my job wait?", "waiters: at least 3, with 1 in the queue").await;
    assert!(answer.contains(&format!("{note} for ")), "{answer}");
    let mut list = site.shell("everlock list");
    list.wait_exit(SOON).await;
    assert_eq!(words(list.stdout().lines().nth(1).unwrap())[2], "3");
}

#[tokio::test]
async fn a_job_that_another_machine_has_skipped() {
    let site = Site::start(1, "5m").await;
    for host in ["web-1", "web-2"] {
        let mut job = site.job(&format!("--if-held skip --min-hold 1h --note {host}"), "exit 3");
        assert_eq!(job.wait_exit(SOON).await.code(), Some(if host == "web-1" { 3 } else { 0 }));
    }
    let answer = site.ask("Who ran the job?").await;
    let [acquired, released, skipped] = &lines_of_json(&answer)[..] else { panic!("{answer}") };
    assert!(acquired["event"] == "acquired" && acquired["note"] == "web-1", "{answer}");
    assert!(acquired["identity"] == "anonymous" && acquired["token"].is_u64(), "{answer}");
    assert!(released["event"] == "released" && released["exitCode"] == 3, "{answer}");
    assert_eq!(released["token"], acquired["token"]);
    let fields =
        ["event", "note", "reason", "holder"].map(|field| skipped[field].as_str().unwrap());
    assert_eq!(fields, ["refused", "web-2", "contended", "web-1"]);
}

#[tokio::test]
async fn a_lock_that_was_lost_in_a_restart() {
    let site = Site::start(3, "5s").await;
    let mut holder = site.hanging_job("--note web-1").await;
    assert!(!site.ask("Why was a lock lost?").await.contains("last"));
    let began = now();
    (0..2).for_each(|node| site.nodes.kill(node));
    (0..2).for_each(|node| site.nodes.restart(node));
    assert_eq!(holder.wait_exit(SOON).await.code(), Some(76), "{}", holder.output());

    let answer = site.ask_until("Why was a lock lost?", "new locks were last paused").await;
    let lines = lines_of_json(&answer);
    let (first, lost) = (&lines[0], lines.last().unwrap());
    assert!(first["event"] == "renewal_refused" && lost["event"] == "lost", "{answer}");
    assert!(lost["note"] == "web-1" && lost["token"].is_u64(), "{answer}");
    let [from, until] = last_pause(&answer);
    assert!(began < from + Duration::from_secs(1) && time_of(first) < until, "{answer}");
    let waited =
        |node: usize| answer.contains(&format!("{} last did not vote", site.nodes[node].addr()));
    assert!(
        answer.contains("restarted without its data") && (waited(0) || waited(1)) && !waited(2),
        "{answer}"
    );
}

#[tokio::test]
async fn the_loss_of_one_node_of_three_is_no_pause() {
    let site = Site::start(3, "5s").await;
    site.nodes.kill(0);
    site.nodes.restart(0);
    let answer = site
        .ask_until("Was there a pause?", &format!("{} last did not vote", site.nodes[0].addr()))
        .await;
    assert!(!answer.contains("last paused"), "{answer}");
}

#[tokio::test]
async fn a_pause_in_the_night() {
    let site = Site::start(1, "5s").await;
    assert!(!site.ask("Was there a pause?").await.contains("paused"));
    site.nodes[0].command(&["SAVE"]);
    site.nodes.kill(0);
    site.nodes.restart(0);
    let mut job = site.job("--patience 1s", "true");
    assert_eq!(job.wait_exit(SOON).await.code(), Some(1), "{}", job.output());

    let answer =
        site.ask_until("Was there a pause?", "s): the server was restarted or replaced").await;
    let [refused] = &lines_of_json(&site.ask("Who ran the job?").await)[..] else { panic!() };
    let ([from, until], at) = (last_pause(&answer), time_of(refused));
    assert!(refused["reason"] == "unavailable" && from <= at, "{refused}\n{answer}");
    assert!(until >= from + Duration::from_secs(5) && until <= now(), "{answer}");
}

#[tokio::test]
async fn connections_without_a_name_are_other_programs() {
    let site = Site::start(3, "5m").await;
    let _holder = site.hanging_job("").await;
    let ours = format!("  everlock {}: ", env!("CARGO_PKG_VERSION"));
    let question = "Who runs which version?";
    let is_uniform = async || !site.ask(question).await.contains("other programs");
    assert!(eventually(SOON, is_uniform).await && site.ask(question).await.contains(&ours));
    let _unnamed =
        site.nodes.servers().iter().map(|it| TcpStream::connect(it.addr())).collect::<Vec<_>>();
    site.ask_until(question, "  other programs: 3, from 127.0.0.1\n").await;
}

#[tokio::test]
async fn connections_have_names_with_resp2_and_work_where_names_and_lists_are_forbidden() {
    let server = RedisServer::builder().acl_user("u", "p", "~* &* +@all -client").start();
    let url = |base: String| [format!("{base}?protocol=resp2")];
    assert!(cluster("init", &[server.url()], &[]).await.0.success());
    let (status, output) = cluster("status", &url(server.url()), &[]).await;
    assert!(status.success() && output.contains("\n  everlock "), "{output}");
    for urls in [url(server.url_as("u", "p")), [server.url_as("u", "p")]] {
        let (status, output) = cluster("status", &urls, &[]).await;
        assert!(status.success() && !output.contains("connections, with"), "{output}");
    }
}

#[tokio::test]
async fn a_proxy_with_api_keys_is_not_taken_for_another_program() {
    let site = Site::start(1, "5m").await;
    let secrets = site.dir.path().join("secrets");
    std::fs::write(&secrets, "0123456789abcdef".repeat(4)).unwrap();
    let flags = ["--auth", "keys", "--api-key-secret-file", secrets.to_str().unwrap()];
    let _proxy = Proxy::over_urls(&site.nodes.urls(), &flags).await.ready().await;
    let question = "Who runs which version?";
    let is_uniform = async || !site.ask(question).await.contains("other programs");
    assert!(eventually(SOON, is_uniform).await);
}
