//! Lets the requests of one write share Redis commands: one script call for the releases, one `ZADD` for the tokens of
//! plain acquires, and one script call for the renewals.
//!
//! That `ZADD` only tells how many tokens were the highest of their locks. Unless all were, none counts as such, and the
//! requests ask again.
//!
//! Invariants: the commands for each lock keep their order, and no shared command has a lock twice.

use std::collections::HashMap;
use std::iter::repeat_n;
use std::ops::Range;
use std::time::Duration;

use foldhash::fast::FixedState;
use redis::{Pipeline, Value};
use smallvec::SmallVec;

use super::task::QueuedOp;
use crate::node::redis::codec::arguments::is_renewal;
use crate::node::redis::codec::errors;
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::ops::{KnownState, commands, replies};
use crate::protocol::op::{AcquireMode, Op};

/// The parts of a write, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Releases,
    Acquires,
    Renewals,
    Others,
}

/// What the requests of a write may share.
#[derive(Clone, Copy)]
pub(super) struct Sharing {
    /// Whether acquires share the `ZADD` for their tokens.
    pub(super) tokens: bool,
    /// The cluster's maximum lease. A longer extension has a call of its own.
    pub(super) max_lease: Duration,
}

/// The number of requests in each section of a write that shares a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Batch {
    releases: usize,
    acquires: usize,
    renewals: usize,
}

/// The section for this request, if no other one is for its lock.
fn section(request: &QueuedOp, sharing: Sharing) -> Section {
    match &request.op {
        _ if request.is_repeated => Section::Others,
        Op::Release { .. } | Op::RecordStep { .. } => Section::Releases,
        Op::Acquire { mode: AcquireMode::Plain, .. }
            if sharing.tokens && request.sender.may_share_token =>
        {
            Section::Acquires
        }
        Op::Extend { lease, .. } if is_renewal(*lease, sharing.max_lease) => Section::Renewals,
        _ => Section::Others,
    }
}

/// The section of each request. It comes after those of earlier requests for its lock, or is the last one.
fn sections(requests: &[QueuedOp], sharing: Sharing) -> SmallVec<Section, 16> {
    // A write has so few requests that chosen collisions do no harm.
    let mut last = HashMap::with_capacity_and_hasher(requests.len(), FixedState::default());
    let of = |request: &'_ QueuedOp, earlier: &mut Option<Section>| {
        let own = Some(section(request, sharing)).filter(|own| *earlier < Some(*own));
        *earlier.insert(own.unwrap_or(Section::Others))
    };
    requests.iter().map(|it| of(it, last.entry(it.op.lock()).or_default())).collect()
}

fn ops(requests: &[QueuedOp]) -> impl ExactSizeIterator<Item = &Op> + Clone {
    requests.iter().map(|it| &it.op)
}

/// Replaces the answer to a script call for several requests, which is at this `index`, by one for each.
fn split_call(answers: &mut Vec<Value>, index: usize, requests: &[QueuedOp]) {
    if let Some(answer) = answers.get_mut(index).filter(|_| requests.len() > 1) {
        let each = replies::for_each_lock(std::mem::replace(answer, Value::Nil), ops(requests));
        answers.splice(index..=index, each);
    }
}

impl Batch {
    /// Moves the requests that share commands to the front.
    pub(super) fn arrange(requests: &mut Vec<QueuedOp>, sharing: Sharing) -> Self {
        use Section::{Acquires, Others, Releases, Renewals};
        if requests.len() < 2 {
            return Self::default();
        }
        let sections = sections(requests, sharing);
        if !sections.is_sorted() {
            let mut unsorted: Vec<_> = requests.drain(..).map(Some).collect();
            for wanted in [Releases, Acquires, Renewals, Others] {
                let own = unsorted.iter_mut().zip(&sections).filter(|(_, it)| **it == wanted);
                requests.extend(own.filter_map(|(request, _)| request.take()));
            }
        }
        let count = |wanted| sections.iter().filter(|section| **section == wanted).count();
        Self { releases: count(Releases), acquires: count(Acquires), renewals: count(Renewals) }
    }

    /// The indexes of the renewals among the requests.
    const fn renewals(self) -> Range<usize> {
        let first = self.releases + self.acquires;
        first..first + self.renewals
    }

    /// Adds the Redis commands for requests that were arranged for this batch.
    pub(super) fn add_to(
        self,
        write: &mut Pipeline,
        keys: &Keys,
        requests: &[QueuedOp],
        known: KnownState,
    ) {
        let (releases, rest) = requests.split_at(self.releases);
        let (acquires, rest) = rest.split_at(self.acquires);
        let (renewals, others) = rest.split_at(self.renewals);
        if !releases.is_empty() {
            commands::release(write, keys, ops(releases), known);
        }
        if !acquires.is_empty() {
            commands::acquire_plainly(write, keys, ops(acquires));
        }
        if !renewals.is_empty() {
            commands::extend(write, keys, ops(renewals), known.max_lease);
        }
        for request in others {
            commands::add(write, keys, &request.op, known);
        }
    }

