//! Delays and cuts single links, stalls and kills proxies, and restarts nodes empty, one at a time. A single node has
//! the faults of `single.rs` instead.
//!
//! Rough periods take turns with periods of only short delays and stalls. In these, clients take many more turns, and
//! requests often overtake each other. Each function undoes its fault before it returns.

use std::sync::atomic::Ordering;
use std::time::Duration;

use everlock_testkit::history::Event;
use everlock_testkit::{Dice, Door, Flow, Signal};
use futures_util::future::{join_all, join3};
use tokio::time::{sleep, timeout};

use super::Run;
use super::deployment::PROXIES;
use crate::now;
use crate::pauses::Target;

/// The longest stall of a proxy and the longest cut of a link, in milliseconds. It outlasts the short leases.
pub(super) const LONGEST: u64 = 3_000;
/// The longest stall outside of the rough periods, in milliseconds. It is below the node timeout.
const SHORT: u64 = 100;
/// The length of a period, in microseconds.
const PERIOD: u64 = 7_000_000;
/// The run fails if a restarted node does not vote within this time.
const BACK_WITHIN: Duration = Duration::from_mins(2);
/// In microseconds: a proxy has a new connection this long after a cut, and gives up a silent one after the second time.
const RECONNECT: u64 = 300_000;
const SILENCE: u64 = 2_000_000;

// The names of the faults in counts.
pub(super) const CUTS: [&str; 6] = [
    "link: long delay",
    "link: requests stall",
    "link: replies stall",
    "link: requests lost",
    "link: replies lost",
    "link: refused",
];
pub(super) const STOP: &str = "proxy: SIGSTOP";
pub(super) const KILL: &str = "proxy: SIGKILL";
pub(super) const RESTART: &str = "node: kill -9, and an empty start";

impl Run {
    fn is_rough(&self) -> bool {
        (now() / PERIOD).is_multiple_of(2) && !self.is_calm.load(Ordering::Relaxed)
    }

    /// Injects faults until the run is over. Afterwards, all have healed, and the links have no delay.
    pub(super) async fn inject_faults(&self) {
        self.recorder.add(Event::Nodes { count: self.options.nodes });
        if self.options.one_at_a_time {
            self.inject_one_at_a_time().await;
            return;
        }
        let links = (0..PROXIES * self.options.nodes).map(|link| self.disturb_link(link));
        let proxies = (0..PROXIES).map(|proxy| self.disturb_proxy(proxy));
        join3(join_all(links), join_all(proxies), self.disturb_nodes()).await;
    }

    /// Sleeps, but not beyond the end of the run. Returns whether it goes on.
    pub(super) async fn rest(&self, time: Duration) -> bool {
        sleep(time.min(Duration::from_micros(self.until.saturating_sub(now())))).await;
        now() + 1_000 < self.until
    }

    async fn disturb_link(&self, number: usize) {
        let (dice, proxy, node) = (
            self.dice(200 + number as u64),
            number / self.options.nodes,
            number % self.options.nodes,
        );
        let link = &self.deployment.proxies[proxy].links[node];
        let name = format!("proxy {proxy} to node {node}");
        loop {
            let delay =
                || if dice.one_in(2) { Flow::Pass } else { Flow::Delay(dice.mostly_short(1, 8)) };
            let (requests, replies) = (delay(), delay());
            link.requests(requests);
            link.replies(replies);
            self.recorder.note(&format!("{name}: requests {requests:?}, replies {replies:?}"));
            if !self.rest(dice.millis(1_000, 9_000)).await {
                return link.heal().await;
            }
            if self.is_rough() && !dice.one_in(3) {
                let length = dice.mostly_short(50, LONGEST);
                self.cut((proxy, node), dice.index(CUTS.len()), length, &dice).await;
            }
        }
    }

