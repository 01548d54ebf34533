//! Merges flags, environment variables and the file into one command line, which clap parses.
//!
//! clap stops at the first error. So each value is first parsed alone, and all problems are reported
//! together, each with its source. [`Reader`] keeps the sources for later checks and for `/config`.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches};
use everlock::internal::mistakes::QUOTES;
use serde::Serialize;

use super::file::SettingsFile;
use super::redacted::{self, REDACTED};
use super::text::{self, trim};
use super::{COMMAND, CONFIG, Problems, lists, parse};

/// The variables with secrets. A blank one counts as not set.
pub(crate) const SECRETS_ENV: &str = "EVERLOCK_API_KEY_SECRETS";
pub(super) const POLAR_TOKEN_ENV: &str = "EVERLOCK_POLAR_TOKEN";
pub(crate) const ADMIN_TOKEN_ENV: &str = "EVERLOCK_ADMIN_TOKEN";
/// An empty value is easily meant as "no prefix", so it causes a warning.
pub(crate) const GLOBAL_PREFIX_ENV: &str = "EVERLOCK_GLOBAL_PREFIX";
/// Variables of clients and of other commands.
const OTHER_VARIABLES: &str = "
    EVERLOCK_ADMIN_URL EVERLOCK_API_KEY EVERLOCK_CLUSTER_FORMAT EVERLOCK_CLUSTER_MAX_LEASE
    EVERLOCK_CLUSTER_RECOVERY_WAIT EVERLOCK_CLUSTER_UNATTENDED EVERLOCK_CLUSTER_WAIT EVERLOCK_CONFIG
    EVERLOCK_ENDPOINT EVERLOCK_HEALTH_CA EVERLOCK_HEALTH_URL EVERLOCK_JSON EVERLOCK_KEY EVERLOCK_PERMIT
    EVERLOCK_PREFIX EVERLOCK_PROXY_CA EVERLOCK_TOKEN EVERLOCK_TOKENS EVERLOCK_UUID EVERLOCK_ENCLOSING
    EVERLOCK_CLUSTER_GROUPS EVERLOCK_CLUSTER_GROUP_SIZE";

/// Reads a file. Tests don't use the file system.
pub type ReadFile<'a> = &'a dyn Fn(&Path) -> io::Result<Vec<u8>>;