    /// Gives each request the answers that it would have got alone. Those of the batch begin at `start`. Returns whether
    /// tokens were refused that may have been the highest.
    pub(super) fn split(
        self,
        answers: &mut Vec<Value>,
        start: usize,
        requests: &[QueuedOp],
    ) -> bool {
        split_call(answers, start, &requests[..self.releases]);
        let is_refused = self.split_tokens(answers, start + self.releases);
        split_call(answers, start + self.releases + 2 * self.acquires, &requests[self.renewals()]);
        is_refused
    }

    /// Gives each acquire the answers that it would have got alone. Theirs begin at `first`. Returns whether tokens
    /// were refused that may have been the highest.
    fn split_tokens(self, answers: &mut Vec<Value>, first: usize) -> bool {
        let last = first + self.acquires;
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

    /// Whether the request with this index must be sent again. One lock may be the reason why the server refused the
    /// call for all of them.
    pub(super) fn must_repeat(self, index: usize, answer: &Value) -> bool {
        let shares_script = self.releases > 1 && index < self.releases
            || self.renewals > 1 && self.renewals().contains(&index);
        matches!(answer, Value::ServerError(_)) && (shares_script || errors::lacks_script(answer))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Moment;
    use crate::names::{OwnerId, Resource};
    use crate::node::ReplyReceiver;
    use crate::protocol::op::NewLease;
    use crate::protocol::stored::entry::Call;
    use crate::protocol::token::FencingToken;

    fn request(word: &str) -> QueuedOp {
        let (lock, owner) = (Resource::new(&word[1..]).unwrap(), OwnerId::new("me").unwrap());
        let (round_id, token) = (Call::new(1, 1), FencingToken::new(1));
        let (lease, mode, turn) = (Duration::from_secs(1), AcquireMode::Plain, None);
        let op = match &word[..1] {
            "+" => {
                let min_hold = Duration::ZERO;
                Op::Acquire { lock, owner, lease, min_hold, round_id, token, mode, turn }
            }
            "-" => Op::Release { lock, owner, up_to: 1, publish: true, tombstone: false },
            "=" => {
                Op::Extend { lock, owner, number: 1, began_by: 1, lease: NewLease::AtLeast(lease) }
            }
            ">" => {
                Op::Extend { lock, owner, number: 1, began_by: 1, lease: NewLease::LongerBy(lease) }
            }
            _ => Op::Undo { lock, owner, round_id, publish: true },
        };
        let sender = ReplyReceiver::new().sender(0);
        QueuedOp { op, not_after: Moment::default(), sender, is_repeated: false }
    }

    fn requests(words: &str) -> Vec<QueuedOp> {
        words.split(' ').map(request).collect()
    }

    #[test]
    fn no_request_overtakes_an_earlier_one_for_its_lock() {
        for (given, tokens, expected, [releases, acquires, renewals]) in [
            ("+a -b +c -d", true, "-b -d +a +c", [2, 2, 0]),
            ("+a -b +c -d", false, "-b -d +a +c", [2, 0, 0]),
            ("+a -a +b", true, "+a +b -a", [0, 2, 0]),
            ("-a +a +a -a +b", true, "-a +a +b +a -a", [1, 2, 0]),
            ("?a +a -a +b -c", true, "-c +b ?a +a -a", [1, 1, 0]),
            ("-a -a -b", true, "-a -b -a", [2, 0, 0]),
            ("=a >b =c +d =d", true, "+d =a =c =d >b", [0, 1, 3]),
            ("=a =a -a ?b =b =c", true, "=a =c =a -a ?b =b", [0, 0, 2]),
        ] {
            let mut requests = requests(given);
            let sharing = Sharing { tokens, max_lease: Duration::from_secs(1) };
            let batch = Batch::arrange(&mut requests, sharing);
            assert!(ops(&requests).eq(ops(&self::requests(expected))), "{given}");
            assert_eq!(batch, Batch { releases, acquires, renewals }, "{given}");
        }
    }

    #[test]
    fn a_token_counts_only_if_all_of_the_batch_were_the_highest() {
        use Value::{Array, Int, Nil, Okay};
        let (batch, requests) =
            (Batch { releases: 2, acquires: 3, renewals: 2 }, requests("-a -b +c +d +e =f =g ?h"));
        for (raised, each) in [(3, 1), (2, 0), (0, 0)] {
            let (released, renewed) = (Array(vec![Int(7), Int(8)]), Array(vec![Int(4), Int(5)]));
            let mut answers = vec![Int(6), released, Okay, Nil, Okay, Int(raised), renewed, Int(9)];
            let is_refused = batch.split(&mut answers, 1, &requests);
            let acquired = [Okay, Int(each), Nil, Int(each), Okay, Int(each)];
            let expected = [&[6, 7, 8].map(Int)[..], &acquired, &[4, 5, 9].map(Int)].concat();
            assert_eq!((answers, is_refused), (expected, each == 0));
        }
    }
}
