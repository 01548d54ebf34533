//! Notices when a client's own tasks are delayed because their thread is busy. A timeout then says nothing about the
//! nodes.
//!
//! All clients of a process share one thread. If 200 of them begin to wait for a lock at once, that thread has thousands of
//! commands to send and to read. A release that is among them may use up its timeout before its replies are read.

use std::time::Duration;

use crate::time::Moment;

/// A timer counts as late after this time. A command and its reply wait for the thread about five times, so with such
/// delays the default node timeout is almost used up.
const LATE: Duration = Duration::from_millis(50);

/// How punctual the regular timers of a client's connections are.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// When a timer has last been late.
    late_at: Option<Moment>,
    /// The next timer is due by then.
    next_due: Option<Moment>,
}

impl Backlog {
    /// Records that a task runs `now`, whose timer was `due` at that time and repeats after this `interval`.
    pub(crate) fn note_tick(&mut self, due: Moment, interval: Duration, now: Moment) {
        if due + LATE <= now {
            self.late_at = Some(now);
        }
        self.next_due = Some(now + interval);
    }

    /// Whether a timer has been late at any time after `since`, or is overdue now.
    pub(crate) fn has_delayed_tasks(&self, since: Moment, now: Moment) -> bool {
        self.late_at >= Some(since) || self.next_due.is_some_and(|due| due + LATE <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_late_and_overdue_timers_show_a_backlog() {
        let at = |millis| Moment::from_origin(Duration::from_millis(millis));
        let (mut backlog, interval) = (Backlog::default(), Duration::from_millis(250));
        assert!(!backlog.has_delayed_tasks(at(0), at(900)));
        backlog.note_tick(at(1_000), interval, at(1_010));
        assert!(!backlog.has_delayed_tasks(at(900), at(1_300)));
        assert!(backlog.has_delayed_tasks(at(900), at(1_310)));
        backlog.note_tick(at(1_260), interval, at(1_400));
        assert!(backlog.has_delayed_tasks(at(1_200), at(1_500)));
        assert!(!backlog.has_delayed_tasks(at(1_410), at(1_500)));
    }
}
