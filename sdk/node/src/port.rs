//! The class through which one evaluation of the package uses the library. `js/native.ts` declares it.

#![allow(clippy::needless_pass_by_value, reason = "napi passes strings and functions by value")]

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use everlock::internal::binding::start_thread;
use everlock::internal::prelude::*;
use everlock::{Error, RunOutcome};
use everlock_http_api::Ending;
use napi::bindgen_prelude::{Function, ObjectFinalize};
use napi::threadsafe_function::ThreadsafeFunctionCallMode;
use napi::{Env, Result};
use napi_derive::napi;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::acquire::{self, duration};
use crate::calls::Calls;
use crate::client::Client;
use crate::outcome::{Failure, Success, parse};
use crate::queue::Wake;
use crate::{exit, steps};

/// The library's thread. The worker threads of a process share it.
fn runtime() -> std::io::Result<Handle> {
    static RUNTIME: Mutex<Option<Handle>> = Mutex::new(None);
    match &mut *RUNTIME.lock() {
        Some(runtime) => Ok(runtime.clone()),
        none => Ok(none.insert(start_thread()?).clone()),
    }
}

fn waker<const IS_WEAK: bool>(wake: &Function<'_, (), ()>) -> Result<Wake> {
    let wake = wake.build_threadsafe_function::<()>().weak::<IS_WEAK>().build()?;
    Ok(Box::new(move || {
        wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
    }))
}

/// No method calls JavaScript while it has borrowed the calls, so they are never borrowed twice.
#[napi(custom_finalize)]
pub struct Port(Rc<RefCell<Calls>>);

impl ObjectFinalize for Port {
    /// JavaScript listens while it holds a lock, which keeps the port. So only locks that are lost may be left.
    fn finalize(self, env: Env) -> Result<()> {
        self.0.borrow_mut().disown_all();
        drop(self);
        exit::tidy(env)
    }
}

#[napi]
impl Port {
    /// A port to which nothing listens yet.
    #[napi(constructor, catch_unwind)]
    pub fn new(env: Env) -> Result<Self> {
        let calls = Rc::new(RefCell::new(Calls::new(runtime()?, Arc::default())));
        exit::add(env, &calls)?;
        Ok(Self(calls))
    }

    /// Sets the function that is called on the event loop when there are events to collect, and whether the loop waits
    /// for them. The function keeps its module alive until it is replaced or removed.
    #[napi(catch_unwind)]
    pub fn listen(&self, wake: Option<Function<'_, (), ()>>, keeps_alive: bool) -> Result<()> {
        let waker = if keeps_alive { waker::<false> } else { waker::<true> };
        let wake = wake.as_ref().map(waker).transpose()?;
        self.0.borrow().queue.listen(wake);
        Ok(())
    }

    /// A client with these options, whose warnings have this number.
    #[napi(catch_unwind)]
    pub fn client(&self, number: u32, options: String) -> Result<Client> {
        let calls = self.0.borrow();
        Client::new(&calls.runtime, &calls.queue, number, &options)
            .map_err(napi::Error::from_reason)
    }

    /// Begins a call of a client.
    #[napi(catch_unwind)]
    pub fn call(&self, number: u32, client: &mut Client, operation: String, body: String) {
        let mut calls = self.0.borrow_mut();
        let session = client.session(|connection| calls.add_client(connection));
        match operation.as_str() {
            "lock" => {
                let queue = Arc::clone(&calls.queue);
                calls.begin(number, true, move || async move {
                    acquire::lock(session, &body, queue, number).await
                });
            }
            "close" => {
                client.leave_session();
                calls.begin(number, false, move || async move {
                    session.close().await;
                    Ok(Success::empty())
                });
            }
            _ => calls.begin(number, operation == "acquire", move || async move {
                let connection = &session.connection;
                match operation.as_str() {
                    "acquire" => acquire::acquire(&session, &body).await,
                    "extend" => steps::extend(connection, &body).await,
                    "release" => steps::release(connection, &body).await,
                    "status" => steps::status(connection, &body).await,
                    "list" => steps::list(connection, &body).await,
                    "revoke" => steps::revoke(connection, &body).await,
                    "settle" => {
                        connection.settle().await;
                        Ok(Success::empty())
                    }
                    _ => unreachable!("{operation} is no operation of a client"),
                }
            }),
        }
        drop(calls);
        exit::wait_if_exiting(false);
    }

