//! What everlock promises, in terms of what its users see.
//!
//! Safety has one limit: a release or a downgrade without `step` that got no response may affect an acquisition
//! with the same uuid that begins within a minute. Nothing else excuses a second holder, and nothing a token out of order.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::late::{LATEST, last_confirmed, successes};
use super::ways::Ways;
use super::{Event, Excuse, Finding, Held, Kind, Review, Rule, forgotten, leftovers, refusals};

/// A minimum hold may be short by this many microseconds, plus the spread of the nodes' clocks.
const MINIMUM_TOLERANCE: u64 = 250_000;

/// All breaches in a history, by their time. The order of the events does not matter.
pub fn check(events: &[Event]) -> Vec<Finding> {
    review(events).findings
}

/// Like [`check`], with the counts of the excuses.
pub fn review(events: &[Event]) -> Review {
    let mut locks: BTreeMap<&str, Lock<'_>> = BTreeMap::new();
    let (mut faults, mut tolerance) = (Vec::new(), MINIMUM_TOLERANCE);
    for event in events {
        match (event, event.key()) {
            (Event::Held(held), Some(key)) => locks.entry(key).or_default().holds.push(held),
            (_, Some(key)) => locks.entry(key).or_default().events.push(event),
            (Event::Clocks { spread }, None) => tolerance = MINIMUM_TOLERANCE + spread,
            (Event::Call { .. }, None) => {}
            (_, None) => faults.push(event),
        }
    }
    // A revocation of one key ends the minimum of all keys that were acquired with it.
    let mut together: HashMap<(&str, u64), Vec<&Event>> = HashMap::new();
    for lock in locks.values() {
        let is_revocation =
            |it: &&&Event| matches!(it, Event::Revoking { .. } | Event::Revoked { .. });
        for event in &lock.events {
            if let Event::Minimum { owner, from, .. } = event {
                let revocations = together.entry((owner.as_str(), *from)).or_default();
                revocations.extend(lock.events.iter().filter(is_revocation).copied());
            }
        }
    }
    for lock in locks.values_mut() {
        lock.holds.sort_by_key(|held| held.from);
    }
    let (losses, mut review) = (excused_losses(&locks, &faults), Review::default());
    let has_faults =
        faults.iter().any(|it| matches!(it, Event::Fault { .. } | Event::Pause { .. }));
    for (key, lock) in &locks {
        let mut report =
            |rule, at, text| review.findings.push(Finding { rule, key: (*key).into(), at, text });
        lock.exclusion(&mut report);
        lock.token_order(&mut report);
        // Each with the owner and the grant of its hold.
        let (mut excused, mut unexplained) = (HashSet::new(), HashSet::new());
        for held in lock.holds.iter().filter(|it| it.from < it.until) {
            if lock.promised(held) != Some(held.kind) {
                excused.insert((Excuse::UnansweredRelease, held.owner.as_str(), held.from));
            }
        }
        for event in &lock.events {
            let of_error =
                || refusals::breach(event, (&lock.holds, &lock.events), &faults, has_faults);
            let Some((rule, at, text)) = lock.breach(event, &together, tolerance).or_else(of_error)
            else {
                continue;
            };
            let owners = match loss(event) {
                Some(loss) => vec![(loss.0, losses.get(&loss).copied())],
                None => lock.excuses(event, at, &faults),
            };
            if owners.iter().any(|(_, excuse)| excuse.is_none()) {
                report(rule, at, text);
            } else if let (true, [(_, Some(excuse))]) = (rule.is_loss(), &owners[..]) {
                let finding = Finding { rule, key: (*key).into(), at, text };
                review.excused_losses.push((*excuse, finding));
            }
            for (owner, excuse) in owners {
                let granted = lock.hold_at(owner, at).map_or(0, |held| held.from);
                if let Some(excuse) = excuse {
                    excused.insert((excuse, owner, granted));
                } else if rule.is_loss() || rule.is_leftover() {
                    unexplained.insert((owner, granted));
                }
            }
        }
        review.unexplained += unexplained.len() as u64;
        for (excuse, ..) in excused {
            *review.excused.entry(excuse).or_default() += 1;
        }
    }
    review.findings.sort_by_key(|finding| finding.at);
    review.excused_losses.sort_by_key(|(_, finding)| finding.at);
    review
}

