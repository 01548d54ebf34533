//! One acquisition of a lock, from its grant to its release: a state machine that owns the renewals, the conversions,
//! the signal and the clean-up.
//!
//! ```text
//! Held ── begin_conversion ──▶ Converting ── finish_conversion ──▶ Held
//! Held ── lose ──▶ Revoked, or else Ended
//! Held, Converting ── leave_to_successor ──▶ Ended
//! any  ── release, abandon, undo ──▶ Ended
//! ```
//!
//! Invariants:
//! - Only the present term is renewed, and only while it is `Held`. It then has either an alarm or a task.
//! - A term keeps its alarm while it is `Converting`, so that the watchdog sees the end of its validity.
//! - A loss is reported once, after the validity has ended, and no later than this process knows that it does.
//! - The state names all that is left to release, so it does not matter where the guard is dropped.
//! - The state is not locked while commands are sent or handlers run.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::renewal::{GuardOptions, Renewals, Renewer, SharedLimit};
use super::{Held, Loss, Signal};
use crate::client::grant::Grant;
use crate::client::guard::Control;
use crate::client::guard::renewal::{check_time_limit, loss_of};
use crate::client::hold::RevocationCheck;
use crate::clock::Moment;
use crate::error::Error;
use crate::observer::Event;
use crate::protocol::quorum::HoldOutcome;
use crate::protocol::shared::Access;
use crate::protocol::validity::{Limit, LossReason, SHORTEST_INTERVAL, TimeLimit};
use crate::runtime::Scope;
use crate::runtime::renewal::{Alarm, Sleeper};
use crate::runtime::thread::{call_handlers, call_observer, is_own_thread, let_go};

/// One acquisition.
pub(super) struct Holding {
    pub(super) renewer: Arc<Renewer>,
    pub(super) options: GuardOptions,
    pub(super) limit: SharedLimit,
    /// The minimum and the maximum hold count from here.
    since: Moment,
    signal: Arc<Signal>,
    state: Mutex<State>,
    /// Whether a later request of this client, its *successor*, has asked for one of its locks with the same owner id.
    has_successor: AtomicBool,
}

impl Holding {
    /// Begins to hold a lock. The caller must end that with [`Self::release`] or [`Self::abandon`].
    pub(super) fn begin(
        renewer: &Arc<Renewer>,
        grant: Grant,
        options: GuardOptions,
    ) -> (Arc<Self>, Held) {
        let (since, state) = (renewer.group.now(), Mutex::new(State::Ended));
        let hold = Self {
            renewer: Arc::clone(renewer),
            limit: SharedLimit::of_grant(renewer.group.env.settings.drift, &grant, &options, since),
            options,
            since,
            signal: Arc::default(),
            state,
            has_successor: AtomicBool::new(false),
        };
        let hold = Arc::new(hold);
        (Arc::clone(&hold), hold.begin_term(grant, since))
    }

    /// The present term; `None` if the lock is lost.
    pub(super) fn term(&self) -> Option<Arc<Term>> {
        let State::Held(term) = &*self.state.lock() else { return None };
        Some(Arc::clone(term))
    }

    /// Whether the minimum hold is not over yet.
    pub(super) fn is_within_minimum(&self) -> bool {
        !self.options.min_hold.is_zero() && self.age(self.since) < self.options.min_hold
    }

    /// Changes the reason of an expiry to `HeldTooLong` if the lock has reached its time limit, so that it does not
    /// look like an outage. Otherwise it notes whether a failover has caused the expiry.
    fn explain(&self, term: &Term, loss: Loss) -> Loss {
        let (leases, end) =
            (self.renewer.group.leases(self.options.lease), term.grant.valid_until());
        if loss.reason != LossReason::Expired {
            loss
        } else if self.limit.time().is_some_and(|limit| limit.is_reached(leases, end)) {
            Loss { reason: LossReason::HeldTooLong, ..loss }
        } else {
            Loss { is_in_failover: term.renewals.has_met_failover(), ..loss }
        }
    }

    /// Ends the acquisition, since this term has lost the lock. Does nothing if the term is over.
    pub(super) fn lose(&self, term: &Arc<Term>, loss: Loss) {
        let loss = self.explain(term, loss);
        if self.signal_loss(term, loss) {
            self.call_handlers(term);
            self.finish_loss(term, loss);
        }
    }

