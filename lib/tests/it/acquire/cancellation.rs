//! Hazard: a cancelled operation that leaves a lock behind, or loses one.
//!
//! Each operation is dropped after 0, 1, 2 … polls, under several kinds of faults.

use std::pin::pin;

use everlock_testkit::poll_at_most;

use crate::support::prelude::*;

/// Polls a future up to this many times, and drops it.
async fn dropped_after<F: Future>(future: F, polls: u64) -> Option<F::Output> {
    poll_at_most(polls, pin!(future)).await
}

const NONE: Option<Mishap> = None;
const LOST: Option<Mishap> = Some(Mishap::ReplyLost);
const CUT: Option<Mishap> = Some(Mishap::Cut(FaultKind::Disconnected));
const LOADING: Option<Mishap> = Some(Mishap::Error(FaultKind::Loading));
const REFUSED: Option<Mishap> = Some(Mishap::Refused(FaultKind::Refused));
const STOPPED: Option<Mishap> = Some(Mishap::Stopped);

/// A request that is this many milliseconds late.
#[allow(clippy::unnecessary_wraps, reason = "the table has optional faults")]
const fn request(late: u64) -> Option<Mishap> {
    Some(Mishap::RequestDelayed(ms(late)))
}

#[allow(clippy::unnecessary_wraps, reason = "the table has optional faults")]
const fn reply(late: u64) -> Option<Mishap> {
    Some(Mishap::ReplyDelayed(ms(late)))
}

