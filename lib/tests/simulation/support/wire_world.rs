//! One schedule of the wire simulation: hosts, their network, and the faults of both.

use everlock::ConfigError;
use everlock::cluster::{InitOptions, Limits};
use futures_util::future::BoxFuture;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, RedisConnectionInfo, RedisResult};
use turmoil::Sim;

use super::holds::breaches;
use super::prelude::*;
use super::wire_clock::{WireClock, elapsed};
use super::wire_server::{PORT, Rule, Server};

/// In the log of a server, a rebuild writes or deletes the lock.
const REBUILD_STORES: &str = " everlock~marker everlock~tokens r ";

/// The highest drift of a clock, in parts per million.
const DRIFT: i64 = 4_000;
/// No fault begins after this time, in milliseconds.
const WEATHER: u64 = 5_000;
const ROUNDS: u64 = 9;
/// From this round on, leases are so long that locks that are left behind are found at the end.
const LONG_FROM: u64 = 6;

fn clock(dice: &Dice) -> WireClock {
    WireClock { rate: dice.either_way(DRIFT), offset: dice.either_way(200_000) }
}

/// A fault of a node, or of its link to a client.
#[derive(Clone, Copy, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
pub(crate) enum HostFault {
    /// No message arrives, in both directions.
    Partition,
    /// No request arrives, or no reply.
    OneWay,
    /// Messages arrive when the fault ends.
    Hold,
    /// The server crashes and starts again with its data.
    Crash,
    /// The server crashes and starts again without its data.
    Amnesia,
    /// Single messages are lost, which breaks their connections.
    Loss,
    /// Messages on the present connections arrive when the fault ends. New connections work.
    Stall,
}

impl HostFault {
    fn begin(self, sim: &mut Sim<'_>, (client, node): (&str, &Server), backwards: bool) {
        let name = node.name.as_str();
        match self {
            Self::Partition => sim.partition(client, name),
            Self::OneWay if backwards => sim.partition_oneway(name, client),
            Self::OneWay => sim.partition_oneway(client, name),
            Self::Hold => sim.hold(client, name),
            Self::Crash => sim.crash(name),
            Self::Amnesia => {
                sim.crash(name);
                node.forget();
            }
            Self::Loss => sim.set_link_fail_rate(client, name, 0.2),
            Self::Stall => node.stall(),
        }
    }

    fn end(self, sim: &mut Sim<'_>, (client, node): (&str, &Server)) {
        let name = node.name.as_str();
        match self {
            Self::Partition | Self::OneWay => sim.repair(client, name),
            Self::Hold => sim.release(client, name),
            Self::Crash | Self::Amnesia => sim.bounce(name),
            Self::Loss => sim.set_link_fail_rate(client, name, 0.0),
            Self::Stall => node.resume(),
        }
    }
}

/// The result of a schedule.
pub(crate) struct Outcome {
    pub(crate) tally: BTreeMap<&'static str, u64>,
    pub(crate) wrong: Vec<String>,
    pub(crate) log: Vec<String>,
}

/// The records of the clients, each on its own simulated host.
#[derive(Default)]
struct Notes {
    history: Mutex<History>,
    tally: Mutex<BTreeMap<&'static str, u64>>,
}

impl Notes {
    fn count(&self, what: &'static str) {
        *self.tally.lock().unwrap().entry(what).or_default() += 1;
    }
}