    /// Ends the acquisition after a loss that the watchdog has found. It leaves all that may block to other threads.
    fn expire(self: Arc<Self>, term: &Arc<Term>, loss: Loss) {
        let loss = self.explain(term, loss);
        let report = if self.signal_loss(term, loss) {
            Self::finish_loss
        } else if self.signal_failed_conversion(term, loss) {
            Self::report_loss
        } else {
            return let_go(self);
        };
        self.call_handlers(term);
        let term = Arc::clone(term);
        call_observer(self.renewer.group.env.background.runtime_for_callbacks(), move || {
            term.scope.run(|| report(&self, &term, loss));
        });
    }

    /// Stops the renewals, ends the validity and signals the loss. Returns `false` instead if the term is already over.
    fn signal_loss(&self, term: &Arc<Term>, loss: Loss) -> bool {
        let mut state = self.state.lock();
        if !state.holds(term) {
            return false;
        }
        *state = if loss.is_revoked { State::Revoked(Arc::clone(term)) } else { State::Ended };
        self.stop_renewing(term);
        term.promised.get_or_init(|| term.grant.valid_until());
        term.grant.expire();
        self.signal.end(Some(loss));
        true
    }

    fn finish_loss(&self, term: &Term, loss: Loss) {
        self.report_loss(term, loss);
        if !loss.is_revoked {
            // Nodes may have executed an extension whose response was lost.
            self.finish_in_background(term);
        }
        if loss.is_revoked || !self.options.min_hold.is_zero() {
            self.release_at_limit(term);
        }
    }

    /// Schedules a release for the time limit, if the lock has one. A revocation or a minimum hold can keep a lock on
    /// the nodes after its loss.
    fn release_at_limit(&self, term: &Term) {
        let (leases, now) =
            (self.renewer.group.leases(self.options.lease), self.renewer.group.now());
        let promised = term.promised.get().copied().unwrap_or(now);
        if let Some(time) = self.limit.time().and_then(|it| it.release_at(leases, promised, now)) {
            self.renewer.release_at(time.max(self.since + self.options.min_hold), &term.grant);
        }
    }

    /// Ends the acquisition as lost, since a later request has its owner id. Nothing is released.
    pub(super) fn leave_to_successor(&self) {
        self.has_successor.store(true, Ordering::SeqCst);
        let mut state = self.state.lock();
        let (State::Held(term) | State::Converting(term)) = &*state else { return };
        let term = Arc::clone(term);
        *state = State::Ended;
        self.stop_renewing(&term);
        term.grant.expire();
        let is_first = self.signal.end(Some(Loss::GONE));
        drop(state);
        if is_first {
            self.call_handlers(&term);
            self.report_loss(&term, Loss::GONE);
        }
    }

    /// Ends this term and its renewals, so that another one can follow. Fails if the lock is lost.
    pub(super) fn begin_conversion(&self, term: &Arc<Term>) -> Result<(), Error> {
        if !term.grant.is_valid() {
            self.lose(term, Loss::EXPIRED);
        }
        let mut state = self.state.lock();
        if !state.holds(term) {
            return Err(Error::Lost);
        }
        *state = State::Converting(Arc::clone(term));
        term.over.notify_one();
        drop(state);
        self.report_released(term, None);
        Ok(())
    }

    /// Begins a new term with the `grant` of a conversion. `promised` is the end of the validity that the holder has
    /// read in the `last` term.
    ///
    /// It fails if a loss was signalled during the conversion. It then releases the new lock, unless a successor has
    /// it.
    pub(super) fn finish_conversion(
        self: &Arc<Self>,
        last: &Term,
        promised: Moment,
        grant: Grant,
    ) -> Result<Held, Error> {
        self.limit.pass_to(&grant, promised);
        let held = self.begin_term(grant, self.renewer.group.now());
        self.stop_renewing(last);
        if self.signal.loss().is_some() {
            if self.has_successor.load(Ordering::SeqCst) {
                self.leave_to_successor();
            }
            self.abandon();
            return Err(Error::Lost);
        }
        Ok(held)
    }

    /// Reports that a conversion has found the lock lost. Whatever the conversion has left on the nodes is released
    /// when the guard ends.
    pub(super) fn fail_conversion(&self, term: &Arc<Term>, loss: Loss) {
        if self.signal_failed_conversion(term, loss) {
            self.call_handlers(term);
            self.report_loss(term, loss);
        }
    }

    /// Signals a loss during a conversion. Returns `false` if the conversion is over, or if its loss was signalled
    /// before.
    fn signal_failed_conversion(&self, term: &Arc<Term>, loss: Loss) -> bool {
        let state = self.state.lock();
        if !state.converts(term) {
            return false;
        }
        self.stop_renewing(term);
        term.grant.expire();
        self.signal.end(Some(loss))
    }

