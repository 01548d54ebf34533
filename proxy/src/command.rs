//! The command line: the table of commands, and a module for each subcommand.
//!
//! docs/reference/cli.md lists the exit codes, and links to the codes of errors. `terminal::output` defines them.

#![allow(clippy::doc_markdown, reason = "the help is made from the comments of arguments")]

/// Replaces the standard macro in all commands. The standard one panics if the reader closes the pipe.
macro_rules! println {
    ($($arg:tt)*) => {
        $crate::terminal::output::show(format_args!($($arg)*))
    };
}

mod acquire;
mod cluster;
mod examples;
mod extend;
mod health;
mod held;
mod keys;
mod list;
mod lock;
mod release;
mod revoke;
mod serve;
mod status;
mod tune;

use std::num::NonZero;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command, FromArgMatches, Subcommand};
use clap_complete::Shell;

use crate::settings;
use crate::terminal::output::{self, Failure};

const SERVE_AFTER: &str = "\
Each setting is taken from its flag, else from its environment variable, else from the file of
--config, else it has its default. The file has the names of the flags as keys; --node is a list
there: nodes = [\"redis://…\"]. Durations are written 3s or 250ms.

Run `everlock cluster init` once before the first start: new nodes are refused. The service starts
while nodes are down, and is ready as soon as a majority of them answers.";

const STEP_AFTER: &str = "\
The lock is reached through the proxy at --base-url, or on the Redis nodes with --node.

Exit codes: 0 success, 1 no response or refused, 2 invalid arguments, 75 another owner held the
lock until the wait ended, 76 the lock is not held.";
const RELEASE_EXAMPLES: &str = "\
Examples:
  everlock release deploy --uuid \"$UUID\"    as the holder
  everlock release deploy --force           show the holder, ask, and free the name
  everlock release deploy --force --yes     the same in a script, such as after a cancelled job";
const LOCK_AFTER: &str = "\
The environment of the command has EVERLOCK_KEY, EVERLOCK_UUID and EVERLOCK_TOKEN (the fencing
token), with --also EVERLOCK_TOKENS (the token of each key), and with --permits
or --shared EVERLOCK_PERMIT (its number). If the lock can't be renewed, the command's processes
get SIGTERM, and SIGKILL before the lock can expire.

Exit codes: that of the command, or 128 plus the number of the signal that ended it; 1 no response
or refused, 2 invalid arguments, 75 another owner held the lock until the wait ended, 76 the lock
was lost, 126 the command can't be executed, 127 the command was not found.";

const INIT_AFTER: &str = "\
It can be repeated, also by several processes at once. New nodes look like ones that have lost their
data while locks were held, so they begin with the pause. At a terminal, the command asks whether they
are new. Give --new only to a command that runs once, and never to a start script.";
const REPAIR_AFTER: &str = "\
A rebuild copies the held locks from a quorum of the other nodes. Running clients do the same. This
command also rebuilds nodes that vote but have missed locks, and copies deleted API keys and usage. Run
it between the restarts of two nodes: after exit code 0, the next one may be restarted. A rebuild gets
one minute, or --wait if that is longer.";
const RESTORED_AFTER: &str = "\
A backup lacks the locks and tokens that were granted after it, and clients with aof=trusted can't tell.
This command treats all nodes as having lost data: they grant no lock for the recovery wait, and higher
tokens after it. All nodes must answer.
If only a minority of the nodes has failed, restore nothing: start them empty, and run `cluster repair`.";
const RESUME_AFTER: &str = "\
These nodes may have forgotten locks, and grant them again: a lock that is still held can get a
second holder. Use it for the first pause of new servers, or after all holders and old servers
have stopped: `cluster status` shows the known ones. This command names them on standard error, and
asks nothing. Exits with 0 if a quorum of the nodes votes.";
const MOVE_AFTER: &str = "\
Run it with --prepare, start the proxies of the new nodes, stop all clients of the old nodes, and run
it without --prepare. The old nodes then refuse all clients. But one that is emptied forgets that,
so no old client may be left. If the command is interrupted, repeat it.";
const SET_AFTER: &str = "\
All nodes must answer. Running clients follow within five seconds. A client with ?init= in its URL
refuses to start with another recovery wait: see docs/guides/maintenance.md#shortening-the-pause.

The recovery wait applies if a node has lost its data, and too few others vote to rebuild it. A wait
shorter than the maximum lease protects only leases up to its length from a second holder. A long
wait is the outage if no quorum is left. A shortened wait applies only after the old one has passed
once, so give both flags when you raise the maximum lease.";

/// How long a command that does not acquire a lock waits for nodes that do not answer.
const PATIENCE: Duration = Duration::from_secs(1);

