//! The binary `everlock`.

use std::process::ExitCode;

/// Needs less CPU time than the allocators of glibc and musl.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    everlock_proxy::command::run()
}
