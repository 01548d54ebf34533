//! Asks Sentinels for the address of a primary, decides which of them to believe, and listens for their failovers.
//!
//! The redis crate's client for Sentinel asks one after the other, and believes the first. Then a hung Sentinel delays
//! each connection, and one that is cut off together with the old primary confirms that primary for ever.
//!
//! [`Sentinels`] asks each [`Sentinel`] for its [`View`], and [`Views`] decides. [`Coverage`] tells whether the URL
//! lists enough Sentinels.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Fuse, FusedFuture, FutureExt, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use redis::{RedisResult, Value, from_redis_value};
use tokio::time::{sleep, timeout};

use super::Moves;
use crate::config::Credentials;
use crate::node::redis::access::{Address, ServerAccess};
use crate::node::redis::codec;
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::connect::login::Login;
use crate::node::redis::connect::pub_sub::PubSubEvent;
use crate::node::redis::connect::{SHORTEST_CONNECT_TIMEOUT, connect_timeout};
use crate::node::redis::dns::{DnsDelay, timeout_beside_dns};
use crate::node::redis::tls::ClientCertificates;
use crate::protocol::members::succession::{Deployments, SENTINEL_SILENCE};
use crate::protocol::vote::{Fault, FaultKind, majority, of_sentinels};

/// After the first Sentinel has answered or failed, the others have this much time to make a majority.
const GRACE: Duration = Duration::from_millis(100);
/// If that gives no result, they have this much more. It is less than the time for a connection, so that the reason is
/// reported instead of a timeout.
const LAST_CHANCE: Duration = Duration::from_millis(600);
const _: () =
    assert!(GRACE.as_millis() + LAST_CHANCE.as_millis() < SHORTEST_CONNECT_TIMEOUT.as_millis());
/// The Sentinel that leads a failover publishes the second event at once, and the first only when all replicas follow.
const EVENTS: [&str; 2] = ["+switch-master", "+promoted-slave"];
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The back-off between two attempts to subscribe.
const SHORTEST_BACK_OFF: Duration = Duration::from_millis(250);
const LONGEST_BACK_OFF: Duration = Duration::from_secs(8);

/// A shorter list that lacks Sentinels may consist of service names.
const SHORTEST_LIST: usize = 3;

/// The address is read last, so that it is at least as new as the rest. During a failover, `MASTER` has the old one.
const SUBCOMMANDS: [&str; 3] = ["SENTINELS", "MASTER", "GET-MASTER-ADDR-BY-NAME"];
/// Sentinels tell each other the primary's address every two seconds.
const MAX_SILENCE_MILLIS: u64 = SENTINEL_SILENCE.as_secs() * 1_000;

/// The client that asks the Sentinels.
#[derive(Clone, Copy)]
pub(crate) struct Asker {
    /// Whether Sentinels choose a majority of its nodes. Otherwise the other nodes outvote a wrong primary.
    pub(crate) relies_on_sentinels: bool,
    pub(crate) node_timeout: Duration,
}

pub(crate) struct Sentinels {
    all: Vec<Arc<Sentinel>>,
    /// Their name for the primary.
    name: String,
    asker: Asker,
    /// That of the last look-up that has succeeded.
    coverage: Mutex<Option<Coverage>>,
    deployments: Mutex<Deployments>,
}

impl Sentinels {
    pub(crate) fn new(
        sentinels: Vec<(Address, ServerAccess)>,
        name: String,
        tls: &ClientCertificates,
        asker: Asker,
    ) -> Result<Self, String> {
        let sentinel = |(address, access): (Address, ServerAccess)| {
            let credentials = access.credentials();
            let dialer = Dialer::new(&access, tls, &[], Login::Fixed(credentials.clone()))?;
            Ok(Arc::new(Sentinel { address, dialer, credentials }))
        };
        let all = sentinels.into_iter().map(sentinel).collect::<Result<_, String>>()?;
        Ok(Self { all, name, asker, coverage: Mutex::default(), deployments: Mutex::default() })
    }

