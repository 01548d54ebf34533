//! The settings of one schedule, which its seed determines.

use super::prelude::*;
use super::sim_weather::NodeFault;

/// The cluster's maximum lease. Mostly it is short, so that guards end soon. Sometimes it is long, so that
/// locks that are left behind are still there at the end.
const MAX_LEASES: [Duration; 3] = [ms(2_000), ms(2_000), ms(8_000)];
/// The percentages of requests that wait in a queue. Each schedule has one of them.
const IN_TURN: [u64; 4] = [0, 50, 100, 100];
/// The highest drift of a clock, in parts per million. The margin of 1 % of a lease covers twice this.
const DRIFT: i64 = 4_500;

/// Which nodes fail, and when.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
pub(crate) enum Failures {
    /// Any nodes fail at any time, but only a fixed minority loses data.
    Random,
    /// Any nodes fail at any time. They lose data in turn, each when the previous one votes again.
    Rolling,
    /// At most a minority has a fault at a time, and the other nodes answer within 10 ms. Clients don't pause
    /// or die. Here no holder may lose its lock.
    Minority,
}

/// The settings of one schedule.
#[derive(Debug)]
#[allow(clippy::struct_excessive_bools, reason = "each is independent of the others")]
pub(crate) struct Terms {
    pub(crate) failures: Failures,
    /// Whether an operator rebuilds nodes, too.
    pub(crate) repairs: bool,
    pub(crate) nodes: usize,
    pub(crate) clients: usize,
    pub(crate) resources: usize,
    /// The frequency of each of the `KINDS` of faults, per thousand messages.
    pub(crate) odds: [u64; 7],
    pub(crate) max_lease: Duration,
    /// The highest latency of messages without a fault, in milliseconds.
    pub(crate) latency: u64,
    /// The faults of nodes.
    pub(crate) faults: Vec<NodeFault>,
    pub(crate) cancels: bool,
    pub(crate) pauses: bool,
    pub(crate) deaths: bool,
    pub(crate) shared_owners: bool,
    /// One of this many locks is left to expire.
    pub(crate) left_to_expire: u64,
    /// The percentage of requests that wait in a queue.
    pub(crate) in_turn: u64,
    /// The wall clocks of clients jump, too.
    pub(crate) client_steps: bool,
    /// Nodes sync each write before they reply.
    pub(crate) durable: bool,
    /// Clocks drift more than the margin allows. Only the order of tokens is guaranteed then.
    pub(crate) wild_clocks: bool,
    /// The highest drift of a clock, in parts per million.
    pub(crate) drift: i64,
    /// Several tasks of one client may request the lock at once.
    pub(crate) crowds: bool,
    /// Whether clients also use a lock with permits.
    pub(crate) permits: bool,
}

impl Terms {
    pub(crate) fn draw(seed: u64) -> Self {
        let (terms, dice) = (Self::random(seed), Dice::stream(seed, 8));
        let terms = Self { repairs: dice.one_in(4), ..terms };
        match dice.below(12) {
            0 => Self {
                failures: Failures::Minority,
                odds: [0; 7],
                latency: [0, 2, 5][dice.index(3)],
                faults: NodeFault::possible(terms.durable).collect(),
                wild_clocks: false,
                drift: DRIFT,
                ..terms
            },
            1 | 2 => Self { failures: Failures::Rolling, ..terms },
            _ => terms,
        }
    }

    fn random(seed: u64) -> Self {
        let (dice, queue_dice) = (&Dice::stream(seed, 0), Dice::stream(seed, 5));
        let mut odds = [0; 7];
        for odd in &mut odds {
            if dice.one_in(3) {
                // Mostly low, sometimes high.
                *odd = dice.below(if dice.one_in(5) { 250 } else { 60 });
            }
        }
        let in_turn = IN_TURN[queue_dice.index(4)];
        let wild_clocks = dice.one_in(5);
        let durable = dice.one_in(4);
        let faults = NodeFault::possible(durable).filter(|_| dice.one_in(3)).collect();
        Self {
            failures: Failures::Random,
            repairs: false,
            nodes: if dice.one_in(2) { 3 } else { 5 },
            clients: 2 + dice.index(3),
            // If all requests wait in a queue, there is one resource.
            resources: if in_turn == 100 { 1 } else { 1 + dice.index(2) },
            odds,
            max_lease: MAX_LEASES[dice.index(3)],
            latency: [0, 5, 30][dice.index(3)],
            faults,
            cancels: dice.one_in(2),
            pauses: dice.one_in(3),
            deaths: dice.one_in(4),
            shared_owners: dice.one_in(2),
            left_to_expire: [10, 10, 10, 2][dice.index(4)],
            in_turn,
            client_steps: queue_dice.one_in(3),
            durable,
            wild_clocks,
            drift: if wild_clocks { 200_000 } else { DRIFT },
            // If all requests wait in a queue, crowds are less frequent.
            crowds: Dice::stream(seed, 6).one_in(if in_turn < 100 { 2 } else { 3 }),
            permits: in_turn < 100 && Dice::stream(seed, 7).one_in(3),
        }
    }
}