    fn call_handlers(&self, term: &Arc<Term>) {
        if !is_own_thread() {
            self.signal.notify();
        } else if self.signal.has_handlers() {
            let (signal, term) = (Arc::clone(&self.signal), Arc::clone(term));
            let runtime = self.renewer.group.env.background.runtime_for_callbacks();
            call_handlers(runtime, move || term.scope.run(|| signal.notify()));
        }
    }

    /// Tells the observer of the loss.
    fn report_loss(&self, term: &Term, loss: Loss) {
        self.renewer.group.env.report_loss(
            term.grant.resource().as_str(),
            loss.reason,
            self.age(term.since),
            loss.is_in_failover,
        );
    }

    /// Releases the lock, and waits for the nodes. `kept` is the minimum hold that the lock of a job has got at the end
    /// of its run.
    pub(super) async fn release(&self, kept: Option<Duration>) -> Result<(), Error> {
        match self.end() {
            State::Held(term) if self.needs_release(&term) => {
                let (lock, age) = (term.grant.with_minimum(), self.age(term.since));
                let lock = lock.min_hold(kept.unwrap_or_default());
                self.renewer.releaser.release_with_age(lock, Some(age)).await.map(drop)
            }
            State::Held(term) => {
                self.report_released(&term, Some(HoldOutcome::Done));
                if self.must_stay(&term) {
                    let check = RevocationCheck::of(&self.renewer.releaser, &term.grant);
                    Box::pin(check.release_if_revoked()).await;
                }
                Ok(())
            }
            State::Revoked(term) => {
                // If this fails, it is repeated in the background.
                let _ = self.renewer.releaser.release_with_age((&*term.grant).into(), None).await;
                Err(Error::Lost)
            }
            state => {
                self.clean_up(state);
                Err(Error::Lost)
            }
        }
    }

    /// Ends the acquisition in the background. Does nothing after [`Self::release`].
    pub(super) fn abandon(&self) {
        self.clean_up(self.end());
    }

    /// Like [`Self::abandon`], but it also ends the minimum hold.
    pub(super) fn undo(&self) {
        match self.end() {
            State::Held(term) => {
                self.report_released(&term, None);
                self.renewer.releaser.release_in_background(&term.grant);
            }
            last => self.clean_up(last),
        }
    }

    fn begin_term(self: &Arc<Self>, grant: Grant, now: Moment) -> Held {
        let (grant, signal) = (Arc::new(grant), Arc::clone(&self.signal));
        let (weak, has_max_hold) = (Arc::<Self>::downgrade(self), self.options.max_hold.is_some());
        let held = Held { grant: Arc::clone(&grant), signal, hold: weak, has_max_hold };
        let (renewals, first) = Renewals::begin(
            &self.renewer,
            &grant,
            &self.options,
            self.limit.get(),
            (self.since, now),
        );
        let term = Arc::new(Term {
            grant,
            since: now,
            hold: Arc::downgrade(self),
            renewals,
            alarm: Mutex::default(),
            promised: OnceLock::new(),
            over: Notify::new(),
            scope: Scope::with_span_if(self.renewer.group.env.observer.is_some()),
        });
        *self.state.lock() = State::Held(Arc::clone(&term));
        self.renew_at(&term, now, first);
        held
    }

    fn renew_at(&self, term: &Arc<Term>, now: Moment, time: Moment) {
        // The new alarm may ring on another thread at once. The mutex keeps that thread from storing the following
        // alarm before this one is stored.
        let mut alarm = term.alarm.lock();
        let next = self.renewer.alarms.set(now, time, Arc::<Term>::clone(term));
        if let Some(last) = alarm.replace(next) {
            self.renewer.alarms.cancel(last);
        }
    }

    /// Renews the term if that is due, and then sets the next alarm or signals the loss.
    async fn renew(self: Arc<Self>, term: Arc<Term>) {
        if !self.state.lock().holds(&term) {
            return;
        }
        let turn = tokio::select! {
            biased;
            () = term.over.notified() => return,
            turn = term.renewals.take_turn(&self.renewer, &term.grant, &self.limit) => turn,
        };
        match turn {
            Ok(next) => self.renew_at(&term, self.renewer.group.now(), next),
            Err(loss) => self.lose(&term, loss),
        }
        let state = self.state.lock();
        if !state.holds(&term) && !state.converts(&term) {
            // The term may have ended just before it got this alarm.
            self.stop_renewing(&term);
        }
    }

