//! Keeps the last answer of DNS for a node's host name, so that look-ups go on while a name server is slow.
//!
//! A single node counts for only 2 s after the start of a look-up, and a dead name server delays each answer by 5 s.
//!
//! Invariant: an answer is used for at most a fifth of the stale time after its call began, by a clock that also counts
//! the time in which the machine is suspended. A successor waits for that age, too.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::{Clock, Moment, SystemClock};

/// A call that takes longer is slow. A look-up waits this long for a new answer, unless the last call was slow.
pub(super) const PATIENCE: Duration = Duration::from_millis(500);
/// While calls are slow, this many begin within the life of an answer.
const CALLS_IN_A_LIFE: u32 = 6;

const WARNING: &str = "DNS is slow, so this client uses its previous answers: check that all name servers in \
    /etc/resolv.conf answer";

/// Clones share the answer. By default, none is ever used.
#[derive(Clone, Default)]
pub(crate) struct PreviousAnswer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    life: Duration,
    is_forbidden: bool,
    addresses: Option<Arc<[SocketAddr]>>,
    /// When the call for those addresses began, or when they were dropped.
    asked_at: Moment,
    last_call: Moment,
    is_slow: bool,
}

impl PreviousAnswer {
    /// For answers that may be used for this `life`.
    pub(crate) fn within(life: Duration) -> Self {
        Self(Arc::new(Mutex::new(State { life, ..State::default() })))
    }

    /// A node with a short wait does not outwait the stale time, so it needs new answers.
    pub(crate) fn forbid(&self, is_forbidden: bool) {
        self.0.lock().is_forbidden = is_forbidden;
    }

    /// Drops the answer, since its server has failed or has become a replica.
    pub(crate) fn forget(&self) {
        let mut state = self.0.lock();
        (state.addresses, state.asked_at) = (None, SystemClock.now());
    }

    /// While DNS is slow: the longest time between two look-ups with which the answer stays young enough.
    pub(crate) fn refresh_within(&self) -> Option<Duration> {
        let state = self.0.lock();
        let is_used = state.is_slow && !state.is_forbidden && !state.life.is_zero();
        is_used.then(|| state.life / CALLS_IN_A_LIFE)
    }

    pub(crate) fn warning(&self) -> Option<&'static str> {
        self.refresh_within().map(|_| WARNING)
    }

    /// The answer, if it may be used now.
    pub(super) fn get(&self) -> Option<Arc<[SocketAddr]>> {
        let state = self.0.lock();
        let is_young = SystemClock.now() < state.asked_at + state.life;
        state.addresses.clone().filter(|_| is_young && !state.is_forbidden)
    }

    pub(super) fn is_slow(&self) -> bool {
        self.0.lock().is_slow
    }

    /// The answer, for a look-up whose own call is slow.
    pub(super) fn instead_of_slow_call(&self) -> Option<Arc<[SocketAddr]>> {
        self.get().inspect(|_| self.0.lock().is_slow = true)
    }

    /// Whether another call should begin beside those that still run.
    pub(super) fn is_call_due(&self) -> bool {
        let state = self.0.lock();
        state.last_call + state.life / CALLS_IN_A_LIFE <= SystemClock.now()
    }

    /// Notes the start of a call. Returns the function that takes its addresses, if it finds any.
    pub(super) fn begin_call(&self) -> impl FnOnce(Option<&Arc<[SocketAddr]>>) + use<> {
        let (shared, began) = (self.clone(), SystemClock.now());
        self.0.lock().last_call = began;
        move |addresses| {
            let mut state = shared.0.lock();
            // An earlier call may end after a later one.
            if state.asked_at <= began {
                state.is_slow = began + PATIENCE < SystemClock.now();
                if let Some(addresses) = addresses {
                    (state.addresses, state.asked_at) = (Some(Arc::clone(addresses)), began);
                }
            }
        }
    }
}
