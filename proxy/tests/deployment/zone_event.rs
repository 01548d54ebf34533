//! One event that may hit all nodes at once: a zone is cut off, servers are replaced, or DNS is stale or fails.
//!
//! Invariant: an event stays within the limits of the manual. No DNS is stale for longer than the stale time, with
//! the age that a previous answer may have.
//! Times are in milliseconds.

use std::time::Duration;

use everlock::AcquireOptions;
use everlock_testkit::Dice;
use everlock_testkit::history::Event;
use everlock_testkit::workload::single::{LOOK_UP_RETRY, MAX_LEASE, STALE_TIME_OF_NAME};
use futures_util::future::join_all;
use tokio::time::sleep;

use crate::plan::{CLIENTS, Fault, Harm, Link, Plan, pick};
use crate::process::Process;
use crate::servers::Successor;
use crate::time::SECOND;
use crate::world::{World, stored_name};
use crate::zones::ZONES;

const RECOVERY_WAIT: u64 = 2 * MAX_LEASE;
/// The discovery time of a quorum with this recovery wait. That of a single node is shorter.
const DISCOVERY: u64 = RECOVERY_WAIT / 4;
/// The time in which clients notice successors, and these then wait.
const PAUSE: u64 = 2 * DISCOVERY + STALE_TIME_OF_NAME + RECOVERY_WAIT;
/// The longest time for which look-ups find the old servers. It has a margin for clocks that drift.
const LONGEST_SPLIT: u64 = STALE_TIME_OF_NAME - 1_000;
/// Clients need up to this long to connect again, and to check their nodes.
const RETURN: u64 = 8_000;
/// Clients with short turns take this many at the event, after the pause, and at the end.
const TURNS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ZoneEvent {
    pub(crate) cut_off: Option<usize>,
    /// For each node, the zone of its successor if it gets one. The old server keeps running.
    pub(crate) successors: [Option<usize>; 5],
    pub(crate) kind: Successor,
    pub(crate) dns: [Dns; ZONES],
}

/// The DNS of one zone during an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dns {
    /// It names the old servers for this long.
    pub(crate) stale: u64,
    /// Whether it then fails until the end of the event. Otherwise it names the successors.
    pub(crate) fails: bool,
}

impl Plan {
    /// The same nodes and proxies in an uneven world, with one event and clients on each side of it.
    pub(crate) fn with_zone_event(mut self) -> Self {
        let dice = &Dice::stream(self.seed, 6);
        let at = 1_000 + dice.below(DISCOVERY);
        let length = if dice.one_in(3) { 1 + dice.below(PAUSE) } else { PAUSE + 15_000 };
        (self.length, self.max_lease, self.is_fenced) = (at + length + 3_000, MAX_LEASE, false);
        self.faults.clear();
        self.connect_all_clients(dice);
        self.draw_turns_around(&[at - 200, at + length.min(PAUSE), at + length], TURNS, dice);
        self.add_applications(dice);
        for application in 0..self.applications {
            for time in (0..self.length).step_by(2_500) {
                self.add_guard(application, time + dice.below(500), "everywhere", dice);
            }
        }
        // The last application may be idle until the successors vote.
        let (last, wakes) =
            (Some(self.processes.len() - 1), pick(dice, &[0, at + length.min(PAUSE)]));
        self.turns.retain(|it| it.turn.home != last || it.at >= wakes);
        self.turns.sort_by_key(|it| it.at);
        self.spread_over_zones(dice);
        self.rest_first(dice);
        self.faults.push(Fault { at, length, harm: Harm::Zones(self.draw_zone_event(dice)) });
        self
    }

    pub(crate) fn promotes_replicas(&self) -> bool {
        let promotes = |harm| matches!(harm, Harm::Zones(it) if it.kind == Successor::Replica);
        self.faults.iter().any(|fault| promotes(fault.harm))
    }

