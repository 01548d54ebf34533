//! Draws plans whose faults come one at a time. Clients are busy around each fault, and long holders meet several.
//!
//! Times are in milliseconds.

use everlock_testkit::Dice;
use everlock_testkit::history::Schedule;
use everlock_testkit::workload::single::{Incident, PAUSE};

use crate::plan::{Fault, Harm, Message, Plan, Stall, pick};
use crate::wire::Trouble;

const FAULTS: usize = 4;
/// Each client with short turns takes this many around each fault.
const TURNS: usize = 8;
/// A fault begins up to this long after these turns.
const LEAD: u64 = 200;
/// The usual time for a rebuild, a new connection, or a stall that waits for its message. If that takes longer, the
/// next fault waits.
const RECOVERY: u64 = 1_500;
/// Some plans for a single node end with one burst of evictions. The last pause may take this much longer than planned.
const LAST_EVICTION_AFTER: u64 = 10_000;
/// The messages after which a proxy may stall, each with the request that sends it.
const STALL_POINTS: [(Message, Option<&str>); 11] = [
    (Message::Acquire, Some("/lock/acquire")),
    (Message::Release, Some("/lock/acquire")),
    (Message::Response, Some("/lock/acquire")),
    (Message::Extend, Some("/lock/extend")),
    (Message::Response, Some("/lock/extend")),
    (Message::Release, Some("/lock/release")),
    (Message::Response, Some("/lock/release")),
    (Message::Acquire, None),
    (Message::Extend, None),
    (Message::Release, None),
    (Message::Other, None),
];

impl Plan {
    /// The same deployment and bursts, with other turns and faults.
    pub(crate) fn with_one_fault_at_a_time(mut self) -> Self {
        let dice = &Dice::stream(self.seed, 3);
        self.connect_all_clients(dice);
        self.faults.retain(Fault::is_load);
        let (mut busy, mut at) = (Vec::new(), 0);
        for _ in 0..FAULTS {
            let fault = Fault { at: at + dice.below(LEAD), ..self.draw_one_fault(dice) };
            let has_pause = matches!(fault.harm, Harm::Incident(it) if it.loses_data());
            busy.push(at);
            self.faults.push(fault);
            at = fault.at + fault.length + RECOVERY + if has_pause { PAUSE } else { 0 };
            at += Schedule::REST.as_secs() * 1_000;
        }
        (self.length, self.separates_faults) = (at, true);
        self.draw_turns_around(&busy, TURNS, dice);
        if self.nodes.len() == 1 {
            if self.loses_data() && dice.one_in(2) {
                // Longer evictions seldom leave any key of a lock.
                let harm = Harm::Incident(Incident::Evictions);
                self.length += LAST_EVICTION_AFTER;
                self.faults.push(Fault { at: self.length, length: 0, harm });
            }
            self.fit_to_one_node();
        }
        self
    }

    fn draw_one_fault(&self, dice: &Dice) -> Fault {
        let proxy = dice.index(self.proxies());
        let harm = match dice.below(15) {
            0..3 | 14 if self.nodes.len() == 1 => {
                let incident = pick(dice, &Incident::ALL);
                return Fault {
                    at: 0,
                    length: incident.length(dice),
                    harm: Harm::Incident(incident),
                };
            }
            0..3 => Harm::Restart { node: dice.index(self.nodes.len()) },
            3..5 => Harm::Link(self.draw_link(dice), Trouble::Cut),
            5..7 => Harm::Link(self.draw_link(dice), Trouble::Delay),
            7 => Harm::LateDisconnects { proxy },
            12..14 => self.draw_connection_fault(dice),
            14 => Harm::Crash { node: dice.index(self.nodes.len()) },
            _ => {
                let ((after, during), closes) = (pick(dice, &STALL_POINTS), dice.one_in(2));
                Harm::Stall { proxy, stall: Stall { after, during, closes, is_due: false } }
            }
        };
        Fault::draw(dice, 2_560, harm)
    }
}
