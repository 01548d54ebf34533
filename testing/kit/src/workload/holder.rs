//! The turn of a holder: it acquires a lock, uses it, and releases it.

use std::time::Duration;

use futures_util::future::join;
use serde_json::Value;

use super::caller::{ACQUIRE, Answer, Caller, EXTEND, RELEASE, sleep};
use super::holding::{Holding, RETRY, name_kind};
use super::{Proxies, Turn, Verb, Wish, plan};
use crate::Dice;
use crate::history::{Event, Held, Kind};

/// How often a request is sent at most. A release is sent more often.
const TRIES: u64 = 6;
const RELEASE_TRIES: u64 = 12;

struct Holder<'a, P> {
    caller: Caller<'a, P>,
    wish: &'a Wish,
    /// The kind that a conversion with an unknown result may have given it.
    may_have: Option<Kind>,
    /// Whether it has stopped relying on the lock, since a downgrade has failed.
    has_stopped: bool,
}

/// Takes a turn. A minimum hold may count from the `first_use` of the uuid.
pub(super) async fn hold(caller: Caller<'_, impl Proxies>, wish: &Wish, first_use: u64) {
    let turn = caller.turn;
    let mut holder = Holder { caller, wish, may_have: None, has_stopped: false };
    let Some(mut holding) = holder.acquire(&Dice::new(turn.seed)).await else { return };
    let (from, mut releases) = (holder.caller.now(), true);
    for action in &turn.actions {
        if holding.must_end || holder.caller.now() >= holding.valid_until {
            break;
        }
        holder.act(&mut holding, action.verb, &Dice::new(action.seed)).await;
        releases &= action.verb != Verb::Abandon;
    }
    let (caller, dice) = (&holder.caller, Dice::stream(turn.seed, 1));
    if !holder.has_stopped {
        holding.end(caller);
    }
    let last_renewal = turn.actions.iter().find(|it| it.verb == Verb::RenewAtRelease);
    let keeps_minimum =
        wish.min_hold > 0 && !(releases && dice.one_in(4)) && last_renewal.is_none();
    if wish.min_hold > 0 {
        // The margin for clock drift is that of a validity.
        let end = first_use + wish.min_hold * 990 - 2_000;
        let until = if keeps_minimum { end } else { end.min(caller.now()) };
        caller.record(|key, owner| Event::Minimum { key, owner, from, until });
        if last_renewal.is_none() {
            caller.may_stay(wish.min_hold);
        }
    }
    if let Some(action) = last_renewal {
        holder.release_during_renewal(&mut holding, &Dice::new(action.seed)).await;
    } else if releases {
        holder.release_all(&mut holding, keeps_minimum, &dice).await;
    } else {
        caller.may_stay_as_asked(0);
    }
}

