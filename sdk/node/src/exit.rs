//! Lets the exit of a thread wait for the releases of its ports. Each evaluation of the package has a port.
//!
//! Invariants:
//! - A thread has one listener of `exit` while it has ports, and none otherwise. The listener is a function of the
//!   addon, so it keeps no module alive.
//! - The exit waits for no longer than [`EXIT_WITHIN`] in all.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::mpsc;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock_binding::calls::Calls;
use napi::bindgen_prelude::{FnArgs, Function, FunctionRef, JsObjectValue as _, Object};
use napi::{Env, Result};
use napi_derive::napi;

const EXIT_WITHIN: Duration = Duration::from_secs(6);
/// The first wait leaves this much for the releases that later listeners of `exit` begin.
const RESERVE: Duration = Duration::from_millis(500);
/// After so many waits, the others leave this much for the release of the last lock. On a busy machine, they overrun.
const MANY_WAITS: u32 = 100;
const RESERVE_FOR_LAST: Duration = Duration::from_secs(3);

type Listener<'a> = Function<'a, (), ()>;

#[derive(Default)]
struct Thread {
    ports: Vec<Weak<RefCell<Calls>>>,
    listener: Option<FunctionRef<(), ()>>,
    /// For how long the exit has waited so far, and how often.
    waited: Duration,
    waits: u32,
}

thread_local! {
    static THREAD: RefCell<Thread> = RefCell::default();
}

/// Makes the exit wait for these calls.
pub(crate) fn add(env: Env, calls: &Rc<RefCell<Calls>>) -> Result<()> {
    // A worker thread that is terminated runs no more JavaScript.
    env.add_env_cleanup_hook((), |()| close())?;
    if THREAD.with_borrow(|thread| thread.listener.is_none()) {
        let listener: Listener<'_> = env.create_function("everlock", finish_c_callback)?;
        let kept = listener.create_ref()?;
        call_process(env, "on", listener)?;
        THREAD.with_borrow_mut(|thread| thread.listener = Some(kept));
    }
    THREAD.with_borrow_mut(|thread| thread.ports.push(Rc::downgrade(calls)));
    Ok(())
}

/// Forgets the ports that are dropped, and removes the listener after the last one.
pub(crate) fn tidy(env: Env) -> Result<()> {
    let unused = THREAD.with_borrow_mut(|thread| {
        thread.ports.retain(|port| port.strong_count() > 0);
        thread.listener.take_if(|_| thread.ports.is_empty())
    });
    unused.map_or(Ok(()), |listener| call_process(env, "off", listener.borrow_back(&env)?))
}

fn call_process(env: Env, method: &str, listener: Listener<'_>) -> Result<()> {
    let process: Object<'_> = env.get_global()?.get_named_property_unchecked("process")?;
    let method: Function<'_, FnArgs<(&str, Listener<'_>)>> = process.get_named_property(method)?;
    method.apply(process, ("exit", listener).into()).map(drop)
}

/// The listener of `exit`.
#[napi(no_export, catch_unwind)]
fn finish() {
    THREAD.with_borrow_mut(|thread| thread.wait(thread.rest().saturating_sub(RESERVE)));
}

/// Waits for a call that a later listener of `exit` has begun, since nothing else may follow it.
///
/// Thousands more may follow, too. So each gets a smaller share of the time that is left, in which it is at least
/// sent. The release of the last lock gets all of that time, and waits for the earlier ones as well.
pub(crate) fn wait_if_exiting(is_last_release: bool) {
    THREAD.with_borrow_mut(|thread| {
        let within = match thread.waits {
            0 => return,
            _ if is_last_release => thread.rest(),
            waits @ 1..MANY_WAITS => thread.rest() / (waits + 1),
            waits => thread.rest().saturating_sub(RESERVE_FOR_LAST) / waits,
        };
        thread.wait(within);
    });
}

/// The event loop has ended. The process may go on, but nothing works under its locks any more.
fn close() {
    THREAD.with_borrow_mut(|thread| {
        thread.each_port(Calls::disown_all);
        thread.wait(thread.rest());
        (thread.ports, thread.listener) = (Vec::new(), None);
    });
}

impl Thread {
    fn rest(&self) -> Duration {
        EXIT_WITHIN.saturating_sub(self.waited)
    }

    fn each_port(&self, mut action: impl FnMut(&mut Calls)) {
        for calls in self.ports.iter().filter_map(Weak::upgrade) {
            action(&mut calls.borrow_mut());
        }
    }

    /// Ends all waits for locks, and blocks until the nodes have the releases.
    fn wait(&mut self, within: Duration) {
        let (began, (sender, finished)) = (SystemClock.now(), mpsc::channel::<()>());
        self.each_port(|calls| calls.finish(self.waits == 0, sender.clone()));
        drop(sender);
        let _ = finished.recv_timeout(within);
        self.waited += SystemClock.now().saturating_since(began);
        self.waits += 1;
    }
}