    fn stop_renewing(&self, term: &Term) {
        term.over.notify_one();
        if let Some(alarm) = term.alarm.lock().take() {
            self.renewer.alarms.cancel(alarm);
        }
    }

    /// Ends the renewals and the signal. Returns the last state, which names what is left to release.
    fn end(&self) -> State {
        let last = std::mem::replace(&mut *self.state.lock(), State::Ended);
        if let State::Held(term) | State::Converting(term) = &last {
            self.stop_renewing(term);
            self.signal.end(None);
            self.signal.notify();
        }
        last
    }

    /// Releases in the background what is left in this state. A revocation ends the minimum hold.
    fn clean_up(&self, last: State) {
        match last {
            State::Held(term) => {
                self.report_released(&term, None);
                // `needs_release` comes first, because it ends the validity of a lock that stays for its minimum hold.
                if self.needs_release(&term) || self.must_stay(&term) {
                    self.finish_in_background(&term);
                }
            }
            State::Revoked(term) => self.renewer.releaser.release_in_background(&term.grant),
            State::Converting(term) if self.signal.is_revoked() || !self.is_within_minimum() => {
                let whole = term.grant.whole();
                let releaser = &self.renewer.releaser;
                releaser.release_exclusive(&whole, None);
                releaser.release_key_in_background(&whole.entry(Access::Read));
            }
            State::Converting(term) => self.finish_in_background(&term),
            State::Ended => {}
        }
    }

    /// Releases the lock of a term. It stays for its minimum hold, unless it is revoked.
    fn finish_in_background(&self, term: &Term) {
        if self.must_stay(term) {
            drop(RevocationCheck::of(&self.renewer.releaser, &term.grant));
        } else {
            self.renewer.releaser.finish_in_background(&term.grant);
        }
    }

    /// Whether the nodes must get a release. If not, the lock has gone to the next section of this process, or stays
    /// for its minimum hold, and this term is no longer valid.
    fn needs_release(&self, term: &Term) -> bool {
        let grant = &term.grant;
        if grant.next_tokens.is_some() && self.renewer.releaser.pass_on_locally(grant) {
            return false;
        }
        let must_stay = self.must_stay(term);
        if must_stay {
            grant.expire();
        }
        !must_stay
    }

    /// Whether the lock must stay until its lease ends. That covers a minimum hold that the nodes don't keep.
    fn must_stay(&self, term: &Term) -> bool {
        !term.grant.has_minimum() && self.is_within_minimum()
    }

    fn age(&self, since: Moment) -> Duration {
        self.renewer.group.now().saturating_since(since)
    }

    /// Reports a release without the nodes' responses.
    fn report_released(&self, term: &Term, outcome: Option<HoldOutcome>) {
        let group = &self.renewer.group;
        if group.env.observer.is_some() {
            let held = Some(self.age(term.since));
            group.env.event(&Event::Released { outcome, held, took: Duration::ZERO });
        }
    }

    /// Renews the present term, and the next one if a conversion has ended it meanwhile. The holder may have chosen a
    /// `lease`.
    async fn renew_now(&self, lease: Option<Duration>) -> Result<(), Error> {
        loop {
            let Some(term) = self.term() else {
                if !matches!(*self.state.lock(), State::Converting(_)) {
                    return Err(Error::Lost);
                }
                tokio::time::sleep(SHORTEST_INTERVAL).await;
                continue;
            };
            self.limit.apply_to(&term.grant);
            let (renewer, renewals, grant) = (&*self.renewer, &term.renewals, &term.grant);
            let extended = match lease {
                Some(lease) => renewals.extend_to(renewer, grant, self.limit.time(), lease).await,
                None => renewals.extend(renewer, grant, self.limit.get()).await,
            };
            if self.term().is_none_or(|present| !Arc::ptr_eq(&present, &term)) {
                continue;
            }
            return match extended {
                Ok(_) => Ok(()),
                Err(error) => match loss_of(&error, &term.grant) {
                    Some(loss) => {
                        self.lose(&term, loss);
                        Err(Error::Lost)
                    }
                    // The reply took longer than the short lease that the nodes have confirmed. The earlier validity
                    // still holds.
                    None if matches!(error, Error::Lost) && term.grant.is_valid() => Ok(()),
                    None => Err(error),
                },
            };
        }
    }
}

