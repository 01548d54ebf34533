//! Wakes an event loop of Python through a socket.

use std::io::{self, Read as _, Write as _};
use std::sync::{Arc, Mutex};

use pyo3::prelude::*;

use crate::local::Local;
use crate::locked;
use crate::socket::{self, Descriptor, Stream};

/// A list of numbers. The socket has one byte to read whenever the list is not empty.
pub(crate) struct Channel {
    reader: Stream,
    writer: Stream,
    numbers: Mutex<Vec<u64>>,
}

impl Channel {
    pub(crate) fn new() -> io::Result<Self> {
        let (reader, writer) = socket::pair()?;
        reader.set_nonblocking(true)?;
        Ok(Self { reader, writer, numbers: Mutex::default() })
    }

    pub(crate) fn ring(&self, number: u64) {
        let mut numbers = locked(&self.numbers);
        if numbers.is_empty() {
            // The socket is empty, and both ends are open.
            let _ = (&self.writer).write_all(&[0]);
        }
        if numbers.last() != Some(&number) {
            numbers.push(number);
        }
    }
}

/// Python's end of a channel.
#[pyclass(frozen)]
pub(crate) struct Bell(pub(crate) Local<Arc<Channel>>);

#[pymethods]
impl Bell {
    fn fileno(&self) -> PyResult<Descriptor> {
        Ok(socket::descriptor(&self.0.require()?.reader))
    }

    /// The numbers since the last call.
    fn take(&self) -> PyResult<Vec<u64>> {
        let Some(channel) = self.0.get() else { return Ok(Vec::new()) };
        let mut numbers = locked(&channel.numbers);
        if !numbers.is_empty() {
            match (&channel.reader).read_exact(&mut [0]) {
                // Over TCP, the byte may still be on its way. It rings when it arrives.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(Vec::new()),
                read => read?,
            }
        }
        Ok(std::mem::take(&mut *numbers))
    }
}