/// The flag of a setting, and its problem.
pub(crate) type Wrong = (&'static str, String);

/// The flags and the environment. Settings can also come from the file that they name.
#[derive(Debug, Default)]
pub struct Sources {
    /// The values of each flag that was given, by its name without dashes.
    pub flags: BTreeMap<String, Vec<String>>,
    /// The environment. Only `EVERLOCK_…` is read.
    pub env: Vec<(String, String)>,
}

impl Sources {
    /// The flags in `matches`, and the environment of this process.
    pub fn from_matches(matches: &ArgMatches) -> Self {
        let text = |value: &OsStr| value.to_string_lossy().into_owned();
        let flags = COMMAND.get_arguments().filter_map(|arg| {
            let id = arg.get_id().as_str();
            let given = matches.value_source(id) == Some(ValueSource::CommandLine);
            let values = matches.get_raw(id).filter(|_| given)?;
            Some((arg.get_long()?.to_owned(), values.map(text).collect()))
        });
        let env = std::env::vars_os().map(|(name, value)| (text(&name), text(&value)));
        Self { flags: flags.collect(), env: env.collect() }
    }

    /// Lets the flag `--dev` override the variables for nodes. Returns a warning for each.
    fn drop_nodes_for_dev(&mut self) -> Vec<String> {
        let dev = self.flags.get("dev").and_then(|values| values.first());
        if dev.is_none_or(|value| parse::switch(value) != Ok(true)) {
            return Vec::new();
        }
        let flags = ["node", "node-password-file", "node-ca", "node-cert", "node-key"];
        let names = super::names().filter(|(flag, _)| flags.contains(flag)).map(|(_, name)| name);
        let set: Vec<_> = names.filter(|name| self.variable(name).is_some()).collect();
        self.env.retain(|(name, _)| !set.contains(&name.as_str()));
        let why = "with --dev, the locks are in memory, and don't exclude those on Redis";
        set.iter().map(|name| format!("variable {name} is ignored: {why}")).collect()
    }

    /// An empty variable counts as not given.
    fn variable(&self, name: &str) -> Option<&str> {
        let (_, value) = self.env.iter().find(|(other, _)| other == name)?;
        Some(value.as_str()).filter(|value| !value.trim().is_empty())
    }

    /// The source and the values of a setting, if it was given.
    fn given(
        &self,
        arg: &'static Arg,
        file: Option<&SettingsFile>,
    ) -> Option<(String, Vec<String>)> {
        let (flag, name) = super::names_of(arg)?;
        Some(if let Some(values) = self.flags.get(flag) {
            (format!("flag --{flag}"), values.clone())
        } else if let Some(value) = self.variable(name) {
            // A variable that was set from a file may have its line end. Spaces may be part of a path.
            let is_path = value_name(arg) == Some("FILE");
            let value =
                if is_path { value.trim_end_matches(['\r', '\n']) } else { text::trim(value) };
            (format!("variable {name}"), vec![value.to_owned()])
        } else {
            file?.given(flag)?
        })
    }
}

/// Reads settings and collects all problems.
pub(super) struct Reader<'a> {
    sources: Sources,
    pub(super) files: ReadFile<'a>,
    /// The sources of the settings that were given, by flag, without switches that are off.
    given: BTreeMap<&'static str, String>,
    /// Whether the settings in the file are unknown, since it is not readable or not TOML.
    pub(super) has_broken_file: bool,
    problems: Vec<String>,
    warnings: Vec<String>,
    shown: Vec<ShownSetting>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(mut sources: Sources, files: ReadFile<'a>) -> Self {
        let warnings = sources.drop_nodes_for_dev();
        Self {
            sources,
            files,
            given: BTreeMap::new(),
            has_broken_file: false,
            problems: Vec::new(),
            warnings,
            shown: Vec::new(),
        }
    }

    /// Parses all arguments of [`COMMAND`]. An invalid value is a problem. The later checks use its default.
    pub(super) fn arguments<T: FromArgMatches>(&mut self) -> T {
        let file = self.open_file();
        let mut line = Vec::new();
        for arg in COMMAND.get_arguments() {
            let flag = arg.get_long().unwrap_or_default();
            let defaults = arg.get_default_values().iter();
            let Some((source, values)) = self.sources.given(arg, file.as_ref()) else {
                let defaults = defaults.map(|text| text.to_string_lossy().into_owned());
                let value = shown_value(arg, defaults);
                self.show(flag, value, None);
                continue;
            };
            let values = match values.len() {
                _ if is_list(arg) => lists::split(&values),
                1 => Ok(values),
                _ => Err("takes one value, not a list".to_owned()),
            };
            let Ok(values) = values.map_err(|problem| self.problem_at(&source, &problem)) else {
                continue;
            };
            if values.is_empty() && defaults.len() > 0 {
                self.problem_at(&source, "is an empty list");
            }
            for value in &values {
                let argument = format!("--{flag}={value}");
                match parsed([arg], &[&argument]) {
                    Ok(_) => line.push(argument),
                    Err(error) => self.problem_at(&source, &reason(&error)),
                }
            }
            let is_switch = arg.is_require_equals_set();
            if !(is_switch && parse::switch(&values[0]) == Ok(false)) {
                self.given.insert(flag, source.clone());
            }
            let value = shown_value(arg, values.into_iter());
            self.show(flag, value, Some(source));
        }
        parsed(COMMAND.get_arguments(), &line)
            .and_then(|matches| T::from_arg_matches(&matches))
            .expect("each argument was accepted alone")
    }

    fn show(&mut self, name: &'static str, value: String, source: Option<String>) {
        let shown = ShownSetting { name, value, source };
        self.shown.push(shown);
    }

    fn open_file(&mut self) -> Option<SettingsFile> {
        let arg = COMMAND.get_arguments().find(|arg| arg.get_id() == CONFIG)?;
        let (source, values) = self.sources.given(arg, None)?;
        let path = PathBuf::from(values.concat());
        let file = read_text(self.files, &path).and_then(|text| SettingsFile::parse(path, &text));
        self.has_broken_file = file.is_err();
        let file = file.map_err(|problem| self.problem_at(&source, &problem)).ok()?;
        for (source, problem) in file.unknown_keys() {
            self.problem_at(&source, &problem);
        }
        Some(file)
    }

    /// The source of the setting with this flag.
    pub(super) fn source(&self, flag: &str) -> String {
        let source = self.given.get(flag).cloned();
        source.unwrap_or_else(|| "configuration".to_owned())
    }

    pub(super) fn is_given(&self, flag: &str) -> bool {
        self.given.contains_key(flag)
    }

    /// Adds a problem of the setting with this flag.
    pub(super) fn problem(&mut self, flag: &str, problem: &str) {
        self.problem_at(&self.source(flag), problem);
    }

    fn problem_at(&mut self, source: &str, problem: &str) {
        self.problems.push(format!("{source}: {problem}"));
    }

    /// Adds the problem for each of these settings that was given.
    pub(super) fn refuse(&mut self, flags: &[&str], problem: &str) {
        for flag in flags {
            if self.is_given(flag) {
                self.problem(flag, problem);
            }
        }
    }

    /// Returns the value, or adds the problem.
    pub(super) fn accept<T>(&mut self, flag: &str, value: Result<T, String>) -> Option<T> {
        value.map_err(|problem| self.problem(flag, &problem)).ok()
    }

    /// The secret in the file of this flag, or in the variable `name`, which then is the source of the
    /// setting. If it can't be read, adds a problem.
    pub(super) fn secret(
        &mut self,
        flag: &'static str,
        path: Option<&PathBuf>,
        name: &'static str,
    ) -> Option<String> {
        let variable = self.sources.variable(name).map(ToOwned::to_owned);
        let source = variable.as_ref().map(|_| format!("variable {name}"));
        if let Some(source) = source.clone() {
            self.given.entry(flag).or_insert(source);
        }
        let shown = source.as_ref().map_or("", |_| REDACTED);
        self.show(name, shown.to_owned(), source);
        let text = read_secret(self.files, path, name, variable);
        self.accept(flag, text).flatten()
    }

    /// Like [`Reader::secret`], for one word of visible ASCII.
    pub(super) fn token(
        &mut self,
        flag: &'static str,
        path: Option<&PathBuf>,
        name: &'static str,
    ) -> Option<String> {
        let secret = self.secret(flag, path, name)?;
        let token = text::trim(&secret);
        if !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Some(token.to_owned());
        }
        let problem = "is not a valid token: it takes one word of visible characters";
        self.problem(flag, problem);
        None
    }

    /// The warnings and all settings, or the problems if there are any.
    pub(super) fn finish(self) -> Result<(Vec<String>, Vec<ShownSetting>), Problems> {
        let quoted = self.sources.env.iter().filter_map(|(name, it)| quotes_warning(name, it));
        if !self.problems.is_empty() {
            return Err(Problems(self.problems.into_iter().chain(quoted).collect()));
        }
        // Unknown variables are not errors: Kubernetes sets variables with this prefix if a service is called
        // everlock.
        let secrets = [SECRETS_ENV, POLAR_TOKEN_ENV, ADMIN_TOKEN_ENV];
        let others = OTHER_VARIABLES.split_whitespace().chain(secrets);
        let known: Vec<_> = super::names().map(|(_, name)| name).chain(others).collect();
        let names = self.sources.env.iter().map(|(name, _)| name.as_str());
        let unknown = names.filter(|name| name.starts_with("EVERLOCK_") && !known.contains(name));
        let mut warnings: Vec<_> = unknown
            .map(|name| format!("variable {name} is not a setting of everlock and is ignored"))
            .chain(quoted)
            .collect();
        warnings.extend_from_slice(&self.warnings);
        if self.sources.variable("EVERLOCK_PREFIX").is_some() {
            warnings.push(format!(
                "variable EVERLOCK_PREFIX is ignored: it is for clients, which put it before each \
                 key. The first part of all keys on the nodes is {GLOBAL_PREFIX_ENV}"
            ));
        }
        let is_set = self.sources.env.iter().any(|(name, _)| name == GLOBAL_PREFIX_ENV);
        if is_set && !self.is_given("global-prefix") {
            warnings.push(format!(
                "variable {GLOBAL_PREFIX_ENV} is empty, which counts as not set: a proxy always has \
                 a global prefix, and uses Evermind"
            ));
        }
        Ok((warnings, self.shown))
    }
}

