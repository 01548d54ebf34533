//! Spreads the TLS handshakes of a fleet, once the server answers them too late.
//!
//! Say that a handshake costs a server 1.4 ms, and that 1,000 clients connect again after a stall. The server needs 1.4 s
//! for them, but each client gives up after 1 s and starts another handshake. So the server never catches up. Therefore
//! a client waits for a random time after each timeout: up to 1 s, then 3 s, and then 7 s.
//!
//! Invariant: only new locks wait for that. Once a holder or a health check has needed the node, the client does not
//! back off for the rest of the outage.

use std::time::Duration;

use crate::protocol::op::Op;
use crate::protocol::vote::FaultKind;

/// The longest back-off after the first timeouts in a row, in seconds.
const STEPS: [u64; 3] = [1, 3, 7];
/// So few clients can't overload a server with handshakes. Its timeouts have another cause.
const FEW_CLIENTS: u64 = 100;
/// The back-off is at most so many milliseconds for each further client.
const PER_CLIENT: u64 = 8;

#[derive(Debug, Default)]
pub(crate) struct BackOff {
    has_tls: bool,
    /// The most connections that the server has reported. `None` before the first connection.
    clients: Option<u64>,
    /// The number of new connections in a row that have timed out.
    timeouts: usize,
    time: Duration,
    is_urgent: bool,
}

impl BackOff {
    pub(crate) fn new(has_tls: bool) -> Self {
        Self { has_tls, ..Self::default() }
    }

    /// How much longer than usual the next new connection waits.
    pub(super) const fn time(&self) -> Duration {
        if self.is_urgent { Duration::ZERO } else { self.time }
    }

    pub(super) fn note_clients(&mut self, clients: u64) {
        self.clients = self.clients.max(Some(clients));
    }

    /// Records the result of a new connection. `roll` gives a random number in `0.0..1.0`.
    pub(super) fn record(&mut self, fault: Option<FaultKind>, roll: impl FnOnce() -> f64) {
        self.is_urgent &= fault.is_some();
        if !self.has_tls || fault != Some(FaultKind::Timeout) {
            (self.timeouts, self.time) = (0, Duration::ZERO);
            return;
        }
        let others = self.clients.unwrap_or(u64::MAX).saturating_sub(FEW_CLIENTS);
        let longest = Duration::from_millis(others.saturating_mul(PER_CLIENT));
        self.time = longest.min(Duration::from_secs(STEPS[self.timeouts])).mul_f64(roll());
        self.timeouts = (self.timeouts + 1).min(STEPS.len() - 1);
    }

    /// Notes an operation that could not be sent, and whether a caller `is_waiting` for its reply.
    pub(super) fn note_refused(&mut self, op: &Op, is_waiting: bool) {
        self.is_urgent |= match op {
            // A load balancer sends holders only to a proxy whose pings succeed. A new client pings to learn the time.
            Op::Ping => self.clients.is_some() && is_waiting,
            op => matches!(op, Op::Reclaim { .. }) || op.renews_for().is_some(),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::{OwnerId, Resource};
    use crate::protocol::op::NewLease;

    /// The back-off after another timeout, in milliseconds.
    fn time_out(back_off: &mut BackOff) -> u128 {
        back_off.record(Some(FaultKind::Timeout), || 0.5);
        back_off.time().as_millis()
    }

    #[test]
    fn only_a_fleet_with_tls_backs_off() {
        for (has_tls, clients, expected) in [
            (true, Some(2_000), [500, 1_500, 3_500, 3_500]),
            (true, None, [500, 1_500, 3_500, 3_500]),
            (true, Some(350), [500, 1_000, 1_000, 1_000]),
            (true, Some(100), [0; 4]),
            (false, Some(2_000), [0; 4]),
        ] {
            let mut back_off = BackOff { clients, ..BackOff::new(has_tls) };
            assert_eq!([(); 4].map(|()| time_out(&mut back_off)), expected);
            back_off.record(Some(FaultKind::Refused), || 0.5);
            assert_eq!(back_off.time(), Duration::ZERO);
        }
    }

    #[test]
    fn a_renewal_or_a_health_check_ends_it_until_the_next_outage() {
        let (lock, owner) = (Resource::new("r").unwrap(), OwnerId::new("me").unwrap());
        let lease = NewLease::AtLeast(Duration::from_secs(1));
        let renewal = Op::Extend { lock: lock.clone(), owner, number: 1, began_by: 1, lease };
        for (op, expected) in [(renewal, 0), (Op::Ping, 0), (Op::Inspect { lock }, 1_500)] {
            let mut back_off = BackOff::new(true);
            back_off.note_clients(2_000);
            time_out(&mut back_off);
            back_off.note_refused(&op, true);
            assert_eq!(time_out(&mut back_off), expected);
            back_off.record(None, || 0.5);
            assert_eq!(time_out(&mut back_off), 500);
        }
    }
}