/// Runs the schedule of this seed, in which servers may break one rule. Only the first schedule of a process
/// can be repeated.
pub(crate) fn run(seed: u64, without: Option<Rule>) -> Outcome {
    let dice = Dice::stream(seed, 0);
    let notes = Arc::new(Notes::default());
    let mut sim = turmoil::Builder::new()
        .rng_seed(seed)
        .tick_duration(ms(2))
        .simulation_duration(Duration::from_mins(2))
        .min_message_latency(ms(2))
        .max_message_latency(ms([3, 10, 40][dice.index(3)]))
        .repair_rate(1.0)
        .build();
    let max_lease = Duration::from_secs(if dice.one_in(2) { 2 } else { 20 });
    let durable = dice.one_in(2);
    let servers: Vec<_> = (0..[3, 5][usize::from(dice.one_in(2))])
        .map(|number| Server::new(format!("node-{number}"), clock(&dice), durable, without))
        .collect();
    for server in &servers {
        let server = Arc::clone(server);
        sim.host(server.name.clone(), move || Arc::clone(&server).run());
    }
    let clients: Vec<_> = (0..2 + dice.below(2)).map(|number| format!("client-{number}")).collect();
    for (number, name) in clients.iter().enumerate() {
        let client = Client {
            number,
            dice: Dice::stream(seed, 10 + number as u64),
            clock: clock(&dice),
            max_lease,
            format: if seed.is_multiple_of(4) { 2 } else { 3 },
            notes: Arc::clone(&notes),
        };
        let names = servers.iter().map(|server| server.name.clone()).collect();
        sim.client(name.as_str(), async move {
            client.work(names, seed).await;
            Ok(())
        });
    }
    weather(&mut sim, &dice, &servers, &clients, &notes);
    let holds = notes.history.lock().unwrap().holds();
    let mut wrong: Vec<_> = breaches(&holds, false).iter().map(ToString::to_string).collect();
    let kept: BTreeSet<_> = holds
        .iter()
        .filter(|hold| hold.released.is_none())
        .map(|hold| hold.owner.as_str())
        .collect();
    for server in &servers {
        let holder = server.holder("r", sim.elapsed());
        let holder = holder.filter(|owner| !is_left_by_rebuild(&server.log(), owner));
        if let Some(owner) = holder.filter(|owner| !kept.contains(owner.as_str())) {
            wrong.push(format!("{}: {owner} still holds", server.name));
        }
    }
    let mut log: Vec<_> = servers.iter().flat_map(|server| server.log()).collect();
    for (what, sign) in [("rebuild", " rebuilding:"), ("rebuild with a lock", REBUILD_STORES)] {
        if log.iter().any(|line| line.contains(sign)) {
            notes.count(what);
        }
    }
    log.extend(holds.iter().map(ToString::to_string));
    let tally = notes.tally.lock().unwrap().clone();
    Outcome { tally, wrong, log }
}

/// Runs the simulation until the clients are done, with one fault after the other.
fn weather(
    sim: &mut Sim<'_>,
    dice: &Dice,
    servers: &[Arc<Server>],
    clients: &[String],
    notes: &Notes,
) {
    // Only this node may lose its data. When it votes again, the next one may.
    let mut forgetful = dice.index(servers.len());
    let mut ends: Vec<(Duration, HostFault, usize, usize)> = Vec::new();
    let mut next = ms(500 + dice.below(1_500));
    while !sim.step().unwrap() {
        let now = sim.elapsed();
        while let Some(at) = ends.iter().position(|(end, ..)| *end <= now) {
            let (_, fault, client, node) = ends.remove(at);
            fault.end(sim, (&clients[client], &servers[node]));
        }
        if now < next || now > ms(WEATHER) {
            continue;
        }
        next = now + ms(dice.below(1_200));
        let fault = HostFault::VARIANTS[dice.index(7)];
        let client = dice.index(clients.len());
        let mut node = dice.index(servers.len());
        if fault == HostFault::Amnesia {
            if servers[forgetful].votes(now) {
                forgetful = (forgetful + 1) % servers.len();
            }
            node = forgetful;
        }
        // Each node has one fault at a time.
        if ends.iter().any(|(_, _, _, other)| *other == node) {
            continue;
        }
        notes.count(fault.into());
        fault.begin(sim, (&clients[client], &servers[node]), dice.one_in(2));
        // Clients close a stalled connection after two seconds.
        let shortest = if fault == HostFault::Stall { 1_800 } else { 50 };
        ends.push((now + ms(shortest + dice.below(2_500)), fault, client, node));
    }
}

struct Client {
    number: usize,
    dice: Dice,
    clock: WireClock,
    max_lease: Duration,
    format: u32,
    notes: Arc<Notes>,
}

impl Client {
    async fn work(self, nodes: Vec<String>, seed: u64) {
        let connect = |nodes: &[String]| {
            let entropy = Dice::new(seed + 1_000_000 * (1 + self.number as u64));
            let builder = Redlock::builder()
                .global_prefix("")
                .node_timeout(ms(150))
                .patience(ms(600))
                .clock(Arc::new(self.clock))
                .entropy(Arc::new(entropy));
            nodes.iter().fold(builder, |builder, name| {
                builder.node_connections(name.clone(), connector(name.clone()))
            })
        };
        // The first client initialises the nodes. The others retry until that is done.
        let redlock = if self.number == 0 {
            let limits = Limits::new().max_lease(self.max_lease);
            let options = InitOptions::new().limits(limits).format(self.format);
            loop {
                match connect(&nodes).initialise_with(options).connect().await {
                    Ok(redlock) => break redlock,
                    // The first fault may come before all nodes are initialised.
                    Err(ConfigError::CannotInitialise { .. }) => sleep(ms(300)).await,
                    Err(other) => panic!("{other:?}"),
                }
            }
        } else {
            loop {
                sleep(ms(300)).await;
                match connect(&nodes).connect().await {
                    Ok(redlock) => break redlock,
                    Err(ConfigError::NotInitialised) => {}
                    Err(other) => panic!("{other:?}"),
                }
            }
        };
        for round in 0..ROUNDS {
            sleep(ms(self.dice.below(400))).await;
            if let Some((asked, grant)) = self.acquire(&redlock, round).await {
                self.hold(&redlock, asked, &grant).await;
            }
        }
        // By then, all replies have arrived or their connections are closed.
        sleep(Duration::from_secs(3)).await;
        let drained = async {
            // `drained` does not wait for a node that has just been down.
            while !redlock.drained(Duration::from_mins(1)).await {
                sleep(ms(100)).await;
            }
        };
        let drained = timeout(Duration::from_mins(1), drained).await;
        drained.expect("the cleanups must end");
    }