    /// Asks all Sentinels at once. Returns the address of the primary, and the number of their deployment.
    pub(crate) async fn primary(&self) -> Result<(Address, u64), Fault> {
        // A Sentinel whose name is still being resolved after the answer must not give the primary more time.
        DnsDelay::default().measure(self.ask_all()).await
    }

    async fn ask_all(&self) -> Result<(Address, u64), Fault> {
        let mut answers = FuturesUnordered::new();
        for sentinel in &self.all {
            let (sentinel, name) = (Arc::clone(sentinel), self.name.clone());
            answers.push(async move { (sentinel.address.clone(), sentinel.view(&name).await) });
        }
        let (mut views, mut faults) = (Views::new(self.all.len()), Vec::new());
        let (mut timer, mut is_late) = (std::pin::pin!(Fuse::terminated()), false);
        while !answers.is_empty() {
            tokio::select! {
                biased;
                Some((address, answer)) = answers.next() => {
                    match answer {
                        Ok(view) => views.add(view),
                        Err(fault) => faults.push((address, fault)),
                    }
                    if timer.is_terminated() {
                        timer.set(sleep(GRACE).fuse());
                    }
                }
                () = &mut timer => {
                    if std::mem::replace(&mut is_late, true) && views.fewest_heard().is_some() {
                        break;
                    }
                    timer.set(sleep(self.last_chance(&views)).fuse());
                }
            }
            let is_over = is_late || answers.is_empty();
            let primary = if self.needs_majority(&views) {
                views.confirmed()
            } else {
                views.agreed().or_else(|| views.latest().filter(|_| is_over))
            };
            if let Some(primary) = primary {
                *self.coverage.lock() = Some(self.coverage_of(&views));
                if !answers.is_empty() {
                    // A Sentinel logs an error for each TLS handshake that a client breaks off.
                    tokio::spawn(timeout(
                        connect_timeout(self.asker.node_timeout),
                        answers.count(),
                    ));
                }
                return Ok((
                    primary.clone(),
                    self.deployments.lock().note(views.ids_behind(primary)),
                ));
            }
        }
        Err(failure(&views, &faults, self.needs_majority(&views)))
    }

    fn coverage_of(&self, views: &Views) -> Coverage {
        // A stale name may lead to another Sentinel of the list for a while, which must not weaken the rule. Two IP
        // addresses of one Sentinel are no such accident: that list is really shorter.
        let has_names = self.all.iter().any(|sentinel| sentinel.has_name());
        let addresses = if has_names { self.all.len() } else { views.listed() };
        Coverage { addresses, all: views.all() }
    }

    fn needs_majority(&self, views: &Views) -> bool {
        self.coverage_of(views).needs_majority()
    }

    /// A longer node timeout also gives distant Sentinels more time, if nothing can replace their answers.
    fn last_chance(&self, views: &Views) -> Duration {
        if self.needs_majority(views) && views.too_few().is_some() {
            LAST_CHANCE.max(connect_timeout(self.asker.node_timeout) / 2)
        } else {
            LAST_CHANCE
        }
    }

    /// The problem if there are too few Sentinels, or the URL lists too few of them.
    pub(crate) fn warning(&self, has_short_wait: bool) -> Option<String> {
        self.coverage.lock().filter(|_| self.asker.relies_on_sentinels)?.warning(has_short_wait)
    }

    /// Whether the last look-up has needed a majority of all Sentinels.
    pub(crate) fn is_full_list(&self) -> bool {
        self.coverage.lock().is_some_and(Coverage::needs_majority)
    }

    /// Signals each failover. It never ends.
    pub(crate) async fn watch(&self, moves: &Moves) {
        join_all(self.all.iter().map(|sentinel| sentinel.watch(&self.name, moves))).await;
    }
}

struct Sentinel {
    address: Address,
    dialer: Dialer,
    credentials: Option<Credentials>,
}

impl Sentinel {
    fn has_name(&self) -> bool {
        matches!(&self.address, Address::Tcp(host, _) if host.parse::<IpAddr>().is_err())
    }

