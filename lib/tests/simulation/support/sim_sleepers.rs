//! Waiters whose retry delay is a minute, beside rivals that try once or give up, while a minority of nodes fails.
//!
//! Only a release or a prompted attempt wakes these waiters in time. The other schedules have short delays, which hide a
//! wake-up that is lost.

use everlock::protocol::FaultKind;
use futures_util::future::join_all;
use tokio::sync::Notify;

use super::prelude::*;
use super::sim::{Outcome, in_paused_time};
use super::sim_terms::Terms;

const LOCK: &str = "slept";
const DELAY: Duration = Duration::from_mins(1);
/// Its end would wake a waiter, too.
const LEASE: Duration = Duration::from_secs(8);
/// More than the longest pause after split votes.
const LONGEST_SLEEP: Duration = Duration::from_secs(3);

/// Runs the schedule of this seed.
pub(crate) fn run(seed: u64, traced: bool) -> Outcome {
    in_paused_time(async {
        let terms = Terms {
            failures: Failures::Minority,
            max_lease: LEASE,
            wild_clocks: false,
            drift: 0,
            client_steps: false,
            ..Terms::draw(seed)
        };
        let notes = Notes::new(terms, None, traced);
        notes.trace(format_args!("{:?}", notes.terms));
        let world = World::open(seed, &notes).await;
        let scene = Scene { world, dice: Dice::stream(seed, 12), stirred: Arc::default() };
        let clients: Vec<_> = (0..notes.terms.clients)
            .map(|number| Client::new(number, seed, &scene.world))
            .collect();
        for client in &clients {
            client.may_connect_early().await;
        }
        scene.delay_messages(seed);
        let (permits, fifo) = (scene.dice.one_in(4), scene.dice.one_in(4));
        let options = AcquireOptions::new().lease(LEASE).delay(DELAY);
        let options = if permits { options.permits(2).take(2) } else { options };
        let work = join_all(clients.iter().map(|client| scene.take_turns(client, &options, fifo)));
        tokio::select! {
            biased;
            _ = async { tokio::join!(biased; work, scene.fail_minority()) } => {}
            () = scene.until_asleep() => notes.wrong(Wrong::Asleep, format!("nobody asks for {LOCK}")),
        }
        scene.world.bury();
        notes.outcome()
    })
}

struct Scene {
    world: Arc<World>,
    dice: Dice,
    /// Notified of each acquire that a working node gets.
    stirred: Arc<Notify>,
}

impl Scene {
    /// Requests reach the nodes in different orders, so that attempts split the votes.
    fn delay_messages(&self, seed: u64) {
        for (node, number) in self.world.faulty.iter().zip(0..) {
            let (dice, stirred) = (Dice::stream(seed, 800 + number), Arc::clone(&self.stirred));
            let longest = 1 + self.dice.below(8);
            node.plan(move |command| {
                if matches!(command, Op::Acquire { .. } | Op::AcquireShare { .. }) {
                    stirred.notify_one();
                }
                Some(Mishap::RequestDelayed(dice.millis(0, longest)))
            });
        }
    }

    /// Up to a minority of nodes dies or hangs for good, before the first request or among the others.
    async fn fail_minority(&self) {
        let (dice, nodes) = (&self.dice, &self.world.faulty);
        let first = dice.index(nodes.len());
        for node in (first..).take(nodes.len() / 2).filter(|_| !dice.one_in(6)) {
            sleep(ms(dice.below(2) * dice.below(150))).await;
            let (event, mishap) = if dice.one_in(3) {
                ("node hangs", Mishap::Stopped)
            } else {
                ("node dies", Mishap::Refused(FaultKind::Refused))
            };
            self.world.notes.count(event);
            self.world.notes.trace(format_args!("{event}: {}", node % nodes.len()));
            nodes[node % nodes.len()].always(mishap);
        }
    }

    async fn take_turns(&self, client: &Client, options: &AcquireOptions, fifo: bool) {
        let (notes, dice) = (&self.world.notes, &client.dice);
        for _ in 0..3 {
            sleep(ms(dice.below(2) * dice.below(40))).await;
            let is_rival = dice.one_in(3);
            let options = match (is_rival, dice.one_in(2)) {
                (true, true) => options.clone().retries(0),
                (true, false) => options.clone().wait(ms(1 + dice.below(30))),
                (false, _) => options.clone().retries(10).fifo(fifo),
            };
            match client.redlock().acquire(LOCK, options).await {
                Ok(grant) => {
                    notes.count(if grant.attempts() > 1 { "woken" } else { "acquired" });
                    sleep(ms(dice.below(40))).await;
                    // A release that fails is repeated in the background.
                    let _ = client.redlock().release(&grant).await;
                }
                Err(_) if is_rival => notes.count("rival gave up"),
                Err(error) => notes.wrong(Wrong::Refused, format!("{error:?}")),
            }
        }
    }

    /// Holds and the pauses between requests are short. So after a long silence, the lock is free and a request waits.
    async fn until_asleep(&self) {
        while timeout(LONGEST_SLEEP, self.stirred.notified()).await.is_ok() {}
    }
}
