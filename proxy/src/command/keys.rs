//! `everlock keys`: creates and deletes API keys.
//!
//! `issue` and `revoke` need the secret that signs API keys. `issue` needs no nodes, and prints the key
//! once. `revoke` writes to the nodes, and every proxy reads the deleted keys from there, also
//! one that starts later.
//!
//! `create` and `delete` need a licence key, and call a proxy. Their flags and variables are those of
//! Evermind's own client, so that scripts for it still work. After an error the exit code is 1, while
//! Evermind's `delete` exits with 0.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use everlock::internal::prelude::*;
use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::client::ProxyArgs;
use crate::http_client::{HttpClient, HttpResponse};
use crate::identity::{Endings, Identity, Revocations, Secrets, Store, Verified, prefix_in_use};
use crate::remote::{Endpoints, refusal, warn_about_plain};
use crate::settings::{self, NodeAccess, SECRETS_ENV};
use crate::terminal::output::{
    FAILED, Failure, JsonArg, Result, is_json, print, print_stderr, show_result,
};

/// Reads an API key from the argument, or from standard input if that is `-`.
fn read_key(mut key: String) -> Result<String> {
    if key == "-" {
        let read = settings::text::read_all(std::io::stdin()).map_err(|error| error.to_string());
        let decoded = read.and_then(|bytes| settings::text::decode(&bytes));
        key = decoded.map_err(|problem| format!("standard input can't be read: {problem}"))?;
    }
    Ok(settings::text::trim(&key).to_owned())
}

/// The value of `--identity`.
fn identity(name: &str) -> Result<Identity, String> {
    Identity::new(name).ok_or_else(|| {
        format!("--identity: {name:?} is not a valid identity: it takes 1 to 64 of A-Z a-z 0-9 _ -")
    })
}

#[derive(Args)]
struct SecretArgs {
    /// File with the secrets that sign API keys, one per line. Can be given in EVERLOCK_API_KEY_SECRETS
    /// instead
    #[arg(long, value_name = "FILE", env = "EVERLOCK_API_KEY_SECRET_FILE")]
    api_key_secret_file: Option<PathBuf>,
}

impl SecretArgs {
    fn read(&self) -> Result<Secrets> {
        let (flag, path) = ("api-key-secret-file", self.api_key_secret_file.as_ref());
        let text = settings::command_secret(flag, path, SECRETS_ENV)?.ok_or_else(|| {
            format!("the secret that signs API keys is needed: give --{flag} FILE or {SECRETS_ENV}")
        })?;
        let secrets = settings::secrets::secrets(&text);
        let secrets = secrets.map_err(|problem| format!("--{flag} or {SECRETS_ENV}: {problem}"))?;
        for warning in settings::secrets::warnings(&text) {
            print_stderr(&format!("warning: {warning}"));
        }
        Ok(Secrets::new(&secrets))
    }
}

#[derive(Args)]
pub(super) struct IssueArgs {
    /// The owner of the key: 1 to 64 of A-Z a-z 0-9 _ -. Each identity has separate locks, so stop clients before
    /// they get another one. Clients without a key have the identity anonymous
    #[arg(long, value_name = "ID")]
    identity: String,
    #[command(flatten)]
    secrets: SecretArgs,
    #[command(flatten)]
    json: JsonArg,
}

impl IssueArgs {
    pub(super) fn run(&self) -> Result<ExitCode> {
        let identity = identity(&self.identity)?;
        let key = self.secrets.read()?.issue(&identity, None);
        if identity == Identity::anonymous() {
            print_stderr(
                &"warning: this key opens the locks of all clients without a key, and of all direct clients without an \
                  identity. It is not for tenants. Give it to your clients before the proxies require keys",
            );
        }
        let object = json!({"apiKey": key, "identity": identity.as_str()});
        Ok(show_result(&object, &key))
    }
}

#[derive(Args)]
pub(super) struct RevokeKeyArgs {
    /// The API key; - reads it from standard input, since other users of the machine can see arguments
    #[arg(value_name = "API_KEY", required_unless_present = "identity")]
    key: Option<String>,
    /// Delete all API keys that were issued for this identity so far, instead of one
    #[arg(long, value_name = "ID", conflicts_with = "key")]
    identity: Option<String>,
    #[command(flatten)]
    nodes: NodeAccess,
    #[command(flatten)]
    secrets: SecretArgs,
    /// The first segment of every key on the nodes, as the proxies have it
    #[arg(long, value_name = "TEXT", env = "EVERLOCK_GLOBAL_PREFIX")]
    #[arg(default_value = "Evermind", value_parser = settings::global_prefix)]
    global_prefix: String,
    #[command(flatten)]
    json: JsonArg,
}

/// What `keys revoke` deletes.
enum Revoked {
    Key(Verified),
    Identity(Identity),
}

