//! Injects the faults of a plan, and records for the specification which ways they close.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use everlock_testkit::Dice;
use everlock_testkit::history::{Event, Schedule, Stopped};
use everlock_testkit::simulated::Data;
use everlock_testkit::workload::burst;
use tokio::time::sleep;

use crate::http::View;
use crate::plan::{CLIENTS, Fault, Harm, Link};
use crate::wire::Trouble;
use crate::world::World;

/// A near Redis client has a new connection this many microseconds after a cut.
const RECONNECT: u64 = 400_000;
/// A new connection needs up to this many round trips before its first vote.
const RECONNECT_ROUND_TRIPS: u64 = 8;
/// The Redis client gives up a connection after this many microseconds without a reply.
const RESPONSE_TIMEOUT: u64 = 2_000_000;
/// A stall that must be alone waits this long for its message, and then begins anyway.
const STALL_WITHIN: Duration = Duration::from_millis(500);

impl World {
    /// Lets a fault happen once the deployment has rested from the last one, and waits until all nodes vote again.
    pub(crate) async fn suffer_alone(self: &Arc<Self>, fault: Fault) {
        let mut rested_at = self.rested_at.lock().await;
        self.notes.wait_until(|| *rested_at).await;
        self.suffer(fault).await;
        if let Harm::Stall { proxy, .. } = fault.harm {
            sleep(STALL_WITHIN).await;
            self.proxies[proxy].process.stall_if(|_| true);
        }
        let end = self.notes.events.lock().iter().filter_map(end_of_fault).max();
        self.notes.wait_until(|| end.unwrap_or(0)).await;
        if self.single.is_none() {
            self.servers.until_all_vote().await;
        }
        *rested_at = self.notes.now() + Schedule::REST.as_secs() * 1_000_000;
    }

    /// Lets a fault happen now, and waits for its end.
    pub(crate) async fn suffer(self: &Arc<Self>, Fault { at, length, harm }: Fault) {
        let (notes, from) = (&self.notes, self.notes.now());
        let until = from + length * 1_000;
        notes.record(Event::Fault { at: from });
        match harm {
            Harm::Stall { proxy, stall } => {
                let process = &self.proxies[proxy].process;
                process.stalls.lock().push((stall, length));
                if stall.is_due {
                    sleep(Duration::from_millis(2)).await;
                    if let Some(late) =
                        process.stalls.lock().iter_mut().find(|it| **it == (stall, length))
                    {
                        late.1 -= 1;
                    }
                    process.stall_if(|waiting| *waiting == stall);
                }
                return;
            }
            Harm::Restart { node } => {
                notes.count("restart");
                return self.restart(node, length).await;
            }
            Harm::Crash { node } => {
                notes.count("crash");
                return self.crash(node, length).await;
            }
            Harm::Zones(event) => return Box::pin(self.suffer_zone_event(event, length)).await,
            Harm::Incident(incident) => {
                let Some(single) = &self.single else { panic!("{harm:?} needs a single node") };
                let _alone = self.restarting.lock().await;
                return Box::pin(single.suffer(
                    incident,
                    length,
                    &Dice::new(at),
                    (self.start_all(), self.start_in_outage(0, at)),
                ))
                .await;
            }
            Harm::Burst { proxy, size } => {
                let grants = burst(&View { world: Arc::clone(self), client: 0 }, proxy, size).await;
                (0..grants).for_each(|_| notes.count("grant in a burst"));
            }
            Harm::NoRenewals { client } => _ = self.negligent.lock().insert(client),
            Harm::LateDisconnects { proxy } => {
                self.proxies[proxy].process.deaf_until.fetch_max(until, Ordering::Relaxed);
            }
            Harm::Link(link, trouble) => {
                self.wire(link).suffer(trouble, until);
                self.record_outage(link, from, until + self.recovery_time(link, trouble));
            }
        }
        notes.say(format_args!("{harm:?} for {length} ms"));
        if let Harm::Link(Link::Node { proxy, .. }, Trouble::Cut) = harm
            && let Ok(_no_incident) = self.restarting.try_lock()
        {
            Box::pin(self.start_in_outage(proxy, at)).await;
        }
        notes.wait_until(|| until).await;
    }

