//! Checks the order of the FIFO queues (P5 of docs/internals/protocol.md) with the data that clients recorded.
//!
//! If a node may have lost a ticket, the ticket does not count on that node from then on. It still counts on
//! the other nodes, so a waiter with a quorum of other nodes is still checked.

use everlock_testkit::history::{Order, Stood, Turn, Waiter, judge_order};

use crate::nemesis::Loss;
use crate::record::Waited;

pub(crate) fn judge(waited: &[Waited], losses: &[Loss], quorum: usize) -> Order {
    let waiters: Vec<_> = waited.iter().map(|of| waiter(of, losses)).collect();
    judge_order(&waiters, quorum)
}

fn waiter(waited: &Waited, losses: &[Loss]) -> Waiter {
    let stood = waited.stood.iter().filter_map(|stay| {
        let mut until = stay.until;
        for loss in losses.iter().filter(|loss| loss.node == stay.node) {
            // The ticket may have arrived at any time since the request, so it may have been lost.
            if loss.from <= stay.from && loss.until >= waited.asked {
                return None;
            }
            if loss.from > stay.from {
                until = until.min(loss.from);
            }
        }
        Some(Stood { node: stay.node, from: stay.from, until })
    });
    Waiter {
        client: waited.client,
        resource: waited.resource,
        asked: waited.asked,
        stood: stood.collect(),
        // The client does not know when the successful attempt began. It was not before the request.
        won: waited.won.then_some(Turn { began: waited.asked, won: waited.ended }),
        ended: waited.ended,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Stay;

    fn waited(asked: u64, ended: u64, won: bool, nodes: &[usize]) -> Waited {
        let stay = |node: &usize| Stay { node: *node, from: asked + 5, until: asked + 1_000 };
        Waited {
            client: 0,
            resource: 0,
            asked,
            ended,
            won,
            stood: nodes.iter().map(stay).collect(),
        }
    }

    fn loss(node: usize, from: u64, until: u64) -> Loss {
        Loss { node, from, until }
    }

    #[test]
    fn a_waiter_with_a_quorum_must_not_be_overtaken() {
        let early = waited(100, 400, true, &[0, 1, 2, 3]);
        let late = waited(200, 300, true, &[1, 2, 3, 4]);
        let all = [early, late];
        let inversions = |losses: &[Loss]| judge(&all, losses, 3).inversions;
        assert_eq!(inversions(&[]), 1);
        assert_eq!(inversions(&[loss(0, 150, 250)]), 1, "three other nodes kept the ticket");
        assert_eq!(inversions(&[loss(0, 150, 250), loss(3, 250, 260)]), 0);
        assert_eq!(inversions(&[loss(0, 150, 250), loss(3, 90, 101)]), 0);
        let before_and_after = [loss(0, 10, 99), loss(1, 10, 99), loss(2, 301, 400)];
        assert_eq!(inversions(&before_and_after), 1);
        assert_eq!(inversions(&[loss(4, 150, 250)]), 1, "the loss is on a node without the ticket");
        let in_order = [waited(100, 250, true, &[0, 1, 2]), all[1].clone()];
        assert_eq!(judge(&in_order, &[], 3).inversions, 0);
    }
}