    fn draw_zone_event(&self, dice: &Dice) -> ZoneEvent {
        let cut_off = dice.one_in(2).then(|| pick(dice, &self.nodes).zone);
        let (mut successors, share) = ([None; 5], pick(dice, &[0, 1, 2, 2]));
        for (place, successor) in self.nodes.iter().zip(&mut successors) {
            if cut_off.is_none_or(|zone| zone == place.zone) && dice.below(2) < share {
                *successor = Some((place.zone + 1 + dice.index(ZONES - 1)) % ZONES);
            }
        }
        let is_empty = dice.one_in(2);
        let failing = pick(dice, &[0, 1, 1, 3]);
        let dns = [(); ZONES].map(|()| Dns {
            stale: pick(dice, &[0, dice.below(LONGEST_SPLIT), LONGEST_SPLIT]),
            fails: dice.below(3) < failing,
        });
        ZoneEvent {
            cut_off,
            successors,
            kind: if is_empty { Successor::Empty } else { Successor::Replica },
            dns,
        }
    }
}

impl World {
    /// Lets an event happen now, and waits until each process gets new locks and all nodes vote.
    pub(crate) async fn suffer_zone_event(&self, event: ZoneEvent, length: u64) {
        let (notes, from, mut replaced) = (&self.notes, self.notes.now(), Vec::new());
        notes.say(format_args!("{event:?} for {length} ms"));
        if let Some(zone) = event.cut_off {
            notes.count("zone cut off");
            self.zones.cut_off(zone, Duration::from_millis(length));
        }
        for (node, zone) in event.successors.into_iter().enumerate() {
            let Some(zone) = zone else { continue };
            self.servers.replace(node, zone, event.kind);
            replaced.push(node);
        }
        self.record_closed_ways(event, length);
        join_all((0..ZONES).map(|zone| self.resolve_names(zone, event.dns[zone], length))).await;
        notes.wait_until(|| from + length * 1_000).await;
        let has_pause = 2 * replaced.len() > self.plan.nodes.len();
        let deadline = notes.now() + (RETURN + if has_pause { PAUSE } else { DISCOVERY }) * 1_000;
        join_all((0..self.proxies.len()).map(|it| self.expect_new_lock(it, deadline))).await;
        self.servers.until_all_vote().await;
        let until = notes.now();
        for node in replaced {
            notes.record(Event::NodeLost { node, from, until });
        }
        if has_pause {
            notes.count("majority replaced");
            // The old servers may grant locks until then.
            let back =
                from + (length.min(STALE_TIME_OF_NAME + RECOVERY_WAIT / 2) + DISCOVERY) * 1_000;
            notes.record(Event::DataLost { from, back, until, has_reclaims: false });
        }
    }

    async fn resolve_names(&self, zone: usize, dns: Dns, length: u64) {
        let (stale, is_here) = (dns.stale.min(length), |it: &Process| it.place.zone == zone);
        sleep(Duration::from_millis(stale)).await;
        self.servers.announce(is_here);
        if dns.fails {
            self.servers.fail_look_ups(is_here, Duration::from_millis(length - stale));
        }
    }

    /// Records the links that the cut separates, and those whose look-ups fail.
    fn record_closed_ways(&self, event: ZoneEvent, length: u64) {
        let (from, until) = (self.notes.now(), self.notes.now() + length * 1_000);
        for (proxy, place) in self.plan.processes.iter().enumerate() {
            let is_beyond =
                |zone| event.cut_off.is_some_and(|it| (it == zone) != (it == place.zone));
            let (dns, back) =
                (event.dns[place.zone], until + LOOK_UP_RETRY * 1_000 + self.reconnect_time(proxy));
            for (node, server) in self.servers.all().iter().enumerate() {
                if is_beyond(server.setup.zone) {
                    self.record_outage(Link::Node { proxy, node }, from, back);
                } else if dns.fails && dns.stale < length {
                    self.record_outage(Link::Node { proxy, node }, from + dns.stale * 1_000, back);
                }
            }
            for client in (0..CLIENTS.len()).filter(|it| is_beyond(self.plan.zone_of_client(*it))) {
                self.record_outage(Link::Client { client, proxy }, from, until);
            }
        }
    }

    /// Records whether this process gets a new lock by the deadline.
    async fn expect_new_lock(&self, process: usize, deadline: u64) {
        let (key, client, notes) = (format!("new-{process}"), self.client(process), &self.notes);
        let mut free = false;
        while !free && notes.now() < deadline {
            sleep(SECOND / 2).await;
            let once = AcquireOptions::new().lease(2 * SECOND).retries(0);
            free = client.acquire(stored_name(&key), once).await.is_ok();
        }
        notes.record(Event::Probed { key, at: notes.now(), free, restarted: false });
    }
}
