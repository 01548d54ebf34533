//! Disconnects the clients that a reload has replaced.
//!
//! A development server creates a client with each edit, and Jest with each file. Nothing closes the earlier ones, and
//! the garbage collector may not come for hours. So the first call of a client ends the sessions of idle ones with the
//! same options. One that is still in use connects again.
//!
//! Invariant: this happens to a client once at most, and never while it has a call or a lock.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use crate::session::Session;

/// A client's present session.
pub(crate) type Slot = RefCell<Option<Arc<Session>>>;

thread_local! {
    /// The clients that may be replaced, with their options.
    static CLIENTS: RefCell<Vec<(String, Weak<Slot>)>> = RefCell::default();
}

/// Lets this client replace the earlier ones with these options.
pub(crate) fn replace_with(options: String, client: &Rc<Slot>) {
    CLIENTS.with_borrow_mut(|clients| {
        clients.retain(|(theirs, slot)| {
            slot.upgrade().is_some_and(|slot| *theirs != options || !end_if_idle(&slot))
        });
        clients.push((options, Rc::downgrade(client)));
    });
}

/// Returns whether the client has no session any more.
fn end_if_idle(slot: &Slot) -> bool {
    let mut session = slot.borrow_mut();
    session.take_if(|session| Arc::strong_count(session) == 1);
    session.is_none()
}
