//! Numbers the different states of a node, and remembers their answers. So the library executes each order only once for
//! each state.

use std::collections::HashMap;

use everlock::protocol::Vote;
use everlock::testing::explored::{self as explored, Kind, Node, Order, Value};
use parking_lot::RwLock;

/// The number of a node's state, or of a reply.
pub(super) type Id = u32;

/// What an inspection shows of a node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    values: [[Option<Value>; 3]; 2],
    pub(super) has_placeholder: bool,
    pub(super) floor: u8,
}

impl Seen {
    pub(super) const fn value(&self, owner: u8, kind: Kind) -> Option<Value> {
        self.values[owner as usize][kind as usize]
    }
}

/// A node's vote, as far as clients depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// It has granted, extended, cut off or deleted.
    Yes,
    /// Another owner's value stays in the way.
    Blocked,
    No,
}

#[derive(Debug, Default)]
struct Tables {
    states: Vec<(Node, Seen)>,
    ids: HashMap<String, Id>,
    answers: HashMap<(Id, Order, bool), (Id, Answer, Id)>,
    replies: Vec<explored::Answer>,
    reply_ids: HashMap<String, Id>,
    rebuilds: HashMap<[Id; 2], [Id; 3]>,
}

impl Tables {
    fn reply_id(&mut self, reply: explored::Answer) -> Id {
        *self.reply_ids.entry(format!("{reply:?}")).or_insert_with(|| {
            self.replies.push(reply);
            Id::try_from(self.replies.len() - 1).expect("the replies fit into memory")
        })
    }

    fn id(&mut self, node: Node) -> Id {
        *self.ids.entry(node.describe()).or_insert_with(|| {
            let values = [0, 1].map(|owner| Kind::ALL.map(|kind| node.value(owner, kind)));
            let seen =
                Seen { values, has_placeholder: node.has_placeholder(), floor: node.floor() };
            self.states.push((node, seen));
            Id::try_from(self.states.len() - 1).expect("the states fit into memory")
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Nodes(RwLock<Tables>);

impl Nodes {
    pub(super) fn empty(&self) -> Id {
        self.0.write().id(Node::default())
    }

    pub(super) fn seen(&self, id: Id) -> Seen {
        self.0.read().states[id as usize].1
    }

    pub(super) fn reply(&self, id: Id) -> explored::Answer {
        self.0.read().replies[id as usize].clone()
    }

    /// Returns the next state, the answer and the whole reply.
    pub(super) fn execute(&self, id: Id, order: Order, is_recorded: bool) -> (Id, Answer, Id) {
        let key = (id, order, is_recorded);
        if let Some(known) = self.0.read().answers.get(&key) {
            return *known;
        }
        let mut node = self.0.read().states[id as usize].0.clone();
        let reply = node.execute(order, is_recorded);
        let answer = match reply.vote {
            Vote::Granted
            | Vote::Extended { .. }
            | Vote::Released { .. }
            | Vote::Undone { deleted: true } => Answer::Yes,
            Vote::Exists => Answer::Blocked,
            _ => Answer::No,
        };
        let mut tables = self.0.write();
        let result = (tables.id(node), answer, tables.reply_id(reply));
        tables.answers.insert(key, result);
        result
    }

    pub(super) fn end_of_writer(&self, ids: [Id; 3], node: usize, cutoff: u8) -> Option<Order> {
        let tables = self.0.read();
        Node::end_of_writer(ids.map(|id| &tables.states[id as usize].0), node, cutoff)
    }

    /// The rebuilt node, and then its peers.
    pub(super) fn rebuild(&self, peers: [Id; 2], reads_tombstones: bool) -> [Id; 3] {
        if let Some(known) = self.0.read().rebuilds.get(&peers) {
            return *known;
        }
        let mut nodes = peers.map(|id| self.0.read().states[id as usize].0.clone());
        let rebuilt = Node::rebuilt(&mut nodes, reads_tombstones);
        let ([one, other], mut tables) = (nodes, self.0.write());
        let result = [rebuilt, one, other].map(|node| tables.id(node));
        tables.rebuilds.insert(peers, result);
        result
    }
}
