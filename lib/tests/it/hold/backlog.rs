//! Hazard: all clients of a process share one thread. If that is busy, a release times out although the nodes are healthy.

use std::sync::mpsc;

use crate::support::prelude::*;
use crate::support::programs::alone;

/// Longer than the default node timeout.
const BUSY_FOR: Duration = Duration::from_millis(700);

/// Once it has a sender, it tells that of the next answer of a node, and then keeps the library's thread busy.
#[derive(Default)]
struct BusyOnce(std::sync::Mutex<Option<mpsc::Sender<()>>>);

impl Observer for BusyOnce {
    fn event(&self, event: &Event<'_>) {
        if matches!(event, Event::Answered { .. })
            && let Some(sender) = self.0.lock().unwrap().take()
        {
            sender.send(()).unwrap();
            std::thread::sleep(BUSY_FOR);
        }
    }
}

#[test]
fn a_release_outlasts_the_work_of_other_clients() {
    alone(module_path!(), "a_release_outlasts_the_work_of_other_clients", || {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let ((cluster, rival), busy) = (real(3).await, Arc::<BusyOnce>::default());
            let other = builder(&cluster).observer(busy.clone()).connect().await.unwrap();
            let client = builder(&cluster).connect().await.unwrap();
            let guard = client.mutex("r").lock().await.unwrap();

            let (sender, is_busy) = mpsc::channel();
            *busy.0.lock().unwrap() = Some(sender);
            tokio::spawn(async move { other.mutex("other").lock().await.map(drop) });
            is_busy.recv().unwrap();

            guard.release().await.unwrap();
            assert!(rival.mutex("r").max_wait(SECOND).lock().await.is_ok());
        });
    });
}
