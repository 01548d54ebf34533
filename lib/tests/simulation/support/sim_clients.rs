//! The simulation's clients. They use the real client, and record its results.

use everlock_testkit::poll_at_most;
use tokio_util::task::AbortOnDropHandle;

use super::prelude::*;
use super::sim_world::Running;

/// The owner ids that clients share, and those with a release.
#[derive(Default)]
pub(crate) struct Owners {
    in_use: BTreeMap<usize, String>,
    pub(crate) retired: BTreeSet<String>,
    /// The owner ids of clients that died, and whether such a client sent a request without an owner id.
    dead: BTreeSet<String>,
    nameless_dead: bool,
}

impl Owners {
    /// Whether a lock of this owner may be left by a client that died.
    pub(crate) fn may_be_left(&self, owner: &str) -> bool {
        // Owner ids of the library are UUIDs. Those of the simulation begin with a `c` and have one dash.
        let nameless = owner.matches('-').count() > 1;
        self.dead.contains(owner) || (nameless && self.nameless_dead)
    }
}

pub(crate) struct Client {
    pub(crate) number: usize,
    seed: u64,
    pub(crate) clock: Arc<SimClock>,
    pub(crate) dice: Dice,
    /// For choices about queues.
    pub(crate) line_dice: Dice,
    /// For choices about crowds.
    pub(crate) crowd_dice: Dice,
    /// For choices about permits.
    pub(crate) permit_dice: Dice,
    pub(crate) world: Arc<World>,
    pub(crate) notes: Arc<Notes>,
    running: Mutex<Option<Running>>,
    /// The owner ids of this process's requests.
    asked_as: Mutex<BTreeSet<Option<String>>>,
}

/// The parameters of a request.
#[derive(Clone)]
pub(crate) struct Asked {
    pub(crate) resource: usize,
    pub(crate) owner: Option<String>,
    pub(crate) lease: Duration,
    pub(crate) at: u64,
}

impl Asked {
    /// The same request without an owner id.
    fn nameless(self) -> Self {
        Self { owner: None, ..self }
    }
}

/// The fault that a client suffers during a request.
#[derive(Clone, Copy)]
pub(crate) enum Fate {
    Waits,
    /// It drops the future after some time, or after some polls.
    Cancels {
        after: Duration,
        polls: u64,
    },
    /// It does not poll the future for a while.
    Pauses {
        after: Duration,
        pause: Duration,
    },
    Dies {
        after: Duration,
    },
}

impl Fate {
    /// Polls a future of the client. Returns `None` if the client cancels it or dies. `pauses` is called if the
    /// client pauses.
    pub(crate) async fn meets<T>(
        self,
        mut work: Pin<&mut impl Future<Output = T>>,
        pauses: impl FnOnce(),
    ) -> Option<T> {
        match self {
            Self::Waits => Some(work.await),
            Self::Cancels { after, polls } => {
                timeout(after, poll_at_most(polls, work)).await.ok()?
            }
            Self::Dies { after } => timeout(after, work).await.ok(),
            Self::Pauses { after, pause } => {
                if let Ok(result) = timeout(after, work.as_mut()).await {
                    return Some(result);
                }
                pauses();
                sleep(pause).await;
                Some(work.await)
            }
        }
    }
}

impl Client {
    pub(crate) fn new(number: usize, seed: u64, world: &Arc<World>) -> Arc<Self> {
        let dice = Dice::stream(seed, 100 + number as u64);
        Arc::new(Self {
            number,
            seed,
            clock: Arc::new(SimClock::of_client(&world.notes, &dice)),
            dice,
            line_dice: Dice::stream(seed, 500 + number as u64),
            crowd_dice: Dice::stream(seed, 600 + number as u64),
            permit_dice: Dice::stream(seed, 700 + number as u64),
            world: Arc::clone(world),
            notes: Arc::clone(&world.notes),
            running: Mutex::default(),
            asked_as: Mutex::default(),
        })
    }

    /// Half of the clients connect before the faults begin.
    pub(crate) async fn may_connect_early(&self) {
        if self.dice.one_in(2) || self.notes.terms.failures == Failures::Minority {
            self.start().await;
        }
    }

    async fn start(&self) {
        let running = self.world.connect(self.number, &self.clock, self.seed).await;
        *self.running.lock().unwrap() = Some(running);
    }

    fn is_dead(&self) -> bool {
        self.running.lock().unwrap().is_none()
    }

    pub(crate) fn redlock(&self) -> Redlock {
        let running = self.running.lock().unwrap();
        running.as_ref().unwrap().redlock.clone()
    }