/// Parses these arguments without the environment, since [`Reader`] has already read it.
fn parsed<'a>(
    args: impl IntoIterator<Item = &'a Arg>,
    line: &[impl AsRef<str>],
) -> Result<ArgMatches, clap::Error> {
    let args = args.into_iter().map(|arg| arg.clone().env(None::<&str>));
    let command = Command::new("serve").no_binary_name(true).args(args);
    command.try_get_matches_from(line.iter().map(AsRef::as_ref))
}

/// The error without the name of the argument, since the value may come from a variable or the file.
fn reason(error: &clap::Error) -> String {
    if let Some(reason) = error.source() {
        return reason.to_string();
    }
    let text = error.to_string();
    let text = text.trim_start_matches("error: ").split("\n\n").next();
    let words = text.unwrap_or_default().split_whitespace();
    words.collect::<Vec<_>>().join(" ")
}

fn is_list(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
}

fn value_name(arg: &Arg) -> Option<&str> {
    Some(arg.get_value_names()?.first()?.as_str())
}

/// Reads a file, if there is one.
pub(crate) fn read_file(
    files: ReadFile<'_>,
    path: Option<&PathBuf>,
) -> Result<Option<Vec<u8>>, String> {
    let unread = |path: &Path, error| format!("{} can't be read: {error}", path.display());
    let content = path.map(|path| files(path).map_err(|error| unread(path, error)));
    content.transpose()
}