    async fn view(&self, name: &str) -> Result<View, Fault> {
        let (mut redis, _) = self.dialer.resp2(&self.address, self.credentials.as_ref()).await?;
        let commands = View::commands(name);
        let answers = redis.send_packed_commands(&commands, 0, commands.len()).await;
        answers.and_then(View::read).map_err(|error| {
            let fault = codec::fault_of_command("SENTINEL", &error);
            if !fault.detail.contains("unknown command") {
                return fault;
            }
            let remedy = "it is no Sentinel: give the Sentinels' addresses, or use redis://";
            Fault::unsent(FaultKind::Unsuitable, format!("{}; {remedy}", fault.detail))
        })
    }

    async fn watch(&self, name: &str, moves: &Moves) {
        let (mut back_off, mut is_first) = (SHORTEST_BACK_OFF, true);
        loop {
            let pub_sub =
                timeout_beside_dns(SUBSCRIBE_TIMEOUT, self.dialer.pub_sub(&self.address)).await;
            if let Ok(Some(mut pub_sub)) = pub_sub {
                let mut subscribe = redis::cmd("SUBSCRIBE");
                subscribe.arg(&EVENTS);
                pub_sub.send(subscribe);
                while let Some(event) = pub_sub.next().await {
                    match event {
                        PubSubEvent::Message { text, .. }
                            if text.split(' ').any(|it| it == name) =>
                        {
                            moves.signal();
                        }
                        // There may have been a failover since the last subscription.
                        PubSubEvent::Changed { .. } if !is_first => {
                            back_off = SHORTEST_BACK_OFF;
                            moves.signal();
                        }
                        PubSubEvent::Error(_) => break,
                        _ => {}
                    }
                }
            }
            is_first = false;
            sleep(back_off).await;
            back_off = LONGEST_BACK_OFF.min(back_off * 2);
        }
    }
}

/// Why these answers name no primary.
fn failure(views: &Views, faults: &[(Address, Fault)], needs_majority: bool) -> Fault {
    let (all, fault) = (views.all(), main_fault(faults));
    let Some(heard) = views.fewest_heard() else {
        let fault = fault.unwrap_or_else(|| Fault::unsent(FaultKind::Unreachable, "there is none"));
        return of_sentinels(fault.kind, &fault.detail);
    };
    let why = match views.too_few() {
        None if needs_majority => {
            let named = views.named().into_iter();
            let named: Vec<_> = named.map(|(epoch, it)| format!("{it} in epoch {epoch}")).collect();
            format!(
                "no majority of the {all} Sentinels names the latest primary ({}): unless a failover is \
                 under way, let them reach each other, and give them the same address for it",
                named.join(", ")
            )
        }
        Some(answers) if needs_majority && heard >= majority(all) => format!(
            "only {answers} of {all} Sentinels answer, and a client needs a majority: list each \
             Sentinel in the URL, and let this client reach them{}",
            fault.map_or_default(|fault| format!(" ({})", fault.detail))
        ),
        _ => format!(
            "a Sentinel answers, but it hears only {heard} of {all} Sentinels, so it may have missed \
             a failover: start the others; if they are gone for good, remove them from the URL and \
             with SENTINEL RESET, and lower a quorum that needs them"
        ),
    };
    of_sentinels(FaultKind::Unreachable, &why)
}

/// The one that an operator should see.
fn main_fault(faults: &[(Address, Fault)]) -> Option<Fault> {
    let needs_operator = |fault: &Fault| {
        use crate::protocol::vote::FaultKind::{NoPermission, NotAuthenticated, Unsuitable};
        matches!(fault.kind, NotAuthenticated | NoPermission | Unsuitable)
    };
    // The order of the answers varies, and a fault that changes is logged again.
    let (address, Fault { kind, detail, .. }) =
        faults.iter().min_by_key(|(address, fault)| (!needs_operator(fault), address))?;
    let remedy = "Sentinels have their own login: check sentinel_password= and \
                  sentinel_username= in the URL";
    let detail = detail.replace(codec::LOGIN, remedy).replace(codec::NO_PASSWORD, remedy);
    Some(Fault::unsent(*kind, format!("Sentinel {address}: {detail}")))
}

type Fields = HashMap<String, String>;