    /// The work of this client.
    pub(crate) async fn work(self: Arc<Self>) {
        // If all requests wait in a queue, short pauses make them wait at the same time.
        let (rounds, pause) = if self.notes.terms.in_turn == 100 { (3, 20) } else { (4, 150) };
        let rounds = rounds + self.dice.below(4);
        let goes_on =
            |round: &u64| *round < rounds || self.notes.is_rolling.load(Ordering::Relaxed);
        for round in (0..).take_while(goes_on) {
            sleep(ms(self.dice.below(if round < rounds { pause } else { 400 }))).await;
            if self.is_dead() {
                if round == 0 {
                    self.notes.count("connected in the weather");
                }
                self.start().await;
            }
            if self.notes.terms.permits && self.permit_dice.one_in(2) {
                self.use_other_kinds().await;
                if self.permit_dice.one_in(2) {
                    self.read_and_write().await;
                }
            }
            let asked = self.choose(round);
            if self.notes.terms.failures == Failures::Rolling && self.dice.one_in(8) {
                // This lock lasts through several losses of data.
                let owner = Some(format!("c{}-long{round}", self.number));
                self.keep_without_renewals(Asked { owner, ..asked }, ms(2_500)).await;
                continue;
            }
            if self.notes.terms.crowds && self.crowd_dice.one_in(2) {
                self.crowd(&asked.nameless()).await;
                continue;
            }
            if self.dice.one_in(6) {
                self.hold_with_a_guard(asked).await;
            } else if let Some(grant) = self.ask(&asked).await {
                self.hold(asked, grant).await;
            }
        }
    }

    /// Ends the process. It sends nothing more, not even pending undos.
    pub(crate) fn die(&self, owner: Option<&str>) {
        let Some(running) = self.running.lock().unwrap().take() else {
            return;
        };
        self.notes.trace(format_args!("client {} dies", self.number));
        running.process.die();
        let mut owners = self.world.owners.lock().unwrap();
        if let Some(owner) = owner {
            owners.in_use.retain(|_, name| name != owner);
            owners.retired.insert(owner.to_owned());
        }
        // Its pending undos and releases are lost, for any of its owner ids.
        let asked_as = std::mem::take(&mut *self.asked_as.lock().unwrap());
        for owner in asked_as {
            match owner {
                Some(owner) => _ = owners.dead.insert(owner),
                None => owners.nameless_dead = true,
            }
        }
    }

    fn choose(&self, round: u64) -> Asked {
        let resource = self.dice.index(self.notes.terms.resources);
        let max_lease = u64::try_from(self.notes.terms.max_lease.as_millis()).unwrap();
        let longest = if self.dice.one_in(4) { 2_000 } else { 400 };
        let lease = match max_lease {
            2_001.. if self.dice.one_in(2) => ms(max_lease),
            _ => ms(20 + self.dice.below(longest - 20)),
        };
        let mut owners = self.world.owners.lock().unwrap();
        let sibling = owners.in_use.get(&resource).cloned();
        let own = format!("c{}-{round}", self.number);
        let owner = match sibling {
            Some(shared) if self.notes.terms.shared_owners && self.dice.one_in(3) => {
                self.notes.count("owner shared");
                Some(shared)
            }
            _ if self.dice.one_in(4) => None,
            _ => {
                owners.in_use.insert(resource, own.clone());
                Some(own)
            }
        };
        Asked { resource, owner, lease, at: self.notes.now() }
    }

    pub(crate) fn options(&self, asked: &Asked) -> AcquireOptions {
        let dice = &self.dice;
        self.asked_as.lock().unwrap().insert(asked.owner.clone());
        let options = AcquireOptions::new()
            .lease(asked.lease)
            .retries(u32::try_from(dice.below(5)).unwrap())
            .delay(ms(10 + dice.below(100)))
            .jitter(ms(dice.below(50)));
        let options = self.in_turn(options);
        match &asked.owner {
            Some(owner) => options.owner(OwnerId::new(owner.clone()).unwrap()),
            None => options,
        }
    }

    /// Some requests wait in a queue, and longer than others. Some wait so long that they need heartbeats.
    fn in_turn(&self, options: AcquireOptions) -> AcquireOptions {
        let (terms, dice) = (&self.notes.terms, &self.line_dice);
        if terms.client_steps && dice.one_in(3) {
            self.clock.jump(dice.either_way(1_000_000));
        }
        if dice.below(100) >= terms.in_turn {
            return options;
        }
        self.notes.count("asked in turn");
        let delay = if dice.one_in(5) { 1_500 } else { 300 };
        options
            .fifo(true)
            .retries(u32::try_from(dice.below(8)).unwrap())
            .delay(ms(10 + dice.below(delay)))
    }

