//! Asks the processes to end that are left after a signal has ended the command.
//!
//! Invariant: each process group gets SIGTERM once, and never SIGKILL. So a process has all the time that it
//! needs to clean up, while everlock keeps the lock.

use std::sync::Arc;
use std::time::Duration;

use everlock::clock::Moment;
use parking_lot::Mutex;
use rustix::process::Pid;

use super::descendants::{self, Process};
use super::processes::{Processes, TERMINATE};
use crate::terminal::output::print_stderr;

/// How often to search for new orphans. No signal reports them.
const SEARCH_EVERY: Duration = Duration::from_millis(250);
/// After this time, everlock says why it does not exit.
const SHOW_AFTER: Duration = Duration::from_secs(5);
/// More process ids are not shown.
const MAX_SHOWN: usize = 10;

pub(super) struct Leftovers {
    /// When the command's own group gets SIGTERM. `None` if it has got it.
    terminate_at: Option<Moment>,
    show_at: Option<Moment>,
    search_at: Moment,
    /// The other groups that have got SIGTERM. A search has a clone while it runs.
    terminated: Arc<Mutex<Vec<Pid>>>,
}

impl Leftovers {
    /// The command has ended `now`. Its group gets SIGTERM after `grace`, if that is given.
    pub(super) fn new(now: Moment, grace: Option<Duration>) -> Self {
        Self {
            terminate_at: grace.map(|grace| now + grace),
            show_at: Some(now + SHOW_AFTER),
            search_at: now,
            terminated: Arc::default(),
        }
    }

    /// Sends the signals that are due.
    pub(super) fn terminate(&mut self, processes: &Processes, now: Moment) {
        if self.terminate_at.take_if(|at| *at <= now).is_some() {
            processes.signal_group(&TERMINATE);
        }
        let is_due = now >= self.search_at && Arc::strong_count(&self.terminated) == 1;
        let Some(warden) = processes.warden.filter(|_| is_due) else {
            return;
        };
        self.search_at = now + SEARCH_EVERY;
        let shows = self.show_at.take_if(|at| *at <= now).is_some();
        let (own_group, terminated) = (processes.group, Arc::clone(&self.terminated));
        // A search among many processes would delay the renewals.
        tokio::task::spawn_blocking(move || {
            let left = descendants::of(warden, &[]);
            let mut terminated = terminated.lock();
            // A parent that still runs ends its children in its own order.
            for orphan in left.iter().filter(|process| process.parent == warden) {
                if Some(orphan.group) != own_group && !terminated.contains(&orphan.group) {
                    terminated.push(orphan.group);
                    let members = left.iter().filter(|process| process.group == orphan.group);
                    members.for_each(|member| member.signal(&TERMINATE));
                }
            }
            if shows {
                show(&left);
            }
        });
    }
}

fn show(left: &[Process]) {
    let ids = left.iter().take(MAX_SHOWN).map(|process| process.id.as_raw_pid().to_string());
    let ids = ids.collect::<Vec<_>>().join(" ");
    let colon = if ids.is_empty() { "" } else { ": " };
    print_stderr(&format!(
        "the command has ended; the lock is kept until its other processes end{colon}{ids}"
    ));
}
