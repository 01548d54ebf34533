//! One attempt of the library's state machine, message by message. The [other model](super) ends each request in one step.
//!
//! The nodes execute its commands in any order among each other, and a reply arrives with its execution or never. At any
//! point, its timer may fire and its caller may go away. Meanwhile a rival takes the lock on any nodes. If these are no
//! quorum, the rival dies and leaves its values.
//!
//! A node that defers a round is one that executes it late. The attempt knows which node that is, and decides differently.

use std::sync::Arc;

use everlock::testing::explored::{Ask, Happening, Kind, Order, Stage, Verb};
use stateright::{Model, Property};

use super::machines::{Attempts, Run};
use super::nodes::{Answer, Id, Nodes};
use super::state::{ALL, NODES, OWNER, RIVAL, Set, is_quorum, members};
use super::{FREE, KEPT};

/// The name of the promise in the output.
pub const RISES: &str = "P2: a grant has a higher token than the grants before it";
/// The name of the promise in the output.
pub const AWAKE: &str = "a request sleeps until a release only if a rival has had a quorum";

/// The sequence number of what the owner or a dead rival has on the nodes at first.
const EARLIER: u8 = 2;

rules! {
    /// A round that is undone while it waits for a slow node knows that it must not win.
    undone_round_loses,
    /// An undo also goes to the nodes that have not answered.
    undoes_on_silent_nodes,
    /// A round is undone if its caller goes away.
    undoes_after_caller,
}

/// What the nodes have before the attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Before {
    /// Nothing.
    #[default]
    Nothing,
    /// The first node has the key of a dead rival.
    DeadKey,
    /// The owner holds the lock on the first two nodes, and relies on it throughout.
    Held,
}

/// The configuration of the model.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// Whether the owner asks as a reader.
    pub reads: bool,
    /// What the nodes have at first.
    pub before: Before,
    /// Whether the request has no retries.
    pub tries_once: bool,
    /// The node that defers the first round of a request.
    pub deferring: Option<usize>,
    /// The node that the owner can't connect to. The attempt learns that at any point of each round.
    pub unreachable: Option<usize>,
    /// The most commands that are under way to one node.
    pub late: usize,
    /// The rules.
    pub rules: Rules,
    nodes: Arc<Nodes>,
    attempts: Arc<Attempts>,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// This node executes its next command. The attempt gets the reply if it is to its last round.
    Execute(usize),
    /// This node executes the last round, and its reply is lost.
    ExecuteUnheard(usize),
    /// The attempt's timer fires.
    TimeOut,
    /// The caller goes away without the lock.
    Leave,
    /// The caller takes the lock.
    Take,
    /// The rival asks these nodes.
    Rival(Set),
    /// The rival releases its lock on all nodes.
    RivalReleases,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Id; NODES],
    /// The commands that are under way to each node.
    links: [Vec<Order>; NODES],
    run: Run,
    /// The token of the rival's grant, and whether it still relies on that.
    rival: Option<(u8, bool)>,
    rival_has_tried: bool,
    has_low_token: bool,
}

const fn token_of(order: Order) -> u8 {
    if let Verb::Acquire { token, .. } = order.verb { token } else { order.number }
}

const fn first_acquire(owner: u8, kind: Kind, request: u8, token: u8) -> Order {
    Order {
        owner,
        kind,
        number: token,
        verb: Verb::Acquire { request, token, follows: None, adopts: false },
    }
}

impl Config {
    const fn kind(&self) -> Kind {
        if self.reads { Kind::Reader } else { Kind::Whole }
    }

    /// Executes an order at once. Returns the nodes that have answered yes.
    fn execute(&self, state: &mut State, on: Set, order: Order) -> Set {
        let mut agreed = 0;
        for node in members(on) {
            let (next, answer, _) = self.nodes.execute(state.nodes[node], order, true);
            state.nodes[node] = next;
            agreed |= Set::from(answer == Answer::Yes) << node;
        }
        agreed
    }

    fn having(&self, state: &State, owner: u8, kind: Kind) -> Set {
        let has_it =
            |node: &usize| self.nodes.seen(state.nodes[*node]).value(owner, kind).is_some();
        members(ALL).filter(has_it).map(|node| 1 << node).sum()
    }

    fn happen(&self, state: &mut State, happening: Happening<Id>) {
        let (next, sent) = self.attempts.handle(state.run, happening, |id| self.nodes.reply(id));
        let is_early_undo = happening == Happening::TimeOut
            && (next.stage, next.round) == (Stage::Voting, state.run.round);
        if next.stage == Stage::Won && state.run.stage == Stage::Voting {
            state.has_low_token |=
                state.rival.is_some_and(|(token, _)| token >= token_of(next.round));
        }
        if self.rules.undone_round_loses || !is_early_undo {
            state.run = next;
        }
        for &(nodes, order) in
            sent.iter().filter(|_| self.rules.undoes_after_caller || happening != Happening::Leave)
        {
            for node in members(nodes) {
                let link = &mut state.links[node];
                let is_undo = matches!(order.verb, Verb::Undo { .. });
                let is_silent = link.iter().any(|it| it.number == order.number);
                // An undo that follows itself changes nothing.
                if link.last() != Some(&order)
                    && (self.rules.undoes_on_silent_nodes || !is_undo || !is_silent)
                {
                    link.push(order);
                }
            }
        }
    }