    /// Begins a call of a lock. Some take a time.
    #[napi(catch_unwind)]
    pub fn change(&self, number: u32, lock: u32, operation: String, millis: f64) {
        if operation == "release" {
            return self.release(number, lock, RunOutcome::Ended);
        }
        let (mut calls, time) = (self.0.borrow_mut(), duration(millis));
        let found = calls.lock(lock).cloned();
        let found = move || found.ok_or(Error::Lost);
        match operation.as_str() {
            "extend" => calls.begin(number, false, move || async move {
                found()?.held.extend(time).await.map_err(Failure::of_lock)?;
                Ok(Success::empty())
            }),
            "setTimeLimit" => calls.begin(number, false, move || async move {
                found()?.held.set_time_limit(time).await.map_err(Failure::of_lock)?;
                Ok(Success::empty())
            }),
            "upgrade" => calls.begin(number, true, move || async move {
                let term = found()?.upgrade(time).await.map_err(Failure::of_lock)?;
                Ok(Success::converted(lock, term))
            }),
            "downgrade" => calls.begin(number, false, move || async move {
                let term = found()?.downgrade().await.map_err(Failure::of_lock)?;
                Ok(Success::converted(lock, term))
            }),
            _ => unreachable!("{operation} is no operation of a lock"),
        }
        drop(calls);
        exit::wait_if_exiting(false);
    }

    /// Begins the release of a job's lock. The body has `outcome`, `exitCode` and `reason`, as a release over HTTP does.
    #[napi(catch_unwind)]
    pub fn finish(&self, number: u32, lock: u32, body: String) -> Result<()> {
        let outcome = parse::<Ending>(&body).and_then(Ending::check);
        let outcome = outcome.map_err(|invalid| napi::Error::from_reason(invalid.message))?;
        self.release(number, lock, outcome.unwrap_or(RunOutcome::Ended));
        Ok(())
    }

    fn release(&self, number: u32, lock: u32, outcome: RunOutcome) {
        let mut calls = self.0.borrow_mut();
        let found = calls.take_lock(lock);
        let is_last = found.is_some() && !calls.has_locks();
        calls.begin(number, false, move || async move {
            found.ok_or(Error::Lost)?.release(outcome).await.map_err(Failure::of_lock)?;
            Ok(Success::empty())
        });
        drop(calls);
        exit::wait_if_exiting(is_last);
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

    /// Gives a question its credentials.
    #[napi(catch_unwind)]
    pub fn answer(&self, question: u32, user: Option<String>, password: String) {
        if let Some(question) = self.0.borrow_mut().take_question(question) {
            question.answer(user, password);
        }
    }

    /// Tells why a question gets no credentials.
    #[napi(catch_unwind)]
    pub fn fail(&self, question: u32, problem: String) {
        if let Some(question) = self.0.borrow_mut().take_question(question) {
            question.fail(&problem);
        }
    }

    /// The milliseconds for which a lock is still valid.
    #[napi(catch_unwind)]
    pub fn remaining(&self, lock: u32) -> f64 {
        self.0.borrow().lock(lock).map_or(0.0, |it| it.held.remaining().as_secs_f64() * 1_000.0)
    }

    /// The milliseconds of the longest lease that the calls of a client may ask for.
    #[napi(catch_unwind)]
    #[allow(clippy::unused_self, reason = "JavaScript reaches the addon only through its port")]
    pub fn max_lease(&self, client: &Client) -> u32 {
        u32::try_from(client.max_lease().as_millis()).unwrap_or(u32::MAX)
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
}
