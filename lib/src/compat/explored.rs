//! Lets a model execute the rules of a node, with the operations of release 0.4.0.

pub use self::current::{Kind, Value};
use crate::core::vote::Vote;

/// The same for the model in `testing/model/`. This is not part of the stable interface.
#[doc(hidden)]
pub mod current {
    pub use crate::core::node_state::explored::*;
}

/// Declares the verbs that both forms share, and converts orders between them.
macro_rules! verbs {
    ($($verb:ident $({ $($field:ident: $type:ty),+ })?;)+) => {
        /// What an [`Order`] does.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[allow(missing_docs, reason = "the operations explain these")]
        pub enum Verb {
            Acquire { request: u8, token: u8, follows: Option<u8>, adopts: bool },
            Extend,
            $($verb $({ $($field: $type),+ })?,)+
        }

        verbs!(@convert Acquire { request, token, follows, adopts }; $($verb $({ $($field),+ })?;)+);
    };
    (@convert $($verb:ident $({ $($field:ident),+ })?;)+) => {
        const fn to_current(Order { owner, kind, number, verb }: Order) -> current::Order {
            let verb = match verb {
                Verb::Extend => current::Verb::Extend { began_by: None },
                $(Verb::$verb $({ $($field),+ })? => current::Verb::$verb $({ $($field),+ })?,)+
            };
            current::Order { owner, kind, number, verb }
        }

        const fn from_current(order: current::Order) -> Option<Order> {
            let verb = match order.verb {
                $(current::Verb::$verb $({ $($field),+ })? => Verb::$verb $({ $($field),+ })?,)+
                _ => return None,
            };
            Some(Order { owner: order.owner, kind: order.kind, number: order.number, verb })
        }
    };
}

verbs! {
    Copy { since: u8 };
    Release { tombstone: bool };
    Bury;
    Undo { request: u8, of_copy: bool };
    RecordStep;
    CutOff;
    CutOffOwner;
    DeleteStale { since: u8 };
}

/// An operation for one of the two owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs, reason = "the operations explain these")]
pub struct Order {
    pub owner: u8,
    pub kind: Kind,
    pub number: u8,
    pub verb: Verb,
}

/// One of three nodes of format 3.
#[derive(Clone, Debug, Default)]
pub struct Node(current::Node);

#[allow(missing_docs, reason = "the current node explains these")]
impl Node {
    pub fn execute(&mut self, order: Order, is_recorded: bool) -> Vote {
        self.0.execute(to_current(order), is_recorded).vote
    }

    pub fn rebuilt(peers: &mut [Self; 2], reads_tombstones: bool) -> Self {
        let mut inner = peers.clone().map(|peer| peer.0);
        let rebuilt = current::Node::rebuilt(&mut inner, reads_tombstones);
        *peers = inner.map(Self);
        Self(rebuilt)
    }

    pub fn end_of_writer(nodes: [&Self; 3], node: usize, cutoff: u8) -> Option<Order> {
        from_current(current::Node::end_of_writer(nodes.map(|it| &it.0), node, cutoff)?)
    }

    pub fn floor(&self) -> u8 {
        self.0.floor()
    }

    pub fn value(&self, owner: u8, kind: Kind) -> Option<Value> {
        self.0.value(owner, kind)
    }

    pub fn has_placeholder(&self) -> bool {
        self.0.has_placeholder()
    }

    pub fn describe(&self) -> String {
        self.0.describe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extension_names_no_step() {
        let order = |number, verb| Order { owner: 0, kind: Kind::Whole, number, verb };
        let acquire = Verb::Acquire { request: 1, token: 1, follows: None, adopts: false };
        let mut node = Node::default();
        assert_eq!(node.execute(order(1, acquire), true), Vote::Granted);
        node.execute(order(2, Verb::Extend), true);
        assert_eq!(node.value(0, Kind::Whole), Some(Value { number: 2, since: 1 }));
    }
}
