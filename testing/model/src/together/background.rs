//! The steps beside the owner's requests: late commands, copies, leftovers, the rival and rebuilds.

use everlock::testing::explored::{Kind, Order, Verb};

use super::Config;
use super::nodes::Answer;
use super::state::{
    ALL, Action, Clock, Message, NODES, OWNER, RIVAL, Set, State, is_quorum, members,
};

/// The links of the rival, and of a proxy that deletes leftovers.
const OTHER_PROXY: usize = 3;

const fn of_rival(kind: Kind, number: u8, verb: Verb) -> Order {
    Order { owner: RIVAL, kind, number, verb }
}

impl Config {
    pub(super) fn background_actions(&self, state: &State, actions: &mut Vec<Action>) {
        let links = state.messages.chunk_by(|one, other| one.link == other.link);
        actions.extend(links.map(|all| Action::Arrive { link: all[0].link }));
        if let [last] = state.messages[..]
            && matches!(last.order.verb, Verb::Release { .. })
            && (state.owes, state.rebuilds, state.unanswered, state.may_be_stray)
                == (0, 0, 0, false)
        {
            actions.push(Action::Die);
        }
        if let Some(copying) = state.copying {
            let step = |node| {
                if copying.is_sent { Action::DeleteCopy { node } } else { Action::Copy { node } }
            };
            actions.extend(members(ALL & !copying.confirmed).map(step));
        }
        for on in 1..=ALL {
            if self.sweeps && !state.has_swept && state.requests > 0 {
                actions.push(Action::Sweep { on });
            }
            for &kind in self.rival.iter().filter(|_| !state.rival_has_tried) {
                let rival = |clock| Action::Rival { kind, clock, on };
                actions.extend([Clock::Ahead, Clock::Behind].map(rival));
            }
            if state.rival.is_some() && !state.has_deleted_stale {
                actions.push(Action::DeleteStale { on });
            }
        }
        actions.extend(state.rival.map(|_| Action::RivalReleases));
        if state.rebuilds < self.rebuilds && state.requests > 0 {
            actions.extend((0..NODES).map(|node| Action::Rebuild { node }));
        }
    }

    pub(super) fn arrive(&self, state: &mut State, link: usize) -> Option<()> {
        let first = state.messages.iter().position(|it| it.link == link)?;
        let Message { order, has_won, .. } = state.messages.remove(first);
        let (proxy, node) = (link / NODES, link % NODES);
        // A round that adopts its own copy pins that.
        let has_value = self.nodes.seen(state.nodes[node]).value(OWNER, order.kind).is_some();
        state.may_be_stray |= has_value
            && state.rebuilds > 0
            && matches!(order.verb, Verb::Acquire { adopts: true, .. });
        let answer = self.answer(state, node, order);
        if let (Verb::Extend { began_by: Some(last) }, Answer::Yes) = (order.verb, answer) {
            let value = self.nodes.seen(state.nodes[node]).value(OWNER, order.kind);
            state.has_extended_later |= value.is_some_and(|value| value.since > last);
        }
        let is_due =
            if has_won { !self.rules.spares_copies_of_grants } else { self.rules.undoes_copies };
        let may_spread = is_due && state.rebuilds > 0;
        match order.verb {
            Verb::Acquire { request, .. } if has_won && answer != Answer::Yes => {
                let undo = Order { verb: Verb::Undo { request, of_copy: false }, ..order };
                state.send((proxy, 1 << node), undo, true);
            }
            Verb::Undo { request, of_copy }
                if may_spread && (!of_copy || answer == Answer::Yes) =>
            {
                self.execute(
                    state,
                    ALL,
                    Order { verb: Verb::Undo { request, of_copy: true }, ..order },
                );
            }
            Verb::Release { tombstone: true }
                if answer == Answer::Yes && state.rebuilds > 0 && self.rules.repeats_releases =>
            {
                self.execute(state, ALL, order);
            }
            Verb::DeleteStale { .. } if answer == Answer::Blocked => {
                self.end_writer(state, node, order.number);
            }
            _ => {}
        }
        Some(())
    }

