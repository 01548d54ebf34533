//! Lets the requests of one write share Redis commands: one script call for the releases, and one `ZADD` for the tokens
//! of plain acquires.
//!
//! That `ZADD` only tells how many tokens were the highest of their locks. Unless all were, none counts as such, and the
//! requests ask again. Only the client knows that, so commands of the public `Node::submit` share no `ZADD`.
//!
//! Invariant: the commands for each lock keep their order.

use std::collections::HashMap;
use std::iter::repeat_n;
use std::time::Duration;

use foldhash::fast::FixedState;
use redis::{Pipeline, Value};

use super::task::QueuedOp;
use crate::core::op::{AcquireMode, Op};
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::ops::commands;

/// The parts of a write, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Releases,
    Acquires,
    Others,
}

/// How many of the first requests of a write are releases that share a command, and how many acquires follow that do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Batch {
    releases: usize,
    acquires: usize,
}

/// The first section that can have this request.
fn section(request: &QueuedOp, shares_tokens: bool) -> Section {
    match &request.op {
        _ if request.is_repeated => Section::Others,
        Op::Release { .. } | Op::RecordStep { .. } => Section::Releases,
        Op::Acquire { mode: AcquireMode::Plain, .. }
            if shares_tokens && request.sender.may_share_token =>
        {
            Section::Acquires
        }
        _ => Section::Others,
    }
}

/// The section of each request. It is not before those of earlier requests for its lock.
fn sections(requests: &[QueuedOp], shares_tokens: bool) -> Vec<Section> {
    let mut sections: Vec<_> = requests.iter().map(|it| section(it, shares_tokens)).collect();
    if sections.iter().all(|section| *section == sections[0] && *section != Section::Acquires) {
        return sections;
    }
    // A write has so few requests that chosen collisions do no harm.
    let mut last = HashMap::with_capacity_and_hasher(requests.len(), FixedState::default());
    for (request, section) in requests.iter().zip(&mut sections) {
        let earlier = last.entry(request.op.lock()).or_insert(Section::Releases);
        // Two acquires of one lock may have the same token, which would refuse all others.
        if *earlier != Section::Releases {
            *section = Section::Others;
        }
        *earlier = *section;
    }
    sections
}

impl Batch {
    /// Moves the requests that share commands to the front. Acquires do only if `shares_tokens` is true.
    pub(super) fn arrange(requests: &mut Vec<QueuedOp>, shares_tokens: bool) -> Self {
        if requests.len() < 2 {
            return Self::default();
        }
        let sections = sections(requests, shares_tokens);
        let count = |wanted| sections.iter().filter(|section| **section == wanted).count();
        let (releases, acquires) = (count(Section::Releases), count(Section::Acquires));
        if !sections.is_sorted() {
            let mut unsorted: Vec<_> = requests.drain(..).map(Some).collect();
            for wanted in [Section::Releases, Section::Acquires, Section::Others] {
                let own = unsorted.iter_mut().zip(&sections).filter(|(_, it)| **it == wanted);
                requests.extend(own.filter_map(|(request, _)| request.take()));
            }
        }
        Self { releases, acquires }
    }

    /// Adds the Redis commands for requests that were arranged for this batch.
    pub(super) fn add_to(
        self,
        write: &mut Pipeline,
        keys: &Keys,
        requests: &[QueuedOp],
        max_lease: Duration,
    ) {
        let (releases, rest) = requests.split_at(self.releases);
        let (acquires, others) = rest.split_at(self.acquires);
        if !releases.is_empty() {
            commands::release(write, keys, releases.iter().map(|it| &it.op));
        }
        if !acquires.is_empty() {
            commands::acquire_plainly(write, keys, acquires.iter().map(|it| &it.op));
        }
        for request in others {
            commands::add(write, keys, &request.op, max_lease);
        }
    }

