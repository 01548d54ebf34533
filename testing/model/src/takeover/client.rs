//! What a client remembers of the old server, and what it does when it first meets the successor.

use super::successor::{Plan, Successor};
use super::{Config, DISCOVERY, Rules, STALE_TIME, State, WAIT};
use crate::Release;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Client {
    /// The start of the last look-up that counts for the old server. A new client has none.
    pub(super) found_at: Option<u8>,
    /// The start of its last look-up.
    pub(super) looked_at: u8,
    pub(super) has_met: bool,
}

impl Config {
    fn rules_of(self, client: usize) -> Rules {
        match self.releases[client] {
            Release::Present => self.rules,
            Release::Former => Rules {
                guards_early: false,
                keeps_old_wait: false,
                counts_from_sight: false,
                ..Rules::default()
            },
        }
    }

    pub(super) fn find_old(self, state: &mut State, client: usize) {
        let counts = !(self.is_retired(state) && self.rules_of(client).ignores_retired);
        let client = &mut state.clients[client];
        client.looked_at = state.now;
        if counts {
            client.found_at = Some(state.now);
        }
    }

    pub(super) fn meet(self, state: &mut State, client: usize) {
        let (rules, now) = (self.rules_of(client), state.now);
        let met = Client { has_met: true, ..Client::default() };
        let found_at = std::mem::replace(&mut state.clients[client], met).found_at;
        let long_wait = self.stale_time() + DISCOVERY + self.wait;
        let successor = state.successor.get_or_insert_with(|| Successor::waiting(now, long_wait));
        let Some(found_at) = found_at else { return };
        let wait = DISCOVERY + if rules.keeps_old_wait { WAIT.max(self.wait) } else { self.wait };
        if now < successor.votes_from && !self.is_fenced {
            self.lengthen(rules, successor, now, found_at, STALE_TIME + wait);
        }
        if rules.guards_early && self.is_too_early(rules, *successor, found_at) {
            let stale_time = if rules.guard_covers_stale_time { self.stale_time() } else { 0 };
            let Successor { guards, witnessed_at, .. } = *successor;
            let protected_until =
                if rules.guard_keeps_protection { self.protected_until } else { 0 };
            let protection = (protected_until + DISCOVERY).saturating_sub(now);
            let guarded = Successor::waiting(now, protection.max(stale_time + wait));
            *successor = Successor { guards: guards + 1, witnessed_at, ..guarded };
        }
        successor.witnessed_at.get_or_insert(now);
    }

    fn is_too_early(self, rules: Rules, successor: Successor, found_at: u8) -> bool {
        let Successor { votes_from, planned_end, prepared_at, .. } = successor;
        match self.plan {
            Plan::NewInPlace if rules.passes_restart => return false,
            Plan::TrustedDisk if rules.passes_trusted => return false,
            Plan::Target if rules.passes_target && found_at <= prepared_at => return false,
            _ => {}
        }
        let is_copy = rules.guards_copy && votes_from + STALE_TIME < found_at;
        if self.is_fenced && self.is_same_cluster && rules.passes_fenced {
            return is_copy;
        }
        let protected_until = if rules.counts_protection { self.protected_until } else { 0 };
        let leases_end = (found_at + WAIT).max(protected_until) + DISCOVERY;
        let end = if rules.counts_planned_end { planned_end } else { votes_from };
        let has_overlapped = rules.guards_overlap && votes_from < found_at;
        end < leases_end || if self.is_same_cluster { is_copy } else { has_overlapped }
    }

    /// Makes a running wait a long one, which began with the move.
    fn lengthen(
        self,
        rules: Rules,
        successor: &mut Successor,
        now: u8,
        found_at: u8,
        long_wait: u8,
    ) {
        let generation = successor.generation.unwrap_or(now);
        let is_first = successor.witnessed_at.is_none() || !rules.only_first_witness;
        // In the same cluster, such a wait is that of an ordinary failover, which a stale client must not prolong.
        let may_be_prepared =
            rules.counts_from_sight && !self.is_same_cluster && generation <= found_at;
        let end = long_wait + if may_be_prepared && is_first { now } else { generation };
        if end > successor.planned_end {
            (successor.votes_from, successor.planned_end) = (end, end);
        }
    }
}