/// The knowledge of one Sentinel.
struct View {
    /// `None` if the user may not ask for it.
    id: Option<String>,
    primary: Address,
    /// Each failover has a higher one.
    epoch: u64,
    /// The ids of the other Sentinels that it knows.
    others: Vec<String>,
    /// The number of Sentinels that must agree on a failure. It is configured, so it survives a restart.
    quorum: usize,
    /// The number of Sentinels that it has just heard from, including itself.
    heard: usize,
}

impl View {
    /// The commands that ask for the view of the primary with this name.
    fn commands(name: &str) -> redis::Pipeline {
        let mut commands = redis::pipe();
        for subcommand in SUBCOMMANDS {
            commands.cmd("SENTINEL").arg(subcommand).arg(name);
        }
        commands.cmd("SENTINEL").arg("MYID");
        commands
    }

    /// Reads the answers to [`View::commands`].
    fn read(mut answers: Vec<Value>) -> RedisResult<Self> {
        let id = answers.pop().and_then(|id| from_redis_value(id.extract_error().ok()?).ok());
        let answers = Value::Array(answers).extract_error()?;
        let (others, primary, (host, port)): (Vec<Fields>, Fields, (String, u16)) =
            from_redis_value(answers)?;
        let number = |fields: &Fields, name: &str| fields.get(name)?.parse::<u64>().ok();
        let is_heard = |other: &&Fields| {
            let mut flags = other.get("flags").into_iter().flat_map(|flags| flags.split(','));
            !flags.any(|flag| matches!(flag, "s_down" | "disconnected"))
                && number(other, "last-hello-message").is_some_and(|it| it <= MAX_SILENCE_MILLIS)
        };
        Ok(Self {
            id,
            primary: Address::Tcp(host, port),
            epoch: number(&primary, "config-epoch").unwrap_or(0),
            quorum: primary.get("quorum").and_then(|it| it.parse().ok()).unwrap_or(1),
            heard: 1 + others.iter().filter(is_heard).count(),
            others: others
                .into_iter()
                .map(|mut it| it.remove("runid").unwrap_or_default())
                .collect(),
        })
    }

    /// Its own id, and those of the others that it knows.
    fn ids(&self) -> impl Iterator<Item = &str> {
        self.id.iter().chain(&self.others).map(String::as_str)
    }

    /// Whether both are from one Sentinel. Without an id, the others that it knows tell it apart from each of them.
    fn has_same_source(&self, other: &Self) -> bool {
        if self.id.is_some() && other.id.is_some() {
            return self.id == other.id;
        }
        let [own, of_other] = [self, other].map(|it| it.others.iter().collect::<BTreeSet<_>>());
        !own.is_empty() && own == of_other
    }
}

/// The views of the Sentinels that have answered so far. They decide which Sentinels to believe.
///
/// Invariant: an address counts only if a majority of all Sentinels names it, or one that has just heard from a
/// majority. One of them may have forgotten the others, so *all* are those that the URL names or any of them knows.
///
/// A Sentinel that was just cut off still seems to hear the others, and `SENTINEL FAILOVER` needs no majority. The
/// other nodes of a quorum may have failed over in the same way. So each URL that lists enough Sentinels needs
/// [`Views::confirmed`].
struct Views {
    /// The number of Sentinels that the client was given, without those that were seen at two addresses.
    listed: usize,
    answered: Vec<View>,
}

impl Views {
    const fn new(listed: usize) -> Self {
        Self { listed, answered: Vec::new() }
    }

    fn add(&mut self, view: View) {
        if self.answered.iter().any(|other| other.has_same_source(&view)) {
            self.listed -= 1;
        } else {
            self.answered.push(view);
        }
    }

    const fn listed(&self) -> usize {
        self.listed
    }

    /// The ids of the Sentinels that name this primary, and of those that they know. Other answers may come from a
    /// deployment to which only some names have moved so far.
    fn ids_behind(&self, primary: &Address) -> impl Iterator<Item = &str> {
        self.answered.iter().filter(move |it| it.primary == *primary).flat_map(View::ids)
    }