type Faults = (&'static str, [Option<Mishap>; 5]);

/// The faults during which operations are dropped: a name, and a fault for each node.
#[rustfmt::skip]
const FAULTS: [Faults; 7] = [
    ("replies arrive one by one", [NONE, reply(3), reply(6), reply(9), reply(12)]),
    ("requests arrive one by one", [request(4), request(7), NONE, request(10), request(1)]),
    ("two requests are late", [request(500), reply(2), reply(4), reply(6), request(400)]),
    ("two replies are lost", [LOST, reply(5), NONE, LOST, reply(5)]),
    ("three replies are lost", [LOST, LOST, NONE, LOST, reply(5)]),
    ("connections break before or after a command", [CUT, CUT, LOADING, REFUSED, reply(5)]),
    ("servers are stopped", [STOPPED, STOPPED, STOPPED, reply(5), NONE]),
];

impl World {
    fn set_faults(&self, (_, mishaps): Faults) {
        for (node, mishap) in self.faulty.iter().zip(mishaps) {
            match mishap {
                Some(mishap) => node.always(mishap),
                None => node.heal(),
            }
        }
    }

    /// Ends the faults, and waits for a second. After that, no lock may be left.
    async fn heal_and_wait(&self) {
        self.heal();
        sleep(SECOND).await;
    }
}

/// Runs `scenario` with 0, 1, 2 … polls until the operation completes. Returns the number of polls.
async fn at_every_poll(mut scenario: impl AsyncFnMut(u64) -> bool) -> u64 {
    for polls in 0..1_000 {
        if scenario(polls).await {
            return polls;
        }
    }
    panic!("the operation never completes")
}

/// Runs `scenario` at every poll under each kind of faults, with new nodes and two clients. Returns the highest
/// number of polls.
async fn under_faults(
    mut scenario: impl AsyncFnMut(&World, &[Redlock; 2], Faults, u64) -> bool,
) -> u64 {
    let mut most = 0;
    for faults in FAULTS {
        let (world, one, other) = simulated_pair(5).await;
        let clients = [one, other];
        let polls = at_every_poll(async |polls| {
            let done = scenario(&world, &clients, faults, polls).await;
            assert_eq!(world.left(), 0, "{}, dropped after {polls} polls", faults.0);
            done
        });
        most = most.max(polls.await);
    }
    most
}

#[tokio::test(start_paused = true)]
async fn an_acquire_dropped_at_any_poll_leaves_no_lock() {
    let most = under_faults(async |world, [client, _], faults, polls| {
        world.set_faults(faults);
        let options = once().retries(2).delay(ms(20)).jitter(ms(0));
        let result = dropped_after(client.acquire("r", options), polls).await;
        world.heal_and_wait().await;
        if let Some(Ok(grant)) = &result {
            assert!(world.held_by("r", grant.owner()) >= 3, "{}", faults.0);
            client.release(grant).await.unwrap();
        }
        result.is_some()
    })
    .await;
    assert!(most > 5, "no drop between two replies: {most}");
}

#[tokio::test(start_paused = true)]
async fn a_request_for_several_locks_dropped_at_any_poll_leaves_none() {
    let options = || once().retries(2).delay(ms(20)).jitter(ms(0));
    for kind in 0..3 {
        for faults in FAULTS {
            let (world, client, other) = simulated_pair(5).await;
            at_every_poll(async |polls| {
                world.set_faults(faults);
                let acquire = async {
                    match kind {
                        0 => client.acquire_all(["a", "b", "c"], options()).await,
                        1 => client.acquire("s", options().permits(2)).await,
                        _ => client.acquire("s", options().exclusive()).await,
                    }
                };
                let result = dropped_after(acquire, polls).await;
                world.heal_and_wait().await;
                if let Some(Ok(grant)) = &result {
                    client.release(grant).await.unwrap();
                }
                // An exclusive owner needs all permits.
                let case = format!("{kind}, {}, dropped after {polls} polls", faults.0);
                let all = other.acquire("s", once().exclusive()).await;
                let all = all.unwrap_or_else(|error| panic!("{case}: {error}"));
                other.release(&all).await.unwrap();
                assert!(kind > 0 || world.left() == 0, "{case}");
                result.is_some()
            })
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiting_acquire_dropped_at_any_poll_keeps_the_lock_of_the_holder() {
    under_faults(async |world, [client, holder], faults, polls| {
        let held = holder.acquire("r", once()).await.unwrap();
        world.set_faults(faults);
        let options = once().retries(3).delay(ms(30)).jitter(ms(10));
        let result = dropped_after(client.acquire("r", options), polls).await;
        world.heal_and_wait().await;
        assert!(!matches!(result, Some(Ok(_))), "{}: two holders", faults.0);
        let held_by = world.held_by("r", held.owner());
        assert_eq!(held_by, 5, "{}, {polls}", faults.0);
        holder.release(&held).await.unwrap();
        sleep(ms(10)).await;
        result.is_some()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_release_dropped_at_any_poll_completes() {
    under_faults(async |world, [client, _], faults, polls| {
        let grant = client.acquire("r", once()).await.unwrap();
        world.set_faults(faults);
        // A release that is never polled does nothing.
        let result = dropped_after(client.release(&grant), polls + 1).await;
        world.heal_and_wait().await;
        result.is_some()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_release_dropped_at_any_poll_covers_late_requests() {
    // Two nodes get the acquire request long after the release was sent. In the last case, the replies of the
    // others are too late, so the release fails.
    for (known, delay) in [(true, 5), (false, 5), (true, 450)] {
        at_every_poll(async |polls| {
            let (world, client) = simulated(5).await;
            for node in &world.faulty[..2] {
                node.plan(only(is_acquire, Mishap::RequestDelayed(ms(500))));
            }
            let grant = client.acquire("r", once()).await.unwrap();
            for (late, node) in (1..).zip(&world.faulty[2..]) {
                node.always(Mishap::ReplyDelayed(ms(delay * late)));
            }
            let held = if known {
                LockRef::from(&grant)
            } else {
                LockRef::from((grant.resource(), grant.owner()))
            };
            let result = dropped_after(client.release(held), polls + 1).await;
            sleep(SECOND).await;
            let case = format!("{polls} polls, token known: {known}, {delay} ms");
            assert_eq!(world.left(), 0, "{case}: {:?}", world.holders("r"));
            result.is_some()
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_dropped_at_any_poll_keeps_the_lock() {
    under_faults(async |world, [client, _], faults, polls| {
        let grant = client.acquire("r", once()).await.unwrap();
        world.set_faults(faults);
        let extension = client.extend_by(&grant, 20 * SECOND);
        let result = dropped_after(extension, polls).await;
        world.heal_and_wait().await;
        assert!(grant.is_valid());
        let held_by = world.held_by("r", grant.owner());
        assert_eq!(held_by, 5, "{}, dropped after {polls} polls", faults.0);
        client.release(&grant).await.unwrap();
        sleep(ms(10)).await;
        result.is_some()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_section_dropped_at_any_poll_releases_its_lock() {
    under_faults(async |world, [client, _], faults, polls| {
        world.set_faults(faults);
        let work = client.with_lock("r", once().retries(2), async |_| {
            for _ in 0..3 {
                sleep(ms(2)).await;
            }
        });
        let result = dropped_after(work, polls).await;
        world.heal_and_wait().await;
        result.is_some()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_section_that_panics_releases_its_lock() {
    let (world, client) = simulated(5).await;
    let task = tokio::spawn(async move {
        let work = async |_| panic!("on purpose");
        let _ = client.with_lock::<_, (), _>("r", once(), work).await;
    });
    assert!(task.await.unwrap_err().is_panic());
    sleep(ms(10)).await;
    assert_eq!(world.left(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_acquire_keeps_the_lock_of_another_call_of_its_owner() {
    let owner = OwnerId::new("one owner").unwrap();
    under_faults(async |world, [first, second], faults, polls| {
        if faults.0 == "servers are stopped" {
            // The second call would have no quorum either.
            return true;
        }
        world.set_faults(faults);
        let options = once().owner(owner.clone()).retries(3).delay(ms(20));
        let mut cancelled = Box::pin(first.acquire("r", options.clone()));
        let done = poll_at_most(polls, cancelled.as_mut()).await.is_some();
        world.heal();
        let grant = second.acquire("r", options.retries(20)).await.unwrap();
        drop(cancelled);
        sleep(SECOND).await;
        let holders = world.holders("r");
        let case = format!("{}, {polls} polls: {holders:?}", faults.0);
        assert!(world.held_by("r", &owner) >= 3, "{case}");
        assert!(grant.is_valid());
        second.release(&grant).await.unwrap();
        sleep(ms(10)).await;
        done
    })
    .await;
}
