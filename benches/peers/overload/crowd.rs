//! The clients that cause the overload.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use everlock::{AcquireOptions, Redlock};
use everlock_benches::{Connection, LEASE, connect, memory_of};
use rslock::LockManager;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::holders::Holders;
use super::{Load, Order, Outcome, pressure};

pub(super) const WARM_UP: Duration = Duration::from_secs(1);
const CLIENTS_OF_A_SHARED_NAME: usize = 50;
/// The connections that take locks beside a load of other requests.
const BYSTANDERS: usize = 8;

static GRANTED: AtomicU64 = AtomicU64::new(0);
static FAILED: AtomicU64 = AtomicU64::new(0);

fn count(has_worked: bool) {
    if has_worked { &GRANTED } else { &FAILED }.fetch_add(1, Ordering::Relaxed);
}

pub(super) async fn run(order: &Order) -> Outcome {
    let (load, mut clients) = (order.load, JoinSet::new());
    if let (Load::Lists, Some(addr)) = (load, order.server) {
        pressure::hold_locks_to_list(addr).await;
    }
    let holders = Holders::new(if order.has_holders { 100 } else { 0 });
    let is_shared = matches!(load, Load::Readers | Load::Permits | Load::Fifo);
    let names = order.clients / if is_shared { CLIENTS_OF_A_SHARED_NAME } else { 1 };
    let names = (0..order.clients).map(|number| (number, format!("crowd:{}", number % names)));
    if let Some(addr) = order.server {
        holders.over_http(addr);
        let others = match load {
            Load::UnknownReleases => Some(("/lock/release", r#""uuid":"u","key":"NAME""#)),
            Load::UnknownExtensions => {
                Some(("/lock/extend", r#""uuid":"u","lease":10000,"key":"NAME""#))
            }
            Load::Statuses => Some(("/lock/status", r#""key":"NAME""#)),
            Load::Lists => Some(("/lock/list", r#""prefix":"listed:""#)),
            _ => None,
        };
        let lockers = names.clone().take(others.map_or(order.clients, |_| BYSTANDERS));
        clients.extend(lockers.map(|(number, name)| over_http(addr, load, number, name)));
        if let Some((path, fields)) = others {
            let body = move |name: &str, turn| {
                format!("{{{}}}", fields.replace("NAME", &format!("{name}:{turn}")))
            };
            clients.extend(
                names.map(|(_, name)| pressure::repeat(addr, path, move |turn| body(&name, turn))),
            );
        }
        if load == Load::FewDescriptors {
            pressure::occupy_cpus();
        }
    } else if load == Load::Rslock {
        let manager = LockManager::new(order.urls.clone());
        holders.with_rslock(&manager).await;
        clients.extend(names.map(|(_, name)| with_rslock(manager.clone(), name)));
    } else {
        let redlock = connect(order.urls.clone()).await;
        holders.with_guards(&redlock).await;
        clients.extend(names.map(|(_, name)| with_guards(redlock.clone(), load, name)));
    }
    sleep(WARM_UP).await;
    let take = || [&GRANTED, &FAILED].map(|count| count.swap(0, Ordering::Relaxed) as f64);
    take();
    let started = Instant::now();
    sleep(order.time).await;
    let [granted, failed] = take().map(|count| count / started.elapsed().as_secs_f64());
    assert!(clients.try_join_next().is_none(), "each client still runs");
    Outcome { granted, failed, validities: holders.least(), bytes: memory_of("self", "VmHWM:") }
}

async fn with_guards(redlock: Redlock, load: Load, name: String) {
    let options = AcquireOptions::new().wait(Duration::MAX).fifo(load == Load::Fifo);
    let options = match load {
        Load::Readers => options.shared(),
        Load::Permits => options.permits(10),
        _ => options,
    };
    loop {
        count(match redlock.lock(name.as_str(), options.clone()).await {
            Ok(guard) => guard.release().await.is_ok(),
            Err(_) => false,
        });
    }
}

async fn with_rslock(manager: LockManager, name: String) {
    loop {
        let lock = manager.lock(name.as_bytes(), LEASE).await;
        if let Ok(lock) = &lock {
            manager.unlock(lock).await;
        }
        count(lock.is_ok());
    }
}

async fn over_http(addr: SocketAddr, load: Load, number: usize, mut name: String) {
    let (kind, wait) = match load {
        Load::Readers => (r#","shared":true"#, "60000"),
        Load::Permits => (r#","permits":10"#, "60000"),
        Load::Fifo => ("", r#"60000,"fifo":true"#),
        _ => ("", "0"),
    };
    let mut connection = Connection::open(addr).await;
    for turn in 0..u64::MAX {
        if load == Load::NoReleases {
            name = format!("crowd:{number}:{turn}");
        }
        let lock = format!(r#""key":"{name}","uuid":"{number}-{turn}"{kind}"#);
        count(
            connection.succeeds("/lock/acquire", &format!(r#"{{{lock},"wait":{wait}}}"#)).await
                && (load == Load::NoReleases
                    || connection.succeeds("/lock/release", &format!("{{{lock}}}")).await),
        );
    }
}
