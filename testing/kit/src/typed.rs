//! Requests that only the proxy and the Python package can make.

use std::time::Duration;

use everlock::internal::prelude::*;
use everlock::internal::{
    AcquireState, AttemptCounter, Locks, Minimum, QueuePlace, Spec, Tentative,
};
use everlock::{AcquireOptions, Error, Grant, Redlock, Resource};

/// A request with more than the public options.
#[derive(Clone, Debug)]
pub struct Typed {
    spec: Spec,
    state: AcquireState,
}

impl Typed {
    /// The request that these options describe.
    pub fn of(options: AcquireOptions) -> Self {
        Self {
            spec: Spec::of(options).expect("the options fit together"),
            state: AcquireState::default(),
        }
    }

    /// For a lock whose minimum hold the nodes keep without a guard. With zero, it has none.
    pub fn job(options: AcquireOptions, minimum: Duration) -> Self {
        let mut typed = Self::of(options);
        typed.spec.minimum = Minimum::of(minimum).on_nodes();
        typed
    }

    /// For a waiter with `fifo` that has this place in the queue.
    pub fn in_place(options: AcquireOptions, place: QueuePlace) -> Self {
        Self {
            state: AcquireState::new(AttemptCounter::default(), Some(place)),
            ..Self::of(options.fifo(true))
        }
    }

    /// For a caller that counts the attempts.
    pub fn counted(options: AcquireOptions, counter: AttemptCounter) -> Self {
        Self { state: AcquireState::new(counter, None), ..Self::of(options) }
    }

    /// Names the step that a conversion follows.
    #[must_use]
    pub fn after(mut self, step: &everlock::protocol::Step) -> Self {
        self.spec.want = self.spec.want.after(step);
        self
    }

    /// Acquires a lock that is undone unless the caller takes it.
    pub async fn acquire_tentatively(
        self,
        client: &Redlock,
        name: &str,
    ) -> Result<Tentative, Error> {
        client.acquire_tentatively(Locks::One(Resource::new(name)?), self.spec, self.state).await
    }

    /// Acquires a lock without a guard.
    pub async fn acquire(self, client: &Redlock, name: &str) -> Result<Grant, Error> {
        self.acquire_tentatively(client, name).await.map(Tentative::take)
    }
}
