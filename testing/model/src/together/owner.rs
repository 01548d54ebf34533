//! The owner's requests, as its proxies execute them.

use everlock::testing::explored::{Ask, Kind, Next, Order, Value, Verb, Wish};

use super::Config;
use super::machines::LastRound;
use super::nodes::{Answer, Id};
use super::state::{ALL, Action, Clock, Copying, OWNER, Request, Set, State, is_quorum, members};

const RELEASE: Verb = Verb::Release { tombstone: true };

const fn order(kind: Kind, number: u8, verb: Verb) -> Order {
    Order { owner: OWNER, kind, number, verb }
}

const fn bit(kind: Kind) -> u8 {
    1 << kind as u8
}

impl Config {
    pub(super) fn requests(&self, state: &State, actions: &mut Vec<Action>) {
        let is_allowed = |request: &&Request| match (request, state.holds) {
            (Request::Write | Request::Refused, holds) => {
                holds.is_none_or(|kind| kind == Kind::Whole)
            }
            (Request::Read, holds) => holds.is_none_or(|kind| kind == Kind::Reader),
            (Request::Extend | Request::Renew, holds) => holds.is_some(),
            (Request::Upgrade, holds) => holds == Some(Kind::Reader),
            (Request::Downgrade, holds) => {
                holds.or(state.downgrades).is_some_and(|kind| kind != Kind::Reader)
            }
            (Request::Release | Request::ReleaseByName, _) => state.owes != 0,
        };
        let next = self.script.get(usize::from(state.requests)).copied().unwrap_or_default();
        for &request in next.iter().filter(is_allowed) {
            for (clock, on) in
                Clock::ALL.into_iter().flat_map(|it| (0..=ALL).map(move |on| (it, on)))
            {
                // At first, all nodes are alike, and so are the proxies.
                let is_first = state.requests == 0 && !state.rival_has_tried;
                let is_new = !is_first || (on + 1).is_power_of_two() && clock == Clock::Ahead;
                if is_new && state.is_clear(clock.proxy(), on) {
                    actions.push(Action::Ask { request, clock, on });
                }
            }
        }
    }

    /// Executes an order on these nodes. Returns those that have answered yes.
    pub(super) fn execute(&self, state: &mut State, on: Set, order: Order) -> Set {
        members(on)
            .filter(|node| self.answer(state, *node, order) == Answer::Yes)
            .map(|node| 1 << node)
            .sum()
    }

    pub(super) fn answer(&self, state: &mut State, node: usize, order: Order) -> Answer {
        self.reply(state, node, order).0
    }

    pub(super) fn reply(&self, state: &mut State, node: usize, mut order: Order) -> (Answer, Id) {
        let is_recorded = match &mut order.verb {
            Verb::Extend { began_by } => {
                began_by.take_if(|_| !self.rules.extension_spares_later);
                self.rules.extension_is_recorded
            }
            Verb::Release { .. } => self.rules.release_is_recorded,
            Verb::RecordStep => self.rules.shown_step_is_recorded,
            _ => true,
        };
        let (next, answer, reply) = self.nodes.execute(state.nodes[node], order, is_recorded);
        state.nodes[node] = next;
        (answer, reply)
    }

    fn values(&self, state: &State, on: Set, kind: Kind) -> Vec<Value> {
        members(on)
            .filter_map(|node| self.nodes.seen(state.nodes[node]).value(OWNER, kind))
            .collect()
    }

    /// A token that these nodes accept. A client learns it from a round that fails.
    pub(super) fn token(&self, state: &mut State, reading: u8, on: Set) -> u8 {
        let floors = members(on).map(|node| self.nodes.seen(state.nodes[node]).floor + 1);
        let token = floors.fold(reading, u8::max);
        state.highest = state.highest.max(token);
        token
    }

    pub(super) fn ask(
        &self,
        state: &mut State,
        request: Request,
        clock: Clock,
        on: Set,
    ) -> Option<()> {
        state.requests += 1;
        let step = Some(state.step);
        let writer = state.downgrades.take().filter(|_| request == Request::Downgrade);
        state.holds = state.holds.or(writer);
        match request {
            Request::Write => self.acquire(state, (Kind::Whole, None), clock, on),
            Request::Read => self.acquire(state, (Kind::Reader, None), clock, on),
            Request::Refused => self.refuse(state, clock, on),
            Request::Upgrade => self.acquire(state, (Kind::Upgrade, step), clock, on),
            Request::Downgrade => self.acquire(state, (Kind::Reader, step), clock, on),
            Request::Extend => self.extend(state, (state.holds?, None), clock, on),
            Request::Renew => self.extend(state, (state.holds?, step), clock, on),
            Request::Release => self.release(state, clock, on),
            Request::ReleaseByName => {
                is_quorum(on).then(|| self.release_by_name(state, clock, on))??;
            }
        }
        Some(())
    }

    /// Whether the attempt begins with a round that adopts. The one before it has changed nothing.
    fn adopts(&self, state: &State, kind: Kind, on: Set) -> bool {
        let has_it = |node: &usize| !self.values(state, 1 << node, kind).is_empty();
        let own: Set = members(ALL).filter(has_it).map(|node| 1 << node).sum();
        own != 0 && !is_quorum(on & !own) || !self.rules.adopts_to_win
    }

