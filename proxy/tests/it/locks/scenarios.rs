//! Plays the table of `testing/scenarios` with `everlock lock`, through a proxy and on the nodes.

use std::net::SocketAddr;
use std::time::Duration;

use everlock_testkit::scenarios::{Client, Failure, NOTE, Scenario, Stage, TABLE};
use everlock_testkit::{FaultProxy, ProcessUnderTest, ReservedPort, Signal};
use tokio::sync::Mutex;

use super::runs;
use crate::support::{BINARY, Proxy, words};

/// Ends with success after SIGUSR1, with an error after SIGUSR2, and reports SIGTERM.
const WORK: &str = r#"
    sleep 200 &
    trap 'exit 0' USR1; trap 'exit 7' USR2; trap 'echo signalled; exit 143' TERM
    echo "token $EVERLOCK_TOKEN"; wait"#;
/// No node is that slow, even on a busy machine.
const NODE_TIMEOUT: &str = "--node-timeout 10s";
const LOOK_EVERY: Duration = Duration::from_millis(100);
const CONTENDED: Option<i32> = Some(75);
const LOST: Option<i32> = Some(76);

/// How a command reaches the nodes. A scenario with a restart has its own way.
enum Way {
    Nodes(Vec<String>),
    Links(Vec<FaultProxy>),
    Proxy(SocketAddr),
    OwnProxy { port: ReservedPort, nodes: Vec<String>, proxy: Mutex<Option<Proxy>> },
}

async fn serve(addr: SocketAddr, nodes: &[String]) -> Proxy {
    let line = format!("serve --listen {addr} --node {} {NODE_TIMEOUT}", nodes.join(","));
    Proxy::spawn(&words(&line), &[]).await.ready().await
}

impl Way {
    fn flags(&self) -> String {
        let on_nodes = |urls: &[String]| format!("--node {} {NODE_TIMEOUT}", urls.join(","));
        match self {
            Self::Nodes(urls) => on_nodes(urls),
            Self::Links(links) => on_nodes(&links.iter().map(FaultProxy::url).collect::<Vec<_>>()),
            Self::Proxy(addr) => format!("--base-url http://{addr}"),
            Self::OwnProxy { port, .. } => format!("--base-url http://{}", port.addr()),
        }
    }
}

/// The arguments of `everlock lock` that select the lock of a scenario.
fn arguments(scenario: &Scenario, wait: Duration) -> Vec<String> {
    let time = |flag: &str, time: Duration| format!("--{flag}={}ms", time.as_millis());
    let (keys, request) = (scenario.keys(), scenario.request());
    let flags = [
        Some(keys[0].clone()),
        keys.get(1).map(|key| format!("--also={key}")),
        request.permits.map(|permits| format!("--permits={permits}")),
        request.take.map(|take| format!("--take={take}")),
        request.shared.then(|| "--shared".to_owned()),
        request.exclusive.then(|| "--exclusive".to_owned()),
        scenario.has("fifo").then(|| "--fifo".to_owned()),
        scenario.has("note").then(|| format!("--note={NOTE}")),
        scenario.min_hold().map(|min_hold| time("min-hold", min_hold)),
        scenario.max_hold().map(|max_hold| time("max-hold", max_hold)),
        Some(time("lease", scenario.lease())),
        Some(time("wait", wait)),
        Some(time("patience", TABLE.times.patience)),
    ];
    flags.into_iter().flatten().collect()
}

fn token(work: &ProcessUnderTest) -> Option<u64> {
    work.stdout().lines().next()?.strip_prefix("token ")?.parse().ok()
}

impl Client for Way {
    type Work = ProcessUnderTest;

    async fn acquire(&self, scenario: &Scenario, wait: Duration) -> Result<Self::Work, Failure> {
        let (arguments, way) = (arguments(scenario, wait), self.flags());
        let arguments = arguments.iter().map(String::as_str).collect();
        let line = [vec!["lock"], arguments, words(&way), vec!["--", "sh", "-c", WORK]].concat();
        let mut work = ProcessUnderTest::spawn(BINARY, &line, &[]);
        while runs(&work.pid().to_string()) {
            if token(&work).is_some() {
                return Ok(work);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        match work.wait_exit(TABLE.times.patience).await.code() {
            CONTENDED => Err(Failure::Contended),
            // `--max-hold` may be over before the next look.
            LOST if scenario.has("overrun") => Ok(work),
            _ => Err(Failure::Other(work.output())),
        }
    }

    fn token(&self, work: &Self::Work) -> u64 {
        token(work).expect("the command has started")
    }

    async fn upgrade(&self, _: &mut Self::Work, _: Duration) -> Result<(), Failure> {
        unreachable!("the table lists conversions as a gap")
    }

    async fn downgrade(&self, _: &mut Self::Work) -> Result<(), Failure> {
        unreachable!("the table lists conversions as a gap")
    }

    async fn restart(&self) {
        match self {
            Self::Links(links) => links.iter().for_each(FaultProxy::reset_connections),
            Self::OwnProxy { port, nodes, proxy } => {
                let mut proxy = proxy.lock().await;
                drop(proxy.take());
                *proxy = Some(serve(port.addr(), nodes).await);
            }
            Self::Nodes(_) | Self::Proxy(_) => unreachable!("other scenarios use this way, too"),
        }
    }

    async fn signalled(&self, work: &mut Self::Work) {
        // On a busy machine, `--max-hold` can end a shell that has not set its traps yet.
        if token(work).is_some() {
            work.wait_for_line(|line| line == "signalled", TABLE.times.patience).await;
        }
    }

    async fn end(&self, mut work: Self::Work, ending: &str) -> bool {
        let (signal, expected) = match ending {
            "release" | "restart" => (Some(Signal::USR1), Some(0)),
            "error" => (Some(Signal::USR2), Some(7)),
            "abort" => (Some(Signal::TERM), Some(143)),
            _ => (None, LOST),
        };
        if let Some(signal) = signal {
            work.signal(signal);
        }
        let code = work.wait_exit(TABLE.times.patience).await.code();
        let cause = match ending {
            "revoke" => "it was revoked",
            "loss" => "it is not held any more",
            "overrun" => "it was held for --max-hold",
            _ => "",
        };
        let said = work.stderr();
        let is_right =
            if cause.is_empty() { !said.contains("everlock:") } else { said.contains(cause) };
        assert!(code == expected && is_right, "exit code {code:?}: {said}");
        code == LOST
    }
}

#[tokio::test]
async fn everlock_lock_plays_the_table_through_a_proxy() {
    let stage = Stage::start().await;
    let nodes = stage.nodes().urls();
    let shared = serve(([127, 0, 0, 1], 0).into(), &nodes).await;
    let way = async |scenario: &Scenario| {
        if !scenario.has("restart") {
            return Way::Proxy(shared.addr);
        }
        let port = ReservedPort::take();
        let proxy = Mutex::new(Some(serve(port.addr(), &nodes).await));
        Way::OwnProxy { port, nodes: nodes.clone(), proxy }
    };
    stage.play("cli", way).await;
}

#[tokio::test]
async fn everlock_lock_plays_the_table_on_the_nodes() {
    let stage = Stage::start().await;
    let way = async |scenario: &Scenario| {
        if !scenario.has("restart") {
            return Way::Nodes(stage.nodes().urls());
        }
        let links = stage.nodes().servers().iter().map(FaultProxy::in_front_of);
        Way::Links(futures_util::future::join_all(links).await)
    };
    stage.play("cli", way).await;
}
