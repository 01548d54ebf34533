//! Recognises the stated limits that need three faults at once (`docs/internals/protocol.md`, under "Limits").
//!
//! Each function gets the events of one lock, and the faults of the whole history.

use std::collections::BTreeSet;

use super::{Event, Held};

/// A value that a release has left is deleted within this many microseconds, if enough nodes vote.
const DELETED_WITHIN: u64 = 300_000;

/// The proxy if it is known, the start and the end of a request.
type Request = (Option<usize>, u64, u64);

/// A node that has lost its data, or a link to one that is down.
#[derive(Clone, Copy)]
struct Outage {
    node: usize,
    /// The proxy of the link. `None` for a loss of data.
    proxy: Option<usize>,
    from: u64,
    until: u64,
}

impl Outage {
    const fn overlaps(&self, from: u64, until: u64) -> bool {
        self.from <= until && from <= self.until
    }
}

fn outages(faults: &[&Event]) -> impl Iterator<Item = Outage> {
    faults.iter().filter_map(|fault| match **fault {
        Event::LinkDown { proxy, node, from, until } => {
            Some(Outage { node, proxy: Some(proxy), from, until })
        }
        Event::NodeLost { node, from, until } => Some(Outage { node, proxy: None, from, until }),
        _ => None,
    })
}

/// The losses of other nodes while this link was down.
fn losses_during(link: Outage, faults: &[&Event]) -> impl Iterator<Item = Outage> {
    outages(faults).filter(move |it| {
        it.proxy.is_none() && it.node != link.node && it.overlaps(link.from, link.until)
    })
}

/// The requests of this owner that have failed.
fn failures(of: &str, events: &[&Event]) -> impl Iterator<Item = Request> {
    events.iter().filter_map(move |event| match event {
        Event::Failed { owner, proxy, from, until, .. } if owner == of => {
            Some((*proxy, *from, *until))
        }
        _ => None,
    })
}

/// The times of losses at which a node had a value of this owner, each with that node.
fn stored(of: &str, events: &[&Event]) -> impl Iterator<Item = (u64, usize)> {
    events.iter().filter_map(move |event| match event {
        Event::Stored { owner, node, at, .. } if owner == of => Some((*at, *node)),
        _ => None,
    })
}

fn node_count(faults: &[&Event]) -> Option<usize> {
    faults.iter().find_map(|fault| match fault {
        Event::Nodes { count } => Some(*count),
        _ => None,
    })
}

/// Whether an owner that still has a released lock has met one of the two cases in which it may stay.
pub(super) fn is_left_by_three_faults(
    of: &str,
    holds: &[&Held],
    events: &[&Event],
    faults: &[&Event],
) -> bool {
    events.iter().any(|event| {
        let Event::Releasing { owner, proxy, from, until, .. } = event else { return false };
        let grants = holds.iter().filter(|held| held.owner == *of && held.asked <= *from);
        let Some(granted) = grants.map(|held| held.asked).max().filter(|_| owner == of) else {
            return false;
        };
        let release = (*proxy, *from, *until);
        hides_a_number((of, granted), release, events, faults)
            || meets_two_losses(of, release, events, faults)
    })
}

/// The links that were down for a request. If its proxy is not known, those of all proxies.
fn links_of((proxy, from, until): Request, faults: &[&Event]) -> impl Iterator<Item = Outage> {
    let is_used = move |it: &Outage| it.proxy.is_some_and(|of| proxy.is_none_or(|own| own == of));
    outages(faults).filter(move |it| is_used(it) && it.overlaps(from, until))
}

/// A request that fails raises the number of the owner's value on one node. That node misses the release, so no client
/// learns the number. Before its link is back, another node loses its data, and the rebuild copies the value.
fn hides_a_number(
    (owner, granted): (&str, u64),
    release: Request,
    events: &[&Event],
    faults: &[&Event],
) -> bool {
    // The simulation shows which nodes had the value at the next loss.
    let later = || stored(owner, events).filter(|(at, _)| *at >= release.1);
    let has_kept = |node| later().min().is_none_or(|(at, _)| later().any(|it| it == (at, node)));
    links_of(release, faults).filter(|link| has_kept(link.node)).any(|link| {
        failures(owner, events).any(|(_, at, _)| (granted..=link.until).contains(&at))
            && losses_during(link, faults).any(|loss| release.1 <= loss.until)
    })
}

