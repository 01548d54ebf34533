//! A single node in format 4, and its incidents.
//!
//! Its safety rests on the look-ups and checks of the library's Redis client. So the proxies use that client, with a
//! URL, on simulated connections and servers.

mod crowds;
mod host;
mod interrupted;
mod plan;
mod short_pause;
mod socket;
#[path = "../../../../lib/tests/simulation/support/wire_data.rs"]
mod wire_data;
#[path = "../../../../lib/tests/simulation/support/wire_scripts.rs"]
mod wire_scripts;

use std::sync::Arc;
use std::time::Duration;

use everlock::cluster::Cluster;
use everlock::{Redlock, RedlockBuilder};
use everlock_testkit::history::Event;
use everlock_testkit::workload::single::{
    DISCOVERY, Incident, LOOK_UP_RETRY, PAUSE, init_options, refusal,
};
use everlock_testkit::{Dice, TokioClock};
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::sleep;

use self::host::Host;
use self::socket::Address;
use self::wire_data::Data;
use crate::notes::Notes;
use crate::plan::{Plan, Skew};
use crate::process::Process;
use crate::wire::Wire;

/// The number of the operator's process, which is that of no proxy.
const OPERATOR: usize = 9;
/// The pause is longer by this many milliseconds if a new proxy initialises the server.
const OLD_DISCOVERY: u64 = 7_500;

pub(crate) struct Single {
    notes: Arc<Notes>,
    is_fenced: bool,
    /// The milliseconds of `init` in the URL.
    pub(crate) init: Option<u64>,
    primary: Mutex<Arc<Host>>,
    /// An old primary that still runs, although no address leads to it.
    deposed: Mutex<Option<Arc<Host>>>,
    /// Those of the proxies.
    addresses: Mutex<Vec<Arc<Address>>>,
}

impl Single {
    pub(crate) async fn open(plan: &Plan, notes: &Arc<Notes>) -> Self {
        let clock = Arc::new(TokioClock::drifting(notes.origin, plan.nodes[0].fast));
        clock.jump(plan.nodes[0].ahead);
        let primary = Mutex::new(Host::start(0, clock, plan.setup()));
        let (deposed, addresses) = Default::default();
        let single = Self {
            notes: Arc::clone(notes),
            is_fenced: plan.is_fenced,
            init: plan.has_init().then_some(2 * plan.max_lease),
            primary,
            deposed,
            addresses,
        };
        let operator = single.operator(single.primary());
        operator.init_with(init_options(plan.max_lease)).await.unwrap();
        if plan.setup().policy.starts_with("allkeys") {
            // A cache begins with the pause.
            operator.resume().await.unwrap();
        }
        single
    }

    fn primary(&self) -> Arc<Host> {
        Arc::clone(&self.primary.lock())
    }

    fn builder(&self, address: Arc<Address>) -> RedlockBuilder {
        let fence = if self.is_fenced { "failover=fenced" } else { "" };
        let init = self.init.map(|time| format!("&init={time}ms")).unwrap_or_default();
        let url = format!("redis://server-{}.invalid/?{fence}{init}", address.host.lock().number);
        let builder =
            Redlock::builder().clock(address.process.clone()).entropy(address.process.clone());
        builder.node_urls([url]).simulated_network(move || Arc::clone(&address).connect())
    }

    fn operator(&self, host: Arc<Host>) -> Cluster {
        let process = Process::new(OPERATOR, Skew::default(), &self.notes);
        let address = Address {
            process,
            wire: Wire::new(1, &self.notes),
            host: Mutex::new(host),
            unreachable_until: 0.into(),
        };
        self.builder(Arc::new(address)).cluster().unwrap()
    }

    /// The client of a new proxy.
    pub(crate) fn client(&self, process: &Arc<Process>, wire: Arc<Wire>) -> RedlockBuilder {
        let address = Arc::new(Address {
            process: Arc::clone(process),
            wire,
            host: Mutex::new(self.primary()),
            unreachable_until: 0.into(),
        });
        self.addresses.lock().push(Arc::clone(&address));
        self.builder(address)
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.primary().has(key)
    }

