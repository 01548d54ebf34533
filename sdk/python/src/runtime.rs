//! The thread on which the library runs. It lasts as long as its process.

use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use everlock_binding::start_thread;
use pyo3::prelude::*;
use tokio::runtime::Handle;

use crate::bell::{Bell, Channel};
use crate::local::{self, Local};
use crate::locked;
use crate::log::{Line, Log};

/// A fork waits this long for the thread to stop.
const STOPS_WITHIN: Duration = Duration::from_secs(5);
/// The thread then goes on by itself, so that Python can't hold up renewals.
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

struct Thread {
    handle: Handle,
    log: Arc<Log>,
    /// Dropping it ends the pause.
    pause: Mutex<Option<mpsc::Sender<()>>>,
}

/// The library's thread.
#[pyclass(frozen)]
pub(crate) struct Runtime(Local<Thread>);

impl Runtime {
    pub(crate) fn handle(&self) -> PyResult<Handle> {
        Ok(self.0.require()?.handle.clone())
    }

    pub(crate) fn log(&self) -> PyResult<Arc<Log>> {
        Ok(Arc::clone(&self.0.require()?.log))
    }
}

#[pymethods]
impl Runtime {
    #[new]
    fn new() -> PyResult<Self> {
        let (handle, log) = (start_thread()?, Arc::default());
        Ok(Self(Local::new(Thread { handle, log, pause: Mutex::default() })))
    }

    /// A new bell, which also rings for warnings.
    fn bell(&self) -> PyResult<Bell> {
        let channel = Arc::new(Channel::new()?);
        locked(&self.0.require()?.log.listeners).push(Arc::clone(&channel));
        Ok(Bell(Local::new(channel)))
    }

    fn next_warning(&self) -> Option<Line> {
        locked(&self.0.get()?.log.lines).pop_front()
    }

    /// Whether a warning has waited for these seconds.
    fn has_warning(&self, age: f64) -> bool {
        let Some(thread) = self.0.get() else { return false };
        locked(&thread.log.lines).front().is_some_and(|line| line.age() >= age)
    }

    /// Stops the thread between two tasks. Otherwise a fork could copy a static value that is locked or half made.
    fn pause(&self) {
        let Some(thread) = self.0.get() else { return };
        let ((pause, resumed), (stopping, stopped)) = (mpsc::channel(), mpsc::channel());
        *locked(&thread.pause) = Some(pause);
        thread.handle.spawn(async move {
            let _ = stopping.send(());
            let _ = resumed.recv_timeout(LONGEST_PAUSE);
        });
        let _ = stopped.recv_timeout(STOPS_WITHIN);
    }

    fn resume(&self) {
        if let Some(thread) = self.0.get() {
            locked(&thread.pause).take();
        }
    }

    #[staticmethod]
    fn begin_exit() {
        local::begin_exit();
    }
}
