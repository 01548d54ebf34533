//! The model of *stray* permits: those that a node has given an attempt, and the quorum has not.
//!
//! One owner holds a permit on two of three nodes, and any node may have a stray one in the same entry. The owner
//! extends the lock, and its copies delete stray permits. It may also repeat its request, or release the lock and
//! acquire the other permit. Copies may take any time, and any node may be silent or rebuilt.

use stateright::{Model, Property};

/// The name of the promise in the output.
pub const KEPT: &str =
    "P1: a quorum has each granted permit, for as long as the owner relies on it";

const NODES: usize = 3;
const QUORUM: usize = 2;
/// Sets of permits have a bit for each.
const FIRST: u8 = 1;
const SECOND: u8 = 2;
const LAST_NUMBER: u8 = 4;

rules! {
    /// An extension of a grant counts only nodes that have the grant's permits.
    counts_granted,
    /// An extension by name counts only nodes that have all permits that a quorum may have.
    counts_possible,
    /// A copy deletes only permits that the answers show to be on no quorum.
    needs_evidence,
    /// It deletes none from an entry with a higher sequence number.
    compares_numbers,
    /// It deletes none once it has got a new sequence number.
    first_number,
    /// A rebuild leaves out only permits that are on no quorum, counting the node that it did not read.
    counts_unread,
}

/// The configuration of the model.
#[derive(Clone, Copy, Debug, Default)]
pub struct Config {
    /// The rules.
    pub rules: Rules,
}

/// The owner's entry on a node. It has no permits if the node is free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Entry {
    permits: u8,
    number: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Extension {
    number: u8,
    has_grant: bool,
    /// The permits that the owner relies on if it succeeds.
    relied_on: u8,
    answers: [Option<u8>; NODES],
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Entry; NODES],
    /// The permits of the owner's valid grants.
    granted: u8,
    last_number: u8,
    extension: Option<Extension>,
    /// The copy that is under way, and whether it deletes other permits.
    copy: Option<(Entry, bool)>,
    /// Whether an extension has succeeded without a permit that the owner relies on.
    was_left_out: bool,
    was_deleted: bool,
}

/// A step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The owner sends an extension, with the grant of the first permit or by name.
    Extend {
        /// Whether it has the grant.
        has_grant: bool,
    },
    /// A node answers it.
    Answer(usize),
    /// It succeeds for these permits.
    Confirm(u8),
    /// The copy arrives at a node.
    Store(usize),
    /// The copy gets a new sequence number.
    Renumber,
    /// The owner repeats its request, and all nodes but this one grant the second permit.
    Repeat(usize),
    /// The owner releases the lock, and all nodes but this one grant the second permit.
    Reacquire(usize),
    /// A node loses its data, and gets that of the others.
    Rebuild(usize),
}

fn having(permits: impl IntoIterator<Item = u8>, wanted: u8) -> usize {
    permits.into_iter().filter(|own| own & wanted == wanted).count()
}

/// The permits that some answer shows, and that a quorum may have.
fn possible(answers: &[u8]) -> u8 {
    let may_be_granted = |permit: &u8| {
        let shown = having(answers.iter().copied(), *permit);
        shown > 0 && shown + NODES - answers.len() >= QUORUM
    };
    [FIRST, SECOND].into_iter().filter(may_be_granted).sum()
}

fn others(node: usize) -> [usize; 2] {
    [1, 2].map(|next| (node + next) % NODES)
}

impl Config {
    fn confirm(self, state: &mut State, permits: u8) -> Option<()> {
        let Extension { number, has_grant, relied_on, answers } = state.extension.take()?;
        let answers: Vec<_> = answers.into_iter().flatten().collect();
        let possible = possible(&answers);
        let is_wanted = if has_grant {
            permits == FIRST || !self.rules.counts_granted
        } else {
            permits == possible || !self.rules.counts_possible
        };
        (is_wanted && having(answers, permits) >= QUORUM).then_some(())?;
        state.was_left_out |= relied_on & state.granted & !permits != 0;
        let deletes = possible & !permits == 0 || !self.rules.needs_evidence;
        state.copy = Some((Entry { permits, number }, deletes));
        Some(())
    }