    fn rival(&self, state: &mut State, on: Set) {
        let floors = members(on).map(|node| self.nodes.seen(state.nodes[node]).floor + 1);
        let token = floors.max().unwrap_or_default();
        if is_quorum(self.execute(state, on, first_acquire(RIVAL, Kind::Whole, 1, token))) {
            state.rival = Some((token, true));
        }
        state.rival_has_tried = true;
    }

    fn is_kept(&self, state: &State) -> bool {
        let holds =
            matches!(state.run.stage, Stage::Won | Stage::Taken) || self.before == Before::Held;
        !holds
            || is_quorum(self.having(state, OWNER, self.kind()))
                && !matches!(state.rival, Some((_, true)))
    }

    /// A rival with a quorum publishes its release, or has a lease at whose end the request tries again.
    fn is_awake(&self, state: &State) -> bool {
        !state.run.expects_release
            || state.rival.is_some()
            || is_quorum(self.having(state, RIVAL, Kind::Whole))
    }

    /// An attempt that has failed may have adopted the owner's lock, and spread it.
    fn is_free(&self, state: &State) -> bool {
        let has_ended = state.run.stage == Stage::Lost && state.links.iter().all(Vec::is_empty);
        !has_ended || self.before == Before::Held || self.having(state, OWNER, self.kind()) == 0
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    /// The proxy's clock is behind all numbers, or ahead of them. The attempt is the first of its request, or a later one.
    fn init_states(&self) -> Vec<State> {
        let begin = |(clock, is_fresh)| {
            let ask = Ask {
                kind: self.kind(),
                request: 1,
                follows: None,
                clock,
                least: 1,
                adopts: false,
                is_fresh,
                tries_once: self.tries_once,
                first: self.deferring.map(|node| ALL & !(1 << node)),
            };
            let run = self.attempts.start(ask);
            let (nodes, links) =
                ([self.nodes.empty(); NODES], [(); NODES].map(|()| vec![run.round]));
            let mut state = State {
                nodes,
                links,
                run,
                rival: None,
                rival_has_tried: false,
                has_low_token: false,
            };
            match self.before {
                Before::Nothing => 0,
                Before::DeadKey => {
                    self.execute(&mut state, 0b001, first_acquire(RIVAL, Kind::Whole, 0, EARLIER))
                }
                Before::Held => {
                    self.execute(&mut state, 0b011, first_acquire(OWNER, self.kind(), 0, EARLIER))
                }
            };
            state
        };
        let clocks = [EARLIER - 1, EARLIER + 1].into_iter();
        clocks.flat_map(|clock| [(clock, false), (clock, true)]).map(begin).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for (node, link) in state.links.iter().enumerate() {
            actions.extend(link.first().map(|_| Action::Execute(node)));
            actions.extend(
                (link.first() == Some(&state.run.round)).then_some(Action::ExecuteUnheard(node)),
            );
        }
        match state.run.stage {
            Stage::Voting => actions.extend([Action::TimeOut, Action::Leave]),
            Stage::Won => actions.extend([Action::Take, Action::Leave]),
            Stage::Taken | Stage::Lost => {}
        }
        if !state.rival_has_tried && state.run.stage != Stage::Lost {
            actions.extend((1..=ALL).map(Action::Rival));
        }
        actions.extend(matches!(state.rival, Some((_, true))).then_some(Action::RivalReleases));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Execute(node) | Action::ExecuteUnheard(node)
                if self.unreachable == Some(node) =>
            {
                let order = state.links[node].remove(0);
                if order == state.run.round && action == Action::Execute(node) {
                    self.happen(&mut state, Happening::Unreachable(node));
                }
            }
            Action::Execute(node) | Action::ExecuteUnheard(node) => {
                let order = state.links[node].remove(0);
                let (next, _, reply) = self.nodes.execute(state.nodes[node], order, true);
                state.nodes[node] = next;
                if order == state.run.round && action == Action::Execute(node) {
                    self.happen(&mut state, Happening::Reply(node, reply));
                }
            }
            Action::TimeOut => self.happen(&mut state, Happening::TimeOut),
            Action::Leave => self.happen(&mut state, Happening::Leave),
            Action::Take => self.happen(&mut state, Happening::Take),
            Action::Rival(on) => self.rival(&mut state, on),
            Action::RivalReleases => {
                let (number, verb) = (state.rival?.0, Verb::Release { tombstone: false });
                self.execute(
                    &mut state,
                    ALL,
                    Order { owner: RIVAL, kind: Kind::Whole, number, verb },
                );
                state.rival = Some((number, false));
            }
        }
        state.links.iter().all(|link| link.len() <= self.late).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, Self::is_kept),
            Property::always(FREE, Self::is_free),
            Property::always(RISES, |_, state: &State| !state.has_low_token),
            Property::always(AWAKE, Self::is_awake),
            Property::sometimes("a rival's release is awaited", |config: &Self, state: &State| {
                state.run.expects_release || config.before == Before::Held
            }),
            Property::sometimes("a later round wins", |_, state: &State| {
                state.run.stage == Stage::Taken && state.run.round.number > EARLIER + 1
            }),
        ]
    }
}