impl RevokeKeyArgs {
    pub(super) async fn run(self) -> Result<ExitCode> {
        let nodes = self.nodes.checked()?;
        let secrets = Arc::new(self.secrets.read()?);
        let revoked = if let Some(name) = &self.identity {
            Revoked::Identity(identity(name)?)
        } else {
            let verified = secrets.verify(&read_key(self.key.unwrap_or_default())?);
            let message = "none of the secrets signed this API key";
            Revoked::Key(verified.ok_or_else(|| Failure::new("api_key_not_found", message))?)
        };
        let (secret, identity, accepted) = match &revoked {
            Revoked::Key(key) => (key.secret, key.identity.as_str(), "this API key"),
            Revoked::Identity(identity) => (0, identity.as_str(), "this secret"),
        };
        // This checks that the URLs name all nodes of the cluster. A deletion on only some of them could
        // be lost.
        let redlock = nodes.builder().stores_identities(true).connect().await?;
        let prefix = &self.global_prefix;
        let (names, store) = (secrets.names(), Store::new(redlock.data_nodes()));
        let revocations = Arc::new(Revocations::new(prefix, &names, store.clone()));
        let mut object = json!({"deleted": true});
        let has_readers = revocations.has_readers(secret).await?;
        let no_proxy = format!(
            "no proxy with the global prefix {prefix} that accepts {accepted} runs on these nodes"
        );
        if !has_readers
            && let Some(other) = prefix_in_use(&store, &names[secret]).await
            && other != *prefix
        {
            let message = format!("nothing was deleted: {no_proxy}; give --global-prefix {other}");
            return Err(Failure::new("api_key_not_found", message));
        }
        let (done, object_of_refusal) = match &revoked {
            Revoked::Key(key) => {
                revocations.delete(secret, key.id).await?;
                ("the API key is deleted".to_owned(), "it")
            }
            Revoked::Identity(owner) => {
                Endings { secrets, revocations }.end_identity(owner).await?;
                (format!("all API keys that were issued for {identity} so far are deleted"), "them")
            }
        };
        if !has_readers {
            let warning = format!("{no_proxy}. If proxies run, check --node and --global-prefix");
            print_stderr(&format!("warning: {warning}"));
            object["warning"] = warning.into();
        }
        let text = format!(
            "{done}: every proxy with the global prefix {prefix} refuses {object_of_refusal} within \
             five seconds"
        );
        Ok(show_result(&object, &text))
    }
}

/// Longer than a proxy needs for its requests to Polar and the nodes.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The message of Evermind's client.
const NO_LICENCE: &str =
    "Expected EVERMIND_LICENCE_KEY to be set or passed in via the --licenceKey (-l) flag.";

#[derive(Args)]
pub(super) struct CreateArgs {
    /// The licence key
    #[arg(long = "licenceKey", short = 'l', visible_alias = "licence-key")]
    #[arg(value_name = "KEY", env = "EVERMIND_LICENCE_KEY")]
    licence_key: Option<String>,
    #[command(flatten)]
    proxy: ProxyArgs,
    #[command(flatten)]
    json: JsonArg,
}

#[derive(Args)]
pub(super) struct DeleteArgs {
    /// The API key; - reads it from standard input, since other users of the machine can see arguments
    #[arg(value_name = "API_KEY")]
    key: String,
    #[command(flatten)]
    licence: CreateArgs,
}

impl CreateArgs {
    pub(super) async fn run(self) -> Result<ExitCode> {
        let (endpoints, mut body) = self.open()?;
        let server = endpoints.ready().await;
        let response = request(server, Method::POST, &body).await?;
        let answer = response.json();
        let Some(key) = answer["apiKey"].as_str().filter(|key| !key.is_empty()) else {
            let message = format!("{} answered without an API key", server.url);
            return Err(Failure::new("unexpected_response", message));
        };
        body["apiKey"] = key.into();
        let printed = if is_json() { print(json!({"apiKey": key})) } else { print(key) };
        let Err(error) = printed else {
            return Ok(ExitCode::SUCCESS);
        };
        // The user could never delete a key that was not printed.
        let deleted = request(server, Method::DELETE, &body).await;
        let outcome = deleted.map_or("could not be deleted", |_| "was deleted");
        let message = format!("the API key can't be printed, and {outcome}: {error}");
        Err(Failure::internal(message))
    }

    /// The proxies, and the body of a request with the licence key. Without a licence key, ends the program like
    /// Evermind's client.
    fn open(self) -> Result<(Endpoints, Value)> {
        let licence = self.licence_key.unwrap_or_default();
        let licence = settings::text::trim(&licence);
        if licence.is_empty() {
            if is_json() {
                _ = Failure::from(NO_LICENCE.to_owned()).report();
            } else {
                let _ = writeln!(std::io::stderr(), "{NO_LICENCE}");
            }
            std::process::exit(FAILED.into());
        }
        let endpoints = self.proxy.endpoints()?;
        warn_about_plain(endpoints.all(), "the licence key");
        Ok((endpoints, json!({"licenceKey": licence})))
    }
}

impl DeleteArgs {
    pub(super) async fn run(self) -> Result<ExitCode> {
        let (endpoints, mut body) = self.licence.open()?;
        body["apiKey"] = read_key(self.key)?.into();
        let server = endpoints.ready().await;
        let response = request(server, Method::DELETE, &body).await?;
        // Some servers return status 200 for unknown paths.
        if response.status != StatusCode::NO_CONTENT {
            let (url, status) = (&server.url, response.status.as_u16());
            let message =
                format!("{url} does not say that the API key is deleted (status {status})");
            return Err(Failure::new("unexpected_response", message));
        }
        if is_json() {
            println!("{}", json!({"deleted": true}));
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Sends one request. An error of the proxy is a failure with the proxy's code.
async fn request(server: &HttpClient, method: Method, body: &Value) -> Result<HttpResponse> {
    let sending = server.request(method, "/api-key", Some(body), TIMEOUT);
    let response = sending.await?;
    if response.status.is_success() {
        return Ok(response);
    }
    let answer = response.json();
    Err(refusal(server, &response, answer))
}