#[derive(Subcommand)]
enum Commands {
    /// Run a command while holding a lock
    #[command(after_help = LOCK_AFTER)]
    Lock(Box<lock::LockArgs>),
    /// Acquire a lock and print its uuid; the lock ends with its lease or with `release`
    #[command(after_help = STEP_AFTER)]
    Acquire(Box<acquire::AcquireArgs>),
    /// Extend the lease of a lock
    #[command(after_help = STEP_AFTER)]
    Extend(Box<extend::ExtendArgs>),
    /// Release a lock
    #[command(after_help = format!("{RELEASE_EXAMPLES}\n\n{STEP_AFTER}"))]
    Release(Box<release::ReleaseArgs>),
    /// Show whether a lock is held, by which holder and for how long
    Status(Box<status::StatusArgs>),
    /// Show the held locks, with their holders and waiters
    #[command(after_help = list::LIST_AFTER)]
    List(Box<list::ListArgs>),
    /// End a lock whose holder is stuck: it can't be renewed any more
    #[command(after_help = revoke::REVOKE_AFTER)]
    Revoke(Box<revoke::RevokeArgs>),
    /// Initialise the Redis nodes, show their state, repair them and change their limits
    #[command(subcommand)]
    Cluster(Box<ClusterCommands>),
    /// Create and delete API keys
    #[command(subcommand)]
    Keys(KeysCommands),
    /// Check a running proxy; exits with 0 if it answers with status 200
    Health(health::HealthArgs),
    /// Suggest leases and retry delays for the busiest keys of a running proxy
    Tune(tune::TuneArgs),
    /// Print the OpenAPI 3.1 document of the HTTP API
    Openapi,
    /// Print the completion script of a shell
    Completions {
        /// The shell to complete commands for
        shell: Shell,
    },
    /// Print the manual page, or write the pages of all commands
    Man {
        /// Write one page per command into this directory, instead of the main page to standard output
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

#[derive(Subcommand)]
enum ClusterCommands {
    /// Initialise new Redis nodes, and show their URL and what they survive
    #[command(after_help = INIT_AFTER)]
    Init(cluster::InitArgs),
    /// Show the state of the Redis nodes, what they survive and what to change; exits with 0 if a quorum of them votes
    Status(cluster::ClusterStatusArgs),
    /// Rebuild nodes that have lost data; exits with 0 if all nodes vote
    #[command(after_help = REPAIR_AFTER)]
    Repair(cluster::RepairArgs),
    /// Make nodes safe that were restored from a backup; run it before any client reaches them
    #[command(after_help = RESTORED_AFTER)]
    Restored(cluster::RestoredArgs),
    /// End the wait of nodes that can't be rebuilt; run it only if all holders have stopped
    #[command(after_help = RESUME_AFTER)]
    Resume(cluster::ResumeArgs),
    /// Change the maximum lease or the recovery wait, while clients run
    #[command(after_help = SET_AFTER)]
    Set(cluster::SetArgs),
    /// Move the deployment to other Redis nodes, with its held locks and all other data
    #[command(after_help = MOVE_AFTER)]
    Move(cluster::MoveArgs),
    /// Upgrade Redis nodes of an earlier format, with all their data; it may be repeated
    Upgrade(cluster::UpgradeArgs),
}

#[derive(Subcommand)]
enum KeysCommands {
    /// Create an API key from a licence key, through a proxy
    Create(keys::CreateArgs),
    /// Delete an API key of a licence, through a proxy
    Delete(keys::DeleteArgs),
    /// Create an API key with the secret that signs API keys
    Issue(keys::IssueArgs),
    /// Delete an API key on the Redis nodes, where all proxies see it, or all keys of an identity
    Revoke(Box<keys::RevokeKeyArgs>),
}

/// Runs the command that the process was started with.
pub fn run() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next().as_ref().and_then(|command| command.to_str()) {
        Some(lock::STAGE) => return lock::stage(arguments),
        Some(lock::WARDEN) => return finish(Some(1), lock::warden(arguments)),
        // It has a log for its warnings.
        Some("serve") => {}
        _ => warn_about_quotes(),
    }
    let mut command = command();
    let matches = command.try_get_matches_from_mut(std::env::args_os());
    let matches = matches.unwrap_or_else(|error| output::exit_with(&error));
    if wants_json(&matches) {
        output::use_json();
    }
    let code = match matches.subcommand() {
        Some(("serve", matches)) => serve::run(matches),
        Some((_, arguments)) => {
            let command = Commands::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
            // A single thread needs no synchronisation.
            finish(Some(1), command.run(arguments))
        }
        None => unreachable!("clap requires a subcommand"),
    };
    output::end(code)
}

type Exit = Result<ExitCode, Failure>;

impl Commands {
    async fn run(self, matches: &ArgMatches) -> Exit {
        match self {
            Self::Lock(args) => args.run(matches).await,
            Self::Acquire(args) => Box::pin(with_field("acquired", args.acquire(matches))).await,
            Self::Extend(args) => with_field("extended", Box::pin(args.extend(matches))).await,
            Self::Release(args) => with_field("released", Box::pin(args.release(matches))).await,
            Self::Status(args) => args.status(matches).await,
            Self::List(args) => args.run(matches).await,
            Self::Revoke(args) => args.run(matches).await,
            Self::Cluster(command) => match *command {
                ClusterCommands::Init(args) => args.run().await,
                ClusterCommands::Status(args) => args.run().await,
                ClusterCommands::Repair(args) => args.run().await,
                ClusterCommands::Restored(args) => args.run().await,
                ClusterCommands::Resume(args) => args.run().await,
                ClusterCommands::Set(args) => args.run().await,
                ClusterCommands::Move(args) => Box::pin(args.run()).await,
                ClusterCommands::Upgrade(args) => args.run().await,
            },
            Self::Keys(KeysCommands::Create(args)) => args.run().await,
            Self::Keys(KeysCommands::Delete(args)) => args.run().await,
            Self::Keys(KeysCommands::Issue(args)) => args.run(),
            Self::Keys(KeysCommands::Revoke(args)) => args.run().await,
            Self::Health(args) => args.run().await,
            Self::Tune(args) => args.run().await,
            Self::Openapi => Ok(show_text(crate::routes::openapi::text())),
            Self::Completions { shell } => Ok(completions(shell)),
            Self::Man { dir } => man(dir),
        }
    }
}

/// Adds the field that the HTTP API uses for the result, such as `"acquired": false`, to an error.
async fn with_field(field: &str, command: impl Future<Output = Exit>) -> Exit {
    command.await.map_err(|failure| failure.with(field, false))
}

/// Warns about each variable in quotes. This comes first, since it may explain why a value is refused.
fn warn_about_quotes() {
    let warnings = std::env::vars_os().filter_map(|(name, value)| {
        settings::sources::quotes_warning(name.to_str()?, value.to_str()?)
    });
    for warning in warnings {
        output::print_stderr(&format!("warning: {warning}"));
    }
}

/// Whether `--json` was given.
fn wants_json(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some((_, matches)) => wants_json(matches),
        None => matches!(matches.try_get_one("json"), Ok(Some(true))),
    }
}

