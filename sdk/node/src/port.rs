//! The class through which one evaluation of the package uses the library. `js/native.ts` declares it.

#![allow(clippy::needless_pass_by_value, reason = "napi passes strings and functions by value")]

use std::cell::RefCell;
use std::rc::Rc;

use everlock_binding::calls::{Calls, Wake};
use napi::bindgen_prelude::{Function, ObjectFinalize};
use napi::threadsafe_function::ThreadsafeFunctionCallMode;
use napi::{Env, Result};
use napi_derive::napi;

use crate::client::Client;
use crate::exit;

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
        let calls = Rc::new(RefCell::new(Calls::new()?));
        exit::add(env, &calls)?;
        Ok(Self(calls))
    }

    /// Sets the function that is called on the event loop when there are events to collect, and whether the loop waits
    /// for them. The function keeps its module alive until it is replaced or removed.
    #[napi(catch_unwind)]
    pub fn listen(&self, wake: Option<Function<'_, (), ()>>, keeps_alive: bool) -> Result<()> {
        let waker = if keeps_alive { waker::<false> } else { waker::<true> };
        let wake = wake.as_ref().map(waker).transpose()?;
        self.0.borrow().listen(wake);
        Ok(())
    }

    /// See [`Calls::client`].
    #[napi(catch_unwind)]
    pub fn client(&self, number: u32, options: String) -> Result<Client> {
        Client::new(&self.0, number, options).map_err(napi::Error::from_reason)
    }

    /// See [`Calls::begin`].
    #[napi(catch_unwind)]
    pub fn call(&self, number: u32, client: &mut Client, operation: String, body: String) {
        self.0.borrow_mut().begin(number, &mut client.for_call(), operation, body);
        exit::wait_if_exiting(false);
    }

    /// See [`Calls::change`].
    #[napi(catch_unwind)]
    pub fn change(&self, number: u32, lock: u32, operation: String, millis: f64) {
        let had_locks = self.has_locks();
        self.0.borrow_mut().change(number, lock, &operation, millis);
        exit::wait_if_exiting(had_locks && !self.has_locks());
    }

    /// See [`Calls::end_run`].
    #[napi(catch_unwind)]
    pub fn finish(&self, number: u32, lock: u32, body: String) -> Result<()> {
        let had_locks = self.has_locks();
        self.0.borrow_mut().end_run(number, lock, &body).map_err(napi::Error::from_reason)?;
        exit::wait_if_exiting(had_locks && !self.has_locks());
        Ok(())
    }

    fn has_locks(&self) -> bool {
        self.0.borrow().has_locks()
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
        self.0.borrow().remaining(lock).as_secs_f64() * 1_000.0
    }

    /// The milliseconds of the longest lease that the calls of a client may ask for.
    #[napi(catch_unwind)]
    #[allow(clippy::unused_self, reason = "JavaScript reaches the addon only through its port")]
    pub fn max_lease(&self, client: &Client) -> u32 {
        u32::try_from(client.max_lease().as_millis()).unwrap_or(u32::MAX)
    }

    /// See [`Calls::loss`].
    #[napi(catch_unwind)]
    pub fn loss(&self, lock: u32) -> Option<&'static str> {
        self.0.borrow().loss(lock)
    }

    /// See [`Calls::disown`].
    #[napi(catch_unwind)]
    pub fn disown(&self, lock: u32) {
        self.0.borrow_mut().disown(lock);
    }
}
