//! Asks Sentinels for the address of a primary, and listens for their failovers.
//!
//! The redis crate's client for Sentinel asks one after the other, and believes the first. Then a hung Sentinel delays each
//! connection, and one that is cut off together with the old primary confirms that primary for ever.

mod coverage;
mod view;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Fuse, FusedFuture, FutureExt, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use self::coverage::Coverage;
use self::view::{View, Views};
use super::moves::Moves;
use crate::config::Credentials;
use crate::node::redis::access::{Address, ServerAccess};
use crate::node::redis::codec::errors;
use crate::node::redis::connect::dialer::Dialer;
use crate::node::redis::connect::login::Login;
use crate::node::redis::connect::pub_sub::PubSubEvent;
use crate::node::redis::connect::{SHORTEST_CONNECT_TIMEOUT, connect_timeout};
use crate::node::redis::dns::delay::{DnsDelay, timeout_beside_dns};
use crate::node::redis::tls::ClientCertificates;
use crate::protocol::members::succession::deployment::Deployments;
use crate::protocol::vote::look_up_faults::of_sentinels;
use crate::protocol::vote::{Fault, FaultKind, majority};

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

struct Sentinel {
    address: Address,
    dialer: Dialer,
    credentials: Option<Credentials>,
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
        use FaultKind::{NoPermission, NotAuthenticated, Unsuitable};
        matches!(fault.kind, NotAuthenticated | NoPermission | Unsuitable)
    };
    // The order of the answers varies, and a fault that changes is logged again.
    let (address, Fault { kind, detail, .. }) =
        faults.iter().min_by_key(|(address, fault)| (!needs_operator(fault), address))?;
    let remedy = "Sentinels have their own login: check sentinel_password= and \
                  sentinel_username= in the URL";
    let detail = detail.replace(errors::LOGIN, remedy).replace(errors::NO_PASSWORD, remedy);
    Some(Fault::unsent(*kind, format!("Sentinel {address}: {detail}")))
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
            let fault = errors::of_command("SENTINEL", &error);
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
