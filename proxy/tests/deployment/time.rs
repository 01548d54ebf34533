//! Paused time with steps of a microsecond.
//!
//! The timers of tokio have steps of a millisecond, which is too coarse for a round trip of 0.1 ms. So a wait until
//! 7.05 ms uses such a timer until 7 ms. Once no task can run, this module moves the clock by the other 0.05 ms. The
//! product's own timers keep their steps, as they do in production.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Once;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::{Instant, advance};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
const STEP: Duration = Duration::from_millis(1);

struct Timers {
    origin: Instant,
    /// The waits that end within the present millisecond.
    due: BTreeMap<Instant, Vec<oneshot::Sender<()>>>,
}

thread_local! {
    static TIMERS: RefCell<Option<Timers>> = const { RefCell::new(None) };
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Runs a simulation to its end. Time passes only while all of its tasks wait. It fails if any of them panics.
pub(crate) fn simulate<T>(simulation: impl Future<Output = T>) -> T {
    watch_for_panics();
    let mut runtime = Builder::new_current_thread();
    runtime.enable_time().start_paused(true).on_thread_park(|| with_timers(Timers::wake_next));
    runtime.build().unwrap().block_on(async {
        TIMERS.set(Some(Timers { origin: Instant::now(), due: BTreeMap::new() }));
        let result = simulation.await;
        assert!(!HAS_PANICKED.get(), "a task has panicked");
        result
    })
}

/// tokio catches the panic of a task. That of a server would then look like a broken connection.
fn watch_for_panics() {
    static HOOK: Once = Once::new();
    HAS_PANICKED.set(false);
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            HAS_PANICKED.set(true);
            print(panic);
        }));
    });
}

pub(crate) fn micros(time: Duration) -> u64 {
    time.as_micros().try_into().unwrap()
}

pub(crate) async fn sleep_until(end: Instant) {
    let last_step = with_timers(|timers| timers.step_before(end));
    if last_step > Instant::now() {
        tokio::time::sleep_until(last_step).await;
    }
    if end > Instant::now() {
        let (sender, woken) = oneshot::channel();
        with_timers(|timers| timers.due.entry(end).or_default().push(sender));
        woken.await.unwrap();
    }
}

fn with_timers<T>(action: impl FnOnce(&mut Timers) -> T) -> T {
    TIMERS.with_borrow_mut(|timers| action(timers.as_mut().expect("a world needs `simulate`")))
}

impl Timers {
    fn step_before(&self, time: Instant) -> Instant {
        self.origin + Duration::from_millis(micros(time - self.origin) / 1_000)
    }

    /// Moves the clock to the end of the next wait, or else to a whole millisecond, from which tokio moves it on.
    fn wake_next(&mut self) {
        // `advance` moves the clock when it is first polled.
        let move_to = |time: Instant| advance(time - Instant::now()).now_or_never();
        while let Some((end, waits)) = self.due.pop_first() {
            if waits.into_iter().filter_map(|wait| wait.send(()).ok()).count() > 0 {
                move_to(end);
                return;
            }
        }
        let last_step = self.step_before(Instant::now());
        if last_step < Instant::now() {
            move_to(last_step + STEP);
        }
    }
}

#[test]
#[should_panic = "a task has panicked"]
fn the_panic_of_any_task_fails_a_simulation() {
    simulate(async { drop(tokio::spawn(async { panic!("in the background") }).await) });
}

#[test]
fn each_wait_ends_at_its_microsecond() {
    simulate(async {
        let origin = Instant::now();
        let wait = move |ends: [u64; 3]| async move {
            for end in ends {
                sleep_until(origin + Duration::from_micros(end)).await;
                assert_eq!(micros(origin.elapsed()), end);
            }
        };
        let other = tokio::spawn(wait([70, 1_000, 7_051]));
        wait([50, 100, 7_050]).await;
        other.await.unwrap();
    });
}