/// The losses that have an excuse, by owner and time. A request for several keys fails with any of them.
fn excused_losses<'a>(
    locks: &BTreeMap<&str, Lock<'a>>,
    faults: &[&Event],
) -> HashMap<(&'a str, u64), Excuse> {
    let (ways, mut excuses) = (Ways::new(faults), HashMap::new());
    for lock in locks.values() {
        for &event in &lock.events {
            if let Some((loss, excuse)) = loss(event).zip(lock.excuse_loss(event, &ways, faults)) {
                let best = excuses.entry(loss).or_insert(excuse);
                *best = excuse.min(*best);
            }
        }
    }
    excuses
}

/// The owner and the time of an event that says that a lock is lost.
fn loss(event: &Event) -> Option<(&str, u64)> {
    match event {
        Event::Denied { owner, at, .. }
        | Event::DowngradeDenied { owner, at, .. }
        | Event::Lost { owner, at, .. } => Some((owner, *at)),
        _ => None,
    }
}

/// The history of one key.
#[derive(Default)]
struct Lock<'a> {
    /// In the order of their grants.
    holds: Vec<&'a Held>,
    events: Vec<&'a Event>,
}

/// The number of permits that a holder allows, and the number that it has.
const fn permits(kind: Kind) -> (u32, u32) {
    match kind {
        Kind::Write => (1, 1),
        Kind::Read | Kind::Upgradable => (10_001, 1),
        Kind::Permits { of, take } => (of, take),
    }
}

impl<'a> Lock<'a> {
    /// The last hold that this owner has begun by this time.
    fn hold_at(&self, owner: &str, time: u64) -> Option<&Held> {
        self.holds.iter().copied().rfind(|held| held.owner == owner && held.from <= time)
    }

    /// `None` for a loss without an excuse, and for other events.
    fn excuse_loss(&self, event: &Event, ways: &Ways<'_>, faults: &[&Event]) -> Option<Excuse> {
        let ((owner, at), events) = (loss(event)?, &self.events);
        if self.is_exposed_at_all(owner, at) {
            return Some(Excuse::UnansweredRelease);
        }
        let forgotten = |is_denied| {
            forgotten::excuse((self.hold_at(owner, at)?, at), is_denied, events, faults)
        };
        let Event::Lost { since, .. } = *event else { return forgotten(true) };
        let revoked = self.was_revoked(owner, at).then_some(Excuse::Revoked);
        revoked.or_else(|| forgotten(false)).or_else(|| ways.excuse(owner, since..at, events))
    }

    /// The excuse of each owner that takes part in a breach other than a loss.
    fn excuses(
        &self,
        event: &'a Event,
        at: u64,
        faults: &[&Event],
    ) -> Vec<(&'a str, Option<Excuse>)> {
        match event {
            Event::Revoked { owner, asked, at: revoked, .. } => {
                // A loss of data explains no renewal that has succeeded before it.
                let renewals = successes(owner, &self.events).filter(|(sent, _)| sent > revoked);
                let first = renewals.map(|(_, at)| at).fold(at, u64::min);
                let is_forgotten = forgotten::may_forget(*asked, first, faults);
                vec![(owner, is_forgotten.then_some(Excuse::Forgotten))]
            }
            Event::Probed { .. } | Event::KeyLeft { .. } => {
                leftovers::values(at, (&self.holds, &self.events), faults)
            }
            _ => vec![("", None)],
        }
    }

    fn last_confirmed(&self, owner: &str, time: u64) -> u64 {
        last_confirmed(owner, time, (&self.holds, &self.events))
    }

