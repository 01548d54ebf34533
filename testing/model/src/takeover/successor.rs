//! The successor, and what an operator does with it.

use super::{Config, DISCOVERY, Old, STALE_TIME, State};

/// How the successor comes about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plan {
    /// It has no marker of its run, so the first client that finds it begins its wait.
    Lost,
    /// So it is, and the operator ends that wait when the old server has stopped and its leases have ended.
    LostAndResumed,
    /// It gets `cluster init --new` before the move.
    New,
    /// The server restarts in place, and gets `cluster init --new` when no lock is held.
    NewInPlace,
    /// It begins the short wait before the move, as after `cluster init` with its IP address.
    ShortWait,
    /// It begins the long wait before the move.
    LongWait,
    /// So it does, and the operator ends that wait before the move.
    Resumed,
    /// It is the target of a `cluster move`, which retires the old server and copies its locks.
    Target,
    /// It starts on another machine from the disk of the old server, with `aof=trusted`.
    TrustedDisk,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Successor {
    /// The time of its generation. `None` if it has never waited.
    pub(super) generation: Option<u8>,
    /// The stored end of its wait.
    pub(super) votes_from: u8,
    /// The end that its generation and its settings give.
    pub(super) planned_end: u8,
    /// The time of the operator's last step.
    pub(super) prepared_at: u8,
    /// When a client with evidence of the move has first seen it. The marker shows this by its closed reclaims.
    pub(super) witnessed_at: Option<u8>,
    pub(super) guards: u8,
}

impl Successor {
    pub(super) fn waiting(now: u8, wait: u8) -> Self {
        let end = now + wait;
        Self { generation: Some(now), votes_from: end, planned_end: end, ..Self::default() }
    }

    const fn is_resumed(self) -> bool {
        self.votes_from < self.planned_end
    }
}

impl Config {
    pub(super) fn prepare(self, state: &mut State) -> Option<()> {
        let (now, short) = (state.now, DISCOVERY + self.wait);
        let successor = match self.plan {
            _ if state.successor.is_some() || state.moved_at.is_some() => return None,
            Plan::New | Plan::Target => Successor::default(),
            Plan::ShortWait => Successor::waiting(now, short),
            Plan::LongWait | Plan::Resumed => Successor::waiting(now, STALE_TIME + short),
            _ => return None,
        };
        state.successor = Some(Successor { prepared_at: now, ..successor });
        Some(())
    }

    pub(super) fn resume(self, state: &mut State) -> Option<()> {
        let now = state.now;
        let is_due = match self.plan {
            Plan::LostAndResumed => self.old == Old::Stops && state.old_lease_end <= now,
            plan => plan == Plan::Resumed && state.moved_at.is_none(),
        };
        let successor = state.successor.as_mut().filter(|it| is_due && now < it.votes_from)?;
        (successor.votes_from, successor.prepared_at) = (now, now);
        Some(())
    }

    pub(super) fn move_address(self, state: &mut State) -> Option<()> {
        let is_ready = match self.plan {
            Plan::Lost | Plan::LostAndResumed | Plan::TrustedDisk => true,
            Plan::NewInPlace => state.old_lease_end <= state.now,
            plan => {
                let successor = state.successor?;
                successor.prepared_at + self.lead <= state.now
                    && successor.is_resumed() == (plan == Plan::Resumed)
            }
        };
        if matches!(self.plan, Plan::NewInPlace | Plan::TrustedDisk) {
            state.successor = Some(Successor::default());
        }
        (is_ready && state.moved_at.replace(state.now).is_none()).then_some(())
    }
}