    /// The number of Sentinels that there are at least.
    fn all(&self) -> usize {
        let known: HashSet<_> = self.answered.iter().flat_map(View::ids).collect();
        let of_each = self.answered.iter().map(|view| view.quorum.max(1 + view.others.len()));
        of_each.fold(self.listed.max(known.len()), usize::max)
    }

    /// The fewest Sentinels that one of them hears; `None` if none has answered.
    fn fewest_heard(&self) -> Option<usize> {
        self.answered.iter().map(|view| view.heard).min()
    }

    /// The number of Sentinels that have answered, if they are no majority.
    fn too_few(&self) -> Option<usize> {
        Some(self.answered.len()).filter(|answers| *answers < majority(self.all()))
    }

    /// Each address that is named, with its epoch.
    fn named(&self) -> BTreeSet<(u64, &Address)> {
        self.answered.iter().map(|view| (view.epoch, &view.primary)).collect()
    }

    /// The address of the latest failover, if a majority knows of that failover.
    ///
    /// A Sentinel's epoch never falls, and two majorities share a Sentinel. So no later look-up confirms an earlier
    /// primary. The same address from an earlier epoch does not count: its Sentinel may yet learn of one in between.
    fn confirmed(&self) -> Option<&Address> {
        let epoch = self.answered.iter().map(|view| view.epoch).max()?;
        self.agreed_since(epoch)
    }

    /// The address that a majority names.
    fn agreed(&self) -> Option<&Address> {
        self.agreed_since(0)
    }

    fn agreed_since(&self, epoch: u64) -> Option<&Address> {
        let needed = majority(self.all());
        let primaries = self.answered.iter().filter(|it| it.epoch >= epoch).map(|it| &it.primary);
        primaries.clone().find(|named| primaries.clone().filter(|it| it == named).count() >= needed)
    }

    /// The newest address, if a Sentinel that names it has just heard from a majority.
    fn latest(&self) -> Option<&Address> {
        let epoch = self.answered.iter().map(|view| view.epoch).max()?;
        let needed = majority(self.all());
        let counts = |view: &&View| view.epoch == epoch && view.heard >= needed;
        self.answered.iter().find(counts).map(|view| &view.primary)
    }
}

/// Whether the URL of a node lists enough Sentinels that a client can ask a majority of them.
#[derive(Clone, Copy)]
struct Coverage {
    /// The number of Sentinels that the URL lists.
    addresses: usize,
    /// The number of Sentinels that there are at least.
    all: usize,
}

impl Coverage {
    /// Whether only the answers of a majority count.
    fn needs_majority(self) -> bool {
        self.addresses >= self.all.min(majority(self.all).max(SHORTEST_LIST))
    }