    /// Disturbs a link for this time, with one of the [`CUTS`]. Returns how long the proxy may then need to use it again.
    pub(super) async fn cut(
        &self,
        (proxy, node): (usize, usize),
        choice: usize,
        length: Duration,
        dice: &Dice,
    ) -> Duration {
        let link = &self.deployment.proxies[proxy].links[node];
        let from = now();
        self.recorder.fault(CUTS[choice], &format!("proxy {proxy} to node {node}"));
        match choice {
            0 => link.both(Flow::Delay(dice.mostly_short(10, 400))),
            1 => link.requests(Flow::Stall),
            2 => link.replies(Flow::Stall),
            3 => link.requests(Flow::Swallow),
            4 => link.replies(Flow::Swallow),
            _ => {
                link.door(Door::Closed).await;
                link.reset_connections();
            }
        }
        sleep(length).await;
        link.heal().await;
        // These connections deliver nothing more. The proxy notices that after its timeout, or after a reset.
        let recovery = match choice {
            3 | 4 if dice.one_in(2) => {
                link.reset_connections();
                RECONNECT
            }
            3 | 4 => SILENCE + RECONNECT,
            5 => RECONNECT,
            _ => 0,
        };
        self.recorder.add(Event::LinkDown { proxy, node, from, until: now() + recovery });
        Duration::from_micros(recovery)
    }

    async fn disturb_proxy(&self, proxy: usize) {
        let dice = self.dice(300 + proxy as u64);
        while self.rest(dice.millis(0, if self.is_rough() { LONGEST } else { 3 * SHORT })).await {
            if self.is_rough() && dice.one_in(10) {
                self.kill_proxy(proxy).await;
            } else {
                let longest = if self.is_rough() { LONGEST } else { SHORT };
                self.stop_proxy(proxy, dice.mostly_short(5, longest)).await;
            }
        }
    }

    pub(super) async fn kill_proxy(&self, proxy: usize) {
        let from = now();
        self.recorder.fault(KILL, &format!("proxy {proxy}"));
        self.deployment.replace(proxy, &self.recorder).await;
        if self.options.nodes == 1 {
            // The server may refuse the connection of the new process.
            self.recorder.add(Event::LinkDown { proxy, node: 0, from, until: now() });
        }
        self.runs_again(proxy, from);
    }

    pub(super) async fn stop_proxy(&self, proxy: usize, length: Duration) {
        let from = now();
        let mut process = self.deployment.proxies[proxy].process.lock().await;
        self.recorder.fault(STOP, &format!("proxy {proxy}"));
        process.signal(Signal::STOP);
        sleep(length).await;
        process.signal(Signal::CONT);
        self.runs_again(proxy, from);
    }

    fn runs_again(&self, proxy: usize, stopped_at: u64) {
        self.recorder.note(&format!("proxy {proxy}: runs again"));
        self.deployment.probes.injected(Target::Proxy(proxy), stopped_at);
    }

    async fn disturb_nodes(&self) {
        if self.options.nodes == 1 {
            return Box::pin(self.disturb_single_node()).await;
        }
        let dice = self.dice(400);
        while self.rest(dice.millis(2_000, 12_000)).await
            && self.restart_node(dice.index(self.options.nodes)).await
        {}
    }

    /// Restarts a node, and waits until the proxies have rebuilt it. Returns whether they have.
    pub(super) async fn restart_node(&self, node: usize) -> bool {
        let (deployment, name) = (&self.deployment, format!("node {node}"));
        let operator = deployment.operator.as_ref().expect("only a quorum rebuilds nodes");
        let from = now();
        self.recorder.fault(RESTART, &name);
        deployment.kill_server(node).await;
        deployment.start_server(node).await;
        let rebuilt = async {
            while !operator.overview().await.is_ok_and(|it| it.is_complete()) {
                sleep(Duration::from_millis(100)).await;
            }
        };
        let is_back = timeout(BACK_WITHIN, rebuilt).await.is_ok();
        self.recorder.add(Event::NodeLost { node, from, until: now() });
        if is_back {
            self.recorder.note(&format!("{name}: votes again"));
        } else {
            let overview = operator.overview().await;
            self.recorder.fail(format!("{name} does not vote after its restart: {overview:?}"));
        }
        is_back
    }
}
