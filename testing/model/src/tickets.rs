//! The model of FIFO (P5): waiters with tickets, on three nodes that may lose their data.
//!
//! A ticket is a number of the token clock. Nodes accept tickets by the same commands as fencing tokens,
//! under a separate name. So tickets rise like tokens (P2, [`super::tokens`]).
//!
//! **P5.** A later request can't overtake a waiter. A request is later if it began after a quorum had
//! accepted the waiter's ticket. The ticket must stay in the queue on one quorum during the attempt of
//! the later request.
//!
//! There is no lock in this model: a node grants every attempt of the first waiter in its queue. For the
//! queue, a refusal for another reason is the same as a lost message.

use stateright::{Model, Property};

use super::locks::{NODES, QUORUM};
use super::node::{Acquired, Key, Marker, Queue, RoundId, Time};
use crate::Name;

/// The maximum number of waiters.
pub const WAITERS: usize = 3;
/// The number of a ticket.
pub type Ticket = u64;

/// The name of P5 in the output.
pub const IN_TURN: &str = "P5: a waiter is not overtaken by later requests";

/// The configuration of the model.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The number of waiters, up to [`WAITERS`].
    pub waiters: usize,
    /// The maximum number of tickets that each waiter takes.
    pub proposals: u8,
    /// The highest ticket. Waiters may take any ticket up to this one at any time.
    pub tickets: Ticket,
    /// The number of attempts of each waiter after its first.
    pub attempts: u8,
    /// The maximum number of tickets that expire because they were not renewed.
    pub expiries: u8,
    /// Whether a node may lose its data, once.
    pub lost_data: bool,
    /// Whether waiters may give up.
    pub leaving: bool,
    /// Whether P5 is also checked for waiters whose quorum changes during the attempt of a later request.
    /// P5 does not hold for them.
    pub moving: bool,
    /// The rules.
    pub rules: Rules,
}