    /// When this owner has sent each release or downgrade of the one limit up to this time, and whether it is a downgrade.
    fn unanswered(&self, of: &str, time: u64) -> impl Iterator<Item = (u64, bool)> {
        self.events.iter().filter_map(move |event| match event {
            Event::Unanswered { owner, at, downgrade, .. } if owner == of && *at <= time => {
                Some((*at, *downgrade))
            }
            _ => None,
        })
    }

    /// Whether such a request may have been executed after this grant.
    fn is_exposed(&self, held: &Held, to_downgrade: bool) -> bool {
        self.unanswered(&held.owner, held.asked)
            .any(|(sent, downgrade)| downgrade == to_downgrade && held.asked <= sent + LATEST)
    }

    /// Whether one of either kind may have been executed after the last success that this owner had by this time.
    fn is_exposed_at_all(&self, of: &str, time: u64) -> bool {
        self.unanswered(of, time).any(|(sent, _)| self.last_confirmed(of, time) <= sent + LATEST)
    }

    /// Whether a revocation has named this owner since the last success that it had by this time.
    fn was_revoked(&self, of: &str, time: u64) -> bool {
        self.hold_at(of, time).is_some()
            && self.events.iter().any(|event| {
                matches!(event, Event::Revoked { owner, asked, at, .. }
                    if owner == of && *asked < time && self.last_confirmed(of, time) <= *at)
            })
    }

    /// What is promised to a holder.
    fn promised(&self, held: &Held) -> Option<Kind> {
        if held.until <= held.from || self.is_exposed(held, false) {
            return None;
        }
        let may_read = held.kind == Kind::Write && self.is_exposed(held, true);
        Some(if may_read { Kind::Read } else { held.kind })
    }

    /// The holders never have more permits than any of them allows, and none has the permit of another one.
    /// Only one may upgrade.
    fn exclusion(&self, report: &mut impl FnMut(Rule, u64, String)) {
        let mut present: Vec<(&Held, Kind)> = Vec::new();
        for &held in &self.holds {
            let Some(kind) = self.promised(held) else { continue };
            present.retain(|(other, _)| other.until > held.from);
            let others = present.iter().filter(|(other, _)| other.owner != held.owner);
            let latest: BTreeMap<_, _> = others.clone().map(|it| (&it.0.owner, *it)).collect();
            let all = || latest.values().map(|(_, kind)| *kind).chain([kind]).map(permits);
            let taken: u32 = all().map(|(_, take)| take).sum();
            let conflicts = |(other, its): &(&Held, Kind)| {
                (kind, *its) == (Kind::Upgradable, Kind::Upgradable)
                    || other.permits.iter().any(|permit| held.permits.contains(permit))
            };
            if all().any(|(allowed, _)| taken > allowed) || others.clone().any(conflicts) {
                let others: Vec<_> = others.map(|(other, _)| other.to_string()).collect();
                report(
                    Rule::Exclusion,
                    held.from,
                    format!("{held}, while {}", others.join(" and ")),
                );
            }
            present.push((held, kind));
        }
    }

    /// A token is higher than those that were granted before its request, and than those of earlier holders
    /// that it excludes. No two owners have the same one.
    fn token_order(&self, report: &mut impl FnMut(Rule, u64, String)) {
        // After each number of grants, the one with the highest token: of all, and of the writers.
        let mut highest: Vec<[Option<&Held>; 2]> = vec![[None; 2]];
        let mut first_with = HashMap::new();
        for (index, &held) in self.holds.iter().enumerate() {
            let before = |time| highest[self.holds[..index].partition_point(|it| it.from < time)];
            let excluded = match self.promised(held) {
                Some(kind) => before(held.from)[usize::from(kind != Kind::Write)],
                None => None,
            };
            let same = first_with.get(&held.token).copied();
            let mut earlier = [before(held.asked)[0], excluded, same].into_iter().flatten();
            let is_in_order = |it: &Held| {
                it.token < held.token || (it.token, &it.owner) == (held.token, &held.owner)
            };
            if held.token.is_some()
                && let Some(other) = earlier.find(|it| !is_in_order(it))
            {
                report(Rule::TokenOrder, held.from, format!("{held}, after {other}"));
            }
            first_with.entry(held.token).or_insert(held);
            let [any, writer] = highest[index];
            let raised = |top: Option<_>| top.into_iter().chain([held]).max_by_key(|it| it.token);
            highest.push([
                raised(any),
                if held.kind == Kind::Write { raised(writer) } else { writer },
            ]);
        }
    }

