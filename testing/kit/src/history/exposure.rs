//! Which holds have met which faults. A hold that ends before its first renewal can hardly be lost, and so says little
//! about a run.
//!
//! Each [`Event::Pause`] with an end counts as injected. So add measured pauses to a history only afterwards.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use super::{Event, Finding, Held, Stopped};

/// A fault that ended this many microseconds before the last request of a holder may have caused a finding.
const BEFORE: u64 = 5_000_000;

/// The numbers of holds in a history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exposure {
    /// All of them.
    pub holds: u64,
    /// Those that have tried a renewal.
    pub renewing: u64,
    /// For each kind of fault, those that began before one, and were renewed while it lasted.
    pub renewed_during: BTreeMap<&'static str, u64>,
}

impl Exposure {
    /// Counts the holds. The order of the events does not matter.
    pub fn of(events: &[Event]) -> Self {
        let faults: Vec<_> = events.iter().filter_map(fault).collect();
        let mut renewals: HashMap<_, Vec<_>> = HashMap::new();
        for event in events {
            if let Event::Renewing { key, owner, from, until, is_success } = event {
                renewals.entry((key, owner)).or_default().push((*from..*until, *is_success));
            }
        }
        let mut exposure = Self::default();
        for event in events {
            let Event::Held(Held { key, owner, from, until, .. }) = event else { continue };
            let of_owner = renewals.get(&(key, owner)).into_iter().flatten();
            let own = of_owner.filter(|(request, _)| (*from..*until).contains(&request.start));
            exposure.holds += 1;
            exposure.renewing += u64::from(own.clone().next().is_some());
            let mut kinds = BTreeSet::new();
            for (request, _) in own.filter(|(_, is_success)| *is_success) {
                let met = faults.iter().filter(|(_, time)| {
                    (*from..=request.start).contains(&time.start) && request.end <= time.end
                });
                kinds.extend(met.map(|(kind, _)| *kind));
            }
            for kind in kinds {
                *exposure.renewed_during.entry(kind).or_default() += 1;
            }
        }
        exposure
    }
}

/// The kind and the time of a fault. Load is none, and neither is a proxy that a client never knows.
fn fault(event: &Event) -> Option<(&'static str, Range<u64>)> {
    Some(match *event {
        Event::Pause { until: u64::MAX, .. } => return None,
        Event::Pause { of: Stopped::Proxy(_), from, until } => ("a stopped proxy", from..until),
        Event::Pause { from, until, .. } => ("another delay", from..until),
        Event::LinkDown { from, until, .. } => ("a cut link", from..until),
        Event::NodeLost { from, until, .. } => ("a rebuild", from..until),
        Event::DataLost { from, until, .. } => ("the pause of the node", from..until),
        Event::Refusing { from, until } => ("refused connections", from..until),
        Event::Moved { from, until } => ("a move", from..until),
        _ => return None,
    })
}

/// The faults and bursts that may have caused a finding, in their order. For a loss, these are the ones since shortly
/// before the holder's last success. For a lock that is left, they are those around the last request of its owner.
pub fn faults_of<'a>(finding: &Finding, events: &'a [Event]) -> Vec<&'a Event> {
    let (of_lock, is_left) =
        (events.iter().filter(|it| it.key() == Some(&finding.key)), finding.rule.is_leftover());
    let of_lock: Vec<_> = of_lock.collect();
    let owners = of_lock.iter().filter_map(|event| match event {
        Event::Lost { owner, at, .. }
        | Event::Denied { owner, at, .. }
        | Event::DowngradeDenied { owner, at, .. } => (*at == finding.at).then_some(owner),
        Event::Listed { owner, .. } => (is_left && !owner.is_empty()).then_some(owner),
        _ => None,
    });
    let owners: Vec<_> = owners.collect();
    let requests = of_lock.iter().filter_map(|event| match event {
        Event::Succeeded { owner, sent, at, .. } if *at <= finding.at => Some((owner, *sent)),
        Event::Failed { owner, from, .. } | Event::Releasing { owner, from, .. } if is_left => {
            Some((owner, *from))
        }
        _ => None,
    });
    let own = requests.filter(|(owner, _)| owners.is_empty() || owners.contains(owner));
    let last = own.map(|(_, sent)| sent).max().unwrap_or(finding.at);
    let end = if is_left { last + BEFORE } else { finding.at };
    let near = events.iter().filter_map(|event| {
        let time =
            if let Event::Burst { from, until } = *event { from..until } else { fault(event)?.1 };
        (time.start <= end && last <= time.end + BEFORE).then_some((time.start, event))
    });
    let mut near: Vec<_> = near.collect();
    near.sort_by_key(|(start, _)| *start);
    near.into_iter().map(|(_, event)| event).collect()
}