fn command() -> Command {
    let everlock = Command::new("everlock")
        .about("Distributed locks over independent Redis nodes")
        .version(env!("CARGO_PKG_VERSION"))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(serve_command());
    uniform(examples::add(Commands::augment_subcommands(everlock)))
}

/// Applies the rules of all commands: a switch may have a value (`--json=no`), and a blank environment
/// variable counts as not set.
fn uniform(command: Command) -> Command {
    let of_arg = |arg: Arg| {
        let arg = settings::with_switch_value(arg);
        let value = arg.get_env().and_then(std::env::var_os);
        if value.is_some_and(|value| settings::is_blank(&value)) {
            arg.env(None::<&str>)
        } else {
            arg.hide_env_values(true)
        }
    };
    command.mut_args(of_arg).mut_subcommands(uniform)
}

/// `serve` accepts any text as a value, since it checks flags, variables and the file together.
fn serve_command() -> Command {
    settings::COMMAND
        .clone()
        .about("Run the lock service: an HTTP API in front of the Redis nodes")
        .long_about(None::<&str>)
        .after_help(SERVE_AFTER)
        .mut_args(|arg| arg.value_parser(clap::value_parser!(String)))
}

/// Runs a command on this number of threads, and prints its error if it fails. The default is one thread for two
/// cores: with more, passing requests between them costs more than it saves.
fn finish(threads: Option<usize>, command: impl Future<Output = Exit>) -> ExitCode {
    let cores = || std::thread::available_parallelism().map_or(1, NonZero::get);
    let threads = threads.unwrap_or_else(|| cores().div_ceil(2));
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = builder.worker_threads(threads).enable_all().build();
    let done = runtime.map_err(Failure::internal).and_then(|runtime| {
        let done = runtime.block_on(command);
        // A DNS lookup that hangs must not delay the exit.
        runtime.shutdown_background();
        done
    });
    done.unwrap_or_else(|failure| failure.report())
}

fn show_text(text: impl AsRef<str>) -> ExitCode {
    println!("{}", text.as_ref().trim_end());
    ExitCode::SUCCESS
}

fn completions(shell: Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "everlock", &mut script);
    show_text(String::from_utf8_lossy(&script))
}

/// Writes the pages of all commands into the directory, or prints the main page.
fn man(dir: Option<PathBuf>) -> Exit {
    let mut page = Vec::new();
    let done = match dir {
        Some(dir) => clap_mangen::generate_to(command(), dir),
        None => clap_mangen::Man::new(command()).render(&mut page),
    };
    done.map_err(|error| Failure::internal(format!("the manual can't be written: {error}")))?;
    Ok(if page.is_empty() { ExitCode::SUCCESS } else { show_text(String::from_utf8_lossy(&page)) })
}