    fn store(self, state: &mut State, node: usize) -> Option<()> {
        let ((copy, deletes), own) = (state.copy?, &mut state.nodes[node]);
        if deletes && (own.number <= copy.number || !self.rules.compares_numbers) {
            state.was_deleted |= own.permits & !copy.permits != 0;
            own.permits &= copy.permits;
        }
        *own = Entry { permits: own.permits | copy.permits, number: own.number.max(copy.number) };
        Some(())
    }

    fn rebuilt(self, [one, other]: [Entry; 2]) -> Entry {
        let permits = if self.rules.counts_unread {
            possible(&[one.permits, other.permits])
        } else {
            one.permits & other.permits
        };
        Entry { permits, number: one.number.max(other.number) }
    }
}

impl State {
    fn next_number(&mut self) -> Option<u8> {
        self.last_number += 1;
        Some(self.last_number).filter(|number| *number <= LAST_NUMBER)
    }
}

impl Model for Config {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let state = |permits: [u8; NODES]| State {
            nodes: permits.map(|permits| Entry { permits, number: 0 }),
            granted: FIRST,
            last_number: 0,
            extension: None,
            copy: None,
            was_left_out: false,
            was_deleted: false,
        };
        let both = FIRST | SECOND;
        let thirds = |second| (0..=both).map(move |third| state([FIRST, second, third]));
        [FIRST, both].into_iter().flat_map(thirds).collect()
    }

    fn actions(&self, _: &State, actions: &mut Vec<Action>) {
        actions.extend([true, false].map(|has_grant| Action::Extend { has_grant }));
        actions.extend((1..=FIRST | SECOND).map(Action::Confirm));
        actions.push(Action::Renumber);
        for step in
            [Action::Answer, Action::Store, Action::Repeat, Action::Reacquire, Action::Rebuild]
        {
            actions.extend((0..NODES).map(step));
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Extend { has_grant } => {
                let relied_on = if has_grant { state.granted & FIRST } else { state.granted };
                let number = state.next_number().filter(|_| relied_on != 0)?;
                let answers = [None; NODES];
                state.extension = Some(Extension { number, has_grant, relied_on, answers });
            }
            Action::Answer(node) => {
                let (extension, own) = (state.extension.as_mut()?, &mut state.nodes[node]);
                extension.answers[node].get_or_insert(own.permits);
                own.number = own.number.max(extension.number);
            }
            Action::Confirm(permits) => self.confirm(&mut state, permits)?,
            Action::Store(node) => self.store(&mut state, node)?,
            Action::Renumber => {
                let ((copy, deletes), number) = (state.copy?, state.next_number()?);
                state.copy = Some((Entry { number, ..copy }, deletes && !self.rules.first_number));
            }
            Action::Repeat(silent) => {
                let number = state.next_number()?;
                for node in others(silent) {
                    (state.nodes[node].permits & SECOND != 0).then_some(())?;
                    state.nodes[node].number = number;
                }
                state.granted |= SECOND;
            }
            Action::Reacquire(silent) => {
                let number = state.next_number()?;
                for node in others(silent) {
                    state.nodes[node] = Entry { permits: SECOND, number };
                }
                // An owner sends no other request while it releases its lock.
                (state.granted, state.extension) = (SECOND, None);
            }
            Action::Rebuild(node) => {
                state.nodes[node] = self.rebuilt(others(node).map(|peer| state.nodes[peer]));
                // The answer of its old server does not count.
                state.extension.iter_mut().for_each(|it| it.answers[node] = None);
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(KEPT, |_, state: &State| {
                let is_kept = |permit| having(state.nodes.map(|it| it.permits), permit) >= QUORUM;
                let mut granted = [FIRST, SECOND].into_iter().filter(|it| state.granted & it != 0);
                !state.was_left_out && granted.all(is_kept)
            }),
            Property::sometimes("no stray permit is left", |_, state: &State| {
                state.was_deleted && state.nodes.iter().all(|own| own.permits == state.granted)
            }),
        ]
    }
}