    async fn acquire(&self, redlock: &Redlock, round: u64) -> Option<(u64, Grant)> {
        let (notes, dice) = (&self.notes, &self.dice);
        let lease = if round < LONG_FROM { ms(50 + dice.below(1_950)) } else { self.max_lease };
        let options = AcquireOptions::new()
            .lease(lease)
            .retries(u32::try_from(dice.below(6)).unwrap())
            .delay(ms(10 + dice.below(150)))
            .owner(format!("c{}-{round}", self.number).try_into().unwrap());
        let asked = micros(elapsed());
        let acquiring = redlock.acquire("r", options);
        let patience = if dice.one_in(5) { ms(dice.below(80)) } else { Duration::from_mins(1) };
        match timeout(patience, acquiring).await {
            Ok(Ok(grant)) => {
                notes.count("acquired");
                self.record(asked, &grant);
                Some((asked, grant))
            }
            failed => {
                notes.count(match failed {
                    Err(_) => "cancelled",
                    Ok(Err(Error::Contended { .. })) => "contended",
                    Ok(Err(Error::Unavailable { .. })) => "unavailable",
                    Ok(other) => panic!("{other:?}"),
                });
                None
            }
        }
    }

    fn record(&self, asked: u64, grant: &Grant) {
        self.notes.history.lock().unwrap().held(Hold {
            client: self.number,
            resource: 0,
            owner: grant.owner().as_str().to_owned(),
            token: grant.token().as_u64(),
            asked,
            acquired: micros(elapsed()),
            valid_until: self.clock.true_time(grant.valid_until()),
            released: None,
        });
    }

    async fn hold(&self, redlock: &Redlock, mut asked: u64, grant: &Grant) {
        let (notes, dice) = (&self.notes, &self.dice);
        for _ in 0..dice.below(4) {
            sleep(ms(dice.below(400))).await;
            asked = asked.max(micros(elapsed()));
            let by = 1 + dice.below(800);
            let extended = if by.is_multiple_of(2) {
                redlock.extend(grant, ms(1_000 + by)).await
            } else {
                redlock.extend_by(grant, ms(by)).await
            };
            if extended.is_ok() {
                notes.count("extended");
                self.record(asked, grant);
            }
        }
        sleep(ms(dice.below(300))).await;
        if grant.remaining() < ms(2_000) && dice.one_in(4) {
            notes.count("left to expire");
            return;
        }
        let (owner, token) = (grant.owner().as_str(), grant.token().as_u64());
        let now = micros(elapsed());
        notes.history.lock().unwrap().released(0, owner, token, now);
        if redlock.release(grant).await.is_ok() {
            notes.count("released");
        }
    }
}

/// Connects to the server on this simulated host.
pub(crate) fn connector(
    name: String,
) -> impl Fn() -> BoxFuture<'static, RedisResult<MultiplexedConnection>> {
    move || {
        let name = name.clone();
        Box::pin(async move {
            let stream = turmoil::net::TcpStream::connect((name, PORT)).await?;
            let info = RedisConnectionInfo::default();
            let config = AsyncConnectionConfig::default();
            let connected = MultiplexedConnection::new_with_config(&info, stream, config);
            let (connection, driver) = connected.await?;
            // Ends with the connection's last clone.
            tokio::spawn(driver);
            Ok(connection)
        })
    }
}

/// A limit of P4: the release has passed this server, and then a rebuild has copied the lock from a peer that the
/// release had not reached yet.
fn is_left_by_rebuild(log: &[String], owner: &str) -> bool {
    let (release, value) = (format!("+{owner} => "), format!(" {owner} "));
    let is_copy = |line: &String| line.contains(REBUILD_STORES) && line.contains(&value);
    log.iter().skip_while(|line| !line.contains(&release)).any(is_copy)
}
