//! Faults of nodes, of their clocks and of their links. Each function undoes its fault before it returns.

use std::sync::Arc;
use std::time::Duration;

use everlock::testing::prelude::*;
use everlock_testkit::{Door, FaultProxy, Flow, RedisCluster, RedisServer};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::{LONGEST_STOP, MajorityFault, Nemesis, NodeFault, POLL_EVERY};
use everlock_testkit::Dice;

/// A client closes a connection after two seconds without a reply.
const GIVEN_UP: Duration = Duration::from_millis(2_300);

/// Clients compare the clocks every five seconds, and a node may answer late.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

impl Nemesis {
    pub(super) async fn inject(&self, node: usize, kind: NodeFault, dice: &Dice) {
        let nodes = self.world.nodes();
        let server = &nodes[node];
        match kind {
            NodeFault::Stop => {
                server.pause();
                sleep(dice.mostly_short(10, LONGEST_STOP)).await;
                server.resume();
            }
            NodeFault::KillWithoutLog | NodeFault::KillEverySecond | NodeFault::KillAlways => {
                self.down(node, dice, RedisServer::kill).await;
            }
            NodeFault::PowerEverySecond | NodeFault::PowerAlways => {
                self.down(node, dice, |server| {
                    server.cut_power();
                })
                .await;
            }
            NodeFault::DebugSleep => {
                let seconds = dice.mostly_short(20, 2_000).as_secs_f64().to_string();
                on(nodes, node, move |server| {
                    server.command(&["DEBUG", "SLEEP", &seconds]);
                })
                .await;
            }
            NodeFault::ClientPause => {
                let time = dice.mostly_short(20, 2_000).as_millis().to_string();
                on(nodes, node, move |server| {
                    server.command(&["CLIENT", "PAUSE", &time, "ALL"]);
                })
                .await;
            }
            NodeFault::FlushAll => on(nodes, node, command(&["FLUSHALL"])).await,
            NodeFault::ScriptFlush => on(nodes, node, command(&["SCRIPT", "FLUSH"])).await,
            NodeFault::OutOfMemory => {
                on(nodes, node, command(&["CONFIG", "SET", "maxmemory", "1"])).await;
                sleep(dice.mostly_short(20, 1_500)).await;
                on(nodes, node, command(&["CONFIG", "SET", "maxmemory", "0"])).await;
            }
            NodeFault::ClockAhead => self.set_clock(node, dice, 1).await,
            NodeFault::ClockBack => self.set_clock(node, dice, -1).await,
            NodeFault::ClockDrift => self.drift(node, dice).await,
            _ if kind.is_failover() => self.fail_over(node, kind, dice).await,
            _ => self.inject_into_links(node, kind, dice).await,
        }
    }

    /// Stops a server for a short time with `how`, and restarts it.
    async fn down(&self, node: usize, dice: &Dice, how: fn(&RedisServer)) {
        let nodes = self.world.nodes();
        on(nodes, node, how).await;
        sleep(dice.mostly_short(1, 500)).await;
        on(nodes, node, RedisServer::restart).await;
    }

    /// Changes a clock until a client has noticed, and then corrects it. Clients can't notice a clock that jumps
    /// there and back between two replies.
    async fn set_clock(&self, node: usize, dice: &Dice, sign: i64) {
        let by = sign * i64::try_from(dice.mostly_short(1_000, 10_000).as_millis()).unwrap();
        self.jump(node, 0, by).await;
        sleep(dice.mostly_short(10, LONGEST_STOP)).await;
        self.jump(node, by, 0).await;
    }

    /// Changes the offset of a clock, and waits until a client has noticed. The node then does not vote.
    async fn jump(&self, node: usize, from: i64, to: i64) {
        self.world.nodes().set_clock_offset(node, to);
        let noticed = async {
            while !self.is_baseline(node, to, to.abs_diff(from) / 2).await {
                sleep(POLL_EVERY).await;
            }
        };
        if timeout(NOTICED_WITHIN, noticed).await.is_err() {
            let missing =
                format!("node {node}: no client noticed the clock jump from {from} to {to} ms");
            self.journal.lock().unwrap().missing.push(missing);
        }
    }

    /// Whether the markers have this node's clock about `by` milliseconds ahead of the others.
    async fn is_baseline(&self, node: usize, by: i64, tolerance: u64) -> bool {
        let nodes = self.world.operator.status().await;
        let offsets = nodes.iter().map(|status| {
            let (_, sample) = status.answer.as_ref().ok()?;
            Some(sample.state.marker.as_ref()?.clock.baseline?.offset)
        });
        let offsets: Vec<_> = offsets.collect();
        let mut sorted: Vec<_> = offsets.iter().flatten().collect();
        sorted.sort_unstable();
        let ahead = |own: i64| own - sorted[sorted.len() / 2];
        offsets[node].is_some_and(|own| (ahead(own) / 1_000).abs_diff(by) < tolerance)
    }

    /// Changes the clocks of a majority for a while and then corrects them, which makes two jumps.
    async fn shift_clocks(&self, nodes: &[usize], dice: &Dice, sign: i64) {
        let far = i64::try_from(dice.mostly_short(100, 10_000).as_millis()).unwrap();
        for node in nodes {
            self.world.nodes().set_clock_offset(*node, sign * far);
        }
        sleep(dice.mostly_short(10, LONGEST_STOP)).await;
        for node in nodes {
            self.world.nodes().set_clock_offset(*node, 0);
        }
    }

