//! Hazard: logs miss what an operator needs, or have names of locks and owner ids.

use std::io;

use everlock::tracing::TracingObserver;
use tracing::{Instrument as _, Level};
use tracing_subscriber::fmt::format::FmtSpan;

use crate::support::prelude::*;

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

#[tokio::test]
async fn the_log_has_each_step_in_the_span_of_the_caller_and_no_secret() {
    let text = log_of(TracingObserver::without_names).await;
    assert!(!text.contains("s3cret"), "{text}");
}

#[tokio::test]
async fn only_the_loss_names_its_lock() {
    let text = log_of(|observer| observer).await;
    let named: Vec<_> = text.lines().filter(|line| line.contains("s3cret")).collect();
    assert!(matches!(named[..], [line] if line.contains("lock lost")), "{text}");
}

/// Loses the lock `s3cret`, and checks the steps in the log.
async fn log_of(configure: fn(TracingObserver) -> TracingObserver) -> String {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).with_ansi(false);
    let subscriber = subscriber.with_max_level(Level::TRACE).with_span_events(FmtSpan::CLOSE);
    let _installed = tracing::subscriber::set_default(subscriber.finish());
    let text = || String::from_utf8(log.0.lock().unwrap().clone()).unwrap();

    let cluster = RedisCluster::start(3);
    let losses = Counter::of(|event| matches!(event, Event::Lost { .. }));
    let observer = Arc::new(configure(TracingObserver::forwarding_to(losses.clone())));
    let builder = builder(&cluster).observer(observer).node_timeout(SECOND * 5);
    let client = builder.initialise_new(Some(MAX_LEASE)).connect().await.unwrap();
    let mutex = client.mutex("s3cret").lease(SECOND * 2);
    let guard = mutex.lock().instrument(tracing::info_span!("job")).await.unwrap();
    held_everywhere(&cluster, &guard).await;
    assert!(client.status("s3cret").await.unwrap().holder.is_some());
    tokio::select! {
        second = mutex.lock() => panic!("the lock is held: {second:?}"),
        _ = eventually(SLOW_STEP, async || text().contains("waiting")) => {}
    }
    cluster.kill(0);
    for server in &cluster.servers()[1..] {
        server.command(&["DEL", "s3cret"]);
    }
    guard.lost().await;
    assert!(
        eventually(SLOW_STEP, async || ["node is down", "lock lost"]
            .iter()
            .all(|it| text().contains(it)))
        .await
    );

    let text = text();
    let lines = [
        "INFO everlock: node is up",
        "DEBUG job: everlock: acquire ended outcome=\"acquired\"",
        "TRACE job:command{node=",
        "vote=\"granted\"",
        "DEBUG everlock: waiting for the lock",
        "WARN job: everlock: lock lost",
    ];
    for line in lines {
        assert!(text.contains(line), "{line} is not in {text}");
    }
    assert!(!text.contains(guard.owner().as_str()), "{text}");
    assert_eq!(losses.count(), 1);
    text
}
