//! Draws what clients do.
//!
//! Invariant: each turn and each action has its own seed. So the others stay the same if one is removed from a
//! failing plan.

use everlock::internal::Entropy as _;

use crate::Dice;
use crate::history::Kind;

/// The leases, in milliseconds.
const LEASES: [u64; 6] = [1_000, 2_000, 10_000, 60_000, 3_600_000, 3_600_000];
/// The longest work of a long turn, in milliseconds.
const LONGEST_WORK: u64 = 50_000;

/// One acquisition from its first request to its release, or one visit of an operator.
#[derive(Clone, Debug)]
pub struct Turn {
    /// The note in its uuid. Turns with the same one have the same uuid.
    pub owner: String,
    /// Whether no other turn has this uuid.
    pub is_single_use: bool,
    /// Whether it sends `step` and `validFor`. Otherwise it is a client of Evermind.
    pub names_steps: bool,
    /// The proxy that it asks first. `None` if each request goes to any.
    pub home: Option<usize>,
    /// Its keys. A holder locks all of them.
    pub keys: Vec<String>,
    /// The lock that it asks for. `None` for an operator.
    pub wish: Option<Wish>,
    /// What it does while it has the lock.
    pub actions: Vec<Action>,
    /// How many of 100 requests it aborts.
    pub aborts: u64,
    /// Determines the proxies and the aborts of its acquire and its release.
    pub seed: u64,
}

/// The options of an acquire. Times are in milliseconds.
#[derive(Clone, Debug)]
pub struct Wish {
    /// How it wants the lock.
    pub kind: Kind,
    /// The lease.
    pub lease: u64,
    /// The longest wait.
    pub wait: u64,
    /// Whether it waits in the queue.
    pub fifo: bool,
    /// The minimum hold, or 0.
    pub min_hold: u64,
}

/// One thing that a holder does.
#[derive(Clone, Copy, Debug)]
pub struct Action {
    /// What it does. It is left out if the kind of the lock does not allow it.
    pub verb: Verb,
    /// Determines its proxies, aborts and options.
    pub seed: u64,
}

/// The things that a holder can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Keeps the lock for this many milliseconds, and renews it in time.
    Work(u64),
    /// Extends the lock.
    Extend,
    /// Repeats its acquire.
    Repeat,
    /// Becomes the writer.
    Upgrade,
    /// Becomes a reader.
    Downgrade,
    /// Relies on the lock until its validity ends, and does not release it.
    Abandon,
    /// Sends a last renewal at about the time of its release, which ends its minimum hold.
    RenewAtRelease,
    /// Asks for all other permits of its semaphore, with another uuid.
    TakeOtherPermits,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Writer,
    /// A writer of several keys.
    Several,
    Reader,
    Upgrader,
    Permits,
    /// A writer with a minimum hold.
    Job,
    /// Locks a key that no one else uses, and releases it at once.
    Alone,
    Operator,
}

/// The habits of all clients for some time. Most mixes lack some roles, so that the others meet often.
#[derive(Clone, Debug)]
pub struct Mix {
    roles: Vec<Role>,
    /// The number of contended keys.
    keys: usize,
    aborts: u64,
    /// The longest usual work, in milliseconds.
    work: u64,
}

fn pick<T: Copy>(dice: &Dice, all: &[T]) -> T {
    all[dice.index(all.len())]
}

/// One of the leases, in milliseconds.
pub(super) fn lease(dice: &Dice) -> u64 {
    pick(dice, &LEASES)
}

impl Mix {
    /// Draws a mix.
    pub fn draw(dice: &Dice) -> Self {
        use Role::{Alone, Job, Operator, Permits, Reader, Several, Upgrader, Writer};

        let mut roles = vec![Writer];
        roles.extend(
            [pick(dice, &[Writer, Several, Several, Reader, Upgrader, Upgrader, Permits, Alone]);
                3],
        );
        if roles.contains(&Several) {
            // Writers of one key let those of several wait in vain.
            roles.extend([Writer; 5]);
        }
        let others = [Writer, Several, Reader, Upgrader, Permits, Job, Alone, Operator];
        roles.extend(others.into_iter().filter(|_| dice.one_in(4)));
        let keys = if roles.contains(&Several) { 2 + dice.index(2) } else { 1 + dice.index(3) };
        Self {
            roles,
            keys,
            aborts: pick(dice, &[0, 3, 10, 30]),
            work: pick(dice, &[4, 20, 40, 150]),
        }
    }
}

/// Draws the turns of one client.
#[derive(Debug)]
pub struct Planner {
    name: String,
    dice: Dice,
    turns: u64,
    /// The uuid that the next turn uses again.
    reused: Option<String>,
}