impl<P: Proxies> Holder<'_, P> {
    /// The name of the acquire in counts.
    fn name(&self) -> &'static str {
        match self.wish.kind {
            Kind::Write if self.caller.turn.keys.len() > 1 => "acquire several",
            Kind::Write if self.wish.min_hold > 0 => "acquire with a minimum",
            _ if self.wish.fifo => "acquire in a queue",
            Kind::Write => "acquire to write",
            Kind::Read => "acquire to read",
            Kind::Upgradable => "acquire to upgrade",
            Kind::Permits { take: 1, .. } => "acquire a permit",
            Kind::Permits { .. } => "acquire permits",
        }
    }

    fn acquire_body(&self, wait: u64, dice: &Dice) -> Value {
        let (mut body, wish) = (self.caller.body(dice), self.wish);
        (body["lease"], body["wait"]) = (self.caller.lease(wish.lease), wait.into());
        match wish.kind {
            Kind::Upgradable => body["upgradable"] = true.into(),
            Kind::Permits { of, take } => {
                (body["permits"], body["take"]) = (of.into(), take.into());
            }
            Kind::Read => body["shared"] = true.into(),
            Kind::Write if wish.min_hold > 0 => body["minHold"] = wish.min_hold.into(),
            Kind::Write if body["also"].is_null() && dice.one_in(5) => {
                body["exclusive"] = true.into();
            }
            Kind::Write => {}
        }
        body
    }

    async fn acquire(&self, dice: &Dice) -> Option<Holding> {
        let (caller, wish) = (&self.caller, self.wish);
        let mut body = self.acquire_body(wish.wait, dice);
        if wish.fifo {
            (body["fifo"], body["keepPlace"]) = (true.into(), dice.one_in(2).into());
        }
        let mut may_hold = false;
        for _ in 0..TRIES {
            match caller.call(dice, (self.name(), ACQUIRE), &body).await {
                Some(answer) if answer.response.is_success() => {
                    return Some(Holding::new(caller, wish.kind, answer));
                }
                Some(answer) => {
                    let Some(place) = answer.response.body.get("place") else { break };
                    (body["place"], body["keepPlace"]) = (place.clone(), false.into());
                }
                None => {
                    may_hold = true;
                    if dice.one_in(25) {
                        break;
                    }
                    sleep(dice.below(2) * RETRY).await;
                }
            }
        }
        // With a uuid that is used again, this release could end another acquisition.
        if may_hold && caller.turn.is_single_use {
            self.release(wish.kind, None, false, dice).await;
        }
        None
    }

    async fn act(&mut self, holding: &mut Holding, verb: Verb, dice: &Dice) {
        let (caller, wish) = (&self.caller, self.wish);
        let converts = caller.turn.keys.len() == 1 && wish.min_hold == 0;
        match verb {
            Verb::Work(millis) => {
                holding.keep(caller, wish, dice, caller.now() + millis * 1_000).await;
            }
            Verb::Extend => holding.extend(caller, wish, dice).await,
            Verb::Repeat if holding.kind == wish.kind && self.may_have.is_none() => {
                self.repeat(holding, dice).await;
            }
            Verb::Upgrade if holding.kind == Kind::Upgradable => self.upgrade(holding, dice).await,
            Verb::Downgrade if holding.kind == Kind::Write && converts => {
                self.downgrade(holding, dice).await;
            }
            Verb::Abandon => {
                sleep(holding.valid_until.saturating_sub(caller.now()).min(3_000_000)).await;
            }
            Verb::TakeOtherPermits => self.take_other_permits(dice).await,
            Verb::Repeat | Verb::Upgrade | Verb::Downgrade | Verb::RenewAtRelease => {}
        }
    }

    /// The other uuid does not release its permits, so its lease is short.
    async fn take_other_permits(&self, dice: &Dice) {
        let Kind::Permits { of, take } = self.wish.kind else { return };
        let turn = self.caller.turn;
        let other = Turn { owner: format!("{}-other", turn.owner), ..turn.clone() };
        let (caller, kind) =
            (Caller { turn: &other, ..self.caller }, Kind::Permits { of, take: of - take });
        let mut body = caller.body(dice);
        (body["permits"], body["take"]) = (of.into(), (of - take).into());
        (body["lease"], body["wait"]) = (1_000.into(), 0.into());
        let request = ("acquire all free permits", ACQUIRE);
        let Some(answer) = caller.call(dice, request, &body).await else { return };
        if answer.response.is_success() {
            let holding = Holding::new(&caller, kind, answer);
            sleep(RETRY).await;
            holding.end(&caller);
        } else {
            self.caller.record(|key, owner| Event::PermitsRefused { key, owner, at: answer.sent });
        }
    }

    /// Either request may arrive first, and the release may arrive between two rounds of the renewal.
    async fn release_during_renewal(&self, holding: &mut Holding, dice: &Dice) {
        let caller = &self.caller;
        let body = holding.extension(caller, self.wish, dice, "lease");
        let is_valid = !holding.must_end && caller.now() < holding.valid_until;
        let renewal = async {
            sleep(dice.below(RETRY / 2)).await;
            if is_valid {
                let proxy = dice.index(caller.proxies.count());
                let request = ("renew during the release", EXTEND);
                caller.call_within(Duration::from_secs(1), proxy, request, &body).await;
            }
        };
        let release = async {
            sleep(dice.below(RETRY)).await;
            self.release_all(holding, false, dice).await;
        };
        join(renewal, release).await;
    }

    async fn repeat(&self, holding: &mut Holding, dice: &Dice) {
        let (caller, body) = (&self.caller, self.acquire_body(0, dice));
        let Some(answer) = caller.call(dice, ("repeat", ACQUIRE), &body).await else { return };
        if !answer.response.is_success() {
            return holding.refused(caller, &answer);
        }
        if caller.now() < holding.valid_until {
            holding.renewed = answer.sent;
        }
        holding.end(caller);
        *holding = Holding::new(caller, holding.kind, answer);
    }

    /// If it fails, the owner stays a reader.
    async fn upgrade(&mut self, holding: &mut Holding, dice: &Dice) {
        let (caller, renewals) = (&self.caller, Dice::new(dice.below(u64::MAX)));
        for _ in 0..=dice.below(TRIES) {
            let mut body = holding.body(caller, dice);
            (body["upgrade"], body["lease"]) = (true.into(), caller.lease(plan::lease(dice)));
            body["wait"] = self.wish.wait.into();
            let answer = tokio::select! {
                biased;
                answer = caller.call(dice, ("upgrade", ACQUIRE), &body) => answer,
                () = holding.keep(caller, self.wish, &renewals, u64::MAX) => None,
            };
            match answer {
                Some(answer) if answer.response.is_success() => {
                    holding.end(caller);
                    (*holding, self.may_have) = (Holding::new(caller, Kind::Write, answer), None);
                    return;
                }
                Some(answer) => return holding.refused(caller, &answer),
                None => self.may_have = Some(Kind::Write),
            }
            if holding.must_end {
                return;
            }
        }
    }

    /// If it fails, the owner relies on nothing any more.
    async fn downgrade(&mut self, holding: &mut Holding, dice: &Dice) {
        let (caller, from) = (&self.caller, self.caller.now());
        holding.end(caller);
        for _ in 0..TRIES {
            let mut body = holding.body(caller, dice);
            (body["downgrade"], body["lease"]) = (true.into(), caller.lease(plan::lease(dice)));
            body["wait"] = 0.into();
            let Some(answer) = caller.call(dice, ("downgrade", ACQUIRE), &body).await else {
                self.may_have = Some(Kind::Read);
                continue;
            };
            if answer.response.code() == Some("step_outdated") {
                holding.step = answer.step();
                continue;
            }
            if !answer.response.is_success() {
                if answer.denies() {
                    let (at, valid_until) = (answer.ended, holding.valid_until);
                    caller.record(|key, owner| Event::DowngradeDenied {
                        key,
                        owner,
                        at,
                        valid_until,
                    });
                }
                break;
            }
            (self.may_have, self.has_stopped) = (None, caller.now() >= holding.valid_until);
            *holding = Holding::new(caller, Kind::Read, answer);
            holding.must_end = self.has_stopped;
            if !self.has_stopped {
                // No other writer gets the lock in between.
                caller.record(|key, owner| reading(key, owner, from, caller.now()));
            }
            return;
        }
        (holding.must_end, self.has_stopped) = (true, true);
    }

    /// Releases the kind that it has, and the one that it may have.
    async fn release_all(&self, holding: &mut Holding, keeps_minimum: bool, dice: &Dice) {
        let step = holding.step.clone();
        let first = self.release(holding.kind, step.clone(), keeps_minimum, dice).await;
        match (self.may_have, first) {
            (Some(kind), _) => {
                drop(self.release(kind, step.map(|_| "0".into()), false, dice).await);
            }
            (None, Some(answer)) if !holding.must_end => holding.refused(&self.caller, &answer),
            (None, _) => {}
        }
    }

    /// Repeats a release until it is complete. Returns the response to its first request.
    async fn release(
        &self,
        kind: Kind,
        mut step: Option<String>,
        keeps_minimum: bool,
        dice: &Dice,
    ) -> Option<Answer> {
        let (caller, mut first) = (&self.caller, None);
        for tried in 0..RELEASE_TRIES {
            let mut body = caller.body(dice);
            name_kind(&mut body, kind);
            if keeps_minimum {
                body["minHold"] = self.wish.min_hold.into();
            }
            if let Some(step) = &step {
                body["step"] = step.as_str().into();
            }
            let what = if step.is_some() { "release by step" } else { "release" };
            let Some(answer) = caller.call(dice, (what, RELEASE), &body).await else {
                sleep(tried * tried * RETRY).await;
                continue;
            };
            step = step.and(answer.step());
            if tried == 0 {
                first = Some(answer);
            }
            if step.is_none() {
                return first;
            }
        }
        caller.may_stay_as_asked(self.wish.min_hold);
        first
    }
}

fn reading(key: String, owner: String, from: u64, until: u64) -> Event {
    let (kind, permits) = (Kind::Read, Vec::new());
    Event::Held(Held {
        key,
        owner,
        kind,
        token: None,
        asked: from,
        from,
        until,
        renewed: 0,
        permits,
    })
}
