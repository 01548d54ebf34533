//! Runs the library's state machines for releases and extensions. Each runs only once for each history of replies.
//!
//! The library has no switches. A rule is switched off by changing what reaches the nodes, or what they answer.

use std::collections::HashMap;

use everlock::testing::explored::{self as explored, Aside, Kind, Next, Order, Proxy, Verb, Wish};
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

impl Config {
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
