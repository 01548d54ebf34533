//! Translates between the models and the state machine of the first owner's attempts.

use super::{Answer, Kind, OWNERS, Order, Verb, micros, name, small};
use crate::names::OwnerId;
use crate::protocol::locks::acquire::scripted::ScriptedAcquirer;
use crate::protocol::locks::acquire::{Acquire, Effect, Outcome, Start};
use crate::protocol::machine::Work;
use crate::protocol::machine::scripted::Scripted;
use crate::protocol::op::{AcquireMode, Op};
use crate::protocol::quorum::{Adoption, Details, Failure};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind, Vote};
use crate::protocol::want::Want;

/// A request for a lock, to a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ask {
    /// The value that it is for.
    pub kind: Kind,
    /// The id of the request.
    pub request: u8,
    /// The step that a conversion names. A reader with one is a downgrade.
    pub follows: Option<u8>,
    /// The proxy's token clock.
    pub clock: u8,
    /// The lowest token of its first round.
    pub least: u8,
    /// Whether its first round adopts the owner's values.
    pub adopts: bool,
    /// Whether it is the first attempt of its request, which may begin with plain commands.
    pub is_fresh: bool,
    /// Whether its request has no retries.
    pub tries_once: bool,
    /// The nodes that a fresh attempt asks first, a bit each. The others defer its first round.
    pub first: Option<u8>,
}

/// What happens to an attempt. `A` stands for an [`Answer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Happening<A = Answer> {
    /// This node answers the last round.
    Reply(usize, A),
    /// The connection to this node fails before the last round is sent.
    Unreachable(usize),
    /// The time that the attempt has given the nodes is over.
    TimeOut,
    /// The caller goes away, or does not take the lock that it has won.
    Leave,
    /// The caller takes the lock.
    Take,
}

/// How far an attempt has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stage {
    /// It waits for the answers to its last round.
    Voting,
    /// A quorum has granted that round.
    Won,
    /// The caller relies on the lock.
    Taken,
    /// It has failed, or the caller has left.
    Lost,
}

/// One attempt in a proxy. Two with the same `Debug` text behave alike.
#[derive(Clone, Debug)]
pub struct Attempt {
    ask: Ask,
    run: Scripted<Acquire, ScriptedAcquirer>,
    /// How far it has come.
    pub stage: Stage,
    /// The order of its last round.
    pub round: Order,
    /// Whether it has failed for a holder, so that its request may sleep until the release.
    pub expects_release: bool,
}

/// The models have no numbers in between, so the tokens of readers are rounded up.
fn rounded(number: u64) -> u8 {
    small(number + 63)
}

impl Attempt {
    /// Begins the first round.
    pub fn new(ask: Ask) -> Self {
        let follows = ask.follows.map(micros);
        let want = match ask.kind {
            Kind::Whole => Want::Whole,
            Kind::Reader if follows.is_some() => Want::Downgrade { follows },
            Kind::Reader => Want::UpgradableRead,
            Kind::Upgrade => Want::Upgrade { follows, replaces_reader: true },
        };
        let mut acquirer =
            ScriptedAcquirer::new(name(), OwnerId::unchecked(OWNERS[0]), want, micros(ask.clock));
        acquirer.goal.adoption = if ask.adopts { Adoption::AtOnce } else { Adoption::IfNeeded };
        (acquirer.goal.has_retries, acquirer.first) = (!ask.tries_once, ask.first.map(u64::from));
        let above = Some(FencingToken::new(micros(ask.least) - 1));
        let mut run = Scripted::new(
            Acquire::new(Start { above, is_fresh: ask.is_fresh, ..ScriptedAcquirer::FRESH }),
            acquirer,
        );
        Self {
            ask,
            round: order_of(ask, &mut run),
            run,
            stage: Stage::Voting,
            expects_release: false,
        }
    }

    /// Returns the orders that the attempt then sends, each with its nodes as bits. Copies are left out.
    pub fn handle(&mut self, happening: Happening) -> Vec<(u8, Order)> {
        let (run, is_voting) = (&mut self.run, self.stage == Stage::Voting);
        let mut is_over = false;
        match happening {
            Happening::Reply(node, answer) => {
                is_over = run.reply(node, answer.vote, answer.details) && is_voting;
            }
            Happening::Unreachable(node) => {
                let vote = Vote::Failed(Fault::unsent(FaultKind::Refused, ""));
                is_over = run.reply(node, vote, Details::default()) && is_voting;
            }
            Happening::TimeOut => is_over = run.time_out() && is_voting,
            Happening::Leave => {
                if is_voting {
                    run.abandon();
                } else {
                    run.machine.give_back(&run.caller, run.now);
                }
                self.stage = Stage::Lost;
            }
            Happening::Take => {
                run.machine.take();
                self.stage = Stage::Taken;
            }
        }
        let mut next = None;
        // No tombstone is passed on here: the model `together` has a step of its own for that.
        while is_over {
            match run.end_round() {
                Some(Outcome::Won(..)) => self.stage = Stage::Won,
                Some(_) => self.stage = Stage::Lost,
                None if matches!(run.work, Work::Read) => continue,
                None => next = Some(order_of(self.ask, run)),
            }
            is_over = false;
        }
        let undo = |effect| {
            let Effect::Undo {
                op: Op::Undo { round_id, .. } | Op::UndoShare { round_id, .. },
                nodes,
                ..
            } = effect
            else {
                return None;
            };
            let verb = Verb::Undo { request: self.ask.request, of_copy: false };
            let order = Order { number: rounded(round_id.number()), verb, ..self.round };
            Some((nodes.iter().map(|(node, _)| 1 << node).sum(), order))
        };
        let effects = run.effects();
        self.expects_release |= effects.iter().any(|effect| {
            matches!(effect, Effect::Fail { reason: Failure::Contended { split: false, .. }, .. })
        });
        let sent =
            effects.into_iter().filter_map(undo).chain(next.map(|order| (0b111, order))).collect();
        self.round = next.unwrap_or(self.round);
        sent
    }
}

/// The order of the round that has just begun.
fn order_of(
    Ask { kind, request, follows, .. }: Ask,
    run: &mut Scripted<Acquire, ScriptedAcquirer>,
) -> Order {
    let (round_id, token, adopts) = match run.op() {
        Op::Acquire { token, mode: AcquireMode::Plain, .. } => {
            return Order {
                owner: 0,
                kind,
                number: small(token.as_u64()),
                verb: Verb::Set { request },
            };
        }
        Op::Acquire { round_id, token, mode, .. } => (round_id, token, mode == AcquireMode::Adopt),
        Op::AcquireShare { round_id, token, take, .. } => (round_id, token, take.adopts),
        other => unreachable!("{other:?} is no round of an attempt"),
    };
    let (number, token) = (rounded(round_id.number()), rounded(token.as_u64()));
    if kind != Kind::Whole {
        // The next round must have a higher number also after the rounding.
        run.caller.last_number = micros(number);
    }
    Order { owner: 0, kind, number, verb: Verb::Acquire { request, token, follows, adopts } }
}
