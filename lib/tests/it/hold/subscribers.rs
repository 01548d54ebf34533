//! Hazard: the library's threads use another subscriber of `tracing` than the application's thread does.

use std::io;

use everlock::Credentials;
use everlock::lease::{Lease as _, LeaseOptions};
use everlock::tracing::TracingObserver;
use tokio::runtime::Builder;
use tracing::{Instrument as _, Level, Subscriber, info, info_span, subscriber};
use tracing_subscriber::fmt::format::FmtSpan;

use crate::support::prelude::*;
use crate::support::programs::alone;

const LEASE_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Log {
    fn subscriber(&self) -> impl Subscriber + Send + Sync + 'static {
        let writer = self.clone();
        let builder = tracing_subscriber::fmt().with_writer(move || writer.clone());
        let builder = builder.with_ansi(false).with_max_level(Level::TRACE);
        builder.with_span_events(FmtSpan::CLOSE).finish()
    }

    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }

    async fn gets(&self, line: &str) {
        let is_there = eventually(SLOW_STEP, async || self.text().contains(line)).await;
        assert!(is_there, "{line} is not in {}", self.text());
    }
}

/// A test of a binary that has a global subscriber, which must get nothing from the client.
fn beside_a_global_subscriber(name: &str, test: impl AsyncFnOnce(&RedisCluster)) {
    alone(module_path!(), name, || {
        let global = Log::default();
        subscriber::set_global_default(global.subscriber()).unwrap();
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let (cluster, _client) = runtime.block_on(real_for_a_crowd(1));
        runtime.block_on(test(&cluster));
        assert_eq!(global.text(), "");
    });
}

#[test]
fn a_guard_and_a_lease_keep_their_own_subscriber() {
    beside_a_global_subscriber("a_guard_and_a_lease_keep_their_own_subscriber", async |cluster| {
        // Another test has built the shared client.
        let (first, own) = (Log::default(), Log::default());
        let installed = subscriber::set_default(first.subscriber());
        let builder = builder(cluster).observer(Arc::new(TracingObserver::new()));
        let client = builder.node_timeout(SLOW_STEP).connect().await.unwrap();
        drop(installed);

        let _installed = subscriber::set_default(own.subscriber());
        let span = info_span!("test").in_scope(|| info_span!("job"));
        let guard = client.mutex("r").lease(LEASE_TIME).lock().instrument(span).await.unwrap();
        guard.on_lost(|_| info!("the guard's handler"));
        let options = LeaseOptions::builder("leader", "a").ttl(LEASE_TIME);
        let lease = client.lease(options.build().unwrap()).unwrap();
        let _subscription = lease.on_lost(Box::new(|_| info!("the lease's handler")));
        assert!(lease.acquire().await.unwrap());
        own.gets("DEBUG test:job: everlock: extension ended").await;
        own.gets("DEBUG everlock: extension ended").await;
        assert!(guard.is_valid() && lease.check_alive());

        cluster[0].command(&["DEL", "r", "leader"]);
        for line in [
            "WARN test:job: everlock: lock lost",
            "WARN everlock: lock lost",
            "the guard's handler",
            "the lease's handler",
        ] {
            own.gets(line).await;
        }
        drop(guard);
        own.gets(concat!("INFO test: ", module_path!(), ": close")).await;
        first.gets("node is up").await;
        assert!(!first.text().contains("lock lost"), "{}", first.text());
    });
}

#[test]
fn callbacks_have_the_subscriber_without_an_observer() {
    let name = "callbacks_have_the_subscriber_without_an_observer";
    beside_a_global_subscriber(name, async |cluster| {
        let own = Log::default();
        let _installed = subscriber::set_default(own.subscriber());
        cluster[0].command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all"]);
        let builder = builder(cluster).node_credentials(async |_| {
            info!("the provider");
            Ok::<_, String>(Credentials::password("secret").user("app"))
        });
        let client = builder.node_timeout(SLOW_STEP).connect().await.unwrap();
        let guard = client.mutex("r").lease(LEASE_TIME).lock().await.unwrap();
        guard.on_lost(|_| info!("the handler"));
        cluster[0].command(&["DEL", "r"]);
        let hook = deadpool_redis::Hook::sync_fn(|_, _| {
            info!("the hook");
            Ok(())
        });
        let pool = deadpool_redis::Config::from_url(cluster[0].url()).builder().unwrap();
        let pool = pool.runtime(deadpool_redis::Runtime::Tokio1).post_create(hook).build().unwrap();
        let pooled = bare().node_pool_with_url(cluster[0].url(), pool).node_timeout(SLOW_STEP);
        let _pooled = pooled.connect().await.unwrap();
        for line in ["the provider", "the hook", "the handler"] {
            own.gets(line).await;
        }
    });
}
