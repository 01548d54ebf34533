//! The settings of the Redis nodes, which all commands that connect to them have.

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use everlock::internal::mistakes::QUOTES;
use everlock::internal::prelude::*;
use everlock::internal::{MAX_DRIFT_FACTOR, MAX_NODE_TIMEOUT, MIN_NODE_TIMEOUT, not_initialised};
use everlock::observer::{Event, Observer};
use everlock::{ConfigError, NodeTls, Redlock, RedlockBuilder};

use super::sources::{ReadFile, Wrong, read_file};
use super::{lists, parse, text};

/// The node timeout of the `cluster` commands. It is enough for any distance on Earth.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes and their certificates.
#[derive(Args, Clone)]
#[allow(rustdoc::broken_intra_doc_links, reason = "the brackets in the help are no links")]
pub struct NodeAccess {
    /// Redis node: redis://[USER:PASSWORD@]HOST:PORT, or redis+sentinel://HOST:PORT,…/NAME. Give all
    /// nodes: repeat the flag, or separate them by commas or spaces. Or give one Redis Cluster:
    /// redis+cluster://HOST:PORT,…. For TLS write rediss; ?prefix=TEXT goes before all keys. For one
    /// server, ?init=30s or ?init=test replaces `cluster init`. ?init=30s&pause=5s shortens the pause after a
    /// restart, but a holder that misses that pause can get a second holder
    #[arg(long, env = "EVERLOCK_NODES", value_name = "URL")]
    pub node: Vec<String>,
    /// File with the password for nodes whose URL has none. Changes apply without a restart
    #[arg(long, env = "EVERLOCK_NODE_PASSWORD_FILE", value_name = "FILE")]
    node_password_file: Option<PathBuf>,
    /// Trust these authorities (PEM) for nodes at rediss:// URLs, instead of the system's and the
    /// public ones. Changes apply without a restart
    #[arg(long, env = "EVERLOCK_NODE_CA", value_name = "FILE")]
    node_ca: Option<PathBuf>,
    /// Client certificate (PEM) for nodes at rediss:// URLs. Needs --node-key. Changes of both apply
    /// without a restart
    #[arg(long, env = "EVERLOCK_NODE_CERT", value_name = "FILE")]
    node_cert: Option<PathBuf>,
    /// Private key of --node-cert (PEM)
    #[arg(long, env = "EVERLOCK_NODE_KEY", value_name = "FILE")]
    node_key: Option<PathBuf>,
    /// Ignore evictions, which can grant a lock twice. For a single server with allkeys-*, ?init= is safe
    #[arg(long, env = "EVERLOCK_ALLOW_EVICTION")]
    pub allow_eviction: bool,
    /// The content of the files at the start. A client reads them again for each new connection.
    #[arg(skip)]
    pub(crate) tls: NodeTls,
}

/// The settings of a client for locks.
#[derive(Args, Clone, Debug)]
pub struct ClientSettings {
    /// How long to wait for the response of a node
    #[arg(long, env = "EVERLOCK_NODE_TIMEOUT", value_name = "TIME")]
    #[arg(default_value = "300ms", value_parser = parse::duration(MIN_NODE_TIMEOUT, MAX_NODE_TIMEOUT))]
    pub node_timeout: Duration,
    /// Fraction of each lease that is reserved for clock drift
    #[arg(long, env = "EVERLOCK_DRIFT_FACTOR", value_name = "NUMBER")]
    #[arg(default_value = "0.01", value_parser = parse::number(0.0, MAX_DRIFT_FACTOR))]
    pub drift_factor: f64,
}

impl NodeAccess {
    /// A client of these nodes, whose names are whole keys. [`NodeAccess::load`] must have succeeded.
    pub(crate) fn builder(&self) -> RedlockBuilder {
        let builder = Redlock::builder()
            .in_current_runtime()
            .global_prefix("")
            .prefix("")
            .spelling(|setting, value| format!("--{setting} {value}"))
            .node_urls(&self.node)
            .node_tls(self.tls.clone())
            .allow_eviction(self.allow_eviction);
        self.node_password_file.iter().fold(builder, RedlockBuilder::node_password_file)
    }

    /// The message for an error of a client of these nodes.
    pub(crate) async fn explain(&self, error: &ConfigError) -> String {
        match error {
            ConfigError::NotInitialised => self.if_empty().await,
            error => error.to_string(),
        }
    }

    /// The cause and the remedy if these nodes are not initialised.
    pub(crate) async fn if_empty(&self) -> String {
        // Without this flag, a server that may evict any key is refused, or the URL initialises it.
        if self.allow_eviction
            && let Ok(cluster) = self.for_operator().cluster()
            && let Some(problem) = Box::pin(cluster.eviction_problem()).await
        {
            return problem;
        }
        not_initialised(&self.node)
    }

    /// A client for the `cluster` commands, which have no `--node-timeout`.
    pub(crate) fn for_operator(&self) -> RedlockBuilder {
        self.builder().node_timeout(OPERATOR_TIMEOUT).observer(Arc::new(CertificateWarnings))
    }

