//! Translates between the model and the state machines of the first owner's releases and extensions.

use super::{Kind, LEASE, OWNERS, Order, Verb, micros, name, small};
use crate::names::OwnerId;
use crate::protocol::locks::hold::Effect;
use crate::protocol::locks::hold::extend::{self, Extend};
use crate::protocol::locks::hold::release::{self, Bounds, Release};
use crate::protocol::locks::hold::scripted::ScriptedHolder;
use crate::protocol::machine::Machine as _;
use crate::protocol::machine::scripted::Scripted;
use crate::protocol::op::{ANY_TIME, NewLease, Op};
use crate::protocol::quorum::{Details, HoldOutcome};
use crate::protocol::step::UNKNOWN;
use crate::protocol::validity::Drift;
use crate::protocol::vote::Vote;
use crate::time::Moment;

/// A node's reply.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Its vote.
    pub vote: Vote,
    pub(super) details: Details,
}

impl Answer {
    /// The same without the sequence number of the value that it has found.
    #[must_use]
    pub fn without_number(mut self) -> Self {
        self.details.number = None;
        self
    }
}

/// A request to a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Wish {
    /// Whether it is a release, or else an extension.
    pub releases: bool,
    /// The value that it is for.
    pub kind: Kind,
    /// The step that it names. With zero, it only asks for the present one.
    pub step: Option<u8>,
    /// The proxy's token clock.
    pub clock: u8,
}

/// What a proxy does after a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// It sends this order to all nodes.
    Ask(Order),
    /// It answers with this step: that of an extension, or of the values that a release has left.
    Step(u8),
    /// It answers that the owner has nothing any more.
    Ended,
    /// It answers that too few nodes have replied.
    Unavailable,
}

/// What a release sends besides its rounds, up to these sequence numbers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Aside {
    /// A tombstone.
    pub tombstone: Option<u8>,
    /// The release of the read lock before an upgrade.
    pub reader: Option<u8>,
}

#[derive(Clone)]
enum Run {
    Release(Box<Scripted<Release, ScriptedHolder>>),
    Extend(Box<Scripted<Extend, ScriptedHolder>>),
}

/// One request in a proxy.
#[derive(Clone, derive_more::Debug)]
#[debug("Proxy")]
pub struct Proxy(Kind, Run);

const fn failed(why: HoldOutcome) -> Next {
    if matches!(why, HoldOutcome::Unavailable) { Next::Unavailable } else { Next::Ended }
}

impl Proxy {
    /// Begins the first round.
    pub fn new(Wish { releases, kind, step, clock }: Wish) -> Self {
        let (step, number, owner) = (
            step.map(|step| if step == 0 { UNKNOWN } else { micros(step) }),
            micros(clock),
            OwnerId::unchecked(OWNERS[0]),
        );
        let caller = ScriptedHolder {
            nodes: 3,
            lock: name(),
            owner,
            share: kind.permits(0),
            step,
            valid_until: None,
            number,
        };
        let run = if releases {
            let bounds =
                step.map_or(Bounds::by_owner(number), |step| Bounds::of_step(step, number));
            let machine = Release::new(3, bounds, Moment::default(), number);
            Run::Release(Scripted::new(machine, caller).into())
        } else {
            let machine = Extend::new(step, NewLease::AtLeast(LEASE), 0, Drift::default());
            Run::Extend(Scripted::new(machine, caller).into())
        };
        Self(kind, run)
    }

    /// The order of the present round.
    pub fn order(&self) -> Order {
        let op = match &self.1 {
            Run::Release(run) => run.op(),
            Run::Extend(run) => run.op(),
        };
        let (number, verb) = match op {
            Op::Release { up_to, tombstone, .. } | Op::ReleaseShare { up_to, tombstone, .. } => {
                (up_to, Verb::Release { tombstone })
            }
            Op::Extend { number, began_by, .. } | Op::ExtendShare { number, began_by, .. } => {
                (number, Verb::Extend { began_by: (began_by != ANY_TIME).then(|| small(began_by)) })
            }
            Op::RecordStep { number, .. } => (number, Verb::RecordStep),
            Op::Inspect { .. } | Op::InspectShare { .. } => (0, Verb::Inspect),
            Op::Ping => (0, Verb::Ping),
            other => unreachable!("{other:?} is no round of the model"),
        };
        Order { owner: 0, kind: self.0, number: small(number), verb }
    }

    /// Ends the round. The nodes without an answer are silent beyond the timeout.
    pub fn answer(&mut self, answers: [Option<Answer>; 3]) -> (Next, Aside) {
        let answers = answers.into_iter().enumerate();
        let answers = answers.filter_map(|(node, it)| it.map(|it| (node, it.vote, it.details)));
        let (end, aside) = match &mut self.1 {
            Run::Release(run) => {
                let end = run.answer(answers).map(|outcome| match outcome {
                    release::Outcome::Released { rest: None, .. } => Next::Ended,
                    release::Outcome::Released { rest: Some(step), .. }
                    | release::Outcome::Outdated(step) => Next::Step(small(step)),
                    release::Outcome::Failed { why, .. } => failed(why),
                    release::Outcome::Unanswered(_) => Next::Unavailable,
                });
                (end, aside(run))
            }
            Run::Extend(run) => {
                let end = run.answer(answers).map(|outcome| match outcome {
                    extend::Outcome::Extended { step, .. } => Next::Step(small(step)),
                    extend::Outcome::Failed { why, .. } => failed(why),
                    extend::Outcome::TooLong(_) => unreachable!("a renewal adds no time"),
                    extend::Outcome::Expired => Next::Ended,
                });
                (end, Aside::default())
            }
        };
        (end.unwrap_or_else(|| Next::Ask(self.order())), aside)
    }
}

/// The model has steps of its own for copies and leftovers, which it may take at any time.
fn aside(run: &mut Scripted<Release, ScriptedHolder>) -> Aside {
    let (mut aside, mut effects) = (Aside::default(), run.effects());
    if effects.iter().any(|effect| matches!(effect, Effect::CheckAt(_))) {
        run.machine.overdue(&run.caller);
        effects.extend(run.effects());
    }
    for effect in effects {
        match effect {
            Effect::StoreTombstone(Op::Release { up_to, .. } | Op::ReleaseShare { up_to, .. }) => {
                aside.tombstone = Some(small(up_to));
            }
            Effect::ReleaseReader(up_to) => aside.reader = Some(small(up_to)),
            _ => {}
        }
    }
    aside
}
