//! Follows "Shortening the pause" in `docs/guides/maintenance.md` from `init=300s` to each recipe, while holders run.
//!
//! The commands and the parameters are read from the page, and their times are scaled down. If `EVERLOCK_LAST_RELEASE` is
//! the path of the program of the last release, the deployment begins with that program, and has the times of the page. That takes
//! about 12 minutes:
//!
//! ```console
//! EVERLOCK_LAST_RELEASE=PROGRAM cargo nextest run -P long --workspace --all-features --test it recipes::shortening
//! ```

use std::time::Duration;

use everlock_testkit::{FaultProxy, ProcessUnderTest, ReservedPort, Sentinels, Signal, eventually};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{Holder, assert_says, fails, succeeds};
use crate::support::{BINARY, Proxy, SOON, words};

const PAGE: &str = include_str!("../../../../docs/guides/maintenance.md");
const SCALED: [(&str, &str); 3] = [("300s", "20s"), ("60s", "16s"), ("30s", "12s")];

fn last_release() -> Option<String> {
    std::env::var("EVERLOCK_LAST_RELEASE").ok()
}

fn scaled(text: &str) -> String {
    let times = SCALED.iter().filter(|_| last_release().is_none());
    times.fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
}

/// A row of the runbook's table.
#[derive(Debug)]
struct Recipe {
    name: &'static str,
    command: String,
    query: String,
    pause: Duration,
}

impl Recipe {
    fn all() -> Vec<Self> {
        let section = PAGE.split_once("## Shortening the pause").unwrap().1;
        let lines = section.lines().skip_while(|line| !line.starts_with('|'));
        let of_row = |row: &'static str| {
            let cells: Vec<_> = row.split('|').map(|cell| cell.trim().trim_matches('`')).collect();
            let query = scaled(cells[3]);
            let time =
                |name: &str| query.split_once(name)?.1.split('s').next()?.parse::<u64>().ok();
            let pause = Duration::from_secs(time("pause=").unwrap_or(time("init=").unwrap() + 2));
            Self {
                name: cells[1],
                command: scaled(cells[2]).replace("everlock ", ""),
                query,
                pause,
            }
        };
        lines.take_while(|line| line.starts_with('|')).skip(2).map(of_row).collect()
    }
}

/// Two proxies, and the holders that have started so far.
struct Fleet {
    proxies: Vec<Proxy>,
    /// The addresses of the proxies stay when these are replaced.
    ports: [ReservedPort; 2],
    holders: Vec<(&'static str, Holder)>,
    last_token: u64,
}

impl Fleet {
    async fn start_proxy(&mut self, index: usize, program: &str, url: &str) {
        if index < self.proxies.len() {
            let mut old = self.proxies.remove(index);
            old.process.signal(Signal::TERM);
            old.process.wait_exit(SOON).await;
        }
        let line = format!("serve --listen 127.0.0.1:{} --node {url}", self.ports[index].port());
        let proxy = Proxy::listening(ProcessUnderTest::spawn(program, &words(&line), &[])).await;
        self.proxies.insert(index, proxy.ready().await);
    }

    /// Gives the proxies this URL, one after the other.
    async fn restart_proxies(&mut self, url: &str) {
        for index in 0..2 {
            self.start_proxy(index, BINARY, url).await;
            self.check().await;
        }
    }

    async fn hold(&mut self, program: &str, key: &'static str, flags: &str) {
        let flags = format!("{key} {flags} --lease 12s --kill-after 1s");
        self.holders.push((key, Holder::start_with(program, &flags).await));
    }

    /// Each proxy grants new locks with rising tokens, and refuses those of the holders.
    async fn check(&mut self) {
        for rival in self.proxies.iter().map(Proxy::client) {
            rival.until_ready(200).await;
            for (key, holder) in &self.holders {
                let body = json!({"key": key, "wait": 1});
                let is_decided = async || {
                    let answer = rival.acquire(body.clone()).await;
                    assert_ne!(answer.status, 200, "{key} has two holders");
                    answer.status == 409
                };
                assert!(eventually(SOON, is_decided).await, "{key}");
                holder.assert_running();
            }
            let answer = rival.acquire(json!({"key": "new", "shared": true})).await;
            let token =
                answer.json["fencingToken"].as_u64().unwrap_or_else(|| panic!("{answer:?}"));
            assert!(std::mem::replace(&mut self.last_token, token) < token);
        }
    }

