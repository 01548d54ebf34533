//! Runs everlock for a program in another language.
//!
//! **Only the packages of this repository use this crate.** Any release may change each of its items.
//!
//! The library runs on a thread of its own, which never waits for the other language. So renewals go on while that
//! language is busy. A package uses the library in one of two ways:
//!
//! - **Numbered calls.** With the feature `calls`, the package begins a call, may cancel it, and collects its result.
//!   Only numbers and texts pass between the languages. The packages for Node.js and Java work this way.
//! - **Typed calls.** The package calls [`start_thread`], creates a [`Connection`] from [`ClientSettings`], and spawns
//!   the library's own methods on that thread. Python works this way.

#[cfg(feature = "calls")]
pub mod calls;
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
