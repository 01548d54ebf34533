//! Lets requests see that a session needs a look-up, ask for it, and wait for its end.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use redis::Pipeline;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::clock::Moment;
use crate::node::redis::connect::connect_timeout;
use crate::node::redis::connect::connection::Connection;
use crate::protocol::confirmation::ServerConfirmation;
use crate::protocol::vote::{Fault, FaultKind};

/// The last look-up must count for this much longer, so that the request's reply arrives in time, too.
pub(super) const TIME_FOR_REPLY: Duration = Duration::from_millis(100);

/// What a node and its task tell each other about look-ups.
#[derive(Default)]
pub(crate) struct Waking {
    /// That of the present session. `None` between sessions.
    confirmation: Mutex<Option<ServerConfirmation>>,
    /// A `watch` channel would wake the requests in a random order, so a simulation could not be replayed.
    changed: Notify,
    pub(crate) asked: Notify,
    /// Whether a look-up of the maintenance has found another server.
    pub(crate) has_moved: AtomicBool,
    /// The run id that all other nodes have confirmed last, and when.
    pub(crate) peers_agreed: Mutex<Option<(Arc<str>, Moment)>>,
}

impl Waking {
    pub(super) fn publish(&self, confirmation: Option<ServerConfirmation>) {
        *self.confirmation.lock() = confirmation;
        self.changed.notify_waiters();
    }

    /// Whether an acquire needs a look-up now, or a renewal for this lease.
    pub(crate) fn is_due(&self, now: Moment, renews_for: Option<Duration>) -> bool {
        let then = now + TIME_FOR_REPLY;
        self.confirmation.lock().as_ref().is_some_and(|it| {
            it.needs_look_up(then) && renews_for.is_none_or(|lease| lease >= it.longest_lease(then))
        })
    }

    /// Waits until a look-up has ended, with any result. If that takes long, the server must answer on the present
    /// `connection` within the node timeout. So a dead server does not get the whole time for a new connection.
    pub(crate) async fn look_up(
        &self,
        mut connection: Connection,
        node_timeout: Duration,
    ) -> Result<(), Fault> {
        let began = connection.clock.now();
        let ended = async {
            // A look-up from before a freeze of the process is too old, so another one may follow.
            loop {
                let changed = self.changed.notified();
                if !self.is_due(began, None) {
                    return;
                }
                self.asked.notify_one();
                changed.await;
            }
        };
        let given_up = async {
            sleep(node_timeout / 3).await;
            let mut probe = Pipeline::new();
            if let Ok(Ok(_)) =
                timeout(node_timeout * 2 / 3, connection.send(probe.cmd("TIME"))).await
            {
                sleep(connect_timeout(node_timeout)).await;
            }
        };
        tokio::select! {
            biased;
            () = ended => Ok(()),
            () = given_up => Err(Fault::unsent(FaultKind::Timeout, "")),
        }
    }
}
