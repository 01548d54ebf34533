//! API keys from licences. Only a valid licence can create and delete them.

use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock_testkit::{
    FakePolar, PolarFault, PolarLicence, ProcessUnderTest, RedisCluster, TempDir, eventually,
};
use serde_json::{Value, json};

use crate::support::{Answer, BINARY, Client, Proxy, SOON, init, run};

use super::setup::{Holder, SECRET, SECRETS_ENV, issue};

pub(crate) const CUSTOMER: &str = "5d0c2f4e-8a17-4b39-9c6d-1e2f3a4b5c6d";
const OTHER_CUSTOMER: &str = "5d0c2f4e-8a17-4b39-9c6d-000000000000";
pub(crate) const LICENCE: &str = "CANARY-LICENCE-1";

pub(crate) fn licence(key: &str, limit_usage: Option<u64>) -> PolarLicence {
    PolarLicence {
        key: key.to_owned(),
        id: uuid::Uuid::now_v7().to_string(),
        customer_id: CUSTOMER.to_owned(),
        benefit_id: FakePolar::BENEFIT.to_owned(),
        status: "granted".to_owned(),
        limit_usage,
        usage: 0,
        expires_at: None,
    }
}

/// A licence of another customer.
pub(crate) fn foreign_licence(key: &str) -> PolarLicence {
    PolarLicence { customer_id: OTHER_CUSTOMER.to_owned(), ..licence(key, None) }
}

/// Starts a proxy that checks licences with this Polar server.
pub(crate) async fn licensed(urls: &[String], polar: &FakePolar, flags: &[&str]) -> Proxy {
    licensed_with(urls, polar, flags, &[]).await
}

/// Like [`licensed`], with more environment variables.
pub(crate) async fn licensed_with(
    urls: &[String],
    polar: &FakePolar,
    flags: &[&str],
    variables: &[(&str, &str)],
) -> Proxy {
    let (nodes, url, ca) = (urls.join(","), polar.url(), polar.ca());
    let fixed = ["serve", "--listen", "127.0.0.1:0", "--auth", "licence", "--polar-url", &url];
    let more =
        ["--polar-organization", FakePolar::ORGANISATION, "--polar-ca", ca.to_str().unwrap()];
    let args: Vec<_> = fixed.iter().chain(&more).chain(flags).copied().collect();
    let env = [
        ("EVERLOCK_NODES", nodes.as_str()),
        (SECRETS_ENV, SECRET),
        ("EVERLOCK_POLAR_TOKEN", FakePolar::TOKEN),
    ];
    Proxy::spawn(&args, &[&env, variables].concat()).await.ready().await
}

pub(crate) async fn create(client: &Client, licence: &str) -> Answer {
    let body = json!({"licenceKey": licence}).to_string();
    client.send("POST", "/api-key", &[], body).await
}

pub(crate) async fn made(client: &Client, licence: &str) -> String {
    let answer = create(client, licence).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.json["apiKey"].as_str().unwrap().to_owned()
}

pub(crate) async fn delete(client: &Client, licence: &str, key: &str) -> Answer {
    let body = json!({"licenceKey": licence, "apiKey": key}).to_string();
    client.send("DELETE", "/api-key", &[], body).await
}

pub(super) async fn nodes() -> RedisCluster {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    nodes
}

/// Starts nodes, and a Polar server with one licence.
pub(super) async fn services() -> (RedisCluster, FakePolar) {
    let polar = FakePolar::start([licence(LICENCE, None)]).await;
    (nodes().await, polar)
}

/// Asserts that the API key works until the proxy has looked up its licence twice.
async fn stays_valid(holder: &Holder, polar: &FakePolar) {
    let looked_up = || polar.calls("GET /license-keys/{id}");
    let before = looked_up();
    let twice = eventually(SOON, || async {
        assert!(holder.is_admitted().await);
        looked_up() >= before + 2
    });
    assert!(twice.await);
}

