//! Licences from a file: API keys, limits, allowances and changes of the file.

use std::time::{Duration, UNIX_EPOCH};

use everlock::clock::{Clock as _, SystemClock};
use everlock_testkit::{RedisCluster, eventually};
use futures_util::future::join_all;
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::licences::{create, delete, made};
use super::secret_files::as_on_windows;
use super::setup::{Holder, SECRET, SECRETS_ENV, Scratch};
use crate::support::{Proxy, SOON, init, run, words};

/// Release 0.1.0 created this from the licence `FIRST` of the identity `acme`.
const FIRST_RELEASE_KEY: &str = "everlock_aicgcy3nmuqdenrxmqzweobrme4wiy3eheztozrtmi2dmyjrg5qtkn3gmmyggyprs7forjbvgd7h4oiprezo3x37bpukpvpnxsjthf5n4l644tjmoxq27hlbjadm37fukta7enzbmhaa4366wki";

fn hash(key: &str) -> String {
    data_encoding::HEXLOWER.encode(digest(&SHA256, key.as_bytes()).as_ref())
}

fn entry(key: &str, identity: &str, more: &str) -> String {
    format!("[[licence]]\nkey-sha256 = \"{}\"\nidentity = \"{identity}\"\n{more}\n", hash(key))
}

/// Starts a proxy with nodes in memory.
async fn serve(file: &Scratch, flags: &str) -> Proxy {
    let flags = format!("--auth licence --licence-file {} {flags}", file.path());
    Proxy::dev(&flags, &[(SECRETS_ENV, SECRET)]).await
}

async fn holder(proxy: &Proxy, licence: &str) -> Holder {
    Holder::new(proxy.client(), &made(&proxy.client(), licence).await)
}

async fn usage(holder: &Holder) -> Value {
    let headers = [("authorization", holder.authorization.as_str())];
    holder.client.send("GET", "/usage", &headers, "").await.json
}

#[tokio::test]
async fn listed_licences_create_and_delete_keys() {
    let text = entry("FIRST", "acme", "") + &entry("OLD", "old", "expires = 2019-01-01T00:00:00Z");
    let [utf8, utf16] = as_on_windows(&text);
    for bytes in [text.into_bytes(), utf8, utf16] {
        let file = Scratch::with(&bytes, "licences.toml");
        let proxy = serve(&file, "").await;
        let client = proxy.client();
        for refused in ["OLD", "UNKNOWN", &hash("FIRST")] {
            assert_eq!(create(&client, refused).await.status, 403, "{refused}");
        }
        let (old, new) =
            (Holder::new(client.clone(), FIRST_RELEASE_KEY), holder(&proxy, "FIRST").await);
        assert_eq!(old.try_acquire("k", "u").await.status, 200);
        assert_eq!(new.try_acquire("k", "other").await.status, 409);
        assert_eq!(delete(&client, "FIRST", FIRST_RELEASE_KEY).await.status, 204);
        assert_eq!(old.release("k", "u").await.status, 401);
        assert_eq!(new.release("k", "u").await.status, 200);
    }
}

#[tokio::test]
async fn changes_of_the_file_apply_unless_it_is_invalid() {
    let [first, second, third] = ["FIRST", "SECOND", "THIRD"].map(|key| entry(key, "acme", ""));
    let file = Scratch::with(&[first.as_str(), &second, &third].concat(), "licences.toml");
    let mut proxy = serve(&file, "").await;
    let holders = join_all(["FIRST", "SECOND", "THIRD"].map(|key| holder(&proxy, key))).await;
    assert_eq!(create(&proxy.client(), "FOURTH").await.status, 403);

    std::fs::write(file.path(), "[[licence").unwrap();
    proxy.process.wait_for_line(|line| line.contains("licence file is invalid"), SOON).await;
    assert!(holders[1].is_admitted().await);

    let changed = first + &entry("THIRD", "other", "") + &entry("FOURTH", "acme", "");
    std::fs::write(file.path(), changed).unwrap();
    holders[1].until_refused(403).await;
    assert_eq!(holders[2].release("k", "u").await.status, 403, "it has another identity");
    assert!(holders[0].is_admitted().await && holder(&proxy, "FOURTH").await.is_admitted().await);
}

#[tokio::test]
async fn the_lower_limit_of_licence_and_proxy_applies() {
    let text = [
        entry("SHORT", "short", "max-lease = \"2s\"\nmax-wait = \"1s\""),
        entry("LONG", "long", "max-lease = \"1h\"\nmax-wait = \"1h\""),
        entry("SLOW", "slow", "rate = 1"),
        entry("FEW", "few", "max-waiters = 1"),
    ];
    let file = Scratch::with(&text.concat(), "licences.toml");
    let proxy = serve(&file, "--max-lease 20s --max-wait 30s").await;
    for (licence, lease, wait) in [("SHORT", 2_000, 1_000), ("LONG", 20_000, 30_000)] {
        let holder = holder(&proxy, licence).await;
        for (path, field, most) in [
            ("/lock/acquire", "wait", wait),
            ("/lock/acquire", "lease", lease),
            ("/lock/extend", "lease", lease),
        ] {
            for (value, status) in [(most + 1, 400), (most, 200)] {
                let answer =
                    holder.post(path, &json!({"key": "k", "uuid": "u", field: value})).await;
                assert_eq!(answer.status, status, "{licence} {field} {value}: {answer:?}");
                assert_eq!(answer.json["maxWait"] == wait, field == "wait" && value > most);
                assert_eq!(answer.json["maxLease"] == most, field != "wait" && value > most);
            }
        }
    }

    let (slow, long) = (holder(&proxy, "SLOW").await, holder(&proxy, "LONG").await);
    for (holder, is_limited) in [(&slow, true), (&long, false)] {
        let answers = join_all((0..50).map(|_| holder.release("free", "u"))).await;
        let admitted = answers.iter().filter(|answer| answer.status == 404).count();
        assert!(admitted > 0 && (admitted < 50) == is_limited, "{admitted}");
    }

    let few = holder(&proxy, "FEW").await;
    assert_eq!(few.try_acquire("k", "u").await.status, 200);
    let body = json!({"key": "k", "wait": 30_000});
    let (one, other) = (few.post("/lock/acquire", &body), few.post("/lock/acquire", &body));
    let (refused, waiting) =
        futures_util::future::select(Box::pin(one), Box::pin(other)).await.factor_first();
    assert_eq!(refused.status, 429, "{refused:?}");
    assert_eq!(few.release("k", "u").await.status, 200);
    assert_eq!(waiting.await.status, 200);
}

