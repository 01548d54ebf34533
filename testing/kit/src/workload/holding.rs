//! What a holder knows about its lock, and its renewals.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde_json::{Value, json};

use super::caller::{Answer, Caller, EXTEND, RENEW, sleep};
use super::{Proxies, Wish};
use crate::Dice;
use crate::history::{Event, Held, Kind};

/// The pause before a request is repeated, in microseconds.
pub(super) const RETRY: u64 = 20_000;

/// The latest grant of a holder.
pub(super) struct Holding {
    pub(super) kind: Kind,
    pub(super) step: Option<String>,
    pub(super) valid_until: u64,
    /// When its last successful extension or repetition was sent.
    pub(super) renewed: u64,
    /// Whether it was told that the lock is revoked or not held, or has lost it.
    pub(super) must_end: bool,
    grant: Answer,
    from: u64,
    /// When the next renewal is due.
    due: u64,
}

/// Adds the fields with which extensions and releases name this kind.
pub(super) fn name_kind(body: &mut Value, kind: Kind) {
    match kind {
        Kind::Write => {}
        Kind::Read | Kind::Upgradable => body["shared"] = true.into(),
        Kind::Permits { of, .. } => body["permits"] = of.into(),
    }
}

const fn due(now: u64, valid_until: u64) -> u64 {
    now + valid_until.saturating_sub(now) / 3
}

impl Holding {
    pub(super) fn new(caller: &Caller<'_, impl Proxies>, kind: Kind, grant: Answer) -> Self {
        let (from, valid_until) = (caller.now(), grant.valid_until());
        let (step, due) =
            (grant.step().filter(|_| caller.turn.names_steps), due(from, valid_until));
        if !caller.turn.names_steps && grant.response.body["receipt"].is_string() {
            caller.record(|key, owner| Event::NoReceipt { key, owner, at: from });
        }
        Self { kind, step, valid_until, renewed: 0, must_end: false, grant, from, due }
    }

    /// Records that the owner has relied on this grant until now, or until its validity ended.
    pub(super) fn end(&self, caller: &Caller<'_, impl Proxies>) {
        let body = &self.grant.response.body;
        let numbers = body.get("permitNumbers").cloned();
        let numbers = numbers.or_else(|| body.get("permit").map(|permit| json!([permit])));
        let permits: Vec<u32> = numbers.map_or_else(Vec::new, |numbers| {
            serde_json::from_value(numbers).expect("permits are numbers")
        });
        if let Kind::Permits { take, .. } = self.kind {
            // A uuid that is used again may still have more.
            assert!(permits.len() >= take as usize, "{body}");
        }
        caller.record(|key, owner| {
            let token = body.get("fencingTokens").map_or(&body["fencingToken"], |all| &all[&key]);
            Event::Held(Held {
                token: Some(token.as_u64().expect("a grant has a token for each key")),
                key,
                owner,
                kind: self.kind,
                asked: self.grant.sent,
                from: self.from,
                until: self.valid_until.min(caller.now()),
                renewed: self.renewed,
                permits: permits.clone(),
            })
        });
    }

    /// The fields that name the lock, its owner and the step.
    pub(super) fn body(&self, caller: &Caller<'_, impl Proxies>, dice: &Dice) -> Value {
        let mut body = caller.body(dice);
        if let Some(step) = &self.step {
            body["step"] = step.as_str().into();
        }
        body
    }

    /// Takes note of an error.
    pub(super) fn refused(&mut self, caller: &Caller<'_, impl Proxies>, answer: &Answer) {
        if answer.denies() {
            let (at, valid_until) = (answer.ended, self.valid_until);
            caller.record(|key, owner| Event::Denied { key, owner, at, valid_until });
        }
        self.must_end |= answer.denies() || answer.response.code() == Some("revoked");
    }

    /// The body of an extension, with the lease in this field.
    pub(super) fn extension(
        &self,
        caller: &Caller<'_, impl Proxies>,
        wish: &Wish,
        dice: &Dice,
        field: &str,
    ) -> Value {
        let mut body = self.body(caller, dice);
        name_kind(&mut body, self.kind);
        body[field] = caller.lease(wish.lease);
        if wish.min_hold > 0 {
            body["minHold"] = wish.min_hold.into();
        }
        if caller.turn.names_steps {
            body["validFor"] =
                (self.valid_until.saturating_sub(caller.now()) / 1_000).max(1).into();
            if let Some(receipt) = self.grant.response.body.get("receipt") {
                body["receipt"] = receipt.clone();
            }
        }
        body
    }

    /// Sends one extension, and may abort it.
    pub(super) async fn extend(
        &mut self,
        caller: &Caller<'_, impl Proxies>,
        wish: &Wish,
        dice: &Dice,
    ) {
        let adds = !caller.turn.names_steps && dice.one_in(2);
        let body = self.extension(caller, wish, dice, if adds { "extendBy" } else { "lease" });
        self.extended(caller, caller.call(dice, ("extend", EXTEND), &body).await);
    }

    fn extended(&mut self, caller: &Caller<'_, impl Proxies>, answer: Option<Answer>) {
        let Some(answer) = answer else { return };
        if !answer.response.is_success() {
            return self.refused(caller, &answer);
        }
        self.step = answer.step().filter(|_| caller.turn.names_steps).or(self.step.take());
        if caller.now() < self.valid_until {
            let longest = answer.sent + caller.proxies.max_lease() * 1_000;
            self.valid_until = self.valid_until.max(answer.valid_until().min(longest));
            (self.renewed, self.due) = (answer.sent, due(caller.now(), self.valid_until));
        }
    }

    /// Tries the proxies in turn, until one renews or denies the lock, or the validity ends. A slow request is joined
    /// by the next one. So a holder finds each way that is open.
    async fn renew(&mut self, caller: &Caller<'_, impl Proxies>, wish: &Wish, dice: &Dice) {
        let (due, end) = (self.due, self.valid_until);
        let (mut proxy, mut next) = (caller.choose(dice), 0);
        let mut requests = FuturesUnordered::new();
        while self.due == due && !self.must_end && caller.now() < end {
            let left = end.saturating_sub(caller.now());
            if next <= caller.now() {
                let (body, limit) =
                    (self.extension(caller, wish, dice, "lease"), Duration::from_micros(left));
                requests.push(async move {
                    caller.call_within(limit, proxy, (RENEW, EXTEND), &body).await
                });
                proxy = (proxy + 1) % caller.proxies.count();
                next = caller.now() + (left / 5).max(2 * RETRY);
            }
            tokio::select! {
                biased;
                Some(answer) = requests.next() => {
                    self.extended(caller, answer);
                    next = next.min(caller.now() + (left / 12).max(RETRY));
                }
                () = sleep(next.min(end).saturating_sub(caller.now())) => {}
            }
        }
    }

    /// Keeps the lock until this time, or until it must end.
    pub(super) async fn keep(
        &mut self,
        caller: &Caller<'_, impl Proxies>,
        wish: &Wish,
        dice: &Dice,
        until: u64,
    ) {
        while !self.must_end && caller.now() < until {
            // A holder that was busy with other requests for too long has not lost its lock by a failed renewal.
            let (since, due, at) = (caller.now().max(self.due), self.due, self.valid_until);
            let is_in_time = since < due.midpoint(at);
            sleep(due.min(until).saturating_sub(caller.now())).await;
            if caller.now() < due {
                continue;
            }
            self.renew(caller, wish, dice).await;
            if self.due == due && !self.must_end {
                self.must_end = true;
                if is_in_time {
                    caller.record(|key, owner| Event::Lost { key, owner, since, at });
                }
            }
        }
    }
}