impl Planner {
    /// The planner of the client with this name.
    pub fn new(name: &str, seed: u64) -> Self {
        Self { name: name.to_owned(), dice: Dice::new(seed), turns: 0, reused: None }
    }

    /// The turn of a client that has a proxy of its own, and works for long enough to meet a failover.
    pub fn long_turn(&mut self, key: &str, home: usize) -> Turn {
        use Role::{Permits, Reader, Writer};

        let dice = &self.dice;
        self.turns += 1;
        let role = pick(dice, &[Writer, Writer, Writer, Reader, Permits]);
        let lease = pick(dice, &[2_000, 10_000, 10_000, 10_000, 15_000]);
        Turn {
            owner: format!("{}{}", self.name, self.turns),
            is_single_use: true,
            names_steps: true,
            home: Some(home),
            keys: vec![key.to_owned()],
            wish: Some(Wish { lease, wait: 3_000, ..wish(role, dice) }),
            actions: vec![Action { verb: Verb::Work(dice.below(LONGEST_WORK)), seed: dice.bits() }],
            aborts: 0,
            seed: dice.bits(),
        }
    }

    /// The next turn, on some of the `contended` keys.
    pub fn turn(&mut self, mix: &Mix, contended: &[String; 3]) -> Turn {
        let dice = &self.dice;
        self.turns += 1;
        let (fresh, reused) = (format!("{}{}", self.name, self.turns), self.reused.take());
        let is_first = reused.is_none();
        let owner = reused.unwrap_or_else(|| fresh.clone());
        self.reused = dice.one_in(2).then(|| owner.clone());
        let role = pick(dice, &mix.roles);
        let first = dice.index(mix.keys);
        let count = if role == Role::Several { 2 + dice.index(mix.keys - 1) } else { 1 };
        let key = |next: usize| contended[(first + next) % mix.keys].clone();
        let is_alone = role == Role::Alone;
        let wish = (role != Role::Operator).then(|| wish(role, dice));
        Turn {
            owner,
            is_single_use: is_first && self.reused.is_none(),
            names_steps: !dice.one_in(3),
            home: None,
            keys: if is_alone {
                vec![format!("of-{fresh}")]
            } else {
                (0..count).map(key).collect()
            },
            actions: wish
                .iter()
                .filter(|_| !is_alone)
                .flat_map(|it| actions(it, count > 1, mix, dice))
                .collect(),
            wish,
            aborts: mix.aborts,
            seed: dice.bits(),
        }
    }
}

fn wish(role: Role, dice: &Dice) -> Wish {
    let kind = match role {
        Role::Reader => Kind::Read,
        Role::Upgrader => Kind::Upgradable,
        Role::Permits => {
            let of = pick(dice, &[2, 3, 3, 3, 5]);
            Kind::Permits { of, take: pick(dice, &[1, 1, 2, of]) }
        }
        _ => Kind::Write,
    };
    let is_job = role == Role::Job || role == Role::Several && dice.one_in(20);
    Wish {
        kind,
        lease: lease(dice),
        wait: pick(dice, &[0, 200, 1_000, 3_000, 3_000, 3_000]),
        fifo: role != Role::Several && dice.one_in(5),
        min_hold: if is_job { pick(dice, &[100, 500, 900, 1_500]) } else { 0 },
    }
}

fn actions(wish: &Wish, has_several: bool, mix: &Mix, dice: &Dice) -> Vec<Action> {
    let mut verbs = Vec::new();
    let mut between = |last: Option<Verb>| {
        for _ in 0..pick(dice, &[0, 0, 1, 2]) {
            // Some work outlasts a short lease.
            let work = Verb::Work(if dice.one_in(40) { 1_200 } else { 1 + dice.below(mix.work) });
            verbs.push(pick(dice, &[work, work, work, Verb::Extend, Verb::Extend, Verb::Repeat]));
        }
        verbs.extend(last);
    };
    let upgrades = wish.kind == Kind::Upgradable && !dice.one_in(5);
    if upgrades {
        between(Some(Verb::Upgrade));
    }
    let downgrades = dice.below(6) < if upgrades { 4 } else { 1 };
    if downgrades {
        between(Some(Verb::Downgrade));
    }
    // After a long operation, the holder stays until its late commands may have arrived.
    let work = if downgrades || has_several { mix.work + 100 } else { mix.work };
    between((!dice.one_in(4)).then(|| Verb::Work(1 + dice.below(work))));
    if wish.lease == LEASES[0] && dice.one_in(8) {
        verbs.push(Verb::Abandon);
    }
    verbs.into_iter().map(|verb| Action { verb, seed: dice.bits() }).collect()
}