#[tokio::test]
async fn a_licence_can_create_and_delete_keys() {
    let (nodes, polar) = services().await;
    let first = licensed(&nodes.urls(), &polar, &[]).await;
    let second = licensed(&nodes.urls(), &polar, &[]).await;
    let key = made(&first.client(), LICENCE).await;
    let other = made(&second.client(), LICENCE).await;
    assert_ne!(key, other);
    let holder = Holder::new(second.client(), &key);
    assert_eq!(holder.try_acquire("k", "u").await.status, 200);
    let held = format!("Evermind:{CUSTOMER}:k");
    assert!(
        eventually(SOON, || async { nodes.count(&held, "u") == 3 }).await,
        "the customer's key"
    );

    let answer = delete(&first.client(), LICENCE, &key).await;
    assert_eq!((answer.status, answer.text.as_str()), (204, ""));
    let at_once = Holder::new(first.client(), &key).release("k", "u").await;
    assert_eq!(at_once.status, 401);
    assert!(eventually(SOON, || async { !holder.is_admitted().await }).await);
    assert_eq!(
        delete(&second.client(), LICENCE, &key).await.status,
        204,
        "a repeated deletion succeeds"
    );
    let other = Holder::new(second.client(), &other);
    assert_eq!(other.release("k", "u").await.status, 200, "its identity is the same");
}

#[tokio::test]
async fn a_repeated_deletion_needs_the_nodes() {
    let (nodes, polar) = services().await;
    let proxy = licensed(&nodes.urls(), &polar, &[]).await;
    let client = proxy.client();
    let key = made(&client, LICENCE).await;
    nodes.kill(0);
    nodes.kill(1);
    for _ in 0..2 {
        assert_eq!(delete(&client, LICENCE, &key).await.status, 503);
    }
}

#[tokio::test]
async fn invalid_licences_get_no_key() {
    let (nodes, good) = (nodes().await, licence(LICENCE, None));
    let revoked = PolarLicence { status: "revoked".to_owned(), ..licence("REVOKED", None) };
    let expired = PolarLicence {
        expires_at: Some("2019-01-01T00:00:00Z".to_owned()),
        ..licence("EXPIRED", None)
    };
    let polar = FakePolar::start([good, revoked, expired]).await;
    let proxy = licensed(&nodes.urls(), &polar, &[]).await;
    let client = proxy.client();
    for key in ["REVOKED", "EXPIRED", "UNKNOWN"] {
        let answer = create(&client, key).await;
        let message = "there is no such licence, or it was revoked or has expired";
        assert_eq!((answer.status, answer.message()), (403, message), "{key}");
        assert_eq!(delete(&client, key, "everlock_x").await.status, 403);
    }
    let asked = polar.calls("POST /license-keys/validate");
    assert_eq!(create(&client, "UNKNOWN").await.status, 403);
    assert_eq!(polar.calls("POST /license-keys/validate"), asked, "refusals are cached");

    let key = made(&client, LICENCE).await;
    let operators = issue("acme", SECRET).await;
    for foreign in ["everlock_x", "", operators.as_str()] {
        let status = delete(&client, LICENCE, foreign).await.status;
        assert_eq!(status, if foreign.is_empty() { 400 } else { 404 }, "{foreign}");
    }
    assert_eq!(delete(&client, "UNKNOWN", &key).await.status, 403);
    let american = json!({"licenseKey": LICENCE, "apiKey": key}).to_string();
    assert_eq!(client.send("DELETE", "/api-key", &[], american).await.status, 204);
    for (body, message) in [
        (json!({}), "licenceKey is missing: it takes a string of 1 to 512 bytes"),
        (json!({"licenceKey": 1}), "licenceKey: invalid type: integer `1`, expected a string"),
        (
            json!({"licenceKey": "a", "licenseKey": "b"}),
            "licenceKey and licenseKey differ: give one of them",
        ),
    ] {
        let answer = client.send("POST", "/api-key", &[], body.to_string()).await;
        assert_eq!(answer.status, 400, "{answer:?}");
        assert!(answer.message().contains(message), "{answer:?}");
    }
    let answer = client.send("GET", "/api-key", &[], "").await;
    assert_eq!((answer.status, answer.header("allow")), (405, Some("POST, DELETE")));
}