    /// The risk of too few Sentinels, or of those that the URL lacks, with the remedy. A short list is only a risk
    /// for a cluster that `has_short_wait`, since others outwait the stale time.
    fn warning(self, has_short_wait: bool) -> Option<String> {
        let Self { addresses, all } = self;
        if all == 2 && self.needs_majority() {
            let two = "there are only two Sentinels, and clients need both: if one fails, new locks stop and \
                       holders end; run a third on another machine, and add it to the URL";
            return Some(two.to_owned());
        }
        let risk = if self.needs_majority() {
            (addresses < all && addresses == majority(all))
                .then_some("locks stop if one of these fails")?
        } else {
            has_short_wait.then_some(
                "clients may believe one that has missed a failover, and with this short pause, a lock can get a second holder",
            )?
        };
        Some(format!(
            "the URL lists {addresses} of {all} Sentinels, so {risk}: list each Sentinel by its own \
             address, and run SENTINEL RESET if some are gone for good"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_needs_all_sentinels_or_three_that_are_a_majority() {
        for (all, least) in [(1, 1), (2, 2), (3, 3), (4, 3), (5, 3), (6, 4), (7, 4)] {
            for addresses in 1..=all + 1 {
                let needs_majority = Coverage { addresses, all }.needs_majority();
                assert_eq!(needs_majority, addresses >= least, "{addresses} of {all}");
            }
        }
    }

    #[test]
    fn only_a_url_with_a_risk_has_a_warning() {
        let warning = |addresses, all, is_short| Coverage { addresses, all }.warning(is_short);
        assert!(warning(2, 3, true).unwrap().contains("second holder"));
        assert!(warning(3, 5, false).unwrap().contains("locks stop"));
        for (addresses, all, is_short) in [(2, 3, false), (1, 1, true), (3, 3, true), (4, 5, true)]
        {
            assert_eq!(warning(addresses, all, is_short), None, "{addresses} of {all}");
        }
    }

    /// Each Sentinel is a letter, and the first one answers. Each epoch has its own primary.
    fn view(sentinels: &str, epoch: u16, heard: usize) -> View {
        let mut ids = sentinels.chars().map(String::from);
        let (id, others) = (ids.next(), ids.collect());
        View { id, primary: primary(epoch), epoch: epoch.into(), others, quorum: 1, heard }
    }

    fn primary(epoch: u16) -> Address {
        Address::Tcp("host".to_owned(), epoch)
    }

    fn views(listed: usize, answers: impl IntoIterator<Item = View>) -> Views {
        let mut views = Views::new(listed);
        answers.into_iter().for_each(|view| views.add(view));
        views
    }

    #[test]
    fn a_majority_is_one_of_all_sentinels_and_not_of_the_listed_ones() {
        assert_eq!(views(1, [view("abc", 1, 3)]).agreed(), None);
        assert_eq!(views(3, [view("abc", 1, 1), view("bac", 2, 2)]).agreed(), None);
        let two = views(3, [view("abc", 1, 1), view("bac", 2, 2), view("cab", 2, 2)]);
        assert_eq!(two.agreed(), Some(&primary(2)));
        assert_eq!(views(5, [view("abc", 1, 3), view("bac", 1, 3)]).agreed(), None);
    }

    #[test]
    fn a_sentinel_that_is_cut_off_or_behind_is_not_believed() {
        assert_eq!(views(3, [view("abc", 1, 2)]).latest(), Some(&primary(1)));
        assert_eq!(views(3, [view("abc", 1, 1)]).latest(), None);
        assert_eq!(views(3, [view("abc", 1, 3), view("bac", 2, 2)]).latest(), Some(&primary(2)));
        assert_eq!(views(3, [view("abc", 1, 3), view("bac", 2, 1)]).latest(), None);
    }

    #[test]
    fn only_a_majority_with_the_latest_epoch_confirms_an_address() {
        let two = || [view("abc", 1, 3), view("bac", 1, 3)].into_iter();
        assert_eq!(views(3, two().take(1)).confirmed(), None);
        assert_eq!(views(3, two().chain([view("cab", 0, 3)])).confirmed(), Some(&primary(1)));
        assert_eq!(views(3, two().chain([view("cab", 2, 3)])).confirmed(), None);
        let after_failback = View { epoch: 3, ..view("cab", 1, 3) };
        assert_eq!(views(3, [view("abc", 1, 3), after_failback]).confirmed(), None);
    }

    #[test]
    fn sentinels_that_one_has_forgotten_still_count() {
        assert_eq!(views(1, [view("a", 1, 1)]).latest(), Some(&primary(1)));
        for forgetful in [
            views(3, [view("a", 1, 1)]),
            views(1, [View { quorum: 2, ..view("a", 1, 1) }]),
            views(2, [view("a", 1, 1), view("bcd", 1, 1)]),
            views(2, [view("abc", 1, 2), view("bad", 1, 2)]),
        ] {
            assert_eq!(forgetful.agreed().or(forgetful.latest()), None);
        }
    }

    #[test]
    fn only_the_sentinels_that_name_the_primary_are_its_deployment() {
        let (views, named) = (views(3, [view("ab", 1, 2), view("x", 0, 1)]), primary(1));
        assert_eq!(views.ids_behind(&named).collect::<String>(), "ab");
    }

    #[test]
    fn a_sentinel_with_two_addresses_counts_once() {
        assert_eq!(views(3, [view("abc", 1, 1), view("abc", 1, 1)]).agreed(), None);
        assert_eq!(views(2, [view("a", 1, 1), view("a", 1, 1)]).agreed(), Some(&primary(1)));
    }
}