    fn fate(&self) -> Fate {
        let (terms, dice) = (&self.notes.terms, &self.dice);
        if terms.cancels && dice.one_in(5) {
            let (after, polls) = (ms(dice.below(60)), 1 + dice.below(8));
            Fate::Cancels { after, polls }
        } else if terms.pauses && dice.one_in(5) {
            let longest = if dice.one_in(4) { 3_000 } else { 600 };
            let (after, pause) = (ms(dice.below(30)), ms(dice.below(longest)));
            Fate::Pauses { after, pause }
        } else if terms.deaths && dice.one_in(12) {
            let after = ms(dice.below(60));
            Fate::Dies { after }
        } else {
            Fate::Waits
        }
    }

    /// Acquires the lock. The client may cancel, pause or die meanwhile.
    async fn ask(&self, asked: &Asked) -> Option<Grant> {
        let notes = &self.notes;
        let options = self.options(asked);
        notes.count("asked");
        notes.trace(format_args!(
            "client {} asks for r{} as {:?} for {:?}",
            self.number, asked.resource, asked.owner, asked.lease
        ));
        let redlock = self.redlock();
        let acquiring = pin!(redlock.acquire(format!("r{}", asked.resource), options));
        let fate = self.fate();
        let pauses = || {
            notes.count("client paused");
            if matches!(fate, Fate::Pauses { pause, .. } if pause > asked.lease) {
                notes.count("client paused past its lease");
            }
        };
        let Some(result) = fate.meets(acquiring, pauses).await else {
            if let Fate::Dies { .. } = fate {
                notes.count("client died while asking");
                self.die(asked.owner.as_deref());
            } else {
                notes.count("cancelled");
                notes.trace(format_args!("client {} cancels", self.number));
            }
            return None;
        };
        self.note(asked, result)
    }

    pub(crate) fn note(&self, asked: &Asked, result: Result<Grant, Error>) -> Option<Grant> {
        let notes = &self.notes;
        match result {
            Ok(grant) => {
                notes.count("acquired");
                if !grant.is_valid() {
                    notes.wrong(Wrong::Late, format!("{grant:?}"));
                }
                self.record(asked, &grant);
                Some(grant)
            }
            Err(error) => {
                notes.trace(format_args!("client {}: {error:?}", self.number));
                notes.count(match error {
                    Error::Contended { .. } => "contended",
                    Error::Unavailable { .. } => "unavailable",
                    other => panic!("{other:?}"),
                });
                None
            }
        }
    }

    /// Records that the client holds the lock, and until when.
    pub(crate) fn record(&self, asked: &Asked, grant: &Grant) {
        let (owner, token) = (grant.owner().as_str(), grant.token().as_u64());
        self.record_as(owner, asked.resource, token, asked.at, grant);
        self.notes.lines.won(asked.resource, grant.token());
    }

    /// Adds a grant to the history, under this name of its owner and this number of the resource.
    pub(crate) fn record_as(
        &self,
        owner: &str,
        resource: usize,
        token: u64,
        asked: u64,
        grant: &Grant,
    ) {
        self.record_until(owner, resource, token, asked, grant.valid_until());
    }

    /// Like [`Client::record_as`], for a lock that is valid until then by this client's clock.
    pub(crate) fn record_until(
        &self,
        owner: &str,
        resource: usize,
        token: u64,
        asked: u64,
        until: Moment,
    ) {
        let hold = Hold {
            client: self.number,
            resource,
            owner: owner.to_owned(),
            token,
            asked,
            acquired: self.notes.now(),
            valid_until: self.clock.true_time(until),
            released: None,
        };
        self.notes.trace(format_args!("{hold}"));
        self.notes.history.lock().unwrap().held(hold);
    }

    /// An extension has the token of its grant, though another request of the owner may have a higher one by
    /// now. Then it counts as requested when the client got that one.
    fn extended(&self, asked: &Asked, grant: &Grant) -> Asked {
        let (owner, token) = (grant.owner().as_str(), grant.token().as_u64());
        let holds = self.notes.history.lock().unwrap().holds();
        let higher = holds.iter().filter(|hold| {
            hold.resource == asked.resource && hold.owner == owner && hold.token > token
        });
        let since = higher.map(|hold| hold.acquired).min();
        let at = since.map_or(asked.at, |since| since.min(asked.at));
        let asked = asked.clone();
        Asked { at, ..asked }
    }

    /// Records that the client begins to release its grants up to this token.
    pub(crate) fn begins_release(&self, resource: usize, owner: &str, token: u64) {
        let mut owners = self.world.owners.lock().unwrap();
        owners.in_use.retain(|_, name| name != owner);
        owners.retired.insert(owner.to_owned());
        drop(owners);
        let (notes, now) = (&self.notes, self.notes.now());
        notes.trace(format_args!(
            "client {} releases r{resource} of {owner} up to {token}",
            self.number
        ));
        let mut history = notes.history.lock().unwrap();
        history.released(resource, owner, token, now);
    }

