//! The output, the tables, the errors and the exit codes of all commands.
//!
//! Results are written to standard output, and errors to standard error. With `--json`, errors are also
//! written to standard output, as an object with a `code`.
//!
//! Invariants: a closed pipe causes no panic, and a terminal gets no character that controls it.

use std::borrow::Cow;
use std::fmt::{self, Display};
use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use comfy_table::{ColumnConstraint, Row, Table, Width, presets};
use everlock::ConfigError;
use everlock::internal::mistakes::{NEEDS_CLUSTER_INIT, NO_CLIENT_CERTIFICATE, UNKNOWN_AUTHORITY};
use everlock_http_api::Invalid;
use serde_json::{Value, json};

use crate::printable;
use crate::problem::Problem;

/// The exit codes of errors. docs/reference/cli.md lists them. 75 is `EX_TEMPFAIL` in sysexits.h.
pub(crate) const FAILED: u8 = 1;
const MISUSED: u8 = 2;
const CONTENDED: u8 = 75;
const NOT_HELD: u8 = 76;

/// Whether results and errors are printed as JSON. Set once, before a command runs.
static JSON: AtomicBool = AtomicBool::new(false);
/// Whether writing a result has failed, except because of a closed pipe.
static UNWRITTEN: AtomicBool = AtomicBool::new(false);

/// The result of a part of a command.
pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;

/// The flag of all commands that can print JSON. [`use_json`] applies it.
#[derive(Args)]
pub(crate) struct JsonArg {
    /// Print JSON, also for errors
    #[arg(long, env = "EVERLOCK_JSON")]
    json: bool,
}

/// The error of a command: an object with `code` and `message`, as in the HTTP API. docs/reference/cli.md links to all
/// codes.
#[derive(Clone, Debug)]
pub(crate) struct Failure(pub(crate) Value);

impl Failure {
    pub(crate) fn new(code: &str, message: impl Display) -> Self {
        Self(json!({"code": code, "message": for_the_command(&message.to_string())}))
    }

    /// An error that is not about the arguments, the proxy or the nodes.
    pub(crate) fn internal(message: impl Display) -> Self {
        Self::new("internal", message)
    }

    pub(crate) fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.0[field] = value.into();
        self
    }

    pub(crate) fn code(&self) -> &str {
        self.0["code"].as_str().unwrap_or_default()
    }

    /// The note of the owner that was in the way.
    pub(crate) fn holder(&self) -> Option<&str> {
        self.0["holder"].as_str()
    }

    fn about_holder(&self) -> Option<String> {
        let ends =
            |left| format!(": its lease ends in {left} ms at the latest, unless it is renewed");
        let lease = self.0["retryAfter"].as_u64().map_or_default(ends);
        Some(format!("the holder is {:?}{lease}", self.holder()?))
    }

    /// Whether another owner holds the lock, so that waiting may help.
    pub(crate) fn is_contended(&self) -> bool {
        self.exit_code() == CONTENDED
    }

    /// Whether the proxy or the nodes can't serve the request at present, but may do so later.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(
            self.code(),
            "unavailable"
                | "timeout"
                | "unexpected_response"
                | "draining"
                | "too_many_requests"
                | "request_timeout"
                | "auth_unavailable"
                | "licence_unavailable"
        )
    }

    /// Whether the lock is not held, or not under this uuid.
    pub(crate) fn is_not_held(&self) -> bool {
        self.exit_code() == NOT_HELD
    }

    fn exit_code(&self) -> u8 {
        match self.code() {
            "contended" | "queue_full" => CONTENDED,
            "not_held" | "held_by_another" | "revoked" | "lost" => NOT_HELD,
            "configuration" | "invalid_request" => MISUSED,
            _ => FAILED,
        }
    }

    /// Prints the error, and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        if is_json() {
            show(format_args!("{}", self.0));
        } else {
            print_stderr(self);
            self.about_holder().inspect(|line| print_stderr(line));
        }
        ExitCode::from(self.exit_code())
    }
}

/// Replaces the library's remedies by those that suit the command.
pub(crate) fn for_the_command(message: &str) -> String {
    message
        .replace(UNKNOWN_AUTHORITY, "give the certificate of its authority, with `--node-ca FILE`")
        .replace(
            NO_CLIENT_CERTIFICATE,
            "give a client certificate, with `--node-cert FILE --node-key FILE`",
        )
        .replace(&ConfigError::NotInitialised.to_string(), NEEDS_CLUSTER_INIT)
}

