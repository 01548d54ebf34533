//! The class of a client. It disconnects the clients that a reload has replaced.
//!
//! A development server creates a client with each edit, and Jest with each file. Nothing closes the earlier ones, and
//! the garbage collector may not come for hours. So the first call of a client disconnects the idle ones with the
//! same options. One that is still in use connects again.
//!
//! The first client of the same evaluation is spared. It is usually the program's main one, and must keep watching its
//! servers: otherwise the pause after a restart would begin only with its next call.
//!
//! Invariant: this happens to a client once at most, and never while it has a call or a lock.

use std::cell::{RefCell, RefMut};
use std::rc::{Rc, Weak};
use std::time::Duration;

use everlock_binding::calls::{self, Calls};
use napi_derive::napi;

/// Where a client comes from.
struct Origin {
    options: String,
    /// Each evaluation of the package has its own calls.
    calls: Weak<RefCell<Calls>>,
}

/// A client with its origin. It keeps nothing alive.
type Listed = (Origin, Weak<RefCell<calls::Client>>);

thread_local! {
    /// The clients that may be replaced, from the oldest on.
    static CLIENTS: RefCell<Vec<Listed>> = RefCell::default();
}

/// A client, which connects at its first call, and again at the first call after `close`.
#[napi]
pub struct Client {
    shared: Rc<RefCell<calls::Client>>,
    /// Its origin, until its first call. A client in memory has none, since it would lose its locks.
    origin: Option<Origin>,
}

impl Client {
    /// The error is the message for the user.
    pub(crate) fn new(
        calls: &Rc<RefCell<Calls>>,
        number: u32,
        options: String,
    ) -> Result<Self, String> {
        let client = calls.borrow().client(number, &options)?;
        let origin =
            (!client.is_in_memory()).then(|| Origin { options, calls: Rc::downgrade(calls) });
        Ok(Self { shared: Rc::new(RefCell::new(client)), origin })
    }

    /// The client for a call. At its first call, it replaces the earlier ones.
    pub(crate) fn for_call(&mut self) -> RefMut<'_, calls::Client> {
        if let Some(origin) = self.origin.take() {
            self.replace_earlier(origin);
        }
        self.shared.borrow_mut()
    }

    pub(crate) fn max_lease(&self) -> Duration {
        self.shared.borrow().max_lease()
    }

    fn replace_earlier(&self, origin: Origin) {
        let mut has_spared = false;
        CLIENTS.with_borrow_mut(|clients| {
            clients.retain(|(theirs, earlier)| {
                let Some(earlier) = earlier.upgrade() else { return false };
                if theirs.options != origin.options {
                    return true;
                }
                let mut earlier = earlier.borrow_mut();
                if !has_spared && theirs.calls.ptr_eq(&origin.calls) && earlier.is_open() {
                    has_spared = true;
                } else {
                    earlier.disconnect_if_idle();
                }
                earlier.is_open()
            });
            clients.push((origin, Rc::downgrade(&self.shared)));
        });
    }
}
