//! Delays and cuts single links, stalls and kills proxies, and restarts nodes empty, one at a time.
//!
//! Rough periods take turns with periods of only short delays and stalls. In these, clients take many more turns, and
//! requests often overtake each other. Each function undoes its fault before it returns.

use std::sync::Arc;
use std::time::Duration;

use everlock_testkit::history::Event;
use everlock_testkit::{Dice, Door, FaultProxy, Flow, Signal};
use futures_util::future::{join_all, join3};
use tokio::time::{sleep, timeout};

use super::Run;
use super::deployment::PROXIES;
use crate::now;
use crate::pauses::Target;
use crate::servers::FEW_NODES;

/// The longest stall of a proxy and the longest cut of a link, in milliseconds. It outlasts the short leases.
const LONGEST: u64 = 3_000;
/// The longest stall outside of the rough periods, in milliseconds. It is below the node timeout.
const SHORT: u64 = 100;
/// The length of a period, in microseconds.
const PERIOD: u64 = 7_000_000;
/// The run fails if a restarted node does not vote within this time.
const BACK_WITHIN: Duration = Duration::from_mins(2);

fn is_rough() -> bool {
    (now() / PERIOD).is_multiple_of(2)
}

impl Run {
    /// Injects faults until the run is over. Afterwards, all have healed, and the links have no delay.
    pub(super) async fn inject_faults(&self) {
        self.recorder.add(Event::Nodes { count: FEW_NODES });
        let links = (0..PROXIES * FEW_NODES).map(|link| self.disturb_link(link));
        let proxies = (0..PROXIES).map(|proxy| self.disturb_proxy(proxy));
        join3(join_all(links), join_all(proxies), self.restart_nodes()).await;
    }

    /// Sleeps, but not beyond the end of the run. Returns whether it goes on.
    async fn rest(&self, time: Duration) -> bool {
        sleep(time.min(Duration::from_micros(self.until.saturating_sub(now())))).await;
        now() + 1_000 < self.until
    }

    async fn disturb_link(&self, number: usize) {
        let (dice, proxy, node) =
            (self.dice(200 + number as u64), number / FEW_NODES, number % FEW_NODES);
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
            if is_rough() && !dice.one_in(3) {
                self.cut(link, (proxy, node), &name, &dice).await;
            }
        }
    }

    async fn cut(&self, link: &FaultProxy, (proxy, node): (usize, usize), name: &str, dice: &Dice) {
        let choice = dice.index(6);
        let kinds = [
            "link: long delay",
            "link: requests stall",
            "link: replies stall",
            "link: requests lost",
            "link: replies lost",
            "link: refused",
        ];
        let from = now();
        self.recorder.fault(kinds[choice], name);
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
        sleep(dice.mostly_short(50, LONGEST)).await;
        link.heal().await;
        self.recorder.add(Event::LinkDown { proxy, node, from, until: now() });
        // These connections deliver nothing more. The proxy notices that after its timeout, or after a reset.
        if matches!(choice, 3 | 4) && dice.one_in(2) {
            link.reset_connections();
        }
    }

    async fn disturb_proxy(&self, number: usize) {
        let (dice, name) = (self.dice(300 + number as u64), format!("proxy {number}"));
        while self.rest(dice.millis(0, if is_rough() { LONGEST } else { 3 * SHORT })).await {
            let from = now();
            if is_rough() && dice.one_in(10) {
                self.recorder.fault("proxy: SIGKILL", &name);
                self.deployment.replace(number, &self.recorder).await;
            } else {
                let mut process = self.deployment.proxies[number].process.lock().await;
                self.recorder.fault("proxy: SIGSTOP", &name);
                process.signal(Signal::STOP);
                sleep(dice.mostly_short(5, if is_rough() { LONGEST } else { SHORT })).await;
                process.signal(Signal::CONT);
            }
            self.recorder.note(&format!("{name}: runs again"));
            self.deployment.probes.injected(Target::Proxy(number), from);
        }
    }

    async fn restart_nodes(&self) {
        let dice = self.dice(400);
        while self.rest(dice.millis(2_000, 12_000)).await
            && self.restart_node(dice.index(FEW_NODES)).await
        {}
    }

    /// Restarts a node, and waits until the proxies have rebuilt it. Returns whether they have.
    pub(super) async fn restart_node(&self, node: usize) -> bool {
        let (deployment, name) = (&self.deployment, format!("node {node}"));
        let from = now();
        self.recorder.fault("node: kill -9, and an empty start", &name);
        deployment.probes.faulty.lock().unwrap()[node] = true;
        let nodes = Arc::clone(&deployment.nodes);
        tokio::task::spawn_blocking(move || nodes.restart(node)).await.unwrap();
        deployment.probes.faulty.lock().unwrap()[node] = false;
        let rebuilt = async {
            while !deployment.operator.overview().await.is_ok_and(|it| it.is_complete()) {
                sleep(Duration::from_millis(100)).await;
            }
        };
        let is_back = timeout(BACK_WITHIN, rebuilt).await.is_ok();
        self.recorder.add(Event::NodeLost { node, from, until: now() });
        if is_back {
            self.recorder.note(&format!("{name}: votes again"));
        } else {
            let overview = deployment.operator.overview().await;
            self.recorder.fail(format!("{name} does not vote after its restart: {overview:?}"));
        }
        is_back
    }
}
