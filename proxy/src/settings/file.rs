//! The TOML file of `--config`.
//!
//! Invariant: no problem contains a value of the file, since it may be a password.

use std::collections::BTreeMap;
use std::path::PathBuf;

use toml::de::{DeTable, DeValue};
use toml::{Table, Value};

use super::parse;

/// The limit of the text. Parsing it takes up to 60 times as much memory.
const MAX_KIB: usize = 256;
/// The setting whose digits are octal.
const SOCKET_MODE: &str = "socket-mode";

/// The path of the file, and the values of each key as text.
pub(super) struct SettingsFile {
    path: PathBuf,
    values: BTreeMap<String, Vec<String>>,
}

impl SettingsFile {
    pub(super) fn parse(path: PathBuf, text: &str) -> Result<Self, String> {
        if text.len() > MAX_KIB << 10 {
            let path = path.display();
            return Err(format!(
                "{path} has more than {MAX_KIB} KiB: give a file that has only the settings"
            ));
        }
        let table = text.parse::<Table>().map_err(|error| {
            format!("{} is not TOML, {}", path.display(), parse::toml_problem(text, 1, &error))
        })?;
        let values = table.iter().map(|(key, value)| (key.clone(), texts(value)));
        let mut values: BTreeMap<_, _> = values.collect();
        if let Some(digits) = octal_mode(text) {
            values.insert(SOCKET_MODE.to_owned(), vec![digits]);
        }
        Ok(Self { path, values })
    }

    /// The source and the values of the setting with this flag, if the file has it.
    pub(super) fn given(&self, flag: &str) -> Option<(String, Vec<String>)> {
        Some((self.source(key(flag)), self.values.get(key(flag))?.clone()))
    }

    /// The source and the problem of each key that is not a setting.
    pub(super) fn unknown_keys(&self) -> impl Iterator<Item = (String, String)> {
        self.values.keys().filter_map(|name| {
            let mut flags = super::names().map(|(flag, _)| flag);
            let meant = flags.find(|flag| is_similar(name, flag) || is_similar(name, key(flag)));
            let problem = match meant.map(key) {
                Some(key) if key == name => return None,
                Some(key) => format!("there is no such setting: write {key}"),
                None => "there is no such setting".to_owned(),
            };
            Some((self.source(name), problem))
        })
    }

    fn source(&self, key: &str) -> String {
        format!("file {}, key {key}", self.path.display())
    }
}

/// The key of a setting in the file.
fn key(flag: &str) -> &str {
    if flag == "node" { "nodes" } else { flag }
}

/// Whether the names differ only in case and punctuation, as `max_wait` and `maxWait` do.
fn is_similar(one: &str, other: &str) -> bool {
    let letters = |name: &str| name.replace(['-', '_', ' '], "").to_ascii_lowercase();
    letters(one) == letters(other)
}

fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::Array(values) => values.iter().flat_map(texts).collect(),
        Value::String(text) => vec![text.clone()],
        other => vec![other.to_string()],
    }
}

/// The digits of `socket-mode = 0o660`. As a decimal number, it would be other permissions.
fn octal_mode(text: &str) -> Option<String> {
    let table = DeTable::parse(text).ok()?.into_inner();
    let (_, value) = table.iter().find(|(key, _)| key.get_ref() == SOCKET_MODE)?;
    match value.get_ref() {
        DeValue::Integer(mode) if mode.radix() == 8 => Some(mode.as_str().to_owned()),
        _ => None,
    }
}
