//! Reads and checks the settings of `everlock serve`, before anything starts.
//!
//! [`Settings`] declares flags, defaults and help for clap. The variable of `--max-wait` is `EVERLOCK_MAX_WAIT`.
//! Flags override variables, variables override the file, and the file overrides defaults.
//!
//! Invariant: all values of a [`Settings`] are within their bounds. An invalid value is never replaced by a
//! default. All problems are reported together, each with its source.

#![expect(clippy::doc_markdown, reason = "the help shows comments of arguments as they are")]

mod auth;
mod certificate;
mod file;
mod limits;
mod listen;
mod lists;
mod nodes;
mod parse;
mod redacted;
pub(crate) mod secrets;
pub(crate) mod sources;
pub(crate) mod text;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use clap::{Arg, Args, Command, ValueEnum};
use everlock::internal::prelude::*;

pub(crate) use self::auth::Period;
pub use self::auth::{Auth, AuthMode};
pub(crate) use self::certificate::Pem;
pub use self::certificate::ServerTls;
pub use self::limits::Limits;
pub(crate) use self::limits::{MIN_MAX_STORED, MaxStored};
pub use self::listen::Listen;
pub(crate) use self::nodes::CertificateWarnings;
pub use self::nodes::{ClientSettings, NodeAccess};
pub(crate) use self::parse::{
    any_duration, duration, is_blank, is_word, number, prefix as global_prefix, shown,
    toml_problem, with_switch_value,
};
use self::sources::Reader;
pub(crate) use self::sources::{
    ADMIN_TOKEN_ENV, GLOBAL_PREFIX_ENV, SECRETS_ENV, command_secret, read_file,
};
pub use self::sources::{ReadFile, ShownSetting, Sources};

/// More than any machine has cores.
const MAX_THREADS: usize = 1_024;

/// The command `serve` with its arguments. [`Settings::read`] checks their values.
pub(crate) static COMMAND: LazyLock<Command> = LazyLock::new(|| {
    let command = Settings::augment_args(Command::new("serve"));
    command.mut_args(|arg| with_variable(with_switch_value(arg)))
});

/// Names the variable of an argument after its flag, unless it has a variable.
fn with_variable(arg: Arg) -> Arg {
    let flag = arg.get_long().filter(|_| arg.get_env().is_none());
    let name = flag.map(|flag| format!("EVERLOCK_{}", flag.to_uppercase().replace('-', "_")));
    match name {
        // This runs once, and clap needs the name for as long as the process runs.
        Some(name) => arg.env(&*name.leak()),
        None => arg,
    }
}

/// The flag with the path of the file. The file itself can't contain this setting.
const CONFIG: &str = "config";

/// The flag, without its dashes, and the environment variable of each setting.
pub fn names() -> impl Iterator<Item = (&'static str, &'static str)> {
    let all = COMMAND.get_arguments().filter_map(names_of);
    all.filter(|(flag, _)| *flag != CONFIG)
}

fn names_of(arg: &Arg) -> Option<(&str, &str)> {
    Some((arg.get_long()?, arg.get_env()?.to_str()?))
}

/// The format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Text for people.
    Plain,
}

