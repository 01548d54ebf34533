//! Hazard: a handler of a guard misses the loss, or runs without one.

use crate::support::prelude::*;

#[tokio::test(start_paused = true)]
async fn handlers_run_once_after_the_loss_even_if_one_panics() {
    let (world, client) = simulated(3).await;
    let guard = client.lock("r", once()).await.unwrap();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let handler = || {
        let (seen, held) = (Arc::clone(&seen), guard.held());
        move |reason| seen.lock().unwrap().push((reason, held.is_valid()))
    };
    guard.on_lost(|_| std::panic::resume_unwind(Box::new(())));
    guard.on_lost(handler());
    sleep(2 * MINUTE).await;
    assert_eq!(*seen.lock().unwrap(), []);
    world.lose(&guard, 0..3);
    guard.lost().await;
    assert_eq!(*seen.lock().unwrap(), [(LossReason::Gone, false)]);
    guard.on_lost(handler());
    assert_eq!(*seen.lock().unwrap(), [(LossReason::Gone, false); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_release_drops_the_handlers_without_a_call() {
    let (_world, client) = simulated(3).await;
    let guard = client.lock("r", once()).await.unwrap();
    let (held, called) = (guard.held(), Arc::new(AtomicBool::new(false)));
    let handler = || {
        let called = Arc::clone(&called);
        move |_| called.store(true, Ordering::SeqCst)
    };
    held.on_lost(handler());
    guard.release().await.unwrap();
    assert_eq!(Arc::strong_count(&called), 1);
    held.on_lost(handler());
    sleep(2 * MINUTE).await;
    assert!(!called.load(Ordering::SeqCst) && Arc::strong_count(&called) == 1);
}