    /// Restarts a node of a quorum without its data, and waits until it votes again.
    pub(crate) async fn restart(&self, node: usize, length: u64) {
        let (_alone, from) = (self.restarting.lock().await, self.notes.now());
        self.take_down(node, length, false).await;
        self.rebuild(node, from).await;
    }

    /// The same with its data. Only a durable server that the URLs trust counts as having all of them.
    async fn crash(&self, node: usize, length: u64) {
        if self.plan.is_durable && self.plan.trusts_aof {
            return self.take_down(node, length, true).await;
        }
        let (_alone, from) = (self.restarting.lock().await, self.notes.now());
        self.take_down(node, length, true).await;
        self.rebuild(node, from).await;
    }

    /// Kills a server, and starts it again after this many milliseconds.
    async fn take_down(&self, node: usize, length: u64, keeps_data: bool) {
        let _down = self.down[node].lock().await;
        let (old, from) = (self.servers.of(node), self.notes.now());
        let (data, state) =
            if keeps_data { (old.snapshot(), "back") } else { (Data::default(), "empty") };
        self.notes.say(format_args!("node {node} is down for {length} ms, and then {state}"));
        old.kill();
        sleep(Duration::from_millis(length)).await;
        self.servers.set(node, old.successor(data, |_| ()));
        self.servers.announce(|_| true);
        for proxy in 0..self.proxies.len() {
            let until = self.notes.now() + self.reconnect_time(proxy);
            self.record_outage(Link::Node { proxy, node }, from, until);
        }
    }

    async fn rebuild(&self, node: usize, from: u64) {
        self.servers.until_all_vote().await;
        self.notes.record(Event::NodeLost { node, from, until: self.notes.now() });
        self.notes.say(format_args!("node {node} votes again"));
    }

    /// Sometimes replaces a proxy that can't reach the single node by one whose clock is wrong by a minute.
    async fn start_in_outage(&self, proxy: usize, seed: u64) {
        let dice = Dice::stream(seed, 1);
        if self.plan.has_init() && proxy < self.plan.proxies() && dice.one_in(2) {
            let seconds = if dice.one_in(2) { 60 } else { -60 };
            self.notes.count("start with a wrong clock");
            self.notes.say(format_args!("proxy {proxy} starts, {seconds} s ahead"));
            self.proxies[proxy].process.ahead.store(seconds * 1_000_000, Ordering::Relaxed);
            self.start(proxy).await;
        }
    }

    /// The microseconds after a cut until this process can use its node again.
    pub(crate) fn reconnect_time(&self, process: usize) -> u64 {
        let login = self.plan.processes[process].login * 1_000;
        // Half of the time of a near client is its pause between two attempts.
        RECONNECT
            .max(RECONNECT / 2 + login + RECONNECT_ROUND_TRIPS * self.servers.round_trip(process))
    }

    /// The microseconds after a trouble until its link carries requests again.
    fn recovery_time(&self, link: Link, trouble: Trouble) -> u64 {
        let Link::Node { proxy, .. } = link else { return 0 };
        match trouble {
            Trouble::Delay => 0,
            Trouble::Cut | Trouble::Loss | Trouble::Stuck => self.reconnect_time(proxy),
            Trouble::Silence { .. } => RESPONSE_TIMEOUT + self.reconnect_time(proxy),
        }
    }

    /// Records that a link carries nothing in this time.
    pub(crate) fn record_outage(&self, link: Link, from: u64, until: u64) {
        self.notes.record(match link {
            Link::Node { proxy, node } => Event::LinkDown { proxy, node, from, until },
            Link::Client { client, proxy } => {
                let of = Stopped::ClientLink { client: CLIENTS[client].into(), proxy };
                Event::Pause { of, from, until }
            }
        });
    }

    /// Drops the stalls that have not begun, and ends an old primary.
    pub(crate) fn end_faults(&self) {
        if let Some(single) = &self.single {
            single.end_old_primary();
        }
        self.proxies.iter().for_each(|proxy| proxy.process.stalls.lock().clear());
    }
}

/// When the fault of this event is over, with the pause that it causes.
const fn end_of_fault(event: &Event) -> Option<u64> {
    match *event {
        Event::Pause { until, .. }
        | Event::LinkDown { until, .. }
        | Event::NodeLost { until, .. }
        | Event::DataLost { until, .. }
        | Event::Refusing { until, .. }
        | Event::Moved { until, .. } => Some(until),
        _ => None,
    }
}
