//! Disconnects the clients that a reload has replaced.
//!
//! A development server creates a client with each edit, and Jest with each file. Nothing closes the earlier ones, and
//! the garbage collector may not come for hours. So the first call of a client ends the sessions of idle ones with the
//! same options. One that is still in use connects again.
//!
//! The first client of the same evaluation is spared. It is usually the program's main one, and must keep watching its
//! servers: otherwise the pause after a restart would begin only with its next call.
//!
//! Invariant: this happens to a client once at most, and never while it has a call or a lock.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::{self, Arc};

use crate::queue::Queue;
use crate::session::Session;

/// A client's present session.
pub(crate) type Slot = RefCell<Option<Arc<Session>>>;

/// Where a client comes from.
pub(crate) struct Origin {
    pub(crate) options: String,
    /// Each evaluation of the package has its own queue.
    pub(crate) queue: Arc<Queue>,
}

/// A client with its origin. It keeps nothing alive.
type Listed = (String, sync::Weak<Queue>, Weak<Slot>);

thread_local! {
    /// The clients that may be replaced, from the oldest on.
    static CLIENTS: RefCell<Vec<Listed>> = RefCell::default();
}

/// Lets this client replace the earlier ones with its options.
pub(crate) fn replace_with(Origin { options, queue }: Origin, client: &Rc<Slot>) {
    let (queue, mut has_spared) = (Arc::downgrade(&queue), false);
    CLIENTS.with_borrow_mut(|clients| {
        clients.retain(|(their_options, their_queue, slot)| {
            let Some(slot) = slot.upgrade() else { return false };
            if *their_options != options {
                return true;
            }
            let is_spared = !has_spared && their_queue.ptr_eq(&queue) && slot.borrow().is_some();
            has_spared |= is_spared;
            is_spared || !end_if_idle(&slot)
        });
        clients.push((options, queue, Rc::downgrade(client)));
    });
}

/// Returns whether the client has no session any more.
fn end_if_idle(slot: &Slot) -> bool {
    let mut session = slot.borrow_mut();
    session.take_if(|session| Arc::strong_count(session) == 1);
    session.is_none()
}
