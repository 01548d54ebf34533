//! Decides whether pauses and outages explain why a holder could not renew its lock.
//!
//! A *way* leads from the holder through one proxy to a quorum. One closed way explains nothing while the holder can
//! choose another one.

use std::collections::BTreeSet;
use std::ops::Range;

use super::forgotten::may_forget;
use super::{Event, Excuse, Stopped};

// Times are in microseconds.
/// A holder that can renew for this long before its validity ends must keep its lock.
const LAST_CHANCE: u64 = 500_000;
/// Less than this may be too short for a renewal.
const ONE_RENEWAL: u64 = 200_000;
/// Holders can reclaim their locks this long after proxies reach the only node again (`docs/concepts/guarantees.md`).
const RECLAIMS_AFTER: u64 = 4_000_000;
/// A proxy that is stopped for this long may give up its connections.
const DISCONNECTING_PAUSE: u64 = 1_000_000;

/// The pauses and outages of a history.
pub(super) struct Ways<'a> {
    nodes: usize,
    proxies: usize,
    balanced: &'a [String],
    closed: Vec<(Stopped, Range<u64>)>,
    busy: Vec<Range<u64>>,
}

const fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start <= other.end && other.start <= one.end
}

impl<'a> Ways<'a> {
    pub(super) fn new(faults: &[&'a Event]) -> Self {
        let mut ways =
            Self { nodes: 3, proxies: 3, balanced: &[], closed: Vec::new(), busy: Vec::new() };
        for &fault in faults {
            match *fault {
                Event::Nodes { count } => ways.nodes = count,
                Event::Proxies { count, ref balanced } => {
                    (ways.proxies, ways.balanced) = (count, balanced);
                }
                Event::Busy { from, until } => ways.busy.push(from..until),
                Event::Moved { from, until } => ways.closed.push((Stopped::Node(0), from..until)),
                Event::Pause { ref of, from, until } => ways.closed.push((of.clone(), from..until)),
                Event::LinkDown { proxy, node, from, until } => {
                    ways.closed.push((Stopped::NodeLink { proxy, node }, from..until));
                }
                Event::NodeLost { node, from, until } => {
                    ways.closed.push((Stopped::Node(node), from..until));
                }
                _ => {}
            }
        }
        for fault in faults {
            if let Event::Refusing { from, until } = **fault {
                ways.add_refusal(&(from..until), faults);
            }
        }
        for fault in faults {
            if let Event::DataLost { from, back, .. } = **fault {
                let time = back..back + RECLAIMS_AFTER;
                let delay = length(&ways.parts("", &time, |now| ways.are_all_closed(now)));
                ways.closed.push((Stopped::Node(0), from..time.end + delay));
            }
        }
        ways
    }

    /// Refused connections close no way by themselves. But a broken one stays closed, and reclaims need new ones.
    fn add_refusal(&mut self, refusal: &Range<u64>, faults: &[&Event]) {
        for (of, time) in &mut self.closed {
            let may_disconnect = match of {
                Stopped::NodeLink { .. } => true,
                Stopped::Client(_) | Stopped::ClientLink { .. } => false,
                _ => time.end - time.start >= DISCONNECTING_PAUSE,
            };
            if may_disconnect && overlap(time, refusal) {
                time.end = time.end.max(refusal.end);
            }
        }
        if may_forget(refusal.start, refusal.end, faults) {
            self.closed.push((Stopped::Node(0), refusal.clone()));
        }
    }

    /// The excuse for a holder that has tried to renew between these times. `events` are those of its lock.
    pub(super) fn excuse(&self, of: &str, time: Range<u64>, events: &[&Event]) -> Option<Excuse> {
        let successes = events.iter().filter_map(|event| match event {
            Event::Succeeded { owner, proxy, sent, at, .. } if owner == of && *at <= time.end => {
                Some((*at, *sent, *proxy))
            }
            _ => None,
        });
        let last = successes.max();
        let time = last.map_or(time.start, |(at, ..)| at.max(time.start))..time.end;
        if explains(&self.parts(of, &time, is_stopped), &time) {
            return Some(Excuse::Stopped);
        }
        let mut blocked = self.parts(of, &time, |now| self.are_all_closed(now));
        if explains(&blocked, &time) {
            return Some(Excuse::NoWay);
        }
        if self.balanced.iter().any(|client| of.starts_with(client)) {
            blocked.extend(events.iter().filter_map(|event| self.misdirected(of, event, &time)));
            if explains(&blocked, &time) {
                return Some(Excuse::Balancer);
            }
        }
        let (at, sent, proxy) = last?;
        let left = time.end - at - length(&blocked);
        if left < ONE_RENEWAL && self.closed_for(of, proxy, &(sent..at)) > ONE_RENEWAL {
            return Some(Excuse::LateResponse);
        }
        let time = if left < ONE_RENEWAL { sent..time.end } else { time };
        let busy = self.busy.iter().filter(|it| overlap(it, &time));
        blocked.extend(busy.map(|it| it.start.max(time.start)..it.end.min(time.end)));
        explains(&blocked, &time).then_some(Excuse::BusyMachine)
    }

    /// The time that a request has cost which failed on a closed way. Clients then pause for up to a quarter of the
    /// time that is left.
    fn misdirected(&self, of: &str, event: &Event, time: &Range<u64>) -> Option<Range<u64>> {
        // A success in this time has come too late.
        let (Event::Failed { owner, proxy, from, until, .. }
        | Event::Succeeded { owner, proxy, sent: from, at: until, .. }) = event
        else {
            return None;
        };
        let request = time.start.max(*from)..time.end.min(*until);
        let is_explained =
            || 2 * self.closed_for(of, *proxy, &request) >= request.end - request.start;
        (owner == of && !request.is_empty() && is_explained())
            .then(|| request.start..request.end + (time.end - request.end) / 4)
    }

    /// For how much of this time the way through a proxy was closed. If the proxy is not known, the worst one counts.
    fn closed_for(&self, of: &str, proxy: Option<usize>, time: &Range<u64>) -> u64 {
        let closed = |proxy| length(&self.parts(of, time, |now| self.is_closed(proxy, now)));
        proxy.map_or(0..self.proxies, |known| known..known + 1).map(closed).max().unwrap_or(0)
    }

    /// The parts of a time in which the things that are stopped for an owner meet a condition.
    fn parts(
        &self,
        owner: &str,
        time: &Range<u64>,
        condition: impl Fn(&[&Stopped]) -> bool,
    ) -> Vec<Range<u64>> {
        let concerns = |of: &Stopped| match of {
            Stopped::Client(client) | Stopped::ClientLink { client, .. } => {
                owner.starts_with(client)
            }
            _ => true,
        };
        let near: Vec<_> =
            self.closed.iter().filter(|(of, it)| overlap(it, time) && concerns(of)).collect();
        let changes = near.iter().flat_map(|(_, it)| [it.start, it.end]);
        let changes: BTreeSet<_> =
            changes.filter(|it| time.contains(it)).chain([time.start, time.end]).collect();
        let meets = |part: &Range<u64>| {
            let present = near.iter().filter(|(_, it)| it.contains(&part.start));
            condition(&present.map(|(of, _)| of).collect::<Vec<_>>())
        };
        let parts = changes.iter().zip(changes.iter().skip(1));
        parts.map(|(start, end)| *start..*end).filter(meets).collect()
    }

    fn are_all_closed(&self, stopped: &[&Stopped]) -> bool {
        (0..self.proxies).all(|proxy| self.is_closed(proxy, stopped))
    }

    fn is_closed(&self, way: usize, stopped: &[&Stopped]) -> bool {
        let mut failed = BTreeSet::new();
        for of in stopped {
            match **of {
                Stopped::Proxy(proxy) | Stopped::ClientLink { proxy, .. } if proxy == way => {
                    return true;
                }
                Stopped::NodeLink { proxy, node } if proxy == way => _ = failed.insert(node),
                Stopped::Node(node) => _ = failed.insert(node),
                _ => {}
            }
        }
        is_stopped(stopped) || 2 * failed.len() >= self.nodes
    }
}

fn is_stopped(stopped: &[&Stopped]) -> bool {
    stopped.iter().any(|of| matches!(of, Stopped::All | Stopped::Client(_)))
}

/// Whether these parts take half of a holder's time, and leave it no last chance.
fn explains(blocked: &[Range<u64>], time: &Range<u64>) -> bool {
    2 * length(blocked) >= time.end - time.start
        && blocked.iter().any(|part| part.end + LAST_CHANCE > time.end)
}

/// The time in any of these parts.
fn length(parts: &[Range<u64>]) -> u64 {
    let mut parts = parts.to_vec();
    parts.sort_unstable_by_key(|part| part.start);
    let add = |(sum, end): (u64, u64), part: Range<u64>| {
        (sum + part.end.saturating_sub(part.start.max(end)), end.max(part.end))
    };
    parts.into_iter().fold((0, 0), add).0
}