    /// The rules for minimum holds, revocations, losses and released locks.
    fn breach(
        &self,
        event: &Event,
        together: &HashMap<(&str, u64), Vec<&Event>>,
        tolerance: u64,
    ) -> Option<(Rule, u64, String)> {
        let is_exposed = |owner, at| self.is_exposed_at_all(owner, at);
        let may_be_revoked = |of: &str, from: u64, time| {
            let is_near = |sent| sent <= time && self.last_confirmed(of, from) <= sent + LATEST;
            together[&(of, from)].iter().any(|event| match event {
                Event::Revoking { at, .. } => is_near(*at),
                Event::Revoked { owner, asked, .. } => owner == of && is_near(*asked),
                _ => false,
            })
        };
        let left = |rule, at: u64, text: &str| Some((rule, at, text.to_owned()));
        match event {
            Event::Minimum { owner, from, until, .. } if !is_exposed(owner, *from) => {
                let ends = self.events.iter().filter_map(|event| match event {
                    Event::MinimumEnded { owner: of, at, keeps, .. }
                        if of == owner && at >= from =>
                    {
                        Some((from + keeps).saturating_sub(tolerance).max(*at))
                    }
                    _ => None,
                });
                let end = ends.fold(until.saturating_sub(tolerance), u64::min);
                let is_early = |it: &&&Held| it.owner != *owner && (*from..end).contains(&it.from);
                let early = self.holds.iter().find(|it| it.until > it.from && is_early(it))?;
                let text = format!("{early}, within the minimum of {owner} until {until}");
                (!may_be_revoked(owner, *from, early.from)).then_some((
                    Rule::MinimumHold,
                    early.from,
                    text,
                ))
            }
            Event::Revoked { owner, asked, at, .. } if !is_exposed(owner, *asked) => {
                let mut holds = self.holds.iter().filter(|it| it.owner == *owner);
                let kept = holds.find(|it| it.from < *asked && it.renewed > *at)?;
                Some((Rule::Revocation, kept.renewed, format!("{kept}, but was revoked at {at}")))
            }
            Event::Denied { owner, at, valid_until, .. } if at < valid_until => {
                let text = format!("{owner} may rely on it until {valid_until}");
                Some((Rule::FalseNotHeld, *at, text))
            }
            Event::DowngradeDenied { owner, at, valid_until, .. } if at < valid_until => {
                let text = format!("{owner} could downgrade until {valid_until}");
                Some((Rule::FalseNotHeld, *at, text))
            }
            Event::Lost { owner, since, at, .. } => {
                let text = format!("{owner} has tried to renew it since {since}");
                Some((Rule::LostHolder, *at, text))
            }
            Event::Probed { at, free: false, restarted: false, .. } => {
                left(Rule::Blocked, *at, "it is not free")
            }
            Event::Probed { at, free: false, .. } => {
                left(Rule::BlockedAfterRestart, *at, "it is not free after a restart")
            }
            Event::PermitsRefused { owner, at, .. }
                if leftovers::is_alone(owner, *at, (&self.holds, &self.events)) =>
            {
                left(Rule::Blocked, *at, "a free permit can't be taken")
            }
            Event::KeyLeft { at, .. } => left(Rule::KeyLeft, *at, "a node has its key"),
            _ => None,
        }
    }
}
