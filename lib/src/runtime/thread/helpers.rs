//! Threads for calls that may block. They exist only while there are such calls.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use parking_lot::Mutex;

use super::{PerProcess, start};

type Job = Box<dyn FnOnce() + Send>;

/// Makes a call on another thread, without waiting for any other call.
pub(super) fn call_at_once(call: impl FnOnce() + Send + 'static) {
    static HELPERS: PerProcess<Helpers> = PerProcess::new();
    Helpers::add(&HELPERS, false, Box::new(call));
}

/// Makes a call on another thread, after the earlier calls of this function.
pub(super) fn call_in_turn(call: impl FnOnce() + Send + 'static) {
    static HELPERS: PerProcess<Helpers> = PerProcess::new();
    Helpers::add(&HELPERS, true, Box::new(call));
}

/// Threads for calls that may block. They exist only while there are such calls.
///
/// Invariant: a call that blocks delays no other, unless the calls are made in turn. While calls wait, exactly one
/// thread is ready for them: it is starting, or between two calls. So a burst of quick calls needs few threads.
struct Helpers {
    is_in_turn: bool,
    state: Mutex<State>,
}

impl Helpers {
    fn add(helpers: &PerProcess<Self>, is_in_turn: bool, call: Job) {
        let new = || Some(Self { is_in_turn, state: Mutex::default() });
        let Some(this) = helpers.get_or_start(new) else { return };
        let mut state = this.state.lock();
        state.calls.push_back(call);
        if !this.provide_thread(&mut state) {
            // The system refuses a thread, and the call must not wait for ever.
            state.ready += 1;
            drop(state);
            this.work();
        }
    }

    /// Starts a thread if a call has none. Returns whether that has worked.
    fn provide_thread(&'static self, state: &mut State) -> bool {
        if state.ready > 0 || state.calls.is_empty() {
            return true;
        }
        let has_started = start("everlock-lost", || self.work()).is_some();
        state.ready = has_started.into();
        has_started
    }

    fn work(&'static self) {
        let mut state = self.state.lock();
        while let Some(call) = state.calls.pop_front() {
            let leaves = usize::from(!self.is_in_turn);
            state.ready -= leaves;
            self.provide_thread(&mut state);
            drop(state);
            let _ = catch_unwind(AssertUnwindSafe(call));
            state = self.state.lock();
            state.ready += leaves;
        }
        state.ready -= 1;
    }
}

#[derive(Default)]
struct State {
    calls: VecDeque<Job>,
    /// The threads that will take the next call.
    ready: usize,
}