    fn refuse(&self, state: &mut State, clock: Clock, on: Set) {
        let (request, reading) = (state.requests, state.read(clock));
        let (token, adopts) = (self.token(state, reading, on), !self.rules.adopts_to_win);
        let acquire = Verb::Acquire { request, token, follows: None, adopts };
        for verb in [acquire, Verb::Undo { request, of_copy: false }] {
            self.follow(state, (clock.proxy(), on), order(Kind::Whole, token, verb));
        }
    }

    fn acquire(
        &self,
        state: &mut State,
        (kind, follows): (Kind, Option<u8>),
        clock: Clock,
        on: Set,
    ) {
        let (proxy, request, reading) = (clock.proxy(), state.requests, state.read(clock));
        let (least, downgrades) =
            (self.token(state, reading, on), kind == Kind::Reader && follows.is_some());
        let ask = Ask {
            kind,
            request,
            follows,
            clock: reading,
            least,
            adopts: self.adopts(state, kind, on),
            is_fresh: false,
            tries_once: false,
            first: None,
        };
        let LastRound { acquire, has_won, granted, undone } = self.attempt(state, on, ask);
        let number = acquire.number;
        let undo = order(kind, number, Verb::Undo { request, of_copy: false });
        state.send((proxy, ALL & !on), acquire, has_won);
        if !has_won {
            // The undo is late on the nodes that have taken the lock, too.
            state.send((proxy, undone & (!on | granted)), undo, false);
            self.execute(state, undone & on & !granted, undo);
            state.unanswered += 1;
            if downgrades {
                state.lacks_step = true;
                (state.downgrades, state.owes) = (state.holds.take(), state.owes | bit(kind));
            }
            return;
        }
        self.execute(state, undone, undo);
        state.owes =
            if follows.is_some() { state.owes & !state.holds.map_or(0, bit) } else { state.owes }
                | bit(kind);
        (state.holds, state.step, state.confirmed) = (Some(kind), number, granted);
        state.lacks_step &= kind != Kind::Reader;
        state.may_be_stray |= request > 1 && on != ALL;
        self.plan_copies(state, proxy, order(kind, number, Verb::Copy { since: number }), granted);
        if kind == Kind::Upgrade {
            self.follow(state, (proxy, on), order(kind, number, Verb::Extend { began_by: None }));
        }
        if let Some(step) = follows.filter(|_| downgrades) {
            for writer in [Kind::Whole, Kind::Upgrade] {
                self.follow(state, (proxy, on), order(writer, step.min(number), RELEASE));
            }
        }
    }

    /// Sends an order to all nodes, which is as late as the request before it.
    pub(super) fn follow(&self, state: &mut State, (proxy, on): (usize, Set), order: Order) -> Set {
        let done = self.execute(state, on, order);
        state.send((proxy, ALL & !on), order, false);
        if order.verb == RELEASE && on != ALL && self.rules.stores_tombstones {
            self.execute(state, on, Order { verb: Verb::Bury, ..order });
        }
        done
    }

    fn plan_copies(&self, state: &mut State, proxy: usize, copy: Order, confirmed: Set) {
        let copying = Copying { proxy, copy, confirmed, is_sent: false };
        state.copying = (self.copies && confirmed != ALL).then_some(copying);
    }

    fn extend(&self, state: &mut State, (kind, step): (Kind, Option<u8>), clock: Clock, on: Set) {
        let wish = Wish { releases: false, kind, step, clock: state.read(clock) };
        let (end, extended) = self.run(state, (clock.proxy(), on), wish);
        let since = self.values(state, extended, kind).iter().map(|value| value.since).min();
        if let (Next::Step(number), Some(since)) = (end, since) {
            (state.step, state.confirmed) = (number, extended);
            self.plan_copies(
                state,
                clock.proxy(),
                order(kind, number, Verb::Copy { since }),
                extended,
            );
        } else {
            state.unanswered += 1;
        }
    }

    fn release(&self, state: &mut State, clock: Clock, on: Set) {
        let up_to = if self.rules.release_names_step { state.step } else { state.read(clock) };
        let (owes, to) = (state.owes, (clock.proxy(), on));
        (state.holds, state.confirmed) = (None, 0);
        for kind in Kind::ALL.into_iter().filter(|kind| owes & bit(*kind) != 0) {
            let asks = state.lacks_step && kind == Kind::Reader;
            let wish = Wish {
                releases: true,
                kind,
                step: Some(if asks { 0 } else { up_to }),
                clock: up_to,
            };
            match self.run(state, to, wish).0 {
                Next::Ended => state.owes &= !bit(kind),
                Next::Step(shown) => state.step = state.step.max(shown),
                _ => continue,
            }
            state.lacks_step &= !asks;
        }
    }

    /// `None` if it fails. The owner must not use its id again then.
    fn release_by_name(&self, state: &mut State, clock: Clock, on: Set) -> Option<()> {
        let (owes, to, clock) = (state.owes, (clock.proxy(), on), state.read(clock));
        (state.holds, state.owes, state.confirmed) = (None, 0, 0);
        let mut kinds = Kind::ALL.into_iter().filter(|kind| owes & bit(*kind) != 0);
        let ends = |kind| {
            self.run(state, to, Wish { releases: true, kind, step: None, clock }).0 == Next::Ended
        };
        kinds.all(ends).then_some(())
    }
}
