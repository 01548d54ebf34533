//! The note that lets an operator find the holder of a lock: its host and its process id.

use std::sync::Arc;

use super::Caller;
use crate::names::MAX_OWNER_BYTES;

/// The rest of an owner id after a UUID and the separator.
pub(crate) const MAX_NOTE_BYTES: usize = MAX_OWNER_BYTES - 37;

#[derive(Clone)]
pub(crate) struct ProcessNote {
    text: Arc<str>,
    /// Otherwise only handles get it.
    is_for_all_guards: bool,
}

impl ProcessNote {
    /// By the builder's `setting`. A simulation gets none by default, since its seeds must replay in another process.
    pub(crate) fn new(setting: Option<bool>, is_simulated: bool) -> Option<Self> {
        setting.unwrap_or(!is_simulated).then(|| Self {
            text: text(&host(), std::process::id()).into(),
            is_for_all_guards: setting.is_some(),
        })
    }

    /// The note for a guard of this caller, if that has chosen neither a note nor an owner.
    pub(crate) fn for_guard_of(&self, caller: Caller) -> Option<Arc<str>> {
        (self.is_for_all_guards || caller == Caller::Handle).then(|| Arc::clone(&self.text))
    }
}

fn text(host: &str, process: u32) -> String {
    let (host, end) = (host.replace(char::is_control, "_"), format!(" pid {process}"));
    format!("{}{end}", &host[..host.floor_char_boundary(MAX_NOTE_BYTES - end.len())])
}

#[cfg(unix)]
fn host() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_host_is_shortened_and_the_process_id_stays() {
        let note = text(&"ä".repeat(100), 42_424);
        assert!(note.len() == MAX_NOTE_BYTES - 1 && note.ends_with("ä pid 42424"), "{note}");
    }
}
