//! Plays the table of `testing/scenarios` with the command line, through a proxy and on the nodes.

mod script;

use std::net::SocketAddr;
use std::time::Duration;

use everlock_testkit::scenarios::{Client, Failure, NOTE, Scenario, Stage, TABLE};
use everlock_testkit::{FaultProxy, ProcessUnderTest, ReservedPort, Signal};
use tokio::sync::Mutex;

use self::script::Script;
use super::runs;
use crate::support::{BINARY, Proxy, refused, words};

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

fn time(flag: &str, time: Duration) -> String {
    format!("--{flag}={}ms", time.as_millis())
}

/// The arguments of `everlock lock` or `acquire` that select the lock of a scenario.
fn arguments(scenario: &Scenario, wait: Duration) -> Vec<String> {
    let (keys, request) = (scenario.keys(), scenario.request());
    let flags = [
        Some(keys[0].clone()),
        keys.get(1).map(|key| format!("--also={key}")),
        request.permits.map(|permits| format!("--permits={permits}")),
        request.take.map(|take| format!("--take={take}")),
        (request.shared || request.upgradable).then(|| "--shared".to_owned()),
        request.upgradable.then(|| "--upgradable".to_owned()),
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

enum Work {
    /// `everlock lock` with its command.
    Command(ProcessUnderTest),
    Script(Script),
}

async fn lock(scenario: &Scenario, wait: Duration, way: &str) -> Result<ProcessUnderTest, Failure> {
    let arguments = arguments(scenario, wait);
    let arguments = arguments.iter().map(String::as_str).collect();
    let line = [vec!["lock"], arguments, words(way), vec!["--", "sh", "-c", WORK]].concat();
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

impl Client for Way {
    type Work = Work;

    async fn acquire(&self, scenario: &Scenario, wait: Duration) -> Result<Work, Failure> {
        if scenario.conversions.is_empty() && !scenario.request().upgradable {
            lock(scenario, wait, &self.flags()).await.map(Work::Command)
        } else {
            Script::acquire(scenario, wait, self.flags()).await.map(Work::Script)
        }
    }

    fn token(&self, work: &Work) -> u64 {
        match work {
            Work::Command(work) => token(work).expect("the command has started"),
            Work::Script(script) => script.token,
        }
    }

    async fn upgrade(&self, work: &mut Work, wait: Duration) -> Result<(), Failure> {
        let Work::Script(script) = work else { unreachable!("scripts play the conversions") };
        script.upgrade(wait).await
    }

    async fn downgrade(&self, work: &mut Work) -> Result<(), Failure> {
        let Work::Script(script) = work else { unreachable!("scripts play the conversions") };
        script.downgrade().await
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

    async fn signalled(&self, work: &mut Work) {
        match work {
            // On a busy machine, `--max-hold` can end a shell that has not set its traps yet.
            Work::Command(work) if token(work).is_none() => {}
            Work::Command(work) => {
                work.wait_for_line(|line| line == "signalled", TABLE.times.patience).await;
            }
            Work::Script(script) => script.until_lost().await,
        }
    }

    async fn end(&self, work: Work, ending: &str) -> bool {
        let mut work = match work {
            Work::Command(work) => work,
            Work::Script(script) => return script.end(ending).await,
        };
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
async fn the_commands_play_the_table_through_a_proxy() {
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

/// The links need a thread of their own, since the test's task blocks while it starts the commands.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_commands_play_the_table_on_the_nodes() {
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

#[tokio::test]
async fn the_commands_refuse_what_the_table_lists_as_their_gap() {
    refused(&[
        ("acquire k --min-hold 1m", "unexpected argument '--min-hold'"),
        ("acquire k --max-hold 1m", "unexpected argument '--max-hold'"),
        ("lock --shared --upgradable k -- true", "unexpected argument '--upgradable'"),
    ])
    .await;
}