#[tokio::test]
async fn unexpected_polar_responses_change_nothing() {
    let (nodes, polar) = services().await;
    let proxy = licensed(&nodes.urls(), &polar, &["--licence-refresh", "1s"]).await;
    let client = proxy.client();
    let (key, other) = (made(&client, LICENCE).await, made(&client, LICENCE).await);
    let holder = Holder::new(client.clone(), &key);
    let page = "<html>there is nothing here</html>";
    for fault in [
        PolarFault::Broken,
        PolarFault::Silent,
        PolarFault::LostAnswer,
        PolarFault::Redirect,
        PolarFault::Endless,
        PolarFault::Reply(200, page),
        PolarFault::Reply(200, "{\"id\":\"5d0c2f4e"),
        PolarFault::Reply(400, r#"{"error":"BadRequest","detail":"Bad request."}"#),
        PolarFault::Reply(401, r#"{"error":"Unauthorized","detail":"Unauthorized"}"#),
        PolarFault::Reply(403, r#"{"error":"NotPermitted","detail":"Not permitted."}"#),
        PolarFault::Reply(422, r#"{"error":"RequestValidationError","detail":[]}"#),
        PolarFault::Without("customer_id"),
        PolarFault::Without("status"),
        PolarFault::Without("expires_at"),
        PolarFault::Reply(404, r#"{"detail":"Not Found"}"#),
        PolarFault::Reply(404, page),
    ] {
        polar.set_fault(fault);
        let answer = create(&client, LICENCE).await;
        assert_eq!((answer.status, answer.header("retry-after")), (503, Some("5")), "{fault:?}");
        assert!(holder.is_admitted().await, "{fault:?}");
    }
    // The last fault also applies to look-ups.
    stays_valid(&holder, &polar).await;
    // An API key identifies the licence key that created it.
    assert_eq!(delete(&client, "UNKNOWN", &other).await.status, 503);
    assert_eq!(delete(&client, LICENCE, &other).await.status, 204);
    let other = Holder::new(client, &other);
    assert_eq!(other.release("k", "u").await.status, 401);
}

#[tokio::test]
async fn keys_keep_their_identity_when_the_customer_changes() {
    let (nodes, polar) = services().await;
    let proxy = licensed(&nodes.urls(), &polar, &["--licence-refresh", "1s"]).await;
    let old = Holder::new(proxy.client(), &made(&proxy.client(), LICENCE).await);
    assert_eq!(old.try_acquire("k", "u").await.status, 200);
    polar.set_fault(PolarFault::Without("user_id"));
    let new = Holder::new(proxy.client(), &made(&proxy.client(), LICENCE).await);
    assert_eq!(new.try_acquire("k", "other").await.status, 409, "one lock");
    polar.change(LICENCE, |licence| {
        licence.customer_id = OTHER_CUSTOMER.to_owned();
    });
    let before = polar.calls("GET /license-keys/{id}");
    let looked_up = eventually(SOON, || async {
        assert_eq!(old.extend("k", "u").await.status, 200);
        polar.calls("GET /license-keys/{id}") >= before + 2
    });
    assert!(looked_up.await);
}

#[tokio::test]
async fn known_keys_work_after_a_restart_during_a_polar_outage() {
    let (nodes, polar) = services().await;
    let first = licensed(&nodes.urls(), &polar, &[]).await;
    let key = made(&first.client(), LICENCE).await;
    drop(first);
    polar.set_fault(PolarFault::Broken);
    let flags = ["--licence-refresh", "1s"];
    let second = licensed(&nodes.urls(), &polar, &flags).await;
    let holder = Holder::new(second.client(), &key);
    assert_eq!(holder.try_acquire("k", "u").await.status, 200);
    polar.change(LICENCE, |licence| licence.status = "revoked".to_owned());
    polar.set_fault(PolarFault::None);
    // The licence is looked up in the background.
    holder.until_refused(403).await;
}

#[tokio::test]
async fn known_keys_work_during_a_polar_outage_until_the_grace_ends() {
    let (nodes, polar) = services().await;
    let flags = ["--licence-refresh", "1s", "--licence-grace", "4s"];
    let proxy = licensed(&nodes.urls(), &polar, &flags).await;
    let holder = Holder::new(proxy.client(), &made(&proxy.client(), LICENCE).await);
    polar.set_fault(PolarFault::Broken);
    let tried = || polar.calls("GET /license-keys/{id}");
    let asked_again = eventually(SOON, || async { holder.is_admitted().await && tried() > 0 });
    assert!(asked_again.await, "the key works while the proxy retries Polar");
    // The grace ends.
    holder.until_refused(503).await;
    polar.set_fault(PolarFault::None);
    assert!(eventually(SOON, || holder.is_admitted()).await);
    polar.change(LICENCE, |licence| licence.status = "revoked".to_owned());
    holder.until_refused(403).await;
}

#[tokio::test]
async fn throttled_validations_do_not_affect_known_licences() {
    let (nodes, polar) = services().await;
    let flags = ["--licence-refresh", "1s"];
    let proxy = licensed(&nodes.urls(), &polar, &flags).await;
    let client = proxy.client();
    let holder = Holder::new(client.clone(), &made(&client, LICENCE).await);
    polar.set_fault(PolarFault::ThrottledValidations);
    assert_eq!(create(&client, "STRANGERS").await.status, 503);
    let asked = polar.calls("POST /license-keys/validate");
    for key in ["STRANGERS", "OTHERS"] {
        assert_eq!(create(&client, key).await.status, 503);
    }
    assert_eq!(polar.calls("POST /license-keys/validate"), asked, "Polar gets no more validations");

    assert_eq!(holder.try_acquire("k", "u").await.status, 200);
    let reported = eventually(SOON, || async { polar.metered(CUSTOMER, "attempts") == 1 });
    assert!(reported.await, "usage is reported");
    polar.change(LICENCE, |licence| licence.status = "revoked".to_owned());
    // Known licences are looked up.
    holder.until_refused(403).await;
}

#[tokio::test]
async fn the_command_line_supports_evermind_flags_and_variables() {
    let (nodes, polar) = services().await;
    let proxy = licensed(&nodes.urls(), &polar, &[]).await;
    let url = format!("http://{}", proxy.addr);
    let base = ("EVERMIND_BASE_URL", url.as_str());
    let padded = format!("  {LICENCE}\n");
    let mut keys = Vec::new();
    for (args, env) in [
        (vec!["keys", "create"], vec![base, ("EVERMIND_LICENCE_KEY", padded.as_str())]),
        (vec!["keys", "create", "--licenceKey", LICENCE], vec![base]),
        (vec!["keys", "create", "-l", LICENCE, "--base-url", &url], vec![]),
    ] {
        let (status, output) = run(&args, &env).await;
        assert!(status.success(), "{output}");
        keys.push(output.trim().to_owned());
    }
    let (status, output) = run(&["keys", "create", "-l", LICENCE, "--json"], &[base]).await;
    let json: Value = serde_json::from_str(&output).unwrap();
    assert!(status.success() && json["apiKey"].is_string(), "{output}");
    for key in &keys {
        assert!(Holder::new(proxy.client(), key).is_admitted().await);
        let (status, output) = run(&["keys", "delete", key, "-l", LICENCE], &[base]).await;
        assert!(status.success() && output.is_empty(), "{output}");
        assert!(!Holder::new(proxy.client(), key).is_admitted().await);
    }
    let expected =
        "Expected EVERMIND_LICENCE_KEY to be set or passed in via the --licenceKey (-l) flag.\n";
    for args in [&["keys", "create"][..], &["keys", "delete", "x"]] {
        let (status, output) = run(args, &[base, ("EVERMIND_LICENCE_KEY", " ")]).await;
        assert_eq!((status.code(), output.as_str()), (Some(1), expected));
    }
    for args in
        [&["keys", "create", "-l", "CANARY-WRONG"][..], &["keys", "delete", "x", "-l", LICENCE]]
    {
        let (status, output) = run(args, &[base]).await;
        assert_eq!(status.code(), Some(1), "{output}");
        assert!(output.contains("there is no such") && !output.contains("CANARY"), "{output}");
    }
    let (status, output) =
        run(&["keys", "create", "-l", LICENCE, "--base-url", "http://127.0.0.1:1"], &[]).await;
    assert!(status.code() == Some(1) && output.contains("does not answer"), "{output}");
}

#[tokio::test]
async fn the_command_line_supports_sockets_and_deletes_unprinted_keys() {
    let (nodes, polar) = services().await;
    let folder = TempDir::new("keys");
    let socket = format!("unix:{}", folder.path().join("api.sock").display());
    let proxy = licensed(&nodes.urls(), &polar, &["--listen", &socket]).await;
    let second = format!("unix:{},{socket}", folder.path().join("absent.sock").display());
    let env = [("EVERLOCK_ENDPOINT", second.as_str())];
    let (status, key) = run(&["keys", "create", "-l", LICENCE], &env).await;
    assert!(status.success(), "{key}");
    let holder = Holder::new(proxy.client(), key.trim());
    assert!(holder.is_admitted().await);
    let delete = ["keys", "delete", key.trim(), "-l", LICENCE, "--json"];
    let (status, output) = run(&delete, &env).await;
    assert_eq!((status.success(), output.trim()), (true, r#"{"deleted":true}"#));
    assert!(!holder.is_admitted().await);

    // A key that can't be printed is deleted again.
    let command = format!("{BINARY} keys create -l {LICENCE} > /dev/full");
    let mut lost = ProcessUnderTest::spawn("sh", &["-c", &command], &env);
    assert_eq!(lost.wait_exit(SOON).await.code(), Some(1));
    let set = nodes[0].keys();
    let set = set.iter().find(|key| key.starts_with("Evermind~revoked:"));
    // The third member records the state of the licence.
    let deleted = eventually(SOON, || async { nodes[0].command(&["ZCARD", set.unwrap()]) == "3" });
    assert!(deleted.await);
}

#[tokio::test]
async fn a_200_from_another_server_is_not_a_deletion() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let serving = tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 4096]).await;
            let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\nConnection: close\r\n\r\nHi!\n";
            stream.write_all(answer).await.unwrap();
        }
    });
    for command in [&["delete", "everlock_x"][..], &["create"]] {
        let args = [&["keys"], command, &["-l", LICENCE, "--json", "--base-url", &url]];
        let (status, output) = run(&args.concat(), &[]).await;
        let output: Value = serde_json::from_str(&output).unwrap();
        assert_eq!((status.code(), &output["code"]), (Some(1), &json!("unexpected_response")));
    }
    serving.abort();
}

#[tokio::test]
async fn a_renewed_licence_works_at_once() {
    let licences = ["OLD", "RENEWED", "ENDED"].map(|key| licence(key, None));
    let (nodes, polar) = (nodes().await, FakePolar::start(licences).await);
    let flags = ["--licence-refresh", "1s", "--licence-grace", "1s"];
    let proxy = licensed(&nodes.urls(), &polar, &flags).await;
    let client = proxy.client();
    let now = Duration::from_micros(SystemClock.wall().as_micros());
    let soon = std::time::UNIX_EPOCH + now + Duration::from_secs(3);
    let soon = format!("{:.3}", jiff::Timestamp::try_from(soon).unwrap());
    for key in ["RENEWED", "ENDED"] {
        polar.change(key, |licence| licence.expires_at = Some(soon.clone()));
    }
    let holder = async |key| Holder::new(client.clone(), &made(&client, key).await);
    let (old, renewed, ended) =
        (holder("OLD").await, holder("RENEWED").await, holder("ENDED").await);
    polar.change("RENEWED", |licence| licence.expires_at = None);
    tokio::time::sleep(Duration::from_millis(3_500)).await;
    assert!(old.is_admitted().await, "the last look-up was long ago");
    assert!(renewed.is_admitted().await, "its old expiry has passed");
    // Polar says that it has expired.
    ended.until_refused(403).await;
    assert!(old.is_admitted().await && renewed.is_admitted().await);
}

#[tokio::test]
async fn a_polar_token_without_access_ends_no_licence() {
    const NOT_FOUND: &str = r#"{"error":"ResourceNotFound","detail":"Not found"}"#;
    let (nodes, polar) = services().await;
    let first = licensed(&nodes.urls(), &polar, &[]).await;
    let key = made(&first.client(), LICENCE).await;
    drop(first);
    // Polar responds like this to the token of another organisation.
    polar.set_fault(PolarFault::Reply(404, NOT_FOUND));
    let mut second = licensed(&nodes.urls(), &polar, &["--licence-refresh", "1s"]).await;
    let holder = Holder::new(second.client(), &key);
    stays_valid(&holder, &polar).await;
    let said = |line: &str| line.contains("is the token of another organisation?");
    second.process.wait_for_line(said, SOON).await;
    // After one successful look-up, the proxy trusts a 404.
    polar.set_fault(PolarFault::None);
    stays_valid(&holder, &polar).await;
    polar.set_fault(PolarFault::Reply(404, NOT_FOUND));
    holder.until_refused(403).await;
}

#[tokio::test]
async fn no_licence_yields_the_identity_of_clients_without_a_key() {
    let listed = PolarLicence { customer_id: "anonymous".to_owned(), ..licence(LICENCE, None) };
    let (nodes, polar) =
        (RedisCluster::start(1), FakePolar::start([listed, licence("other", None)]).await);
    init(&nodes.urls()).await;
    let proxy = licensed(&nodes.urls(), &polar, &[]).await;
    made(&proxy.client(), "other").await;
    assert_eq!(create(&proxy.client(), LICENCE).await.json.get("apiKey"), None);
}
