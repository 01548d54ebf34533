//! Runs the library's state machines for acquires, extensions and releases. Each runs only once for each history of replies.
//!
//! The library has no switches. A rule is switched off by changing what reaches the nodes, or what they answer.

use std::collections::HashMap;
use std::sync::Arc;

use everlock::testing::explored::{
    self as explored, Aside, Ask, Attempt, Happening, Kind, Next, Order, Proxy, Stage, Verb, Wish,
};
use parking_lot::RwLock;

use super::Config;
use super::nodes::{Answer, Id};
use super::state::{ALL, NODES, OWNER, Set, State, members};

/// The replies to a round.
type Replies = [Option<Id>; NODES];

#[derive(Debug, Default)]
struct Tables {
    runs: Vec<Proxy>,
    starts: HashMap<Wish, (usize, Order)>,
    rounds: HashMap<(usize, Replies), (usize, Next, Aside)>,
}

#[derive(Debug, Default)]
pub(super) struct Machines(RwLock<Tables>);

impl Machines {
    fn start(&self, wish: Wish) -> (usize, Order) {
        if let Some(known) = self.0.read().starts.get(&wish) {
            return *known;
        }
        let (proxy, mut tables) = (Proxy::new(wish), self.0.write());
        let result = (tables.runs.len(), proxy.order());
        tables.runs.push(proxy);
        tables.starts.insert(wish, result);
        result
    }

    fn answer(
        &self,
        run: usize,
        replies: Replies,
        read: impl Fn(Id) -> explored::Answer,
    ) -> (usize, Next, Aside) {
        if let Some(known) = self.0.read().rounds.get(&(run, replies)) {
            return *known;
        }
        let mut proxy = self.0.read().runs[run].clone();
        let (next, aside) = proxy.answer(replies.map(|id| id.map(&read)));
        let mut tables = self.0.write();
        let result = (tables.runs.len(), next, aside);
        tables.runs.extend(matches!(next, Next::Ask(_)).then_some(proxy));
        tables.rounds.insert((run, replies), result);
        result
    }
}

/// The state of an attempt: its number in the table, and what a model reads of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Run {
    id: usize,
    pub(super) stage: Stage,
    pub(super) round: Order,
    pub(super) expects_release: bool,
}

/// The orders that an attempt sends, each with its nodes.
type Sent = Arc<[(Set, Order)]>;

#[derive(Debug, Default)]
struct AttemptTables {
    states: Vec<Attempt>,
    ids: HashMap<String, usize>,
    starts: HashMap<Ask, Run>,
    steps: HashMap<(usize, Happening<Id>), (Run, Sent)>,
}

impl AttemptTables {
    fn run(&mut self, attempt: Attempt) -> Run {
        let Attempt { stage, round, expects_release, .. } = attempt;
        let id = *self.ids.entry(format!("{attempt:?}")).or_insert_with(|| {
            self.states.push(attempt);
            self.states.len() - 1
        });
        Run { id, stage, round, expects_release }
    }
}

#[derive(Debug, Default)]
pub(super) struct Attempts(RwLock<AttemptTables>);

impl Attempts {
    pub(super) fn start(&self, ask: Ask) -> Run {
        if let Some(known) = self.0.read().starts.get(&ask) {
            return *known;
        }
        let mut tables = self.0.write();
        let run = tables.run(Attempt::new(ask));
        tables.starts.insert(ask, run);
        run
    }

    pub(super) fn handle(
        &self,
        run: Run,
        happening: Happening<Id>,
        read: impl Fn(Id) -> explored::Answer,
    ) -> (Run, Sent) {
        if let Some(known) = self.0.read().steps.get(&(run.id, happening)) {
            return known.clone();
        }
        let mut attempt = self.0.read().states[run.id].clone();
        let sent = attempt.handle(match happening {
            Happening::Reply(node, id) => Happening::Reply(node, read(id)),
            Happening::Unreachable(node) => Happening::Unreachable(node),
            Happening::TimeOut => Happening::TimeOut,
            Happening::Leave => Happening::Leave,
            Happening::Take => Happening::Take,
        });
        let mut tables = self.0.write();
        let result = (tables.run(attempt), Sent::from(sent));
        tables.steps.insert((run.id, happening), result.clone());
        result
    }
}

