//! Passes the library's questions for credentials to Python, and the answers back.

use std::sync::{Arc, Mutex};

use everlock_binding::Ask;
use pyo3::prelude::*;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::call::Call;
use crate::local::Local;
use crate::locked;
use crate::runtime::Runtime;

type Receiver = Arc<tokio::sync::Mutex<UnboundedReceiver<everlock_binding::Question>>>;

/// The questions of one client. They don't keep it connected.
#[pyclass(frozen)]
pub(crate) struct Questions(Local<Channel>);

struct Channel {
    runtime: Handle,
    receiver: Receiver,
    /// Until the client takes it.
    ask: Mutex<Option<Ask>>,
}

impl Questions {
    pub(crate) fn take_ask(&self) -> Option<Ask> {
        locked(&self.0.get()?.ask).take()
    }
}

#[pymethods]
impl Questions {
    #[new]
    fn new(runtime: &Runtime) -> PyResult<Self> {
        let (runtime, (sender, receiver)) = (runtime.handle()?, unbounded_channel());
        let ask: Ask = Box::new(move |question| drop(sender.send(question)));
        let (receiver, ask) = (Arc::new(receiver.into()), Some(ask).into());
        Ok(Self(Local::new(Channel { runtime, receiver, ask })))
    }

    /// Returns `None` once the client has ended, and its last lock.
    fn next(&self) -> PyResult<Call> {
        let Channel { runtime, receiver, .. } = self.0.require()?;
        let receiver = Arc::clone(receiver);
        Ok(Call::spawn(runtime, async move {
            let mut receiver = receiver.lock().await;
            while let Some(question) = receiver.recv().await {
                if question.is_wanted() {
                    let server = question.server().to_owned();
                    return Ok(Some(Question { server, open: Local::new(Some(question).into()) }));
                }
            }
            Ok(None)
        }))
    }
}

/// Only its first answer counts, and none in the child of a fork.
#[pyclass(frozen)]
pub(crate) struct Question {
    #[pyo3(get)]
    server: String,
    open: Local<Mutex<Option<everlock_binding::Question>>>,
}

impl Question {
    fn take(&self) -> Option<everlock_binding::Question> {
        locked(self.open.get()?).take()
    }
}

#[pymethods]
impl Question {
    fn answer(&self, user: Option<String>, password: String) {
        if let Some(question) = self.take() {
            question.answer(user, password);
        }
    }

    fn fail(&self, problem: &str) {
        if let Some(question) = self.take() {
            question.fail(problem);
        }
    }
}