/// All settings of `everlock serve`. Fields without a flag follow from the others.
#[derive(Args, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is a switch of the command line")]
pub struct Settings {
    /// TOML file with settings
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Address to listen on: IP:PORT, localhost:PORT or unix:PATH. May be given several times
    #[arg(long, value_name = "ADDR")]
    #[arg(default_value = "127.0.0.1:8080", value_parser = Listen::parse)]
    pub listen: Vec<Listen>,
    // By default, clients get access to a socket through its group.
    /// Permissions of sockets at unix:PATH, in octal
    #[arg(long, value_name = "MODE", default_value = "660", value_parser = listen::mode)]
    pub socket_mode: u32,
    #[command(flatten)]
    tls_files: certificate::Files,
    /// The certificate of TCP addresses; `None` for plain HTTP.
    #[arg(skip)]
    pub tls: Option<ServerTls>,
    /// The Redis nodes. Empty in development mode.
    #[command(flatten)]
    pub nodes: NodeAccess,
    /// Development mode: keep all locks in the memory of this process, without Redis. Addresses
    /// other than loopback, as in a container, need --allow-unauthenticated
    #[arg(long)]
    pub dev: bool,
    /// Allow --auth none or --dev on addresses that other machines can reach
    #[arg(long)]
    allow_unauthenticated: bool,
    /// First part of all keys on the nodes, which are GLOBAL-PREFIX:IDENTITY:KEY. 1 to 64 of A-Z a-z
    /// 0-9 _ . -
    #[arg(long, value_name = "TEXT", default_value = "Evermind", value_parser = parse::prefix)]
    pub global_prefix: String,
    /// The settings of the lock client.
    #[command(flatten)]
    pub client: ClientSettings,
    #[command(flatten)]
    pub(crate) auth: Auth,
    /// Address of the admin listener, with the console at / and /insights, /metrics, /config,
    /// /version, /healthz and /readyz
    #[arg(long, value_name = "ADDR", value_parser = parse::address)]
    pub admin_listen: Option<SocketAddr>,
    /// Token that the admin listener requires for everything but /healthz and /readyz. Can be given
    /// in EVERLOCK_ADMIN_TOKEN instead
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
    /// Allow an admin listener without a token on an address that other machines can reach
    #[arg(long)]
    allow_unauthenticated_admin: bool,
    /// Let the admin listener answer only for this host name, localhost and IP addresses, so that web
    /// pages can't read it by DNS rebinding. May be given several times
    #[arg(long, value_name = "NAME", value_parser = parse::host)]
    pub(crate) admin_host: Vec<String>,
    /// Serve `everlock release --force`, and let the console revoke locks and release them by force.
    /// If the proxy has an admin token, these need it. Otherwise each client may release all locks of
    /// its identity
    #[arg(long)]
    pub(crate) allow_force_release: bool,
    /// The token in the file or the variable.
    #[arg(skip)]
    pub(crate) admin_token: Option<String>,
    /// Limits on clients.
    #[command(flatten)]
    pub limits: Limits,
    // Programs build `Limits` from its fields, so it can't get another one.
    /// How long the header of an HTTP/1.1 request may take to arrive, from its first byte. By default,
    /// only --idle-timeout limits it
    #[arg(long, value_name = "TIME", value_parser = limits::timeout())]
    pub(crate) header_timeout: Option<Duration>,
    /// About the most memory on each node that one identity may fill through this proxy, such as
    /// 32MiB, or none. A key counts for an hour after its last use. Further keys get status 429. With
    /// API keys, the default is a quarter of the lowest maxmemory of the nodes, if any has one
    #[arg(long, value_name = "SIZE", value_parser = limits::max_stored)]
    pub(crate) identity_max_stored: Option<MaxStored>,
    /// Number of threads that serve. One for two CPU cores by default
    #[arg(long, value_name = "N", value_parser = number(1, MAX_THREADS))]
    pub threads: Option<usize>,
    /// Format of the log: json or plain
    #[arg(long, value_name = "FORMAT", default_value = "plain")]
    #[arg(ignore_case = true, hide_possible_values = true)]
    pub log_format: LogFormat,
    /// Log level: error, warn, info, debug or trace
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub log_level: tracing::Level,
    /// Append a line of JSON to this file for each grant, refusal, release and revocation, with the
    /// lock's name and its holder's note. - is standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_log: Option<PathBuf>,
    /// Mistakes that don't keep the service from starting.
    #[arg(skip)]
    pub warnings: Vec<String>,
    /// All settings with their sources, without secrets.
    #[arg(skip)]
    pub shown: Vec<ShownSetting>,
}

/// All problems of the settings, one per line.
#[derive(Debug, PartialEq, Eq)]
pub struct Problems(pub Vec<String>);

impl Settings {
    /// Reads and checks all settings and the files that they name.
    ///
    /// # Errors
    ///
    /// All problems, each with its source.
    pub fn read(sources: Sources) -> Result<Self, Problems> {
        Self::read_with(sources, &text::read_file)
    }

