//! What the packages for Python and Node.js have in common. Both run the library on a thread of its own, and create their
//! clients in constructors that can't wait.

mod connection;
mod credentials;
mod faults;
mod settings;
mod warnings;

use std::future::pending;
use std::{io, thread};

use tokio::runtime::{Builder, Handle};

pub use self::connection::Connection;
pub use self::credentials::{Ask, Question};
pub use self::faults::is_misconfigured;
pub use self::settings::{ClientSettings, File};
pub use self::warnings::Warnings;

/// Starts a thread that runs the library for as long as its process lives.
pub fn start_thread() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::Builder::new()
        .name("everlock".to_owned())
        .spawn(move || runtime.block_on(pending::<()>()))?;
    Ok(handle)
}