rules! {
    /// A node accepts a ticket only if it is higher than all before it.
    greater,
    /// The highest ticket is remembered when the queue is empty.
    floor_stays,
    /// A node that lost its data accepts no ticket that it may have forgotten.
    above_base,
    /// Only a waiter whose ticket a quorum accepted may acquire the lock.
    quorum_accepts,
    /// A node gives the lock to the lowest ticket only.
    lowest_first,
    /// A node keeps the ticket in the queue when it grants the lock.
    taking_keeps_ticket,
    /// Replies to different attempts do not count together.
    same_attempt,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            waiters: 2,
            proposals: 1,
            tickets: 2,
            attempts: 1,
            expiries: 1,
            lost_data: false,
            leaving: false,
            moving: false,
            rules: Rules::default(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Command {
    /// `acquire.lua` with this ticket, in this attempt. A new ticket is proposed first, by
    /// `ZADD everlock~tokens GT CH <ticket> everlock~queue:K`.
    Acquire { ticket: Ticket, attempt: u8, is_new: bool },
    /// The waiter leaves the queue.
    Leave,
}

/// A waiter's connection to a node, and the node's replies.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Link {
    /// Commands that are not executed yet, oldest first.
    sent: Vec<Command>,
    /// Whether the node accepted the current ticket.
    accepted: bool,
    /// Whether the node granted the lock in the current attempt.
    taken: bool,
    /// The waiters that have been in the node's queue since the current attempt began, one bit each.
    stayed: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Node {
    name: Name,
    queue: Queue,
    /// Tickets up to this one may have been forgotten.
    floor_base: Ticket,
    /// The waiters that would be in the queue if all rules were on, one bit each.
    queued: u8,
    links: [Link; WAITERS],
}

/// The phase of a waiter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Phase {
    /// It has not started its request.
    #[default]
    Idle,
    Waiting,
    Won,
    Left,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Waiter {
    phase: Phase,
    ticket: Ticket,
    proposals: u8,
    attempts: u8,
    /// The waiters that started after a quorum had accepted this waiter's current ticket, one bit each.
    behind: u8,
}

/// A state of the model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Node; NODES],
    waiters: [Waiter; WAITERS],
    expired: u8,
    lost_data: bool,
    overtaken: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the fields are the waiter and the node of the step")]
pub enum Action {
    /// A waiter takes a new ticket, and attempts to acquire the lock.
    Take { waiter: usize, ticket: Ticket },
    /// A waiter tries again, which renews its ticket.
    Retry { waiter: usize },
    /// A node executes a waiter's next command.
    Execute { node: u8, waiter: usize },
    /// A waiter acquires the lock.
    Win { waiter: usize },
    /// A waiter gives up.
    Leave { waiter: usize },
    /// A ticket was not renewed in time.
    Expire { node: u8, waiter: usize },
    /// A node loses its data.
    LoseData { node: u8 },
}

const NOW: Time = 0;
const MARKER: Marker = Marker {
    max_lease: 1_000,
    keep_floors: 1_000,
    voting_from: NOW,
    floor_base: 0,
    highest_time: NOW,
};

fn name(waiter: usize, ticket: Ticket) -> RoundId {
    RoundId { number: ticket, request: waiter as u64 }
}

impl Node {
    fn execute(&mut self, rules: Rules, waiter: usize, one: &Waiter) {
        match self.links[waiter].sent.remove(0) {
            Command::Acquire { ticket, attempt, is_new } => {
                if is_new {
                    self.accept(rules, waiter, ticket, one);
                }
                let mut key = Key { queue: std::mem::take(&mut self.queue), ..Key::default() };
                let round_id = name(waiter, ticket);
                let acquired = key.acquire(NOW, &MARKER, round_id, waiter, (0, 1), Some(round_id));
                let first = matches!(acquired, Acquired::Taken { .. });
                if first && !rules.taking_keeps_ticket {
                    key.queue.leave(round_id.request);
                }
                self.queue = key.queue;
                if ticket == one.ticket {
                    self.queued |= 1 << waiter;
                    if attempt == one.attempts || !rules.same_attempt {
                        self.links[waiter].taken |= first || !rules.lowest_first;
                    }
                }
            }
            Command::Leave => {
                self.queue.leave(waiter as u64);
                self.queued &= !(1 << waiter);
            }
        }
    }

    fn accept(&mut self, rules: Rules, waiter: usize, ticket: Ticket, one: &Waiter) {
        let greater = self.queue.floor.raise_if_greater(ticket);
        let known = ticket > self.floor_base || !rules.above_base;
        if ticket == one.ticket {
            self.links[waiter].accepted = (greater || !rules.greater) && known;
        }
    }
}

impl State {
    fn node(&mut self, name: u8) -> &mut Node {
        let found = self.nodes.iter().position(|node| node.name.0 == name);
        &mut self.nodes[found.unwrap_or_default()]
    }

    fn count(&self, wanted: impl Fn(&Node) -> bool) -> usize {
        self.nodes.iter().filter(|node| wanted(node)).count()
    }

    /// Whether the waiter's ticket was accepted by a quorum and is in the queue on one.
    fn is_queued(&self, waiter: usize) -> bool {
        self.waiters[waiter].phase == Phase::Waiting
            && self.count(|node| node.links[waiter].accepted) >= QUORUM
            && self.count(|node| node.queued & 1 << waiter != 0) >= QUORUM
    }

    fn take(&mut self, waiter: usize, ticket: Ticket) {
        if self.waiters[waiter].phase == Phase::Idle {
            for other in 0..WAITERS {
                if self.is_queued(other) {
                    self.waiters[other].behind |= 1 << waiter;
                }
            }
        }
        let one = &mut self.waiters[waiter];
        one.ticket = ticket;
        one.phase = Phase::Waiting;
        one.proposals += 1;
        // A new ticket is at the end of the queue.
        one.behind = 0;
        for node in &mut self.nodes {
            node.queued &= !(1 << waiter);
            node.links[waiter].accepted = false;
        }
        self.attempt(waiter, true, true);
    }

    fn attempt(&mut self, waiter: usize, is_new: bool, forgets: bool) {
        let one = &self.waiters[waiter];
        for node in &mut self.nodes {
            let link = &mut node.links[waiter];
            link.taken &= !forgets;
            link.stayed = node.queued;
            link.sent.push(Command::Acquire { ticket: one.ticket, attempt: one.attempts, is_new });
        }
    }

    fn win(&mut self, config: &Config, waiter: usize) {
        for (other, one) in self.waiters.iter().enumerate() {
            let was_before = one.phase == Phase::Waiting && one.behind & 1 << waiter != 0;
            let stayed = self.count(|node| node.links[waiter].stayed & 1 << other != 0);
            self.overtaken |= was_before && (stayed >= QUORUM || config.moving);
        }
        self.leave(waiter, Phase::Won);
    }

    fn leave(&mut self, waiter: usize, phase: Phase) {
        let one = &mut self.waiters[waiter];
        one.phase = phase;
        for node in &mut self.nodes {
            node.links[waiter].sent.push(Command::Leave);
        }
    }

    fn normalise(&mut self, rules: Rules) {
        for waiter in 0..WAITERS {
            if !self.is_queued(waiter) {
                self.waiters[waiter].behind = 0;
            }
        }
        for node in &mut self.nodes {
            if node.queue.tickets.is_empty() && !rules.floor_stays {
                node.queue.floor.0 = 0;
            }
            for (waiter, link) in node.links.iter_mut().enumerate() {
                let ahead = |other: &usize| self.waiters[*other].behind & 1 << waiter != 0;
                let ahead = (0..WAITERS).filter(ahead).fold(0, |all, other| all | 1 << other);
                link.stayed &= node.queued & ahead;
                if self.waiters[waiter].phase != Phase::Waiting {
                    (link.accepted, link.taken, link.stayed) = (false, false, 0);
                }
            }
        }
        // States that differ only in the order of the nodes are equal.
        self.nodes.sort_unstable();
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            nodes: [0, 1, 2].map(|name| Node { name: Name(name), ..Node::default() }),
            ..State::default()
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (waiter, one) in state.waiters[..self.waiters].iter().enumerate() {
            let accepted = state.count(|node| node.links[waiter].accepted) >= QUORUM;
            let waits = one.phase == Phase::Waiting;
            if (waits && one.attempts == 0 || one.phase == Phase::Idle)
                && one.proposals < self.proposals
            {
                let tickets = one.ticket + 1..=self.tickets;
                actions.extend(tickets.map(|ticket| Action::Take { waiter, ticket }));
            }
            let may_go_on = accepted || !self.rules.quorum_accepts;
            if waits && may_go_on {
                if one.attempts < self.attempts {
                    actions.push(Action::Retry { waiter });
                }
                if state.count(|node| node.links[waiter].taken) >= QUORUM {
                    actions.push(Action::Win { waiter });
                }
            }
            if waits && self.leaving {
                actions.push(Action::Leave { waiter });
            }
        }
        for node in &state.nodes {
            let name = node.name.0;
            for (waiter, link) in node.links.iter().enumerate() {
                if !link.sent.is_empty() {
                    actions.push(Action::Execute { node: name, waiter });
                }
                if node.queued & 1 << waiter != 0 && state.expired < self.expiries {
                    actions.push(Action::Expire { node: name, waiter });
                }
            }
            if self.lost_data && !state.lost_data {
                actions.push(Action::LoseData { node: name });
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Take { waiter, ticket } => state.take(waiter, ticket),
            Action::Retry { waiter } => {
                state.waiters[waiter].attempts += 1;
                state.attempt(waiter, false, self.rules.same_attempt);
            }
            Action::Execute { node, waiter } => {
                let one = state.waiters[waiter].clone();
                state.node(node).execute(self.rules, waiter, &one);
            }
            Action::Win { waiter } => state.win(self, waiter),
            Action::Leave { waiter } => state.leave(waiter, Phase::Left),
            Action::Expire { node, waiter } => {
                state.expired += 1;
                let node = state.node(node);
                node.queued &= !(1 << waiter);
                node.queue.leave(waiter as u64);
            }
            Action::LoseData { node } => {
                state.lost_data = true;
                let node = state.node(node);
                node.queue = Queue::default();
                node.queued = 0;
                node.floor_base = self.tickets;
            }
        }
        state.normalise(self.rules);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(IN_TURN, |_, state: &State| !state.overtaken),
            Property::sometimes("each waiter wins", |config: &Self, state: &State| {
                let waiters = &state.waiters[..config.waiters];
                waiters.iter().all(|waiter| waiter.phase == Phase::Won)
            }),
            Property::sometimes("one waits behind another", |_, state: &State| {
                (0..WAITERS).any(|waiter| {
                    let before = |one: &Waiter| one.behind & 1 << waiter != 0;
                    state.is_queued(waiter) && state.waiters.iter().any(before)
                })
            }),
        ]
    }
}
