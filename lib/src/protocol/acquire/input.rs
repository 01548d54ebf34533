//! What the client draws for a round of an attempt, and hands to the machine.
//!
//! The attempts of a client share its token clock, and may run on several threads. So the machine only says what it
//! [needs](Needs), and the client draws that while it has locked the clock.
//!
//! Invariant: a round's sequence number is never below its token, and no two rounds of a request have the same one.

use crate::protocol::shared::Take;
use crate::protocol::token::{FencingToken, TokenClock};
use crate::protocol::want::Want;
use crate::time::Moment;

/// Which parts of an [`Input`] the next round needs. The client draws them in this order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Needs {
    pub(crate) ticket_number: bool,
    pub(crate) freed_permit: bool,
    pub(crate) priority: bool,
    pub(crate) token: TokenRule,
}

/// The values that the client has drawn for one round. Those that the round does not need are `None`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Input {
    /// A sequence number from which the round makes a new ticket.
    pub(crate) ticket_number: Option<u64>,
    /// The place of the round in the order of the process's joins, proposals and releases.
    pub(crate) event_index: u64,
    /// A permit that the client has just released, and that no other request has been told of.
    pub(crate) freed_permit: Option<u16>,
    /// The place among the waiters, for a request without a ticket. Lower numbers go first.
    pub(crate) priority: Option<u64>,
    /// The round's sequence number.
    pub(crate) number: u64,
    pub(crate) token: FencingToken,
}

/// Says how the client must choose the sequence number and the token of a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenRule {
    pub(super) want: Want,
    /// The token must be higher than this one.
    pub(super) above: Option<FencingToken>,
    /// Whether it is the first round of its request.
    pub(super) is_fresh: bool,
    /// See [`Take::is_above_floors`].
    pub(super) is_above_floors: bool,
}

impl TokenRule {
    /// Draws the sequence number and the token. The quorum that orders the tokens of a lock then orders its numbers, too.
    ///
    /// `last` is the sequence number of the request's last round that was ahead of the clock, and this updates it.
    #[inline]
    pub(crate) fn draw(
        self,
        clock: &mut TokenClock,
        last: &mut u64,
        now: Moment,
    ) -> (u64, FencingToken) {
        let (is_whole, is_conversion) =
            (matches!(self.want, Want::Whole), self.want.is_conversion());
        let present = clock.number(now);
        let above = self.above.max((*last >= present).then(|| FencingToken::new(*last)));
        let numbers_above = |floor| {
            let token = if is_whole {
                TokenClock::token(present, floor)
            } else {
                Take::token(present, floor, self.is_above_floors)
            };
            (present.max(token.as_u64()), token)
        };
        let (mut number, mut token) = numbers_above(above);
        // If the clock follows this number, the next plain request of this client needs no second round, and a guard
        // can release what its conversion has left.
        if number == present + 1 || is_whole && self.is_fresh || is_conversion {
            clock.pass(now, number);
        }
        let is_raised = token <= clock.floor() && !is_conversion;
        if is_raised {
            (number, token) = numbers_above(Some(clock.floor()));
            if !is_whole {
                // Readers and permits of one name ask at the same time, and need different tokens.
                clock.propose_above(token);
            }
        }
        if (above.is_some() || is_raised) && number > present {
            *last = number;
        }
        (number, token)
    }
}