    pub(crate) fn end_old_primary(&self) {
        if let Some(host) = self.deposed.lock().take() {
            host.end.cancel();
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
        let (notes, host, from) = (&self.notes, self.primary(), self.notes.now());
        notes.count(incident.name());
        notes.say(format_args!("{} for {length} ms", incident.name()));
        match incident {
            Incident::Restart => self.restart(length, dice, newcomer).await,
            Incident::Promotion => self.promote(length, dice).await,
            Incident::Flush => {
                host.state.lock().data = Data::default();
                self.lost(from, from, true);
            }
            Incident::Evictions => {
                let mut back = from;
                while notes.now() <= from + length * 1_000 {
                    host.evict(dice);
                    if !host.has("everlock~marker") {
                        // That is like a flush.
                        notes.count("evicted marker");
                        back = notes.now();
                    }
                    sleep(dice.millis(200, 1_000)).await;
                }
                self.lost(from, back, true);
            }
            Incident::Refusal => {
                host.state.lock().is_refusing = true;
                sleep(refusal(Duration::from_millis(length), host.setup.has_replica)).await;
                host.state.lock().is_refusing = false;
                notes.record(Event::Refusing { from, until: notes.now() + LOOK_UP_RETRY * 1_000 });
            }
            Incident::Move => self.move_away(new_proxies).await,
        }
        if incident.loses_data() {
            // A proxy uses an old primary that still runs until its next look-up.
            let stale = if self.deposed.lock().is_some() { DISCOVERY * 1_000 } else { 0 };
            notes.record(Event::WritesLost { from, until: notes.now() + stale });
        }
    }

    fn lost(&self, from: u64, back: u64, has_reclaims: bool) {
        let until = self.notes.now() + (PAUSE + self.init.map_or(0, |_| OLD_DISCOVERY)) * 1_000;
        self.notes.record(Event::DataLost { from, back, until, has_reclaims });
    }

    /// Leads each proxy to a new primary, after a time of its own.
    async fn announce(&self, host: &Arc<Host>, delay: impl Fn() -> Duration) {
        *self.primary.lock() = Arc::clone(host);
        let addresses = self.addresses.lock().clone();
        join_all(addresses.iter().map(|address| async {
            sleep(delay()).await;
            *address.host.lock() = Arc::clone(host);
            self.notes.say(format_args!(
                "proxy {} is led to server {}",
                address.process.number, host.number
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
        old.end.cancel();
        newcomer.await;
        self.announce(&old.successor(data), || Duration::from_millis(length)).await;
        self.lost(from, self.notes.now(), true);
    }

    /// A replica takes over. Without a fence, the old primary takes writes until the last address has moved, or for
    /// ever if all move at once.
    async fn promote(&self, length: u64, dice: &Dice) {
        self.end_old_primary();
        let old = self.primary();
        let new = old.successor(old.snapshot());
        new.state.lock().is_promoted = true;
        sleep(dice.mostly_short(1, 500)).await;
        let from = self.notes.now();
        if self.is_fenced {
            self.notes.count("promotion with a fence");
            old.end.cancel();
            self.announce(&new, || dice.millis(0, length / 5)).await;
        } else if dice.one_in(3) {
            self.cut_off_with_old_primary(&new, length, dice).await;
            old.end.cancel();
        } else if dice.one_in(4) {
            self.announce(&new, || Duration::ZERO).await;
            *self.deposed.lock() = Some(old);
            return self.lost(from, from + DISCOVERY * 1_000, false);
        } else {
            self.notes.count("promotion with two primaries");
            self.announce(&new, || {
                Duration::from_millis([0, dice.below(length), length][dice.index(3)])
            })
            .await;
            old.end.cancel();
        }
        self.lost(from, self.notes.now(), self.is_fenced);
    }

    /// One proxy finds the old primary for `length`. Then its look-ups fail until long after the pause, while it keeps
    /// its connection.
    async fn cut_off_with_old_primary(&self, new: &Arc<Host>, length: u64, dice: &Dice) {
        self.notes.count("stale look-ups that then fail");
        let all = self.addresses.lock().clone();
        let proxy = all[dice.index(all.len())].process.number;
        let (cut_off, others): (Vec<_>, _) =
            all.into_iter().partition(|it| it.process.number == proxy);
        *self.primary.lock() = Arc::clone(new);
        for address in others {
            *address.host.lock() = Arc::clone(new);
        }
        sleep(Duration::from_millis(length)).await;
        let until = self.notes.now() + PAUSE * 1_000;
        self.notes.say(format_args!("the look-ups of proxy {proxy} fail"));
        for address in cut_off {
            *address.host.lock() = Arc::clone(new);
            *address.unreachable_until.lock() = until;
        }
        self.notes.wait_until(|| until).await;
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
        let new = self.primary().successor(Data::default());
        let moving = self.operator(self.primary()).move_to(&self.operator(Arc::clone(&new)));
        moving.prepare().await.unwrap();
        let from = self.notes.now();
        moving.finish().await.unwrap();
        *self.primary.lock() = new;
        self.addresses.lock().clear();
        new_proxies.await;
        self.notes.record(Event::Moved { from, until: self.notes.now() });
    }
}