    /// Like [`NodeAccess::load`] for a command. The error contains all problems.
    pub(crate) fn checked(mut self) -> Result<Self, String> {
        self.node = lists::split(&self.node)
            .map_err(|problem| format!("the URLs of the nodes: {problem}"))?;
        let problems = self.load(&text::read_file).into_iter();
        let problems = problems.map(|(flag, problem)| match flag {
            "node" => problem,
            _ => format!("--{flag}: {problem}"),
        });
        match problems.collect::<Vec<_>>().join("\n") {
            problems if problems.is_empty() => Ok(self),
            problems => Err(problems),
        }
    }

    /// Like [`NodeAccess::checked`] for the old and the new nodes of a move, which share the certificates.
    pub(crate) fn checked_with(
        self,
        to: &[String],
        password_file: Option<PathBuf>,
    ) -> Result<(Self, Self), String> {
        let node_password_file = password_file.or_else(|| self.node_password_file.clone());
        let new = Self { node: to.to_vec(), node_password_file, ..self.clone() };
        let has_tls = |nodes: &Self| {
            lists::split(&nodes.node).is_ok_and(|urls| urls.iter().any(|it| is_secure(it)))
        };
        let plain = |nodes: Self| Self { node_ca: None, node_cert: None, node_key: None, ..nodes };
        let old = if has_tls(&new) && !has_tls(&self) { plain(self) } else { self };
        let new = if has_tls(&new) { new } else { plain(new) };
        Ok((old.checked()?, new.checked().map_err(|problems| format!("--to: {problems}"))?))
    }

    /// Reads the certificates. Returns the problems of the URLs, the password file and the certificates.
    pub(super) fn load(&mut self, files: ReadFile<'_>) -> Vec<Wrong> {
        let urls = Redlock::builder().node_urls(&self.node).node_problems();
        let urls = urls.iter().map(|problem| ("node", problem.to_string()));
        let password = self.node_password_file.iter();
        let password =
            password.fold(Redlock::builder(), RedlockBuilder::node_password_file).node_problems();
        let password = password.iter().map(|problem| ("node-password-file", problem.to_string()));
        urls.chain(password).chain(self.load_tls(files).err()).collect()
    }

    fn load_tls(&mut self, files: ReadFile<'_>) -> Result<(), Wrong> {
        let paths = [
            ("node-ca", &self.node_ca),
            ("node-cert", &self.node_cert),
            ("node-key", &self.node_key),
        ];
        let Some((first, _)) = paths.iter().find(|(_, path)| path.is_some()) else {
            return Ok(());
        };
        if !self.node.iter().any(|url| is_secure(url)) {
            let problem = "has no effect: no node is at a rediss:// URL";
            return Err((first, problem.to_owned()));
        }
        let [ca, certificate, key] = paths
            .map(|(flag, path)| read_file(files, path.as_ref()).map_err(|problem| (flag, problem)));
        let mut tls = NodeTls::default();
        if let Some((path, ca)) = self.node_ca.as_deref().zip(ca?) {
            tls = tls.ca_of_file(path, &ca);
        }
        match (self.node_cert.as_deref().zip(certificate?), self.node_key.as_deref().zip(key?)) {
            (Some((path, certificate)), Some((key_path, key))) => {
                tls = tls.identity_of_files([path, key_path], &certificate, &key);
            }
            (Some(_), None) => return Err(("node-cert", "needs --node-key".to_owned())),
            (None, Some(_)) => return Err(("node-key", "needs --node-cert".to_owned())),
            (None, None) => {}
        }
        self.tls = tls.clone();
        // Without URLs, only problems of the certificates are reported.
        let problems = Redlock::builder().node_tls(tls).node_problems();
        let wrong = |error: &ConfigError| (flag_of(error).unwrap_or(first), error.to_string());
        problems.first().map(wrong).map_or(Ok(()), Err)
    }
}

/// The flag of the file that this error is about.
fn flag_of(error: &ConfigError) -> Option<&'static str> {
    let ConfigError::BadTls { problem, .. } = error else { return None };
    let subjects = [
        ("the authority", "node-ca"),
        ("the client's certificate", "node-cert"),
        ("the client's key", "node-key"),
    ];
    subjects.into_iter().find(|(subject, _)| problem.starts_with(subject)).map(|(_, flag)| flag)
}

/// Prints the problems of a renewal of certificates while a command runs.
pub(crate) struct CertificateWarnings;

impl Observer for CertificateWarnings {
    fn event(&self, event: &Event<'_>) {
        if let Event::CertificateProblem { notice, .. } = event {
            let _ = writeln!(std::io::stderr(), "everlock: warning: {notice}");
        }
    }
}

fn is_secure(url: &str) -> bool {
    // Quotes have an error of their own.
    let url = url.trim_start_matches(QUOTES);
    url.starts_with("rediss") || url.starts_with("valkeys") || url.contains("sentinel_tls=true")
}
