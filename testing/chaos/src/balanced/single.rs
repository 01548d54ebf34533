//! The incidents of a single node in format 5. Two servers take turns as its primary.
//!
//! The link of each proxy stands for the node's address, so that can move at another time for each.

use std::sync::atomic::Ordering;
use std::time::Duration;

use everlock_testkit::history::Event;
use everlock_testkit::workload::single::{
    DISCOVERY, Incident, LOOK_UP_RETRY, PAUSE, STALE_TIME, refusal,
};
use everlock_testkit::{Dice, RedisServer};
use futures_util::future::join_all;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::Run;
use super::deployment::PROXIES;
use crate::now;
use crate::processes::{START, start_bound};

/// The proxies notice a new replica within this time.
const UNTIL_SEEN: Duration = Duration::from_secs(2);

// The names of the variants of incidents in counts.
pub(super) const EMPTY: &str = "node: restart without data";
pub(super) const FROM_SNAPSHOT: &str = "node: restart with a snapshot";
pub(super) const FENCED: &str = "node: promotion with a fence";
pub(super) const TWO_PRIMARIES: &str = "node: promotion with two primaries";
pub(super) const AT_ONCE: &str = "node: promotion for all proxies at once";

pub(super) fn name_of(incident: Incident) -> String {
    format!("node: {}", incident.name())
}

/// A connection that stays open while the server takes no others.
struct Console(BufReader<TcpStream>);

impl Console {
    async fn open(server: &RedisServer) -> Self {
        Self(BufReader::new(TcpStream::connect(server.addr()).await.unwrap()))
    }

    /// Sends commands in one write. Each must succeed.
    async fn send(&mut self, commands: &[&str]) {
        self.0.write_all((commands.join("\r\n") + "\r\n").as_bytes()).await.unwrap();
        for command in commands {
            let mut reply = String::new();
            self.0.read_line(&mut reply).await.unwrap();
            assert!(reply.starts_with("+OK"), "{command}: {reply}");
        }
    }
}

impl Run {
    /// Deals the incidents in a random order, so that each comes soon. Some begin in the pause of the last one.
    pub(super) async fn disturb_single_node(&self) {
        let (dice, mut deck, mut is_paused) = (self.dice(400), Vec::new(), false);
        loop {
            if deck.is_empty() {
                deck.extend(Incident::ALL);
            }
            let incident = deck.swap_remove(dice.index(deck.len()));
            if is_paused && !(incident.loses_data() && dice.one_in(4)) {
                self.rest(Duration::from_millis(self.pause())).await;
            }
            if !self.rest(dice.millis(4_000, 14_000)).await {
                return self.end_old_primary().await;
            }
            // A loss after one fault is a bug, and others would excuse it.
            self.is_calm.store(!dice.one_in(3), Ordering::Relaxed);
            let is_variant = dice.one_in(if incident == Incident::Promotion { 4 } else { 2 });
            self.suffer(incident, is_variant, &dice).await;
            self.is_calm.store(false, Ordering::Relaxed);
            is_paused = incident.loses_data();
        }
    }

    /// The variant of a restart loads a snapshot. That of a promotion without a fence moves all addresses at once.
    pub(super) async fn suffer(&self, incident: Incident, is_variant: bool, dice: &Dice) {
        let length = Duration::from_millis(incident.length(dice));
        self.recorder.fault(&name_of(incident), "node 0");
        self.end_old_primary().await;
        let (mut console, from) = (Console::open(self.primary()).await, now());
        match incident {
            Incident::Restart => self.restart_primary(console, length, is_variant, dice).await,
            Incident::Promotion => self.promote(length, is_variant, dice).await,
            Incident::Move => self.move_away().await,
            Incident::Flush => {
                console.send(&["FLUSHALL"]).await;
                self.lost(from, now(), true);
            }
            Incident::Evictions => {
                let evict =
                    ["SET foreign 1 EX 60", "CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0"];
                console.send(&evict).await;
                let back = now();
                while now() < from + crate::micros(length)
                    && self.rest(dice.millis(200, 1_000)).await
                {
                    console.send(&evict).await;
                }
                self.lost(from, back, true);
            }
            Incident::Refusal => {
                let replicates = self.primary().info("repl_backlog_active").as_deref() == Some("1");
                console.send(&["CONFIG SET maxclients 1"]).await;
                self.rest(refusal(length, replicates)).await;
                console.send(&["CONFIG SET maxclients 1000"]).await;
                self.recorder.add(Event::Refusing { from, until: now() + LOOK_UP_RETRY * 1_000 });
            }
        }
        self.recorder.note(&format!("node 0: end of {}", incident.name()));
    }

    fn lost(&self, from: u64, back: u64, has_reclaims: bool) {
        self.recorder.add(Event::DataLost {
            from,
            back,
            until: now() + self.pause() * 1_000,
            has_reclaims,
        });
    }