    async fn hold(&self, mut asked: Asked, mut grant: Grant) {
        let dice = &self.dice;
        let owner = grant.owner().as_str().to_owned();
        asked.owner = Some(owner.clone());
        // A long lease is not used to its end, or other clients would never get the lock.
        let lease = u64::try_from(asked.lease.as_millis()).unwrap();
        let lease = if lease > 2_000 { 300 } else { lease };
        if self.notes.terms.deaths && dice.one_in(12) {
            sleep(ms(dice.below(lease))).await;
            self.notes.count("client died while holding");
            self.die(Some(&owner));
            return;
        }
        for _ in 0..dice.below(3) {
            sleep(ms(dice.below(lease))).await;
            if self.world.owners.lock().unwrap().retired.contains(&owner) {
                // Another client of this owner released it.
                break;
            }
            asked.at = self.notes.now();
            if dice.one_in(3) {
                self.notes.count("asked again");
                if let Some(again) = self.ask(&asked).await {
                    grant = again;
                } else if self.is_dead() {
                    return;
                }
            } else {
                self.extend(&asked, &grant).await;
            }
        }
        sleep(ms(dice.below(lease / 2 + 1))).await;
        self.let_go(&asked, &grant).await;
    }

    async fn extend(&self, asked: &Asked, grant: &Grant) {
        let notes = &self.notes;
        let by = 1 + self.dice.below(500);
        notes.trace(format_args!("client {} extends ({by} ms)", self.number));
        let extended = if by.is_multiple_of(2) {
            self.redlock().extend(grant, asked.lease).await
        } else {
            self.redlock().extend_by(grant, ms(by)).await
        };
        match extended {
            Ok(_) => {
                notes.count("extended");
                self.record(&self.extended(asked, grant), grant);
            }
            Err(error) => {
                notes.count("not extended");
                notes.trace(format_args!("client {}: {error:?}", self.number));
            }
        }
    }

    async fn let_go(&self, asked: &Asked, grant: &Grant) {
        let (notes, dice) = (&self.notes, &self.dice);
        let (resource, owner) = (asked.resource, grant.owner().as_str());
        if dice.one_in(notes.terms.left_to_expire) && asked.lease <= ms(2_000) {
            notes.count("left to expire");
            return;
        }
        let way = dice.below(9);
        let redlock = self.redlock();
        self.begins_release(resource, owner, grant.token().as_u64());
        let released = if way == 1 {
            let name = Resource::new(format!("r{resource}")).unwrap();
            redlock.release((&name, grant.owner())).await
        } else if way == 2 && notes.terms.cancels {
            let release = redlock.release(grant);
            let Ok(released) = timeout(ms(dice.below(30)), release).await else {
                notes.count("release cancelled");
                return;
            };
            released
        } else {
            redlock.release(grant).await
        };
        notes.trace(format_args!("client {}: {released:?}", self.number));
        notes.count(match released {
            Ok(_) => "released",
            Err(Error::NotHeld { .. }) => "release: not held",
            Err(Error::HeldByAnother { .. }) => "release: another's",
            Err(Error::Unavailable { .. }) => "release: unavailable",
            Err(other) => panic!("{other:?}"),
        });
    }

    /// Holds the lock with a guard that renews it.
    async fn hold_with_a_guard(self: &Arc<Self>, asked: Asked) {
        let name = format!("r{}", asked.resource);
        self.notes.count("asked");
        let options = self.options(&asked);
        let guard = match self.redlock().lock(name, options).await {
            Ok(guard) => guard,
            Err(error) => {
                self.note(&asked, Err(error));
                return;
            }
        };
        self.notes.count("acquired");
        self.notes.count("guard held");
        let (owner, token) = (guard.owner().as_str().to_owned(), guard.token().as_u64());
        let (client, resource) = (Arc::clone(self), asked.resource);
        let lost_owner = owner.clone();
        let lost = guard.lost_token();
        let _watch = AbortOnDropHandle::new(tokio::spawn(async move {
            lost.cancelled().await;
            client.notes.count("guard lost");
            client.begins_release(resource, &lost_owner, token);
        }));
        for _ in 0..=self.dice.below(6) {
            if guard.is_valid() {
                self.record(&asked, &guard);
            }
            let pause = ms(1 + self.dice.below(150));
            tokio::select! {
                biased;
                _ = guard.lost() => return,
                () = sleep(pause) => {}
            }
        }
        self.end(guard, &asked, &owner).await;
    }

    async fn end(&self, guard: Guard, asked: &Asked, owner: &str) {
        if self.notes.terms.deaths && self.dice.one_in(12) {
            self.notes.count("client died while holding");
            self.die(Some(owner));
            return;
        }
        self.begins_release(asked.resource, owner, guard.token().as_u64());
        if self.dice.one_in(4) {
            drop(guard);
        } else {
            // The lock may be lost already, so the result does not matter.
            let _ = guard.release().await;
        }
    }
}