    /// Like [`Settings::read`], with another function to read files.
    pub fn read_with(sources: Sources, files: ReadFile<'_>) -> Result<Self, Problems> {
        let mut reader = Reader::new(sources, files);
        let mut settings: Self = reader.arguments();
        listen::check(&mut reader, &settings.listen);
        settings.tls = settings.tls_files.load(&mut reader, &settings.listen);
        settings.auth.load(&mut reader);
        for (flag, problem) in settings.nodes.load(files) {
            reader.problem(flag, &problem);
        }
        if settings.auth.mode != AuthMode::None
            && settings.nodes.builder().identity_of_url().is_some()
        {
            let problem = "a URL names an identity, but each API key has its own: remove ?identity= from the \
                           URL of this proxy. For its clients to keep the locks of that identity, issue their \
                           keys with `everlock keys issue --identity`. Otherwise, first stop those clients, and \
                           wait until their leases have ended";
            reader.problem("node", problem);
        }
        settings.check_access(&mut reader);
        settings.load_admin(&mut reader);
        (settings.warnings, settings.shown) = reader.finish()?;
        Ok(settings)
    }

    /// Without authentication, the API listens only on addresses that other machines can't reach, unless the
    /// operator allows more.
    fn check_access(&self, reader: &mut Reader<'_>) {
        let remote = self.listen.iter().find(|listen| !listen.is_local());
        let is_open = self.auth.mode == AuthMode::None
            && !self.tls_files.require_clients()
            && !self.allow_unauthenticated;
        match (self.dev, self.nodes.node.is_empty(), remote) {
            (true, false, _) => {
                let nodes = reader.source("node");
                let problem = format!("can't be combined with nodes, which come from {nodes}");
                reader.problem("dev", &problem);
            }
            (true, true, Some(listen)) if !self.allow_unauthenticated => {
                let problem = format!(
                    "serves on loopback only, not on {listen}. For tests in a container, add \
                     --allow-unauthenticated"
                );
                reader.problem("dev", &problem);
            }
            (false, true, _) if !reader.has_broken_file => {
                // Arguments replace the command of an image, and a published port does not reach loopback.
                let dev = match remote {
                    Some(at) => format!("run `serve --dev --listen {at} --allow-unauthenticated`"),
                    None => "--dev".to_owned(),
                };
                let problem = format!(
                    "there are no nodes: give --node URL for each Redis server (or all in \
                     EVERLOCK_NODES), or {dev} to try everlock without any"
                );
                reader.problem("node", &problem);
            }
            (false, false, Some(listen)) if is_open => {
                let problem = format!(
                    "{listen} is not a loopback address and clients need no API key: other \
                     machines could acquire and release any lock. Listen on 127.0.0.1, require API \
                     keys with --auth keys, or give --allow-unauthenticated"
                );
                reader.problem("listen", &problem);
            }
            _ => {}
        }
    }

    /// Reads the admin token. On an address that other machines can reach, it is required, unless the operator
    /// allows access without one.
    fn load_admin(&mut self, reader: &mut Reader<'_>) {
        let flag = "admin-token-file";
        let token = reader.token(flag, self.admin_token_file.as_ref(), ADMIN_TOKEN_ENV);
        self.admin_token = token.and_then(|token| reader.accept(flag, secrets::secret(&token)));
        let Some(listen) = self.admin_listen else {
            let flags = [flag, "allow-unauthenticated-admin", "admin-host"];
            let flags = &flags[usize::from(self.allow_force_release)..];
            return reader.refuse(flags, "has no effect without --admin-listen");
        };
        if listen.port() != 0 && self.listen.contains(&Listen::Tcp(listen)) {
            let problem = format!("{listen} is the address of --listen");
            reader.problem("admin-listen", &problem);
        }
        let is_open = !reader.is_given(flag) && !listen.ip().to_canonical().is_loopback();
        if is_open && !self.allow_unauthenticated_admin {
            let problem = format!(
                "{listen} is not a loopback address and requires no token: other machines can read \
                 metrics, settings and names of locks. Listen on 127.0.0.1, require a token with \
                 --admin-token-file, or give --allow-unauthenticated-admin if the network keeps \
                 others away"
            );
            reader.problem("admin-listen", &problem);
        }
        if is_open {
            let problem = "other machines could end any lock: require a token with \
                           --admin-token-file, or listen on 127.0.0.1";
            reader.refuse(&["allow-force-release"], problem);
        }
    }
}

#[cfg(test)]
mod tests;
