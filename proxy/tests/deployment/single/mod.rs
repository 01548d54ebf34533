//! The incidents of a single node in format 4.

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
    DISCOVERY, Incident, LOOK_UP_RETRY, PAUSE, STALE_TIME, refusal,
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::notes::Notes;
use crate::plan::Plan;
use crate::servers::{MARKER, Servers};

/// The pause is longer by this many milliseconds if a new proxy initialises the server.
const OLD_DISCOVERY: u64 = 7_500;
/// The milliseconds between two look-ups of a proxy that only renews and releases.
const LOOK_UP_INTERVAL: u64 = 2 * DISCOVERY;

#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Single {
    notes: Arc<Notes>,
    is_fenced: bool,
    has_init: bool,
    /// See [`Plan::moves_name`].
    moves_name: bool,
    /// Whether a pause may have to outlast an old server.
    may_outwait: bool,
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
            moves_name: plan.moves_name(),
            may_outwait: plan.has(Incident::Promotion) && !plan.is_fenced,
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
        PAUSE + if self.may_outwait { STALE_TIME } else { 0 }
    }

    fn lost(&self, from: u64, back: u64, has_reclaims: bool) {
        let until = self.notes.now()
            + (self.pause() + if self.has_init { OLD_DISCOVERY } else { 0 }) * 1_000;
        // Behind a host name, a proxy that starts in the outage makes no reclaims.
        let has_reclaims = has_reclaims && !(self.moves_name && self.has_init);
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
        let new = if self.moves_name {
            self.notes.count("name moves to an empty server");
            old.successor(Data::default(), |it| it.machine += 1)
        } else {
            old.successor(old.snapshot(), |it| it.is_promoted = true)
        };
        sleep(dice.mostly_short(1, 500)).await;
        let from = self.notes.now();
        if self.is_fenced {
            self.notes.count("promotion with a fence");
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
            if self.moves_name {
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
