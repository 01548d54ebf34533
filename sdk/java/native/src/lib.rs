//! The C interface through which Java uses the numbered calls of [`everlock_binding::calls`].
//!
//! The class `everlock.internal.direct.Library` declares these functions. Each Java client has a [`Port`], which it
//! knows only by a number. So a call after its end gets an error, and touches no freed memory.
//!
//! Invariants:
//! - Only [`everlock_wait`] waits for Redis or for time, so no other function pins a virtual thread for long.
//! - No function keeps a pointer, and no panic leaves one.

#![allow(unsafe_code, reason = "this file has all unsafe code of the crate")]

mod port;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::slice;
use std::sync::Once;
use std::time::Duration;

use self::port::Port;

/// The result of a function whose port has ended, or which has panicked.
const FAILED: i64 = -1;

/// Opens a port, and returns its number. The text has the jar's version, a line break, and the client's options.
///
/// After a failure, it writes the reason to `message`, and returns the negative length of that. All releases keep this
/// signature, so that a jar can tell that its library is of another one.
///
/// # Safety
///
/// `text` must have `length` bytes, and `message` must have room for `room` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn everlock_open(
    text: *const u8,
    length: u32,
    message: *mut u8,
    room: u32,
) -> i64 {
    static AT_EXIT: Once = Once::new();
    AT_EXIT.call_once(finish_at_exit);
    // SAFETY: the caller guarantees both lengths.
    let (text, message) = unsafe { (read(text, length), buffer(message, room)) };
    let opened = catch_unwind(|| Port::open(text));
    opened.unwrap_or_else(|_| Err("everlock has panicked".to_owned())).unwrap_or_else(|reason| {
        let reason = &reason.as_bytes()[..reason.floor_char_boundary(message.len())];
        message[..reason.len()].copy_from_slice(reason);
        -whole(reason.len())
    })
}

/// Follows an order, and returns 0. See [`Port::follow`].
///
/// # Safety
///
/// `text` must have `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn everlock_order(
    port: i64,
    number: u32,
    lock: u32,
    text: *const u8,
    length: u32,
) -> i64 {
    // SAFETY: the caller guarantees the length.
    let text = unsafe { read(text, length) };
    with_port(port, |port| port.follow(number, lock, text).map_or(FAILED, |()| 0))
}

/// The microseconds for which a lock is still valid.
#[unsafe(no_mangle)]
pub extern "C" fn everlock_remaining(port: i64, lock: u32) -> i64 {
    with_port(port, |port| whole(port.remaining(lock).as_nanos().div_ceil(1_000)))
}

/// Blocks for up to so many milliseconds. Returns 1 as soon as there are events, which the caller must then collect, and
/// otherwise 0. The caller is the collector, or else a [helper](Port::wait_as_helper).
#[unsafe(no_mangle)]
pub extern "C" fn everlock_wait(port: i64, millis: u32, is_helper: bool) -> i64 {
    let wait = if is_helper { Port::wait_as_helper } else { Port::wait };
    with_port(port, |port| wait(port, Duration::from_millis(millis.into())).into())
}

/// Writes the events as JSON, and returns their length. If they need more room, the next call gets the same ones.
///
/// # Safety
///
/// `events` must have room for `room` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn everlock_collect(port: i64, events: *mut u8, room: u32) -> i64 {
    // SAFETY: the caller guarantees the room.
    let events = unsafe { buffer(events, room) };
    with_port(port, |port| whole(port.collect(events)))
}

/// Ends a port, and returns 0. Any lock that it still has ends with its lease.
#[unsafe(no_mangle)]
pub extern "C" fn everlock_close(port: i64) -> i64 {
    with_port(port, |port| {
        port.close();
        0
    })
}

fn with_port(number: i64, action: impl FnOnce(&Port) -> i64) -> i64 {
    let result = catch_unwind(AssertUnwindSafe(|| Port::find(number).map(|port| action(&port))));
    result.ok().flatten().unwrap_or(FAILED)
}

/// Java writes only valid UTF-8.
unsafe fn read<'a>(text: *const u8, length: u32) -> &'a str {
    // SAFETY: the caller guarantees the length.
    str::from_utf8(unsafe { slice::from_raw_parts(text, length as usize) }).unwrap_or_default()
}

unsafe fn buffer<'a>(start: *mut u8, room: u32) -> &'a mut [u8] {
    // SAFETY: the caller guarantees the room, and Java's memory is initialised.
    unsafe { slice::from_raw_parts_mut(start, room as usize) }
}

fn whole(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

/// Lets the exit of the process wait for pending releases. A shutdown hook of Java would run beside the hooks that still
/// use locks, and would keep its class loader. Windows ends the library's thread before it calls such a function.
fn finish_at_exit() {
    #[cfg(unix)]
    {
        // SAFETY: this is the signature in C, and Java never unloads this library.
        unsafe extern "C" {
            safe fn atexit(function: extern "C" fn()) -> std::ffi::c_int;
        }
        extern "C" fn finish() {
            let _ = catch_unwind(Port::finish_all);
        }
        atexit(finish);
    }
}
