//! The class through which one event loop uses the library. `js/native.ts` declares it.

#![allow(clippy::needless_pass_by_value, reason = "napi passes strings and functions by value")]

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use everlock::Error;
use everlock::internal::binding::start_thread;
use everlock::internal::prelude::*;
use napi::bindgen_prelude::Function;
use napi::threadsafe_function::ThreadsafeFunctionCallMode;
use napi::{Env, Result};
use napi_derive::napi;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tracing::Dispatch;

use crate::acquire::{self, duration};
use crate::calls::Calls;
use crate::client::Client;
use crate::outcome::Success;
use crate::queue::Queue;
use crate::steps;

/// The library's thread. The worker threads of a process share it.
fn runtime() -> std::io::Result<Handle> {
    static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);
    match &mut *RUNTIME.lock() {
        Some(runtime) => Ok(runtime.clone()),
        none => Ok(none.insert(start_thread(Dispatch::none())?).clone()),
    }
}

/// No method calls JavaScript, so none is entered twice.
#[napi]
pub struct Port(Rc<RefCell<Calls>>);

#[napi]
impl Port {
    /// `wake` is called on the event loop when there are events to collect. It does not keep the loop alive.
    #[napi(constructor, catch_unwind)]
    pub fn new(env: Env, wake: Function<'_, (), ()>) -> Result<Self> {
        let wake = wake.build_threadsafe_function::<()>().weak::<true>().build()?;
        let queue = Queue::new(move || {
            wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
        });
        let calls = Rc::new(RefCell::new(Calls::new(runtime()?, queue)));
        // A worker thread that is terminated runs no more JavaScript.
        env.add_env_cleanup_hook(Rc::clone(&calls), |calls| calls.borrow_mut().close())?;
        Ok(Self(calls))
    }

    /// A client with these options, whose warnings have this number.
    #[napi(catch_unwind)]
    pub fn client(&self, number: u32, options: String) -> Result<Client> {
        let mut calls = self.0.borrow_mut();
        let client = Client::new(&calls.runtime, &calls.queue, number, &options)
            .map_err(napi::Error::from_reason)?;
        calls.add_client(&client.connection);
        Ok(client)
    }

    /// Begins a call of a client.
    #[napi(catch_unwind)]
    pub fn call(&self, number: u32, client: &Client, operation: String, body: String) {
        let mut calls = self.0.borrow_mut();
        let (connection, queue) = (Arc::clone(&client.connection), Arc::clone(&calls.queue));
        if operation == "lock" {
            return calls.begin(number, true, move || async move {
                acquire::lock(&connection, &body, queue, number).await
            });
        }
        calls.begin(number, operation == "acquire", move || async move {
            match operation.as_str() {
                "acquire" => acquire::acquire(&connection, &body).await,
                "extend" => steps::extend(&connection, &body).await,
                "release" => steps::release(&connection, &body).await,
                "status" => steps::status(&connection, &body).await,
                "list" => steps::list(&connection, &body).await,
                "revoke" => steps::revoke(&connection, &body).await,
                "settle" => {
                    connection.settle().await;
                    Ok(Success::empty())
                }
                _ => unreachable!("{operation} is no operation of a client"),
            }
        });
    }

    /// Begins a call of a lock. Some take a time.
    #[napi(catch_unwind)]
    pub fn change(&self, number: u32, lock: u32, operation: String, millis: f64) {
        let (mut calls, time) = (self.0.borrow_mut(), duration(millis));
        let found =
            if operation == "release" { calls.take_lock(lock) } else { calls.lock(lock).cloned() };
        let found = move || found.ok_or(Error::Lost);
        match operation.as_str() {
            "release" => calls.begin(number, false, move || async move {
                found()?.release().await?;
                Ok(Success::empty())
            }),
            "extend" => calls.begin(number, false, move || async move {
                found()?.held.extend(time).await?;
                Ok(Success::empty())
            }),
            "setTimeLimit" => calls.begin(number, false, move || async move {
                found()?.held.set_time_limit(time).await?;
                Ok(Success::empty())
            }),
            "upgrade" => calls.begin(number, true, move || async move {
                Ok(Success::converted(lock, found()?.upgrade(time).await?))
            }),
            "downgrade" => calls.begin(number, false, move || async move {
                Ok(Success::converted(lock, found()?.downgrade().await?))
            }),
            _ => unreachable!("{operation} is no operation of a lock"),
        }
    }

    /// See [`Calls::cancel`].
    #[napi(catch_unwind)]
    pub fn cancel(&self, number: u32) {
        self.0.borrow_mut().cancel(number);
    }

    /// See [`Calls::collect`].
    #[napi(catch_unwind)]
    pub fn collect(&self) -> String {
        self.0.borrow_mut().collect()
    }

    /// The milliseconds for which a lock is still valid.
    #[napi(catch_unwind)]
    pub fn remaining(&self, lock: u32) -> f64 {
        self.0.borrow().lock(lock).map_or(0.0, |it| it.held.remaining().as_secs_f64() * 1_000.0)
    }

    /// Why a lock is lost, if it is.
    #[napi(catch_unwind)]
    pub fn loss(&self, lock: u32) -> Option<&'static str> {
        self.0.borrow().lock(lock)?.held.loss().map(Into::into)
    }

    /// See [`Calls::disown`].
    #[napi(catch_unwind)]
    pub fn disown(&self, lock: u32) {
        self.0.borrow_mut().disown(lock);
    }

    /// See [`Calls::finish`].
    #[napi(catch_unwind)]
    pub fn finish(&self) {
        self.0.borrow_mut().finish();
    }
}
