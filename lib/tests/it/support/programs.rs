//! Runs a test as a program of its own, since it changes or ends its process.

use std::process::Command;

/// The environment variable that tells a test that it is the program. Its value is the program's argument.
const ARGUMENT: &str = "EVERLOCK_PROGRAM";

/// The argument of [`output_of`], if this process is such a program.
pub(crate) fn argument() -> Option<String> {
    std::env::var(ARGUMENT).ok()
}

/// Runs this test of this module in a child process, which must succeed. Returns all that it has printed.
#[track_caller]
pub(crate) fn output_of(module: &str, test: &str, argument: &str) -> String {
    output_with(module, test, argument, &[])
}

/// Like [`output_of`], with further environment variables.
#[track_caller]
pub(crate) fn output_with(
    module: &str,
    test: &str,
    argument: &str,
    env: &[(&str, &str)],
) -> String {
    let name = format!("{}::{test}", module.split_once("::").unwrap().1);
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", &name, "--nocapture"])
        .env(ARGUMENT, argument)
        .envs(env.iter().copied());
    let output = command.output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success() && printed.contains("running 1 test"), "{printed}");
    printed
}

/// Runs the body of this test in a child process, in which no thread may panic.
#[track_caller]
pub(crate) fn alone(module: &str, test: &str, body: impl FnOnce()) {
    if argument().is_some() {
        return body();
    }
    let printed = output_of(module, test, "alone");
    assert!(!printed.contains("panicked"), "{printed}");
}