/// A late release leaves a value while a node is rebuilt: one with a higher number, or a copy to that node, which has
/// had the call and so has no tombstone. Before a client has deleted the value, another node loses its data.
fn meets_two_losses(
    owner: &str,
    release @ (_, from, until): Request,
    events: &[&Event],
    faults: &[&Event],
) -> bool {
    let losses = || outages(faults).filter(|it| it.proxy.is_none());
    let is_paused = |it: &&Event| matches!(it, Event::Pause { from: began, until: ended, .. } if *began <= until && from <= *ended);
    // The simulation shows whether the release has taken effect on a quorum.
    let is_on_minority = |time: u64| {
        let kept = stored(owner, events).filter(|(at, _)| *at == time).count();
        node_count(faults).is_none_or(|nodes| kept <= nodes / 2)
    };
    let is_next = |first: Outage, next: Outage| {
        next.node != first.node
            && (from..=until + DELETED_WITHIN).contains(&next.from)
            && is_on_minority(next.from)
    };
    (faults.iter().any(is_paused) || links_of(release, faults).next().is_some())
        && losses()
            .any(|first| first.overlaps(from, from) && losses().any(|next| is_next(first, next)))
}

/// Whether three faults at once have left no quorum for any renewal of this owner between these times.
pub(super) fn is_lost_by_three_faults(
    (owner, since, at): (&str, u64, u64),
    events: &[&Event],
    faults: &[&Event],
) -> bool {
    let Some(nodes) = node_count(faults).filter(|nodes| *nodes > 1) else { return false };
    let blocked = blocked_nodes(owner, since, events, faults);
    // The end of the validity has cut the last one short.
    let renewals: Vec<_> =
        failures(owner, events).filter(|(_, from, until)| since <= *from && *until < at).collect();
    let has_no_quorum = |&request @ (_, from, until): &Request| {
        let lacks_it = |proxy: Option<usize>| {
            let met =
                |it: &Outage| (it.proxy.is_none() || it.proxy == proxy) && it.overlaps(from, until);
            let failed =
                outages(faults).filter(met).map(|it| it.node).chain(blocked.iter().copied());
            nodes - failed.collect::<BTreeSet<_>>().len() <= nodes / 2
        };
        lacks_it(None) || links_of(request, faults).any(|link| lacks_it(link.proxy))
    };
    let meets_three = |&(_, time, _): &Request| {
        let present = outages(faults).filter(|it| it.overlaps(time, time));
        present.map(|it| (it.node, it.proxy)).collect::<BTreeSet<_>>().len() >= 3
    };
    !renewals.is_empty()
        && renewals.iter().all(has_no_quorum)
        && (!blocked.is_empty() || renewals.iter().any(meets_three))
}

/// The nodes that don't count for a holder after these faults: another owner has left its value on a node. The proxy of
/// the holder's last success can't reach that node to delete it. Then another one loses its data, and gets a placeholder.
fn blocked_nodes(of: &str, before: u64, events: &[&Event], faults: &[&Event]) -> Vec<usize> {
    let successes = events.iter().filter_map(|event| match event {
        Event::Succeeded { owner, proxy, at, .. } if owner == of && *at <= before => {
            Some((*at, *proxy))
        }
        _ => None,
    });
    let Some((succeeded, Some(proxy))) = successes.max() else { return Vec::new() };
    // If the same link has left the value, there were only two faults.
    let has_used = |rival: &str, link: Outage| {
        events.iter().any(|event| {
            matches!(event, Event::Releasing { owner, proxy, from, until, .. } | Event::Failed { owner, proxy, from, until, .. }
                if owner == rival && link.proxy == *proxy && link.overlaps(*from, *until))
        })
    };
    let has_rival = |link: Outage, time: u64| {
        events.iter().any(|event| {
            matches!(event, Event::Stored { owner, node, at, .. }
                if owner != of && (*node, *at) == (link.node, time) && !has_used(owner, link))
        })
    };
    outages(faults)
        .filter(|link| link.proxy == Some(proxy) && link.overlaps(succeeded, succeeded))
        .flat_map(|link| losses_during(link, faults).map(move |loss| (link, loss)))
        .filter(|(link, loss)| succeeded <= loss.until && has_rival(*link, loss.from))
        .flat_map(|(link, loss)| [link.node, loss.node])
        .collect()
}