    /// The longest pause, in milliseconds. After a sign of a replica, it also outlasts an old primary.
    fn pause(&self) -> u64 {
        let outwaits = !self.is_fenced() && self.deployment.has_replicated.load(Ordering::Relaxed);
        PAUSE + if outwaits { STALE_TIME } else { 0 }
    }

    fn position(&self) -> usize {
        self.deployment.primary.load(Ordering::Relaxed)
    }

    fn primary(&self) -> &RedisServer {
        &self.deployment.nodes[self.position()]
    }

    fn is_fenced(&self) -> bool {
        self.deployment.is_fenced.load(Ordering::Relaxed)
    }

    pub(super) async fn end_old_primary(&self) {
        self.deployment.kill_server(1 - self.position()).await;
    }

    /// Starts the other server empty.
    async fn spare(&self) -> &RedisServer {
        let spare = 1 - self.position();
        delete_snapshot(&self.deployment.nodes[spare]);
        self.deployment.start_server(spare).await;
        &self.deployment.nodes[spare]
    }

    /// Leads each proxy to the other server, after a time of its own.
    async fn announce(&self, delays: [Duration; PROXIES]) {
        self.deployment.primary.fetch_xor(1, Ordering::Relaxed);
        join_all((0..PROXIES).map(async |proxy| {
            self.rest(delays[proxy]).await;
            self.deployment.proxies[proxy].links[0].move_to(self.primary());
            self.recorder.note(&format!("proxy {proxy} is led to the new primary"));
        }))
        .await;
    }

    /// The server returns empty, or with a snapshot that lacks its last writes.
    async fn restart_primary(
        &self,
        mut console: Console,
        length: Duration,
        saves: bool,
        dice: &Dice,
    ) {
        // After a sign of a replica, holders keep their locks only if one follows the server again.
        if self.deployment.has_replicated.load(Ordering::Relaxed) {
            self.start_replica().await;
            sleep(UNTIL_SEEN).await;
        }
        delete_snapshot(self.primary());
        self.recorder.fault(if saves { FROM_SNAPSHOT } else { EMPTY }, "node 0");
        if saves {
            console.send(&["SAVE"]).await;
            sleep(dice.mostly_short(1, 2_000)).await;
        }
        let from = now();
        self.deployment.kill_server(self.position()).await;
        sleep(length).await;
        self.deployment.start_server(self.position()).await;
        self.lost(from, now(), true);
    }

    /// Starts the other server as a replica, and waits until it has the data.
    async fn start_replica(&self) -> Console {
        let replica = self.spare().await;
        let mut console = Console::open(replica).await;
        console.send(&[&format!("REPLICAOF 127.0.0.1 {}", self.primary().port())]).await;
        let synced = async {
            while replica.info("master_link_status").is_none_or(|status| status != "up") {
                sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(START, synced).await.expect("a replica gets the data");
        console
    }

    /// A replica takes over. Without a fence, the old primary takes writes until the last address has moved, or until
    /// the next incident if all move at once.
    async fn promote(&self, length: Duration, at_once: bool, dice: &Dice) {
        self.deployment.has_replicated.store(true, Ordering::Relaxed);
        let (old, mut console) = (self.position(), self.start_replica().await);
        console.send(&["REPLICAOF NO ONE"]).await;
        sleep(dice.mostly_short(1, 500)).await;
        let (from, mut delays) = (now(), [Duration::ZERO, length / (1 << dice.below(8)), length]);
        delays.rotate_left(dice.index(PROXIES));
        if self.is_fenced() {
            self.recorder.fault(FENCED, "node 0");
            self.deployment.kill_server(old).await;
            self.announce(delays.map(|delay| delay / 5)).await;
        } else if at_once {
            self.recorder.fault(AT_ONCE, "node 0");
            self.announce(Default::default()).await;
            return self.lost(from, now() + DISCOVERY * 1_000, false);
        } else {
            self.recorder.fault(TWO_PRIMARIES, "node 0");
            self.announce(delays).await;
            self.deployment.kill_server(old).await;
        }
        self.lost(from, now(), self.is_fenced());
    }

    /// Moves the deployment while its proxies are under load. The new ones get the other kind of URL.
    async fn move_away(&self) {
        let (deployment, old, new) =
            (&self.deployment, self.primary().url(), self.spare().await.url());
        self.until_ready().await;
        let from = now();
        let mut moving = start_bound(
            &deployment.proxies[0].program,
            &["cluster", "move", "--node", &old, "--to", &new],
        );
        if !moving.wait_exit(3 * START).await.success() {
            return self.recorder.fail(format!("the move has failed: {}", moving.output()));
        }
        deployment.is_fenced.fetch_xor(self.options.may_fence(), Ordering::Relaxed);
        self.announce(Default::default()).await;
        join_all((0..PROXIES).map(|proxy| deployment.replace(proxy, &self.recorder))).await;
        self.recorder.add(Event::Moved { from, until: now() });
    }
}

fn delete_snapshot(server: &RedisServer) {
    // There may be none.
    let _ = std::fs::remove_file(server.dir().join("dump.rdb"));
}
