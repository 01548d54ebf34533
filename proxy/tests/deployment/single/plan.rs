//! Draws the plan for a single node. It is long enough for a pause, and has holders that work through one.
//!
//! Times are in milliseconds.

use everlock::entropy::Entropy as _;
use everlock_testkit::Dice;
use everlock_testkit::workload::single::{Incident, MAX_LEASE};
use everlock_testkit::workload::{Mix, Planner};

use crate::plan::{CLIENTS, Fault, Harm, Link, Message, Plan, Planned};

const LENGTH: u64 = 52_000;
/// Incidents begin within this time.
const INCIDENTS_WITHIN: u64 = 12_000;
/// The first clients have long turns.
const LONG_CLIENTS: usize = 3;
/// The others take this many turns around each incident, and at the beginning and the end.
const TURNS: usize = 25;

impl Plan {
    pub(crate) fn draw_single(seed: u64) -> Self {
        let (dice, mut plan) = (&Dice::stream(seed, 2), Self::draw(seed));
        plan.nodes.truncate(1);
        (plan.length, plan.is_fenced) = (LENGTH, dice.one_in(2));
        plan.delays.retain(|(link, _)| matches!(link, Link::Node { node: 0, .. }));
        for proxy in 0..plan.proxies.len() {
            let from_client = |client| (Link::Client { client, proxy }, dice.below(3));
            plan.delays.extend((0..CLIENTS.len()).map(from_client));
        }
        let incident = |_| {
            let incident = Incident::ALL[dice.index(Incident::ALL.len())];
            Fault {
                at: dice.below(INCIDENTS_WITHIN),
                length: incident.length(dice),
                harm: Harm::Incident(incident),
            }
        };
        let incidents: Vec<_> = (0..[1, 1, 1, 2, 3][dice.index(5)]).map(incident).collect();
        let mut busy = vec![0, LENGTH - 4_000];
        busy.extend(incidents.iter().map(|fault| fault.at.saturating_sub(dice.below(500))));
        busy.sort_unstable();
        plan.draw_single_turns(&busy, dice);
        for fault in &mut plan.faults {
            fault.at += busy[dice.index(busy.len())];
        }
        plan.faults.extend(incidents);
        plan.fit_faults_to_one_node();
        // Otherwise a released lock that stays has not expired at the end.
        if plan.loses_data() {
            plan.max_lease = MAX_LEASE;
        }
        plan
    }

    fn draw_single_turns(&mut self, busy: &[u64], dice: &Dice) {
        let (mix, keys) = (Mix::draw(dice), ["a", "b", "c"].map(String::from));
        self.turns.clear();
        for (client, name) in CLIENTS.iter().enumerate() {
            let mut planner = Planner::new(name, dice.bits());
            if client < LONG_CLIENTS {
                for at in (0..LENGTH).step_by(3_000) {
                    let key = ["long", "long", "other"][dice.index(3)];
                    let turn = planner.long_turn(key, dice.index(self.proxies.len()));
                    self.turns.push(Planned { client, at, turn });
                }
            } else {
                let times = busy.iter().flat_map(|at| [*at; TURNS]);
                self.turns.extend(times.map(|at| Planned {
                    client,
                    at,
                    turn: planner.turn(&mix, &keys),
                }));
            }
        }
    }

    /// Adapts the faults that were drawn for a quorum.
    pub(crate) fn fit_faults_to_one_node(&mut self) {
        self.faults.retain(|fault| !matches!(fault.harm, Harm::Restart { .. }));
        for fault in &mut self.faults {
            match &mut fault.harm {
                Harm::Cut(Link::Node { node, .. }) | Harm::Delay(Link::Node { node, .. }) => {
                    *node = 0;
                }
                // The Redis client sends all commands from its own task.
                Harm::Stall { stall, .. } if stall.after != Message::Response => {
                    (stall.after, stall.during) = (Message::Other, None);
                }
                _ => {}
            }
        }
        self.faults.sort_by_key(|fault| fault.at);
    }

    pub(crate) fn has(&self, incident: Incident) -> bool {
        self.faults.iter().any(|fault| fault.harm == Harm::Incident(incident))
    }

    pub(crate) fn loses_data(&self) -> bool {
        Incident::ALL.into_iter().any(|incident| incident.loses_data() && self.has(incident))
    }
}