#[tokio::test]
async fn an_allowance_is_shared_by_all_proxies_and_renewed_each_month() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    let text = entry("MONTH", "a", "allowance = 3")
        + &entry("TOTAL", "b", "allowance = 3\nperiod = \"total\"");
    let file = Scratch::with(&text, "licences.toml");
    let now = UNIX_EPOCH + Duration::from_micros(SystemClock.wall().as_micros());
    let month = jiff::Timestamp::try_from(now).unwrap().to_string()[..7].to_owned();
    let record = |key, period| format!("Evermind~usage:{}:{period}", &hash(key)[..32]);
    for node in nodes.servers() {
        for (key, period) in [("MONTH", "2020-01"), ("MONTH", &month), ("TOTAL", "total")] {
            node.command(&["HSET", &record(key, period), "c:1:earlier", "1"]);
        }
    }
    let settings = format!("auth = \"licence\"\nlicence-file = \"{}\"", file.path());
    let settings = Scratch::with(&settings, "everlock.toml");
    let env = [(SECRETS_ENV, SECRET), ("EVERLOCK_LICENCE_FILE", file.path())];
    let (urls, by_key) = (nodes.urls(), ["--config", settings.path()]);
    let first = Proxy::over_with(&urls, &by_key, &env[..1]).await.ready().await;
    let second = Proxy::over_with(&urls, &["--auth", "licence"], &env).await.ready().await;
    for (licence, period) in [("MONTH", month.as_str()), ("TOTAL", "total")] {
        let (here, there) = (holder(&first, licence).await, holder(&second, licence).await);
        for (key, status) in [("a", 200), ("b", 200), ("c", 429)] {
            assert_eq!(here.try_acquire(key, "u").await.status, status, "{licence}");
        }
        assert!(eventually(SOON, || async { usage(&there).await["attempts"] == 3 }).await);
        assert_eq!(usage(&there).await["period"], period);
        assert_eq!(there.try_acquire("c", "u").await.code(), "allowance_used");
        assert_eq!(nodes[0].ttl_ms(&record(licence, period)) > 0, period != "total");
    }
}

#[tokio::test]
async fn wrong_settings_and_those_without_effect_are_refused() {
    let (file, invalid) =
        (Scratch::with("", "licences.toml"), Scratch::with(&entry("L", "a:b", ""), "wrong.toml"));
    let (path, url) = (file.path(), "--polar-url http://127.0.0.1:1");
    for (flags, problem) in [
        (format!("keys --licence-file {path}"), "has no effect without --auth licence"),
        (format!("licence --licence-file {path}.missing"), "licences.toml.missing can't be read"),
        (format!("licence --licence-file {}", invalid.path()), "licence 1: identity takes"),
        (format!("licence --licence-file {path} {url}"), "without --polar-organization"),
        (format!("licence --licence-file {path} {url} --polar-organization a"), "be combined"),
        (
            format!("licence --licence-file {path} --licence-refresh 5s"),
            "no effect with --licence-file",
        ),
        (
            format!("licence --licence-file {path} --licence-grace 1h"),
            "no effect with --licence-file",
        ),
    ] {
        let line = format!("serve --dev --listen 127.0.0.1:0 --auth {flags}");
        let (status, output) = run(&words(&line), &[(SECRETS_ENV, SECRET)]).await;
        assert!(!status.success() && output.contains(problem), "{flags}: {output}");
    }
}

#[tokio::test]
async fn the_limit_is_on_each_licence_of_a_large_file() {
    let licences = || (0..14_000).map(|number| format!("L{number}"));
    let inline =
        licences().map(|key| format!("{{ key-sha256 = '{}', identity = 'a' }},\n", hash(&key)));
    let file =
        Scratch::with(&format!("licence = [\n{}]\n", inline.collect::<String>()), "licences.toml");
    let line =
        format!("serve --dev --listen 127.0.0.1:0 --auth licence --licence-file {}", file.path());
    let (status, output) = run(&words(&line), &[(SECRETS_ENV, SECRET)]).await;
    let advice = "line 1: more than 1 MiB follow without a new licence: begin each licence with a line [[licence]]";
    assert!(!status.success() && output.contains(advice), "{output}");

    let file = Scratch::with(
        &licences().map(|key| entry(&key, "a", "")).collect::<String>(),
        "licences.toml",
    );
    let proxy = serve(&file, "").await;
    for key in ["L0", "L13999"] {
        let held = holder(&proxy, key).await.post("/lock/acquire", &json!({"key": key})).await;
        assert_eq!(held.status, 200, "{held:?}");
    }
}