/// The last round of an attempt.
pub(super) struct LastRound {
    pub(super) acquire: Order,
    pub(super) has_won: bool,
    /// The nodes that have granted it, and those on which the attempt undoes it.
    pub(super) granted: Set,
    pub(super) undone: Set,
}

impl Config {
    /// Runs an attempt to its end, while only the nodes `on` answer. Its earlier rounds never reach the others, and are
    /// undone at once: the model [`attempt`](super::attempt) has those that are late.
    pub(super) fn attempt(&self, state: &mut State, on: Set, ask: Ask) -> LastRound {
        let mut run = self.attempts.start(ask);
        loop {
            let (asked, mut granted, mut undone) = (run.round, 0, 0);
            state.highest = state.highest.max(asked.number);
            let number = if self.rules.number_follows_token { asked.number } else { ask.clock };
            let acquire = Order { number, ..asked };
            let mut happen = |run: &mut Run, happening| {
                if run.round == asked {
                    let (next, sent) =
                        self.attempts.handle(*run, happening, |id| self.nodes.reply(id));
                    let undos = sent.iter().filter(|(_, order)| order.number == asked.number);
                    (*run, undone) = (next, undos.fold(undone, |all, (nodes, _)| all | nodes));
                }
            };
            for node in members(on) {
                let (answer, reply) = self.reply(state, node, acquire);
                granted |= Set::from(answer == Answer::Yes) << node;
                happen(&mut run, Happening::Reply(node, reply));
            }
            while (run.stage, run.round) == (Stage::Voting, asked) {
                happen(&mut run, Happening::TimeOut);
            }
            if run.stage != Stage::Voting {
                return LastRound { acquire, has_won: run.stage == Stage::Won, granted, undone };
            }
            let verb = Verb::Undo { request: ask.request, of_copy: false };
            self.execute(state, on & undone, Order { verb, ..acquire });
        }
    }

    /// Runs a request to its end, while only the nodes `on` answer. Returns those that have said yes in its last round.
    pub(super) fn run(
        &self,
        state: &mut State,
        (proxy, on): (usize, Set),
        wish: Wish,
    ) -> (Next, Set) {
        let (mut run, mut order) = self.machines.start(wish);
        let (mut replies, mut last) = (Replies::default(), None);
        let read = |id| match self.nodes.reply(id) {
            reply if wish.releases || self.rules.extension_catches_up => reply,
            reply => reply.without_number(),
        };
        loop {
            let is_release = matches!(order.verb, Verb::Release { .. });
            let spares = is_release && last.is_some() && !self.rules.release_repeats_everywhere;
            let reached = if spares { on & self.having(state, OWNER, &[wish.kind]) } else { on };
            let mut agreed = 0;
            for node in members(reached) {
                let (answer, reply) = self.reply(state, node, order);
                agreed |= Set::from(answer == Answer::Yes) << node;
                replies[node] = Some(reply);
            }
            // The other orders delete nothing, and neither does one that is merely repeated.
            if (is_release || matches!(order.verb, Verb::Extend { .. }))
                && last.replace(order) != Some(order)
            {
                state.send((proxy, ALL & !reached), order, false);
            }
            let (next, aside);
            (run, next, aside) = self.machines.answer(run, replies, read);
            if let Some(number) = aside.tombstone.filter(|_| self.rules.stores_tombstones) {
                self.execute(state, on, Order { number, verb: Verb::Bury, ..order });
            }
            if let Some(number) = aside.reader.filter(|_| self.rules.release_ends_reader) {
                let verb = Verb::Release { tombstone: true };
                self.follow(
                    state,
                    (proxy, on),
                    Order { kind: Kind::Reader, number, verb, ..order },
                );
            }
            match next {
                Next::Ask(next) => order = next,
                end => return (end, agreed),
            }
        }
    }
}
