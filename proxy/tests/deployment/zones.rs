//! The three zones of a world, and the links between them. Each server, process and client is in one zone.

use std::sync::Arc;
use std::time::Duration;

use crate::notes::Notes;
use crate::time::micros;
use crate::wire::{Path, Trouble, Wire};

pub(crate) const ZONES: usize = 3;
pub(crate) const WEST: usize = 0;
pub(crate) const EAST: usize = 1;

pub(crate) struct Zones {
    /// The links from zone 0 to 1, from 0 to 2, and from 1 to 2.
    between: [Arc<Wire>; 3],
    within: Arc<Wire>,
    notes: Arc<Notes>,
}

impl Zones {
    /// The `distances` are those of the three links, one way and in microseconds.
    pub(crate) fn new(distances: [u64; 3], notes: &Arc<Notes>) -> Arc<Self> {
        let between = distances.map(|delay| Wire::new(delay, notes));
        Arc::new(Self { between, within: Wire::new(0, notes), notes: Arc::clone(notes) })
    }

    fn wire(&self, from: usize, to: usize) -> &Arc<Wire> {
        if from == to { &self.within } else { &self.between[from + to - 1] }
    }

    /// The path of a link whose ends are in these zones.
    pub(crate) fn path(&self, link: &Arc<Wire>, from: usize, to: usize) -> Path {
        Path([link, self.wire(from, to)].map(Arc::clone))
    }

    /// Drops all packets between this zone and the others for some time. TCP delivers them afterwards.
    pub(crate) fn cut_off(&self, zone: usize, length: Duration) {
        self.notes.say(format_args!("zone {zone} is cut off for {length:?}"));
        for other in (0..ZONES).filter(|other| *other != zone) {
            self.wire(zone, other).suffer(Trouble::Delay, self.notes.now() + micros(length));
        }
    }
}
