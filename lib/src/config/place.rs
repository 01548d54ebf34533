//! A place in a lock's queue that outlasts one request. The proxy gives it to its clients as text.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::protocol::op::Turn;
use crate::protocol::token::FencingToken;

/// The ticket or the priority of a waiter, from one request to the next. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct QueuePlace(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// A ticket that a quorum has accepted. Without FIFO, the priority and the id of the first request.
    turn: Option<Turn>,
    /// Whether another request will follow if the wait ends.
    continues: bool,
    has_timed_out: bool,
}

impl QueuePlace {
    /// The place with this [text](Self::text), or a new one. If the waiter `continues`, its ticket stays on the nodes
    /// after its wait has ended, until it expires. `None` if the text is not that of a place.
    pub fn new(text: Option<&str>, continues: bool) -> Option<Self> {
        let turn = match text {
            Some(text) => Some(parse(text)?),
            None => None,
        };
        Some(Self(Arc::new(Mutex::new(State { turn, continues, has_timed_out: false }))))
    }

    /// The place for the next request, if there will be one and the waiter has a ticket.
    pub fn text(&self) -> Option<String> {
        let state = self.0.lock();
        let turn = state.turn.filter(|_| state.continues)?;
        Some(format!("{:016x}{:016x}", turn.ticket.as_u64(), turn.request))
    }

    pub(crate) fn turn(&self) -> Option<Turn> {
        self.0.lock().turn
    }

    pub(crate) fn continues(&self) -> bool {
        self.0.lock().continues
    }

    /// The priority of a waiter without a ticket. Its first request decides.
    pub(crate) fn priority_or(&self, priority: u64, request: u64) -> u64 {
        let first = Turn { request, ticket: FencingToken::new(priority.max(1)), accepted: true };
        self.0.lock().turn.get_or_insert(first).ticket.as_u64()
    }

    pub(crate) fn accept(&self, turn: Turn) {
        self.0.lock().turn = Some(turn);
    }

    /// Notes that another owner held the lock until the wait was over.
    pub(crate) fn time_out(&self) {
        self.0.lock().has_timed_out = true;
    }

    /// Whether this ticket must stay in the queue after its request.
    pub(crate) fn keeps(&self, turn: Turn) -> bool {
        let state = self.0.lock();
        state.continues && state.has_timed_out && state.turn == Some(turn)
    }
}

fn parse(text: &str) -> Option<Turn> {
    if text.len() != 32 || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    let (ticket, request) = text.split_at(16);
    let ticket = u64::from_str_radix(ticket, 16).ok()?;
    let ticket = (1..=FencingToken::MAX.as_u64()).contains(&ticket).then_some(ticket)?;
    let request = u64::from_str_radix(request, 16).ok()?;
    Some(Turn { request, ticket: FencingToken::new(ticket), accepted: true })
}