    /// Makes a clock drift by 1 ms per 200 ms, and then back again.
    async fn drift(&self, node: usize, dice: &Dice) {
        let sign = if dice.one_in(2) { 1 } else { -1 };
        let far = 2 + i64::try_from(dice.below(8)).unwrap();
        for offset in (1..=far).chain((0..far).rev()) {
            sleep(Duration::from_millis(200)).await;
            self.world.nodes().set_clock_offset(node, sign * offset);
        }
    }

    /// Affects the link of the library's clients, the link of the proxies, or both.
    async fn inject_into_links(&self, node: usize, kind: NodeFault, dice: &Dice) {
        let links = &self.world.links[node];
        let affected = match dice.below(3) {
            0 => &links[..1],
            1 => &links[1..],
            _ => &links[..],
        };
        let all = |change: &dyn Fn(&FaultProxy)| affected.iter().for_each(change);
        match kind {
            NodeFault::RequestsLost => all(&|link| link.requests(Flow::Swallow)),
            NodeFault::RepliesLost => all(&|link| link.replies(Flow::Swallow)),
            NodeFault::HalfOpen => all(&|link| link.both(Flow::Swallow)),
            NodeFault::OneWay if dice.one_in(2) => all(&|link| link.requests(Flow::Swallow)),
            NodeFault::OneWay => all(&|link| link.replies(Flow::Swallow)),
            NodeFault::Stall => all(&|link| link.both(Flow::Stall)),
            NodeFault::Reset => all(&FaultProxy::reset_connections),
            NodeFault::Truncated => {
                let keep = dice.index(60);
                all(&|link| link.truncate_next_reply(keep));
            }
            NodeFault::Delay => {
                let late = dice.mostly_short(1, 400);
                all(&|link| link.both(Flow::Delay(late)));
            }
            NodeFault::Refused => {
                let door = [Door::Closed, Door::Reset, Door::Hang][dice.index(3)];
                for link in affected {
                    link.door(door).await;
                    link.reset_connections();
                }
            }
            _ => unreachable!("{kind} is no fault of a link"),
        }
        let time = match kind {
            NodeFault::RequestsLost | NodeFault::RepliesLost | NodeFault::HalfOpen => {
                dice.mostly_short(2, 50)
            }
            NodeFault::Stall => dice.mostly_short(10, LONGEST_STOP),
            NodeFault::OneWay => dice.millis(200, 2_000),
            NodeFault::Reset => Duration::ZERO,
            _ => dice.mostly_short(20, 1_000),
        };
        sleep(time).await;
        for link in affected {
            link.heal().await;
        }
        if matches!(
            kind,
            NodeFault::RequestsLost
                | NodeFault::RepliesLost
                | NodeFault::OneWay
                | NodeFault::HalfOpen
        ) {
            // These connections deliver nothing more, since bytes are missing. The client notices that after
            // its timeout, or after a reset.
            if dice.one_in(4) {
                sleep(GIVEN_UP).await;
            } else {
                sleep(dice.millis(0, 400)).await;
                all(&FaultProxy::reset_connections);
            }
        }
    }

    pub(super) async fn inject_into_many(&self, nodes: &[usize], kind: MajorityFault, dice: &Dice) {
        let servers = self.world.nodes();
        let each = async |act: fn(&RedisServer)| {
            join_all(nodes.iter().map(|node| on(servers, *node, act))).await;
        };
        let links = nodes.iter().flat_map(|node| &self.world.links[*node]);
        match kind {
            MajorityFault::Flushed => each(|server| drop(server.command(&["FLUSHALL"]))).await,
            MajorityFault::LocksDeleted => each(delete_locks).await,
            MajorityFault::Killed => each(RedisServer::restart).await,
            MajorityFault::WithoutPower => {
                each(|server| {
                    server.power_loss();
                })
                .await;
            }
            MajorityFault::Ahead => self.shift_clocks(nodes, dice, 1).await,
            MajorityFault::Back => self.shift_clocks(nodes, dice, -1).await,
            MajorityFault::Stopped => {
                each(RedisServer::pause).await;
                sleep(dice.mostly_short(10, LONGEST_STOP)).await;
                each(RedisServer::resume).await;
            }
            MajorityFault::CutOff => {
                let links: Vec<_> = links.collect();
                for link in &links {
                    link.both(Flow::Stall);
                }
                sleep(dice.mostly_short(10, LONGEST_STOP)).await;
                for link in links {
                    link.heal().await;
                }
            }
        }
    }
}

/// Runs a blocking action on one server, on a thread for blocking tasks.
pub(super) async fn on(
    nodes: &Arc<RedisCluster>,
    node: usize,
    act: impl FnOnce(&RedisServer) + Send + 'static,
) {
    let nodes = Arc::clone(nodes);
    let acting = tokio::task::spawn_blocking(move || act(&nodes[node]));
    acting.await.unwrap();
}

fn command(args: &'static [&'static str]) -> impl Fn(&RedisServer) + Copy + Send + 'static {
    move |server| {
        server.command(args);
    }
}

/// Deletes all locks, but not the tokens and markers, as an operator might do by mistake.
fn delete_locks(server: &RedisServer) {
    for key in server.keys().iter().filter(|key| !key.contains('~')) {
        server.command(&["DEL", key]);
    }
}
