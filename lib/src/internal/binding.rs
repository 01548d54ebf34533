//! What the packages for Python and Node.js have in common. Both run the library on a thread of its own, and create their
//! clients in constructors that can't wait.

mod connection;
mod faults;
mod settings;
mod warnings;

use std::future::pending;
use std::{io, thread};

use tokio::runtime::{Builder, Handle};
use tracing::Dispatch;

pub use self::connection::Connection;
pub use self::faults::is_misconfigured;
pub use self::settings::{ClientSettings, File};
pub use self::warnings::warnings_to;

/// Starts a thread that runs the library for as long as its process lives. It has this subscriber of `tracing`.
pub fn start_thread(subscriber: Dispatch) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::Builder::new().name("everlock".to_owned()).spawn(move || {
        tracing::dispatcher::with_default(&subscriber, || runtime.block_on(pending::<()>()));
    })?;
    Ok(handle)
}
