//! Lists the interface of the program `everlock`, by running it. So any release can be listed.
//!
//! Hidden flags, variables and admin routes are found by trying *hints*: lines of a listing, which may
//! name any command as `*`.

mod command_line;
mod openapi;
mod running;
mod servers;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::Value;

use crate::Result;
use crate::listing::Lines;

pub struct Program {
    path: PathBuf,
    /// For files of the program and of the servers.
    folder: PathBuf,
}

impl Program {
    pub fn new(path: &Path) -> Result<Self> {
        let path = path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))?;
        let folder = std::env::temp_dir().join(format!("everlock-compat-{}", std::process::id()));
        fs::create_dir_all(&folder)?;
        Ok(Self { path, folder })
    }

    pub fn interface(&self, hints: &Lines) -> Result<Lines> {
        let mut lines = command_line::list(self, hints)?;
        lines.extend(openapi::list(&serde_json::from_slice(&self.run("openapi")?.stdout)?));
        lines.extend(running::list(self, hints)?);
        Ok(lines)
    }

    /// The program with these arguments, which spaces separate. It gets no variables of this process.
    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.path);
        command.args(arguments.split_whitespace()).current_dir(&self.folder);
        command.env_clear().stdin(Stdio::null());
        command
    }

    fn run(&self, arguments: &str) -> Result<Output> {
        Ok(self.command(arguments).output()?)
    }

    /// Both outputs of the program.
    fn text(&self, arguments: &str) -> Result<String> {
        let output = self.run(arguments)?;
        Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// The hints that begin with this text, without it.
fn hinted<'a>(hints: &'a Lines, start: &'a str) -> impl Iterator<Item = &'a str> {
    hints.iter().filter_map(move |hint| hint.strip_prefix(start))
}

/// Adds a line for each field of a JSON value, and one for its type unless it is null.
fn add_fields(lines: &mut Lines, path: &str, value: &Value) {
    let kind = match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let path = format!("{path}.{name}");
                add_fields(lines, &path, value);
                lines.insert(path);
            }
            return;
        }
        Value::Array(items) => {
            for item in items {
                add_fields(lines, &format!("{path}[]"), item);
            }
            return;
        }
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    lines.insert(format!("{path}: {kind}"));
}
