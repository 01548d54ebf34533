//! Finds the descendants of a process, whichever process group or session they are in.

use std::collections::HashMap;

use rustix::process::{Pid, Signal, getpid, kill_process, kill_process_group};

// These functions find the descendants of a process, whichever process group or session they are in.
//
// They read Linux's `/proc`. On other systems, no descendants are found.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) id: Pid,
    pub(super) parent: Pid,
    pub(super) group: Pid,
}

impl Process {
    pub(crate) fn signal(&self, signals: &[Signal]) {
        for signal in signals {
            // This fails if the process has ended, or belongs to another user.
            let _ = kill_process(self.id, *signal);
        }
    }

    /// Reads `/proc/ID/stat`. The name in its parentheses may have any bytes.
    fn parse(id: Pid, stat: &[u8]) -> Option<Self> {
        let fields = stat.rsplit(|byte| *byte == b')').next()?;
        let mut ids = str::from_utf8(fields).ok()?.split_whitespace().skip(1).map(parse_id);
        Some(Self { id, parent: ids.next()??, group: ids.next()?? })
    }
}

/// The descendants of `root`, parents first, without the processes in `except` and their descendants.
pub(super) fn of(root: Pid, except: &[Pid]) -> Vec<Process> {
    let mut children: HashMap<Pid, Vec<Process>> = HashMap::new();
    for process in all().into_iter().filter(|process| !except.contains(&process.id)) {
        children.entry(process.parent).or_default().push(process);
    }
    let mut found = children.remove(&root).unwrap_or_default();
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|process| process.id) {
        found.extend(children.remove(&parent).unwrap_or_default());
        next += 1;
    }
    found
}

/// Sends signals to a process group, and to the descendants that are outside of it. The group comes first,
/// since the search takes time.
pub(super) fn signal(group: Option<Pid>, find: impl FnOnce() -> Vec<Process>, signals: &[Signal]) {
    for (group, signal) in group.iter().cycle().zip(signals) {
        // This fails if all processes have ended, or belong to another user.
        let _ = kill_process_group(*group, *signal);
    }
    for process in find().iter().filter(|process| Some(process.group) != group) {
        process.signal(signals);
    }
}

fn parse_id(text: &str) -> Option<Pid> {
    Pid::from_raw(text.parse().ok().filter(|id| *id > 0)?)
}

fn all() -> Vec<Process> {
    // In the `/proc` of another PID namespace, the same numbers mean other processes.
    let own = std::fs::read_link("/proc/self").ok().and_then(|own| parse_id(own.to_str()?));
    if !cfg!(target_os = "linux") || own != Some(getpid()) {
        return Vec::new();
    }
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let read = |entry: std::fs::DirEntry| {
        let id = parse_id(entry.file_name().to_str()?)?;
        Process::parse(id, &std::fs::read(entry.path().join("stat")).ok()?)
    };
    entries.filter_map(read).collect()
}
