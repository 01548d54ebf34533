//! The incidents of a single node in format 5.

mod crowds;
mod interrupted;
mod plan;
mod short_pause;

use std::sync::Arc;
use std::time::Duration;

use everlock_testkit::Dice;
use everlock_testkit::history::Event;
use everlock_testkit::simulated::{Data, Server};
use everlock_testkit::workload::single::{
    DISCOVERY, Incident, LOOK_UP_RETRY, MAX_LEASE, PAUSE, init_options, refusal,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::notes::Notes;
use crate::plan::Plan;
use crate::servers::{MARKER, Servers};

/// The pause is longer by this many milliseconds if a new proxy initialises the server.
const OLD_DISCOVERY: u64 = 7_500;
/// An empty server behind a balancer has run for so many milliseconds. Even an idle proxy has heard from the old one since.
const STANDBY_AGE: u64 = 9_000;
/// The milliseconds between two look-ups of a proxy that only renews and releases.
const LOOK_UP_INTERVAL: u64 = 2 * DISCOVERY;

/// The server that takes over in a promotion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replacement {
    /// A replica, behind the IP address of a load balancer.
    Replica,
    /// An empty server, to which the node's name moves.
    EmptyBehindName,
    /// An empty server that has run for some seconds, behind the IP address of a load balancer.
    EmptyBehindBalancer,
    /// A server of a new cluster, to which the name moves after the old server has stopped.
    Voting,
}

pub(crate) struct Single {
    notes: Arc<Notes>,
    is_fenced: bool,
    has_init: bool,
    replacement: Replacement,
    /// See [`Plan::added_wait`].
    added_wait: u64,
    servers: Arc<Servers>,
    /// An old primary that still runs, although no address leads to it.
    deposed: Mutex<Option<Arc<Server>>>,
}

impl Single {
    pub(crate) fn new(plan: &Plan, servers: &Arc<Servers>) -> Self {
        Self {
            notes: Arc::clone(&servers.notes),
            is_fenced: plan.is_fenced,
            has_init: plan.has_init(),
            replacement: plan.replacement(),
            added_wait: plan.added_wait(),
            servers: Arc::clone(servers),
            deposed: Mutex::default(),
        }
    }

    fn primary(&self) -> Arc<Server> {
        self.servers.of(0)
    }

    pub(crate) fn end_old_primary(&self) {
        if let Some(server) = self.deposed.lock().take() {
            server.kill();
        }
    }

    /// Lets an incident happen now, and waits for its end. A move needs `new_proxies`. A `newcomer` may start
    /// while the server restarts.
    pub(crate) async fn suffer(
        &self,
        incident: Incident,
        length: u64,
        dice: &Dice,
        (new_proxies, newcomer): (impl Future, impl Future),
    ) {
        let (notes, server, from) = (&self.notes, self.primary(), self.notes.now());
        notes.count(incident.name());
        notes.say(format_args!("{} for {length} ms", incident.name()));
        match incident {
            Incident::Restart => self.restart(length, dice, newcomer).await,
            Incident::Promotion => self.promote(length, dice, newcomer).await,
            Incident::Flush => {
                server.flush();
                self.lost(from, from, true);
            }
            Incident::Evictions => {
                let mut back = from;
                while notes.now() <= from + length * 1_000 {
                    server.evict(dice);
                    if server.get(MARKER).is_none() {
                        // That is like a flush.
                        notes.count("evicted marker");
                        back = notes.now();
                    }
                    sleep(dice.millis(200, 1_000)).await;
                }
                self.lost(from, back, true);
            }
            Incident::Refusal => {
                server.set_refusing(true);
                sleep(refusal(Duration::from_millis(length), server.setup.has_replica)).await;
                server.set_refusing(false);
                notes.record(Event::Refusing { from, until: notes.now() + LOOK_UP_RETRY * 1_000 });
            }
            Incident::Move => self.move_away(new_proxies).await,
        }
        if incident.loses_data() {
            // A proxy uses an old primary that still runs until its next look-up. Releases wait for none.
            let stale = if self.deposed.lock().is_some() { LOOK_UP_INTERVAL * 1_000 } else { 0 };
            notes.record(Event::WritesLost { from, until: notes.now() + stale });
        }
    }

    /// The longest pause, in milliseconds.
    const fn pause(&self) -> u64 {
        PAUSE + self.added_wait
    }

    fn lost(&self, from: u64, back: u64, has_reclaims: bool) {
        let until = self.notes.now()
            + (self.pause() + if self.has_init { OLD_DISCOVERY } else { 0 }) * 1_000;
        // Behind a host name, a proxy that starts in the outage makes no reclaims.
        let has_name = self.replacement == Replacement::EmptyBehindName;
        let has_reclaims = has_reclaims && !(has_name && self.has_init);
        self.notes.record(Event::DataLost { from, back, until, has_reclaims });
    }

    /// Leads each proxy to a new primary, after a time of its own.
    async fn announce(&self, server: &Arc<Server>, delay: impl Fn() -> Duration) {
        self.servers.set(0, Arc::clone(server));
        let addresses = self.servers.addresses.lock().clone();
        join_all(addresses.iter().map(|address| async {
            sleep(delay()).await;
            *address.server.lock() = Arc::clone(server);
            self.notes.say(format_args!(
                "proxy {} is led to server {}",
                address.process.number, server.number
            ));
        }))
        .await;
    }