/// A problem of the arguments or settings.
impl From<String> for Failure {
    fn from(problem: String) -> Self {
        Self::new("configuration", problem)
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        error.to_string().into()
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::new(problem.code.name(), problem.message)
    }
}

impl From<Invalid> for Failure {
    fn from(invalid: Invalid) -> Self {
        Problem::from(invalid).into()
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0["message"].as_str().unwrap_or_default())
    }
}

/// Prints results and errors as JSON from now on.
pub(crate) fn use_json() {
    JSON.store(true, Ordering::Relaxed);
}

pub(crate) fn is_json() -> bool {
    JSON.load(Ordering::Relaxed)
}

/// Prints a line. The caller has to handle errors.
pub(crate) fn print(line: impl Display) -> io::Result<()> {
    write_line(&printable::lines(&line.to_string()))
}

/// Like [`print`] for text that scripts pass on to other commands. Only a terminal gets it escaped.
pub(crate) fn print_exact(line: &str) -> io::Result<()> {
    if io::stdout().is_terminal() { print(line) } else { write_line(line) }
}

fn write_line(line: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(format!("{line}\n").as_bytes())?;
    out.flush()
}

/// Ends the program with the help, or with an error of the command line, which may quote an argument.
pub(crate) fn exit_with(error: &clap::Error) -> ! {
    if let Cow::Owned(escaped) = printable::lines(&error.to_string()) {
        let _ = io::stderr().write_all(escaped.as_bytes());
        std::process::exit(error.exit_code());
    }
    error.exit()
}

/// Prints a line, and reports an error. A closed pipe is not an error.
pub(crate) fn show(line: fmt::Arguments<'_>) {
    if let Err(error) = print(line)
        && error.kind() != ErrorKind::BrokenPipe
        && !UNWRITTEN.swap(true, Ordering::Relaxed)
    {
        print_stderr(&format!("standard output can't be written: {error}"));
    }
}

/// Prints a result: the object with `--json`, or else the text.
pub(crate) fn show_result(object: &Value, text: &str) -> ExitCode {
    if is_json() {
        show(format_args!("{object}"));
    } else {
        show(format_args!("{text}"));
    }
    ExitCode::SUCCESS
}

/// The exit code of the program after a command with this exit code.
pub(crate) fn end(code: ExitCode) -> ExitCode {
    if UNWRITTEN.load(Ordering::Relaxed) {
        return ExitCode::from(FAILED);
    }
    code
}

/// Writes a message to standard error, each line with the prefix `everlock: `.
pub(crate) fn print_stderr(message: &dyn Display) {
    let text = message.to_string();
    let lines = text.lines().map(|line| format!("everlock: {}\n", printable::lines(line)));
    let _ = io::stderr().write_all(lines.collect::<String>().as_bytes());
}

// The tables of commands have plain columns, and one line for each row.

const GAP: u16 = 2;

/// The lines of these rows. A cell that is wider than `widest` shifts only its own row.
pub(crate) fn table_lines(rows: Vec<impl Into<Row> + Clone>, widest: u16) -> String {
    let widths = Table::new().add_rows(rows.iter().cloned()).column_max_content_widths();
    let widths: Vec<_> = widths.into_iter().map(|width| width.min(widest)).collect();
    rows.into_iter().map(|row| table_row(row, &widths)).collect::<Vec<_>>().join("\n")
}

/// One row, whose first columns have at least these `widths`.
pub(crate) fn table_row(row: impl Into<Row>, widths: &[u16]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_row(row);
    let least = |width: &u16| Width::Fixed(width.saturating_add(GAP));
    table.set_constraints(widths.iter().map(least).map(ColumnConstraint::LowerBoundary));
    for column in table.column_iter_mut() {
        column.set_padding((0, GAP));
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_keep_their_columns() {
        assert_eq!(table_lines(vec![["注文", "a"], ["order", "b"]], 9), "注文   a\norder  b");
    }

    #[test]
    fn a_long_cell_shifts_only_its_row() {
        assert_eq!(table_lines(vec![["k", "a"], ["too long", "b"]], 4), "k     a\ntoo long  b");
    }
}
