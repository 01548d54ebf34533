//! All processes of the command, as everlock sees them through the warden.
//!
//! [`Processes`] stands for the command and its descendants. [`Leftovers`] asks those to end that a signal has left.
//!
//! Invariant: if the warden ends before them, they are killed, since nothing else could do that after the end of
//! everlock.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::Moment;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitOptions, getpid, wait};

use super::descendants::{self, Process};
use super::link::Link;
use super::warden::{self, Event, KILL_EVERY, Order, WARDEN, not_started};
use crate::terminal::output::{Failure, Result, print_stderr};

/// How long to wait for the warden to exit.
const EXITS_WITHIN: Duration = Duration::from_secs(1);
/// Asks a process to end. A stopped one does not handle SIGTERM.
pub(super) const TERMINATE: [Signal; 2] = [Signal::TERM, Signal::CONT];

/// The command with its arguments, and its additional variables.
pub(super) struct Program {
    pub(super) command: Vec<OsString>,
    pub(super) variables: Vec<(&'static str, String)>,
}

/// The command and its descendants. If this is dropped before [`Processes::leave`], the warden kills them.
pub(super) struct Processes {
    link: Link<Event, Order>,
    /// `None` after it has exited.
    pub(super) warden: Option<Pid>,
    /// Processes that do not belong to the command. A shell may have started them before it executed everlock.
    foreign: Vec<Pid>,
    /// The process group of the command. `None` after it has ended.
    pub(super) group: Option<Pid>,
    /// How the command itself has ended.
    pub(super) status: Option<ExitStatus>,
    /// Whether the warden has killed the processes at the end of the validity.
    pub(super) has_expired: bool,
    /// Whether all processes have ended.
    pub(super) is_empty: bool,
    valid_until: Moment,
}

impl Processes {
    /// Starts the command, under a lock that is valid until this moment.
    pub(super) async fn start(program: Program, valid_until: Moment) -> Result<(Self, Pid)> {
        warden::adopt_orphans();
        let has_children = wait(WaitOptions::NOHANG).is_ok();
        let foreign = if has_children { descendants::of(getpid(), &[]) } else { Vec::new() };
        let mut command = warden::hidden(WARDEN).map_err(not_started)?;
        let (mut link, theirs) = Link::to(&mut command).map_err(not_started)?;
        link.send(&Order::ValidUntil(valid_until.since_origin()));
        let warden = warden::spawn(command.args(program.command).envs(program.variables));
        let warden = warden.map_err(not_started)?;
        drop(theirs);
        let group = loop {
            match link.receive() {
                Some(Event::Started(group)) => break Pid::from_raw(group),
                Some(_) => {
                    return Err(Failure::new("lost", "the lock is lost: its validity ended"));
                }
                None if link.is_closed() => break None,
                None => link.changed().await,
            }
        };
        let group = group.ok_or_else(|| not_started(format!("{WARDEN} has failed")))?;
        let processes = Self {
            link,
            warden: Some(warden),
            foreign: foreign.iter().map(|process| process.id).collect(),
            group: Some(group),
            status: None,
            has_expired: false,
            is_empty: false,
            valid_until,
        };
        Ok((processes, group))
    }

    /// Lets the processes run until this moment, also if everlock is stopped.
    pub(super) fn allow_until(&mut self, valid_until: Moment) {
        if std::mem::replace(&mut self.valid_until, valid_until) != valid_until {
            self.link.send(&Order::ValidUntil(valid_until.since_origin()));
        }
    }

    /// Updates the fields. Returns early with the signal that stopped the command, if one did.
    pub(super) fn update(&mut self) -> Option<Signal> {
        while let Ok(Some((child, _))) = wait(WaitOptions::NOHANG) {
            self.warden = self.warden.filter(|warden| *warden != child);
        }
        while let Some(event) = self.link.receive() {
            match event {
                Event::Stopped(signal) => {
                    return Some(Signal::from_named_raw(signal).unwrap_or(Signal::STOP));
                }
                Event::Ended(status) => self.status = Some(ExitStatus::from_raw(status)),
                Event::Expired => self.has_expired = true,
                Event::Empty => self.is_empty = true,
                Event::Started(_) => {}
            }
        }
        self.group = self.group.filter(|group| self.status.is_none() || warden::exists(*group));
        if self.warden.is_none() && !self.is_empty {
            self.status.get_or_insert(ExitStatus::from_raw(Signal::KILL.as_raw()));
            self.signal_all(&[Signal::KILL]);
            self.is_empty = self.group.is_none() && self.list().is_empty();
        }
        None
    }

    /// Waits until [`Processes::update`] may have news. SIGCHLD reports the end of the warden.
    pub(super) async fn changed(&self) {
        self.link.changed().await;
    }

    /// The processes that still exist. Always empty on systems other than Linux.
    fn list(&self) -> Vec<Process> {
        match self.warden {
            Some(warden) => descendants::of(warden, &[]),
            None => descendants::of(getpid(), &self.foreign),
        }
    }

    pub(super) fn signal_group(&self, signals: &[Signal]) {
        descendants::signal(self.group, Vec::new, signals);
    }

    pub(super) fn signal_all(&self, signals: &[Signal]) {
        descendants::signal(self.group, || self.list(), signals);
    }

    /// Lets the remaining processes run without the lock, and reaps the warden.
    pub(super) async fn leave(self) {
        self.link.send(&Order::Leave);
        let Some(warden) = self.warden else {
            return;
        };
        let exited = async {
            while matches!(rustix::process::waitpid(Some(warden), WaitOptions::NOHANG), Ok(None)) {
                tokio::time::sleep(KILL_EVERY / 10).await;
            }
        };
        let _ = tokio::time::timeout(EXITS_WITHIN, exited).await;
    }
}

/// How often to search for new orphans. No signal reports them.
const SEARCH_EVERY: Duration = Duration::from_millis(250);
/// After this time, everlock says why it does not exit.
const SHOW_AFTER: Duration = Duration::from_secs(5);
/// More process ids are not shown.
const MAX_SHOWN: usize = 10;

/// Asks the processes to end that are left after a signal has ended the command.
///
/// Invariant: each process group gets SIGTERM once, and never SIGKILL. So a process has all the time that it
/// needs to clean up, while everlock keeps the lock.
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