    /// The server returns empty, or with a snapshot that lacks its last writes.
    async fn restart(&self, length: u64, dice: &Dice, newcomer: impl Future) {
        self.end_old_primary();
        let old = self.primary();
        let data = if dice.one_in(2) { old.snapshot() } else { Data::default() };
        sleep(dice.mostly_short(1, 2_000)).await;
        let from = self.notes.now();
        old.kill();
        newcomer.await;
        self.announce(&old.successor(data, |_| ()), || Duration::from_millis(length)).await;
        self.lost(from, self.notes.now(), true);
    }

    /// A replica or an empty server takes over. Without a fence, the old primary takes writes until the last address has
    /// moved, or for ever if all move at once. A `newcomer` may be the first to find an empty server.
    async fn promote(&self, length: u64, dice: &Dice, newcomer: impl Future) {
        self.end_old_primary();
        let old = self.primary();
        let new = self.successor(&old).await;
        sleep(dice.mostly_short(1, 500)).await;
        let from = self.notes.now();
        if self.is_fenced {
            self.notes.count("promotion with a fence");
            old.kill();
            self.announce(&new, || dice.millis(0, length / 5)).await;
        } else if self.replacement == Replacement::Voting {
            old.kill();
            self.announce(&new, || dice.millis(0, length / 5)).await;
        } else if dice.one_in(3) {
            self.cut_off_with_old_primary(&new, length, dice).await;
            old.kill();
        } else if dice.one_in(4) {
            self.announce(&new, || Duration::ZERO).await;
            *self.deposed.lock() = Some(old);
            return self.lost(from, from + DISCOVERY * 1_000, false);
        } else {
            self.notes.count("promotion with two primaries");
            if self.replacement == Replacement::EmptyBehindName {
                self.servers.set(0, Arc::clone(&new));
                newcomer.await;
            }
            self.announce(&new, || {
                Duration::from_millis([0, dice.below(length), length][dice.index(3)])
            })
            .await;
            old.kill();
        }
        self.lost(from, self.notes.now(), self.is_fenced);
    }

    /// Starts the server that takes over from the `old` one.
    async fn successor(&self, old: &Server) -> Arc<Server> {
        let elsewhere = || old.successor(Data::default(), |it| it.machine += 1);
        match self.replacement {
            Replacement::Replica => old.successor(old.snapshot(), |it| it.is_promoted = true),
            Replacement::EmptyBehindName => {
                self.notes.count("name moves to an empty server");
                elsewhere()
            }
            Replacement::EmptyBehindBalancer => {
                self.notes.count("balancer moves to an empty server");
                let standby = elsewhere();
                sleep(Duration::from_millis(STANDBY_AGE)).await;
                standby
            }
            Replacement::Voting => {
                self.notes.count("name moves to a server that votes");
                let new = elsewhere();
                let operator = self.servers.operator(vec![Arc::clone(&new)]);
                operator.init_with(init_options(MAX_LEASE)).await.unwrap();
                new
            }
        }
    }

    /// One proxy finds the old primary for `length`. Then its look-ups fail until long after the pause, while it keeps
    /// its connection.
    async fn cut_off_with_old_primary(&self, new: &Arc<Server>, length: u64, dice: &Dice) {
        self.notes.count("stale look-ups that then fail");
        let all = self.servers.addresses.lock().clone();
        let proxy = all[dice.index(all.len())].process.number;
        self.servers.set(0, Arc::clone(new));
        self.servers.announce(|it| it.number != proxy);
        sleep(Duration::from_millis(length)).await;
        self.notes.say(format_args!("the look-ups of proxy {proxy} fail"));
        self.servers.announce(|_| true);
        self.servers.fail_look_ups(|it| it.number == proxy, Duration::from_millis(self.pause()));
        sleep(Duration::from_millis(self.pause())).await;
    }

    /// Moves the deployment to another server, after any pause. The old proxies are under load meanwhile.
    async fn move_away(&self, new_proxies: impl Future) {
        self.end_old_primary();
        let pause_ends = |event: &Event| match event {
            Event::DataLost { until, .. } => Some(*until),
            _ => None,
        };
        let pause_end = self.notes.events.lock().iter().filter_map(pause_ends).max();
        // A refusal may have delayed the pause.
        self.notes.wait_until(|| pause_end.map_or(0, |end| end + PAUSE * 1_000)).await;
        let new = self.primary().successor(Data::default(), |it| it.name.push_str("-moved"));
        let operator = |server| self.servers.operator(vec![server]);
        let moving = operator(self.primary()).move_to(&operator(Arc::clone(&new)));
        moving.prepare().await.unwrap();
        let from = self.notes.now();
        moving.finish().await.unwrap();
        self.servers.set(0, new);
        self.servers.addresses.lock().clear();
        new_proxies.await;
        self.notes.record(Event::Moved { from, until: self.notes.now() });
    }
}