fn read_text(files: ReadFile<'_>, path: &PathBuf) -> Result<String, String> {
    text::decode(&read_file(files, Some(path))?.unwrap_or_default())
}

/// Reads a secret from the file, or else from the variable. No flag contains a secret, because other users
/// of the machine can see flags. Errors are about the file. [`text::trim`] removes the byte order mark.
fn read_secret(
    files: ReadFile<'_>,
    path: Option<&PathBuf>,
    name: &str,
    variable: Option<String>,
) -> Result<Option<String>, String> {
    match (path, variable) {
        (Some(_), Some(_)) => Err(format!("can't be combined with variable {name}")),
        (Some(_), None) => read_file(files, path)?.as_deref().map(text::decode_secrets).transpose(),
        (None, variable) => Ok(variable),
    }
}

/// The secret of a command, in the file of this flag or in the variable `name`.
pub(crate) fn command_secret(
    flag: &str,
    path: Option<&PathBuf>,
    name: &str,
) -> Result<Option<String>, String> {
    let variable = std::env::var(name).ok();
    let variable = variable.filter(|text| !text.trim().is_empty());
    read_secret(&text::read_file, path, name, variable)
        .map_err(|problem| format!("--{flag}: {problem}"))
}

/// One setting as `/config` shows it, without secrets and without passwords in URLs.
#[derive(Clone, Debug, Serialize)]
pub struct ShownSetting {
    /// The flag without its dashes, or the variable of a setting without a flag.
    name: &'static str,
    /// The values as they were given, separated by commas. Empty if there is none.
    value: String,
    /// `None` if the value is the default.
    source: Option<String>,
}

fn shown_value(arg: &Arg, values: impl Iterator<Item = String>) -> String {
    let is_url = value_name(arg) == Some("URL");
    let shown = |value: String| {
        if is_url { redacted::url(&value) } else { value }
    };
    values.map(shown).collect::<Vec<_>>().join(",")
}

const PREFIXES: [&str; 4] = ["EVERLOCK_", "EVERMIND_", "OTEL_EXPORTER_", "SSL_CERT_"];
/// `everlock lock` sets the first two for its command. A prefix in quotes gets an error.
const UNCHECKED: [&str; 3] = ["EVERLOCK_KEY", "EVERLOCK_UUID", "EVERLOCK_PREFIX"];

/// The warning for a variable that everlock reads, if its value is in quotes. `docker run --env-file` passes values in
/// that way.
///
/// Invariant: the quotes stay, since a secret may have them. No warning contains a value.
pub(crate) fn quotes_warning(name: &str, value: &str) -> Option<String> {
    let is_read = PREFIXES.iter().any(|it| name.starts_with(it)) && !UNCHECKED.contains(&name);
    let encloses = |quote| trim(value).strip_prefix(quote).is_some_and(|it| it.ends_with(quote));
    (is_read && QUOTES.into_iter().any(encloses))
        .then(|| format!("variable {name} is in quotes, which count as a part of its value"))
}