    fn end_writer(&self, state: &mut State, node: usize, cutoff: u8) {
        let Some(mut end) = self.nodes.end_of_writer(state.nodes, node, cutoff) else { return };
        if end.kind == Kind::Reader && !self.rules.finishes_downgrades {
            end = Order {
                kind: Kind::Whole,
                number: cutoff,
                verb: Verb::Release { tombstone: false },
                ..end
            };
        }
        state.send((OTHER_PROXY, 1 << node), end, false);
    }

    /// The inspection shows the lock on one of the nodes that have confirmed it. The other one may be silent.
    pub(super) fn copy(&self, state: &mut State, node: usize) -> Option<()> {
        let mut copying = state.copying?;
        let has_it = |node: usize| {
            self.nodes.seen(state.nodes[node]).value(OWNER, copying.copy.kind).is_some()
        };
        let lacks_it = state.is_clear(copying.proxy, 1 << node) && !has_it(node);
        (lacks_it && members(copying.confirmed).any(has_it)).then_some(())?;
        state.send((copying.proxy, 1 << node), copying.copy, false);
        (copying.is_sent, state.may_be_stray) = (true, true);
        state.copying = Some(copying);
        Some(())
    }

    pub(super) fn delete_copy(&self, state: &mut State, node: usize) -> Option<()> {
        let copying = state.copying.take()?;
        let verb = Verb::Release { tombstone: !self.rules.only_releases_leave_tombstones };
        // No later step has counted the copy.
        (state.step == copying.copy.number)
            .then(|| self.execute(state, 1 << node, Order { verb, ..copying.copy }))
            .map(drop)
    }

    /// Returns the nodes that have not confirmed the cutoff, if enough have.
    fn cut_off(&self, state: &mut State, on: Set, order: Order) -> Option<Set> {
        let confirmed = self.execute(state, on, order);
        (is_quorum(confirmed) || confirmed != 0 && !self.rules.cutoff_needs_quorum)
            .then_some(ALL & !confirmed)
    }

    pub(super) fn sweep(&self, state: &mut State, on: Set) -> Option<()> {
        let (number, verb) = (state.highest, Verb::Release { tombstone: true });
        let others = self.cut_off(
            state,
            on,
            Order { owner: OWNER, kind: Kind::Whole, number, verb: Verb::CutOffOwner },
        )?;
        let is_left = |kind: &Kind| {
            members(others)
                .any(|node| self.nodes.seen(state.nodes[node]).value(OWNER, *kind).is_some())
        };
        let kind = Kind::ALL.into_iter().find(is_left)?;
        state.send((OTHER_PROXY, others), Order { owner: OWNER, kind, number, verb }, false);
        state.has_swept = true;
        Some(())
    }

    pub(super) fn rival(&self, state: &mut State, kind: Kind, clock: Clock, on: Set) {
        let reading = state.read(clock);
        let token = self.token(state, reading, on);
        let acquire = of_rival(
            kind,
            token,
            Verb::Acquire { request: 0, token, follows: None, adopts: false },
        );
        state.rival = is_quorum(self.execute(state, on, acquire)).then_some((kind, token));
        state.rival_has_tried = true;
    }

    pub(super) fn delete_stale(&self, state: &mut State, on: Set) -> Option<()> {
        let ((kind, since), cutoff) = (state.rival?, state.highest);
        let others = self
            .cut_off(state, on, of_rival(kind, cutoff, Verb::CutOff))
            .filter(|others| *others != 0)?;
        state.send(
            (OTHER_PROXY, others),
            of_rival(kind, cutoff, Verb::DeleteStale { since }),
            false,
        );
        state.has_deleted_stale = true;
        Some(())
    }

    pub(super) fn release_rival(&self, state: &mut State) -> Option<()> {
        let (kind, _) = state.rival.take()?;
        self.execute(state, ALL, of_rival(kind, state.highest, Verb::Release { tombstone: true }));
        Some(())
    }

    pub(super) fn rebuild(&self, state: &mut State, node: usize) {
        let all = [node, (node + 1) % NODES, (node + 2) % NODES];
        let ids = self
            .nodes
            .rebuild([state.nodes[all[1]], state.nodes[all[2]]], self.rules.reads_tombstones);
        for (node, id) in all.into_iter().zip(ids) {
            state.nodes[node] = id;
        }
        state.rebuilds += 1;
    }
}
