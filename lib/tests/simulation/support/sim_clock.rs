//! The clocks of the simulation's nodes and clients.

use everlock_testkit::TokioClock;

use super::prelude::*;

/// The clock of a node or a client, with its own rate and its own offset.
#[derive(Debug)]
pub(crate) struct SimClock {
    clock: TokioClock,
    /// The sum of all jumps, in microseconds.
    jumped: AtomicI64,
    /// The sum of the jumps backwards, in microseconds.
    set_back: AtomicU64,
    /// Random microseconds for a client's clock, since paused time has only milliseconds.
    between: Option<Dice>,
}

impl SimClock {
    pub(crate) fn of_node(notes: &Notes, dice: &Dice) -> Self {
        Self::new(notes, dice, 300_000, None)
    }

    pub(crate) fn of_client(notes: &Notes, dice: &Dice) -> Self {
        let between = Dice::stream(dice.below(u64::MAX), 3);
        Self::new(notes, dice, 1_000_000, Some(between))
    }

    /// Its wall clock may be `skew` microseconds wrong, either way.
    fn new(notes: &Notes, dice: &Dice, skew: i64, between: Option<Dice>) -> Self {
        let most = notes.terms.drift;
        // Often the bound itself, because it shows a margin that is too small.
        let fast = match dice.below(4) {
            0 => most,
            1 => -most,
            _ => dice.either_way(most),
        };
        let clock = TokioClock::drifting(notes.origin, fast);
        clock.jump(dice.either_way(skew));
        Self { clock, jumped: AtomicI64::new(0), set_back: AtomicU64::new(0), between }
    }

    /// The true time at which this clock shows a moment.
    pub(crate) fn true_time(&self, moment: Moment) -> u64 {
        self.clock.true_time(moment)
    }

    /// Sets the wall clock ahead by this many microseconds. Returns the sum of all jumps.
    pub(crate) fn jump(&self, by: i64) -> i64 {
        self.clock.jump(by);
        self.set_back.fetch_add(by.min(0).unsigned_abs(), Ordering::Relaxed);
        self.jumped.fetch_add(by, Ordering::Relaxed) + by
    }

    /// How much longer a lease may last on this clock, because it was set back.
    pub(crate) fn set_back(&self) -> Duration {
        Duration::from_micros(self.set_back.load(Ordering::Relaxed))
    }
}

impl Clock for SimClock {
    fn now(&self) -> Moment {
        self.clock.now()
    }

    fn wall(&self) -> WallTime {
        let between = self.between.as_ref().map_or(0, |dice| dice.below(1_000));
        self.clock.wall().plus(Duration::from_micros(between))
    }
}
