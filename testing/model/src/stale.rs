//! The model of *stale* keys: those of a rival that a holder deletes, since they are in the way of its copies.
//!
//! The holder sets a *cutoff* on the nodes that have its lock, and then deletes the rival's values up to that sequence
//! number. Nodes that are free take the cutoff, too, as they do for a client that deletes the rival's leftovers. The
//! rival may be alive, and each request of its rounds may come at any time. The holder may be released at any time
//! without knowing it. Any node may be rebuilt.
//!
//! In a second configuration, the holder sets no cutoff. It deletes only the keys of attempts that its own token has
//! *overtaken*.

pub mod entries;
pub mod times;

use stateright::{Model, Property};

/// The name of the promise in the output.
pub const KEPT: &str = "P1: each node keeps a lock for as long as its owner relies on that";

const NODES: usize = 3;
const QUORUM: usize = 2;
/// The rival's rounds have the sequence numbers 1 and 2.
const ROUNDS: usize = 2;
/// A token that is ahead of all sequence numbers.
const AHEAD: u8 = 3;

rules! {
    /// Values are deleted only after a quorum has the cutoff.
    needs_quorum,
    /// Only nodes without the rival's value and without a placeholder count for that.
    needs_lock,
    /// The cutoff raises the highest token, since plain commands read nothing else.
    raises_token,
    /// A token above its round's sequence number counts only if that number is above the cutoff.
    cuts_acquires,
    /// An extension counts only if its sequence number is above the cutoff.
    cuts_extensions,
    /// A rebuilt node counts no round whose sequence number is not above its floor base.
    cuts_after_rebuild,
    /// Only values with a sequence number up to the cutoff are deleted.
    compares_numbers,
    /// A placeholder has the highest sequence number of its owners.
    numbers_placeholder,
    /// A placeholder is not deleted, but becomes the holder's lock.
    inherits,
    /// A grant overtakes only the key of an attempt, and no pinned one.
    only_attempts,
    /// No round for the whole lock has a token above its sequence number.
    token_follows_number,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
    /// Whether the holder's token takes the place of the cutoff.
    pub by_token: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Value {
    #[default]
    Free,
    Holder,
    Rival(u8),
    Placeholder(u8),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    value: Value,
    token: u8,
    cutoff: u8,
    floor_base: u8,
    /// This is only set if the holder deletes by its token.
    is_attempt: bool,
}

/// A round of the rival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// An acquire whose token is its sequence number.
    Plain,
    /// An acquire whose token is higher.
    Ahead,
    /// An extension by name that states no validity.
    Extension,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Round {
    kind: Kind,
    has_arrived: [bool; NODES],
    votes: [bool; NODES],
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Node; NODES],
    rounds: [Round; ROUNDS],
    cutoff: u8,
    /// The nodes that have confirmed the cutoff.
    confirmed: [bool; NODES],
    /// The nodes whose votes the holder relies on.
    relied_on: [bool; NODES],
    was_released: bool,
    was_rebuilt: bool,
    was_deleted: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// A request of a round of the rival arrives at a node.
    Arrive(usize, usize),
    /// The rival's lease ends on a node.
    Expire(usize),
    /// The holder takes a free node.
    Take(usize),
    /// The holder's release arrives at a node, or its lease ends there.
    Release(usize),
    /// The cutoff arrives at a node.
    CutOff(usize),
    /// The request to delete stale values arrives at a node.
    Delete(usize),
    /// A node loses its data, and gets that of the others.
    Rebuild(usize),
}

fn is_quorum(nodes: [bool; NODES]) -> bool {
    nodes.into_iter().filter(|counts| *counts).count() >= QUORUM
}

impl Value {
    const fn number(self) -> Option<u8> {
        if let Self::Rival(number) | Self::Placeholder(number) = self { Some(number) } else { None }
    }

    const fn may_be_holder(self) -> bool {
        matches!(self, Self::Holder | Self::Placeholder(_))
    }
}

impl Config {
    /// Executes a request of the rival. Returns whether its answer counts.
    fn vote(self, node: &mut Node, kind: Kind, number: u8) -> bool {
        let token = if kind == Kind::Ahead { AHEAD } else { number };
        let is_highest = token > node.token;
        let is_cut_off = number <= node.cutoff
            && match kind {
                Kind::Plain => false,
                Kind::Ahead => self.rules.cuts_acquires,
                Kind::Extension => self.rules.cuts_extensions,
            };
        let is_old = number <= node.floor_base && self.rules.cuts_after_rebuild;
        let value = match (kind, node.value) {
            (Kind::Plain | Kind::Ahead, Value::Free) => Some(number),
            (Kind::Ahead | Kind::Extension, Value::Rival(present)) => Some(present.max(number)),
            _ => None,
        };
        if kind == Kind::Plain || kind == Kind::Ahead && value.is_some() {
            node.token = node.token.max(token);
        }
        if self.by_token && value.is_some() {
            node.is_attempt = node.value == Value::Free;
        }
        node.value = value.map_or(node.value, Value::Rival);
        value.is_some() && (is_highest || kind == Kind::Extension) && !is_cut_off && !is_old
    }