/// Lets a `Held` act on its acquisition: it can move the time limit, extend the lease, or give the lock up as lost.
///
/// Invariant: these methods change no alarm. A guard's alarm rings after each third of its validity, and the renewal
/// then reads the limit. So the renewals go on towards a new limit even if the caller's future is dropped.
impl Control for Holding {
    fn move_limit(&self, time: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let minimum = self.options.min_hold.saturating_sub(self.age(self.since));
            check_time_limit(time, minimum, self.options.max_hold)?;
            // A lock that has just reached its limit keeps that as the reason of its loss.
            if let Some(term) = self.term().filter(|term| !term.grant.is_valid()) {
                self.lose(&term, Loss::EXPIRED);
            }
            self.limit.set(Limit::Time(TimeLimit(self.renewer.group.now() + time)));
            self.renew_now(None).await
        })
    }

    fn rest(&self) -> Option<Duration> {
        Some(self.limit.time()?.0.saturating_since(self.renewer.group.now()))
    }

    fn extend(&self, lease: Duration) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.renew_now(Some(lease)))
    }

    fn expiry(&self) -> Option<Loss> {
        // Another thread may have signalled the loss since the caller has looked at the signal.
        let Some(term) = self.term() else { return self.signal.loss() };
        if term.grant.is_valid() {
            return None;
        }
        let ended = term.renewals.end(&term.grant, self.renewer.group.now());
        let loss = ended.err().map_or(Loss::EXPIRED, Loss::of);
        // A release or a conversion also ends the validity, but ends the term first. So this is an expiry only if the
        // term is still the present one.
        let is_present = self.state.lock().holds(&term);
        if is_present { Some(self.explain(&term, loss)) } else { self.signal.loss() }
    }

    fn disown(&self) {
        self.leave_to_successor();
        *self.state.lock() = State::Ended;
    }
}

/// The part of an acquisition from one grant to the next conversion. A lock that is never converted has one term.
pub(super) struct Term {
    pub(super) grant: Arc<Grant>,
    since: Moment,
    hold: Weak<Holding>,
    renewals: Renewals,
    /// The last alarm for its next renewal.
    alarm: Mutex<Option<Alarm>>,
    /// When its validity would have ended, had the lock not been lost. The holder may have read that time.
    promised: OnceLock<Moment>,
    /// Ends a renewal that is under way.
    over: Notify,
    /// The caller's span shows which lock was renewed or lost.
    scope: Scope,
}

impl Sleeper for Term {
    fn wake(self: Arc<Self>) {
        let Some(hold) = self.hold.upgrade() else { return };
        let background = Arc::clone(&hold.renewer.group.env.background);
        background.spawn(move || {
            let (hold, term) = (Arc::clone(&hold), Arc::clone(&self));
            async move { term.scope.poll(hold.renew(Arc::clone(&term))).await }
        });
    }

    fn expire(self: Arc<Self>, by: Moment) -> Option<Moment> {
        let end = self.renewals.end(&self.grant, by);
        if let Err(reason) = end
            && let Some(hold) = self.hold.upgrade()
        {
            hold.expire(&self, Loss::of(reason));
        }
        let_go(self);
        end.ok()
    }
}

enum State {
    Held(Arc<Term>),
    /// The owner may have the lock of this term, or that of the next one.
    Converting(Arc<Term>),
    /// The lock is lost, but keeps others out while the work ends.
    Revoked(Arc<Term>),
    /// Nothing is left to release.
    Ended,
}

impl State {
    fn holds(&self, term: &Arc<Term>) -> bool {
        matches!(self, Self::Held(present) if Arc::ptr_eq(present, term))
    }

    fn converts(&self, term: &Arc<Term>) -> bool {
        matches!(self, Self::Converting(present) if Arc::ptr_eq(present, term))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Redlock;
    use crate::protocol::validity::LossReason;

    /// `Held::loss` first finds no signal, and then asks for an expiry. The loss may be signalled between the two.
    #[tokio::test(start_paused = true)]
    async fn an_expiry_is_also_found_after_its_signal() {
        let redlock = Redlock::builder().memory_nodes(1).connect().await.unwrap();
        let guard = redlock.mutex("a").time_limit(Duration::from_secs(1)).lock().await.unwrap();
        let held = guard.held();
        let holding = held.hold.upgrade().unwrap();
        assert!(holding.expiry().is_none());
        held.lost().await;
        assert_eq!(holding.expiry().map(|loss| loss.reason), Some(LossReason::HeldTooLong));
    }
}
