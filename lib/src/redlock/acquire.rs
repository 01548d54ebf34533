//! Acquiring a lock.
//!
//! Each request begins in `acquire/entrance.rs`. `attempt.rs` has one attempt, and `acquire/retry.rs` repeats it.
//!
//! Invariant: if the future is dropped, each part cleans up after itself. `Round` undoes a round that has no
//! result, `Place` leaves the queue, `Acquired` undoes a lock that was not taken, and `Ticket` leaves the
//! nodes' queues. An attempt that the queue has begun for the request ends first, and is undone if it was won.

mod entrance;
mod outage_retry;
mod reported;
mod retry;
mod several;
