//! Lets the first request after an idle time wait for its look-ups before its round begins.
//!
//! A look-up opens a connection, which takes 0.4 s with slow DNS. Inside the round, that would use up the node timeout
//! of 0.3 s, and a healthy server would count as dead.
//!
//! Safety does not depend on this file: a node sends no command for a lock before the look-up that it needs.

use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{FuturesUnordered, StreamExt as _};

use super::Group;

impl Group {
    /// The wait until a quorum of nodes can vote on an acquire, or on a renewal for this lease. `None` if no node needs a
    /// look-up. The wait also ends if the look-ups fail: the round then reports that.
    pub(crate) fn due_look_ups(&self, renews_for: Option<Duration>) -> Option<BoxFuture<'_, ()>> {
        let now = self.now();
        if self.nodes.iter().all(|node| node.due_look_up(now, renews_for).is_none()) {
            return None;
        }
        let (mut due, mut ready) = (FuturesUnordered::new(), 0);
        for node in &self.nodes {
            match node.due_look_up(now, renews_for) {
                Some(look_up) => due.push(look_up),
                None => ready += usize::from(node.serves()),
            }
        }
        let wait = async move {
            while ready < self.quorum()
                && let Some(result) = due.next().await
            {
                ready += usize::from(result.is_ok());
            }
        };
        Some(wait.boxed())
    }
}
