//! Records which nodes have the ticket of a request, from the replies of the nodes.
//!
//! Invariant: a recorded time is correct even if this process was stopped. It begins when the reply arrives.
//! It ends one ticket lifetime after the request was sent.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use everlock::observer::{Event, Observer};
use everlock::protocol::Vote;
use everlock::testing::TICKET_LIFE;

use crate::record::Stay;
use crate::servers::slot_of_node;
use crate::{micros, now};

/// The clocks of the nodes drift by up to 0.5 %. The check handles clock jumps separately.
const MARGIN: Duration = Duration::from_millis(200);

/// An observer for a client that makes one request at a time.
#[derive(Debug, Default)]
pub(super) struct Places(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    nodes: Vec<String>,
    /// Replies to earlier commands belong to other tickets.
    since: u64,
    /// The next value of `since`, unless the ticket of the last attempt was accepted.
    ended: Option<u64>,
    /// Whether a quorum of nodes has accepted the ticket. The request then keeps this ticket.
    accepted: bool,
    stays: BTreeMap<usize, Stay>,
}

impl Places {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Called before a request.
    pub(super) fn begin(&self, asked: u64) {
        let mut state = self.lock();
        *state =
            State { nodes: std::mem::take(&mut state.nodes), since: asked, ..State::default() };
    }

    /// The nodes that had the ticket, each with the time for which this is certain.
    pub(super) fn end(&self) -> Vec<Stay> {
        let mut state = self.lock();
        let stays = std::mem::take(&mut state.stays);
        let stays = stays.into_values().filter(|_| state.accepted).collect();
        state.accepted = false;
        stays
    }
}

impl Observer for Places {
    fn event(&self, event: &Event<'_>) {
        let now = now();
        let mut state = self.lock();
        match event {
            Event::Opened { nodes, .. } => {
                state.nodes = nodes.iter().map(ToString::to_string).collect();
            }
            Event::Answered {
                node,
                operation: "acquire" | "renew_ticket",
                vote:
                    Vote::Queued { .. } | Vote::Granted | Vote::Held { .. } | Vote::Unfenced { .. },
                took,
            } => state.stands(node.as_str(), now - micros(*took), now),
            // The next attempt uses another ticket, unless this one was accepted.
            Event::Attempted { .. } if !state.accepted => state.ended = Some(now),
            Event::Queued { .. } => {
                state.accepted = true;
                state.ended = None;
            }
            _ => {}
        }
    }
}

impl State {
    fn stands(&mut self, node: &str, sent: u64, now: u64) {
        if let Some(ended) = self.ended
            && sent >= ended
        {
            self.since = ended;
            self.ended = None;
            self.stays.clear();
        }
        let position = || self.nodes.iter().position(|name| name == node);
        let Some(node) = slot_of_node(node).map(usize::from).or_else(position) else {
            return;
        };
        // Late replies to the last attempt belong to a ticket that may be replaced.
        if sent < self.since || self.ended.is_some() {
            return;
        }
        let until = sent + micros(TICKET_LIFE.saturating_sub(MARGIN));
        let from = now;
        let stay = self.stays.entry(node).or_insert(Stay { node, from, until });
        if stay.until < now {
            // The ticket may have expired in between.
            *stay = Stay { node, from, until };
        }
        stay.until = stay.until.max(until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use everlock::NodeId;
    use everlock::observer::AttemptOutcome;

    fn answered(places: &Places, node: &str, took: u64) {
        places.event(&Event::Answered {
            node: &NodeId::new(node),
            operation: "renew_ticket",
            vote: &Vote::Queued { position: 1, length: 2 },
            took: Duration::from_micros(took),
        });
    }

    fn attempted(places: &Places) {
        let (outcome, took) = (AttemptOutcome::Contended, Duration::ZERO);
        places.event(&Event::Attempted { outcome, took });
    }

    fn stood(places: &Places) -> Vec<usize> {
        places.end().iter().map(|stay| stay.node).collect()
    }

    #[test]
    fn only_replies_to_the_accepted_ticket_count() {
        let places = Places::default();
        let names = ["a", "b", "c"].map(NodeId::new);
        let nodes: Vec<_> = names.iter().collect();
        places.event(&Event::Opened { nodes: &nodes, quorum: 2 });
        let took = Duration::ZERO;
        places.begin(now());
        answered(&places, "a", 1_000_000);
        answered(&places, "b", 0);
        assert_eq!(stood(&places), [0; 0], "no quorum has accepted the ticket");
        places.begin(now());
        answered(&places, "a", 0);
        attempted(&places);
        std::thread::sleep(Duration::from_millis(2));
        answered(&places, "b", 0);
        answered(&places, "c", 0);
        attempted(&places);
        places.event(&Event::Queued { took });
        assert_eq!(stood(&places), [1, 2], "the first ticket was replaced");
        places.begin(now());
        answered(&places, "a", 1_000_000);
        answered(&places, "b", 0);
        attempted(&places);
        places.event(&Event::Queued { took });
        std::thread::sleep(Duration::from_millis(2));
        answered(&places, "c", 0);
        assert_eq!(stood(&places), [1, 2], "a reply to an earlier request");
    }
}