    /// Waits for the end of a pause. Returns the longest rest of it that a proxy has announced.
    async fn await_pause(&self) -> Duration {
        let (client, mut longest) = (self.proxies[0].client(), 0);
        let deadline = Instant::now() + Duration::from_mins(6);
        loop {
            let answer = client.get("/readyz").await;
            if answer.status == 200 && longest > 1 {
                return Duration::from_secs(longest);
            }
            longest = longest.max(answer.header("Retry-After").map_or(0, |it| it.parse().unwrap()));
            assert!(Instant::now() < deadline, "{answer:?}");
            sleep(Duration::from_millis(200)).await;
        }
    }
}

async fn old_wait_has_passed(url: &str) -> bool {
    let status = succeeds(&format!("cluster status --json --node {url}")).await;
    let status: Value = serde_json::from_str(&status).unwrap();
    !status[0]["deployment"]["pauses"].to_string().contains("longer")
}

#[tokio::main(flavor = "multi_thread", worker_threads = 1)]
async fn follow(recipe: &Recipe, has_replica: bool) {
    let has_sentinels = recipe.name.contains("Sentinel");
    // Without Sentinels in the URL, one of them does the failovers of a managed service.
    let servers = Sentinels::builder().sentinels(if has_sentinels { 3 } else { 1 });
    let servers = servers.replicas(has_replica.into()).down_after(SOON).start();
    let address = FaultProxy::in_front_of(servers.primary()).await;
    let bare = if has_sentinels { servers.url() } else { address.url() };
    let first_sentinel = servers.sentinels()[0].addr().to_string();
    let before = bare.replace(&servers.addresses(), &first_sentinel) + &scaled("?init=300s");
    let earlier = last_release().unwrap_or_else(|| BINARY.to_owned());
    let line = format!("cluster init --new --node {before}");
    let mut init = ProcessUnderTest::spawn(&earlier, &words(&line), &[]);
    assert!(init.wait_exit(SOON).await.success(), "{}", init.output());

    // Before the runbook, both releases run beside each other.
    let ports = [(); 2].map(|()| ReservedPort::take());
    let proxies = ports.each_ref().map(|it| format!("--base-url http://127.0.0.1:{}", it.port()));
    let mut fleet = Fleet { proxies: Vec::new(), ports, holders: Vec::new(), last_token: 0 };
    fleet.start_proxy(0, &earlier, &before).await;
    fleet.start_proxy(1, BINARY, &before).await;
    fleet.hold(BINARY, "served", &proxies.join(" ")).await;
    fleet.hold(&earlier, "earlier", &format!("--node {before}")).await;
    fleet.check().await;
    if last_release().is_some() {
        servers.primary().command(&["FLUSHALL"]);
        assert!(fleet.await_pause().await >= Duration::from_mins(5));
        fleet.check().await;
    }
    fleet.holders.pop();

    let same_init = bare.clone() + &scaled("?init=300s");
    fleet.restart_proxies(&same_init).await;
    fleet.hold(BINARY, "between", &format!("--node {same_init} --permits 2")).await;

    // Step 3. A client with the old URL can't start any more.
    succeeds(&format!("{} --node {bare}", recipe.command)).await;
    assert!(!old_wait_has_passed(&bare).await);
    assert_says(&fails(&format!("lock late --node {before} -- true")).await, "recovery wait");
    fleet.check().await;

    // Step 4.
    let after = format!("{bare}{}", recipe.query);
    fleet.restart_proxies(&after).await;
    fleet.holders.pop();
    while !old_wait_has_passed(&bare).await {
        fleet.check().await;
        sleep(Duration::from_secs(4)).await;
    }
    fleet.hold(BINARY, "after", &format!("--node {after} --shared")).await;

    // With a plain URL, holders outlive no failover.
    if has_replica && (has_sentinels || recipe.query.contains("pause")) {
        address.move_to(&servers.servers()[servers.promote()]);
        address.reset_connections();
    } else {
        servers.primary().command(&["FLUSHALL"]);
    }
    let pause = fleet.await_pause().await;
    assert!(pause <= recipe.pause + Duration::from_secs(1), "{pause:?}");
    fleet.check().await;
}

#[test]
fn holders_run_through_the_runbook_to_each_recipe() {
    let recipes = Recipe::all();
    assert_eq!(recipes.len(), 3, "{recipes:?}");
    std::thread::scope(|scope| {
        let cases = recipes.iter().map(|it| (it, true)).chain([(&recipes[0], false)]);
        for (recipe, has_replica) in cases {
            let thread = std::thread::Builder::new().name(recipe.name.to_owned());
            thread.spawn_scoped(scope, move || follow(recipe, has_replica)).unwrap();
            // Each case mostly waits, after a busy start.
            std::thread::sleep(Duration::from_secs(1));
        }
    });
}