    fn delete(self, state: &mut State, node: usize) -> Option<()> {
        let needed = if self.rules.needs_quorum { QUORUM } else { 1 };
        (state.confirmed.iter().filter(|it| **it).count() >= needed).then_some(())?;
        let Node { value, is_attempt, .. } = &mut state.nodes[node];
        let is_overtaken = *is_attempt || !self.rules.only_attempts;
        (is_overtaken || !self.by_token).then_some(())?;
        (value.number()? <= state.cutoff || !self.rules.compares_numbers).then_some(())?;
        let inherits = matches!(value, Value::Placeholder(_)) && self.rules.inherits;
        *value = if inherits { Value::Holder } else { Value::Free };
        state.was_deleted = true;
        Some(())
    }

    fn rebuild(self, state: &mut State, node: usize) {
        let peers = [1, 2].map(|next| state.nodes[(node + next) % NODES]);
        let number = peers.iter().filter_map(|peer| peer.value.number()).max();
        let value = match (peers.iter().any(|peer| peer.value.may_be_holder()), number) {
            (false, None) => Value::Free,
            (false, Some(number)) => Value::Rival(number),
            (true, None) => Value::Holder,
            (true, Some(number)) if self.rules.numbers_placeholder => Value::Placeholder(number),
            (true, Some(_)) => Value::Placeholder(0),
        };
        let token = peers[0].token.max(peers[1].token);
        state.nodes[node] = Node { value, token, floor_base: token, ..Node::default() };
        // An answer of the old server counts only with one from before the announcement.
        let rounds = state.rounds.iter_mut().map(|round| &mut round.votes);
        for votes in rounds.chain([&mut state.confirmed, &mut state.relied_on]) {
            votes[node] &= is_quorum(*votes);
        }
        state.was_rebuilt = true;
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let round = |kind| Round { kind, has_arrived: [false; NODES], votes: [false; NODES] };
        let mut states = Vec::new();
        for first in [Kind::Plain, Kind::Ahead] {
            for second in [Kind::Plain, Kind::Ahead, Kind::Extension] {
                if self.by_token
                    && self.rules.token_follows_number
                    && [first, second].contains(&Kind::Ahead)
                {
                    continue;
                }
                states.extend([1, 2].map(|cutoff| State {
                    nodes: [Node::default(); NODES],
                    rounds: [first, second].map(round),
                    cutoff,
                    confirmed: [false; NODES],
                    relied_on: [false; NODES],
                    was_released: false,
                    was_rebuilt: false,
                    was_deleted: false,
                }));
            }
        }
        states
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        for node in 0..NODES {
            actions.extend((0..ROUNDS).map(|round| Action::Arrive(round, node)));
            actions
                .extend([Action::Expire, Action::Release, Action::Delete].map(|step| step(node)));
            actions.extend((!self.by_token).then_some(Action::CutOff(node)));
            actions.extend((!state.was_released).then_some(Action::Take(node)));
        }
        // The nodes are alike.
        actions.extend((!state.was_rebuilt).then_some(Action::Rebuild(0)));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Arrive(index, node) => {
                let (round, number) = (&mut state.rounds[index], u8::try_from(index + 1).ok()?);
                (!std::mem::replace(&mut round.has_arrived[node], true)).then_some(())?;
                round.votes[node] = self.vote(&mut state.nodes[node], round.kind, number);
            }
            Action::Expire(node) => {
                matches!(state.nodes[node].value, Value::Rival(_)).then_some(())?;
                state.nodes[node].value = Value::Free;
                // The validity of each round that has got this vote is over.
                for round in state.rounds.iter_mut().filter(|round| round.votes[node]) {
                    round.votes = [false; NODES];
                }
            }
            Action::Take(node) => {
                if self.by_token {
                    let token = &mut state.nodes[node].token;
                    state.confirmed[node] |= state.cutoff > *token;
                    *token = state.cutoff.max(*token);
                }
                (state.nodes[node].value == Value::Free).then_some(())?;
                (state.nodes[node].value, state.relied_on[node]) = (Value::Holder, true);
            }
            Action::Release(node) => {
                (state.nodes[node].value == Value::Holder).then_some(())?;
                state.nodes[node].value = Value::Free;
                (state.relied_on, state.was_released) = ([false; NODES], true);
            }
            Action::CutOff(number) => {
                let node = &mut state.nodes[number];
                (node.value.number().is_none() || !self.rules.needs_lock).then_some(())?;
                (node.cutoff, state.confirmed[number]) = (state.cutoff, true);
                if self.rules.raises_token {
                    node.token = node.token.max(state.cutoff);
                }
            }
            Action::Delete(node) => self.delete(&mut state, node)?,
            Action::Rebuild(node) => self.rebuild(&mut state, node),
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, |_, state: &State| {
                let is_kept = |votes: [bool; NODES], has: fn(Value) -> bool| {
                    let mut nodes = state.nodes.iter().zip(votes);
                    !is_quorum(votes) || nodes.all(|(node, counts)| !counts || has(node.value))
                };
                is_kept(state.relied_on, Value::may_be_holder)
                    && state.rounds.iter().all(|it| is_kept(it.votes, |it| it.number().is_some()))
            }),
            Property::sometimes("the holder has replaced a stale key", |_, state: &State| {
                state.was_deleted && state.nodes.iter().all(|node| node.value == Value::Holder)
            }),
        ]
    }
}
