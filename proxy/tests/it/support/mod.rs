//! Starts proxies, in this process or as the real program, and has clients for them.

mod client;
mod tls_client;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use everlock::Redlock;
use everlock_proxy::http::server::{self, Listeners};
use everlock_proxy::settings::{Listen, Settings, Sources};
use everlock_proxy::{App, Authenticator, Insights, Recorders, connect};
use everlock_testkit::{ProcessUnderTest, RedisCluster};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

pub(crate) use client::{Answer, Client, Wire};
pub(crate) use tls_client::{TlsClient, post_h2};

/// Only a failing test waits this long.
pub(crate) const SOON: Duration = Duration::from_secs(20);

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_everlock");

/// A proxy with in-memory nodes, in this process.
pub(crate) struct Local {
    pub(crate) addr: SocketAddr,
    pub(crate) redlock: Redlock,
    pub(crate) insights: Arc<Insights>,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<bool>,
}

impl Local {
    /// Starts a proxy with `--dev` and these flags, on a free port.
    pub(crate) async fn start(flags: &[(&str, &str)]) -> Self {
        let fixed = [("dev", "true"), ("listen", "127.0.0.1:0")];
        let mut given = BTreeMap::<String, Vec<String>>::new();
        for (flag, value) in flags.iter().chain(&fixed) {
            let values = given.entry((*flag).to_owned()).or_default();
            values.push((*value).to_owned());
        }
        let (flags, env) = (given, Vec::new());
        let settings = Settings::read(Sources { flags, env }).unwrap();
        let redlock = connect(&settings, &Recorders::default()).await.unwrap();
        let listeners =
            Listeners::bind(&settings.listen, settings.socket_mode, settings.tls.clone());
        let listeners = listeners.await.unwrap();
        let addr = listeners.addresses().into_iter().find_map(|one| match one {
            Listen::Tcp(addr) => Some(addr),
            Listen::Unix(_) => None,
        });
        let authenticator = Authenticator::new(&settings, &redlock).unwrap();
        let insights = Insights::on();
        let recorders = Recorders { insights: Arc::clone(&insights), ..Recorders::default() };
        let app = App::new(
            redlock.clone(),
            &settings.global_prefix,
            settings.limits,
            authenticator,
            recorders,
        );
        let (stop, stopped) = oneshot::channel::<()>();
        let task = tokio::spawn(server::run(listeners, app, async {
            let _ = stopped.await;
        }));
        Self {
            addr: addr.expect("one listener is at an address"),
            redlock,
            insights,
            stop: Some(stop),
            task,
        }
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.addr)
    }

    /// Starts the shutdown, as a signal does.
    pub(crate) fn stop(&mut self) {
        drop(self.stop.take());
    }

    /// Waits until the proxy has ended. Returns whether the shutdown succeeded.
    pub(crate) async fn ended(self) -> bool {
        let ended = tokio::time::timeout(SOON, self.task).await;
        ended.expect("it ends").expect("it does not panic")
    }
}

/// The real program, in its own process.
pub(crate) struct Proxy {
    pub(crate) addr: SocketAddr,
    pub(crate) process: ProcessUnderTest,
}

impl Proxy {
    /// Initialises the nodes and starts a proxy.
    pub(crate) async fn over(nodes: &RedisCluster, flags: &[&str]) -> Self {
        init(&nodes.urls()).await;
        Self::over_urls(&nodes.urls(), flags).await
    }

    /// Starts a proxy without initialising the nodes.
    pub(crate) async fn over_urls(urls: &[String], flags: &[&str]) -> Self {
        Self::over_with(urls, flags, &[]).await
    }

    /// Like [`Proxy::over_urls`], with environment variables.
    pub(crate) async fn over_with(urls: &[String], flags: &[&str], env: &[(&str, &str)]) -> Self {
        let nodes = node_flags(urls);
        let nodes = nodes.iter().map(String::as_str);
        let fixed = ["serve", "--listen", "127.0.0.1:0"];
        let args: Vec<_> = fixed.into_iter().chain(nodes).chain(flags.iter().copied()).collect();
        Self::spawn(&args, env).await
    }

    /// Starts the program with in-memory nodes and these flags, on a free port.
    pub(crate) async fn dev(flags: &str, env: &[(&str, &str)]) -> Self {
        let line = format!("serve --dev --listen 127.0.0.1:0 {flags}");
        Self::spawn(&words(&line), env).await
    }

    /// Starts the program and waits until it listens.
    pub(crate) async fn spawn(args: &[&str], env: &[(&str, &str)]) -> Self {
        Self::listening(ProcessUnderTest::spawn(BINARY, args, env)).await
    }

    /// Waits until the process listens.
    pub(crate) async fn listening(mut process: ProcessUnderTest) -> Self {
        let line = process.wait_for_line(|line| line.contains("listening"), SOON).await;
        let (plain, json) = (line.split_once("listen="), line.split_once("\"listen\":\""));
        let addr = plain.or(json).and_then(|(_, rest)| rest.split([' ', '"']).next());
        let addr = addr.and_then(|addr| addr.parse().ok());
        Self { addr: addr.unwrap_or_else(|| panic!("no address in {line:?}")), process }
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.addr)
    }

    /// Waits until a quorum of nodes votes.
    pub(crate) async fn ready(self) -> Self {
        let client = self.client();
        client.until_ready(200).await;
        self
    }
}

/// Initialises the nodes.
pub(crate) async fn init(urls: &[String]) {
    let (status, output) = cluster("init", urls, &[]).await;
    assert!(status.success(), "{output}");
}

/// Runs `everlock cluster COMMAND` until it exits. `init` takes the servers for new, unless it is `--unattended`.
pub(crate) async fn cluster(
    command: &str,
    urls: &[String],
    flags: &[&str],
) -> (ExitStatus, String) {
    let nodes = node_flags(urls);
    let nodes = nodes.iter().map(String::as_str);
    let new = (command == "init" && !flags.contains(&"--unattended")).then_some("--new");
    let flags = flags.iter().copied().chain(new);
    let args: Vec<_> = ["cluster", command].into_iter().chain(nodes).chain(flags).collect();
    run(&args, &[]).await
}

/// Runs the program until it exits. Returns its status and output.
pub(crate) async fn run(args: &[&str], env: &[(&str, &str)]) -> (ExitStatus, String) {
    let mut process = ProcessUnderTest::spawn(BINARY, args, env);
    let status = process.wait_exit(SOON).await;
    (status, process.output())
}

/// Splits a command line at its spaces.
pub(crate) fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs the program with each command line. Asserts that it reports the problem and exits with 2, and that
/// it doesn't print the password `s3cret`. Returns the whole output.
pub(crate) async fn refused(lines: &[(&str, &str)]) -> String {
    let mut all = String::new();
    for (line, problem) in lines {
        let (status, output) = run(&words(line), &[]).await;
        assert_eq!(status.code(), Some(2), "{line}: {output}");
        assert!(output.contains(problem), "{line}: {output}");
        assert!(!output.contains("s3cret"), "{line}: {output}");
        all.push_str(&output);
    }
    all
}

/// The flag `--node` for each URL.
pub(crate) fn node_flags(urls: &[String]) -> Vec<String> {
    let pairs = urls.iter().map(|url| ["--node".to_owned(), url.clone()]);
    pairs.flatten().collect()
}

/// Awaits a future. Returns its result and its duration.
pub(crate) async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let started = tokio::time::Instant::now();
    let done = work.await;
    (done, started.elapsed())
}