    /// Gives each request the answers that it would have got alone. Those of the batch begin at `start`. Returns whether
    /// tokens were refused that may have been the highest.
    pub(super) fn split(self, answers: &mut Vec<Value>, start: usize) -> bool {
        if self.releases > 1
            && let Some(answer) = answers.get_mut(start)
        {
            // A list with an answer for each release, or an error for all of them.
            let each = match std::mem::replace(answer, Value::Nil) {
                Value::Array(each) if each.len() == self.releases => each,
                other => vec![other; self.releases],
            };
            answers.splice(start..=start, each);
        }
        let (first, last) = (start + self.releases, start + self.releases + self.acquires);
        let Some(raised) = answers.get_mut(last).filter(|_| self.acquires > 1) else {
            return false;
        };
        let is_refused =
            matches!(raised, Value::Int(count) if usize::try_from(*count) != Ok(self.acquires));
        if let Value::Int(count) = raised {
            *count = i64::from(!is_refused);
        }
        let raised = raised.clone();
        answers.splice(last..last, repeat_n(raised, self.acquires - 1));
        // Each answer to a `SET` gets one of these behind it.
        for index in (1..self.acquires).rev() {
            answers.swap(first + index, first + 2 * index);
        }
        is_refused
    }

    /// Whether the request with this index must be sent again. One release may be the reason why the server refused
    /// them all.
    pub(super) fn must_repeat(self, index: usize, answer: &Value) -> bool {
        let shares_script = self.releases > 1 && index < self.releases;
        matches!(answer, Value::ServerError(_)) && (shares_script || commands::lacks_script(answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Moment;
    use crate::core::names::{OwnerId, Resource};
    use crate::core::stored::entry::Call;
    use crate::core::token::FencingToken;
    use crate::node::ReplyReceiver;

    fn request(word: &str) -> QueuedOp {
        let (lock, owner) = (Resource::new(&word[1..]).unwrap(), OwnerId::new("me").unwrap());
        let (call, token) = (Call::new(1, 1), FencingToken::new(1));
        let (lease, mode, turn) = (Duration::from_secs(1), AcquireMode::Plain, None);
        let op = match &word[..1] {
            "+" => {
                let min_hold = Duration::ZERO;
                Op::Acquire { lock, owner, lease, min_hold, call, token, mode, turn }
            }
            "-" => Op::Release { lock, owner, up_to: 1, publish: true, tombstone: false },
            _ => Op::Undo { lock, owner, call, publish: true },
        };
        let sender = ReplyReceiver::new().sender(0);
        QueuedOp { op, not_after: Moment::default(), sender, is_repeated: false }
    }

    #[test]
    fn no_request_overtakes_an_earlier_one_for_its_lock() {
        for (given, shares_tokens, expected, releases, acquires) in [
            ("+a -b +c -d", true, "-b -d +a +c", 2, 2),
            ("+a -b +c -d", false, "-b -d +a +c", 2, 0),
            ("+a -a +b", true, "+a +b -a", 0, 2),
            ("-a +a +a -a +b", true, "-a +a +b +a -a", 1, 2),
            ("?a +a -a +b -c", true, "-c +b ?a +a -a", 1, 1),
            ("-a -a -b", true, "-a -a -b", 3, 0),
        ] {
            let mut requests: Vec<_> = given.split(' ').map(request).collect();
            let batch = Batch::arrange(&mut requests, shares_tokens);
            let expected: Vec<_> = expected.split(' ').map(|it| request(it).op).collect();
            let arranged: Vec<_> = requests.into_iter().map(|it| it.op).collect();
            assert_eq!((arranged, batch), (expected, Batch { releases, acquires }), "{given}");
        }
    }

    #[test]
    fn a_token_counts_only_if_all_of_the_batch_were_the_highest() {
        use Value::{Array, Int, Nil, Okay};
        for (raised, each) in [(3, 1), (2, 0), (0, 0)] {
            let released = Array(vec![Int(7), Int(8)]);
            let mut answers = vec![Int(6), released, Okay, Nil, Okay, Int(raised), Int(9)];
            let is_refused = Batch { releases: 2, acquires: 3 }.split(&mut answers, 1);
            let acquired = [Okay, Int(each), Nil, Int(each), Okay, Int(each)];
            assert_eq!(answers, [&[Int(6), Int(7), Int(8)][..], &acquired, &[Int(9)]].concat());
            assert_eq!(is_refused, each == 0);
        }
    }
}
