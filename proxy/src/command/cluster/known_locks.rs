//! The locks that the nodes have during the pause, for `cluster status` and `cluster resume`.
//!
//! Invariant: a failure to read them is reported, and does not fail the command.

use std::time::Duration;

use everlock::internal::Pause;
use everlock_http_api::{ListResponse, ListedLock};
use serde::Serialize;

use crate::routes::list::{by_age, keep_first};
use crate::terminal::locks::table;

const MAX_LOCKS: usize = 50;
/// The longest time by which the search delays a command.
const SEARCH_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Serialize)]
pub(super) struct KnownLocks {
    /// The number of locks that were found.
    pub(super) total: usize,
    /// Those that have been held longest, with their whole keys.
    locks: Vec<ListedLock>,
    /// Why the search has ended early.
    pub(super) error: Option<String>,
}

impl KnownLocks {
    pub(super) async fn read(pause: &Pause) -> Self {
        let (mut total, mut locks) = (0, Vec::new());
        let search = pause.locks("", |page| {
            total += page.locks.len();
            locks.extend(ListResponse::of(page, 0).locks);
            keep_first(&mut locks, MAX_LOCKS, by_age);
        });
        let error = match tokio::time::timeout(SEARCH_TIME, search).await {
            Ok(result) => result.err().map(|fault| fault.to_string()),
            Err(_) => Some(format!("it took more than {} s", SEARCH_TIME.as_secs())),
        };
        Self { total, locks, error }
    }

    /// A sentence, and the table of the locks.
    pub(super) fn text(&self) -> String {
        let mut lines = vec![match self.total {
            0 => "no lock is known, but some may be held".to_owned(),
            1 => "1 lock is known, and more may be held:".to_owned(),
            total => format!("{total} locks are known, and more may be held:"),
        }];
        lines.extend((self.total > 0).then(|| table(&self.locks)));
        let hidden = self.total - self.locks.len();
        lines.extend((hidden > 0).then(|| format!("and {hidden} more")));
        lines.extend(self.error.iter().map(|error| format!("the search has ended early: {error}")));
        lines.join("\n")
    }
}
