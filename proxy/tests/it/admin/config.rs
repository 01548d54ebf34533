//! `/config` shows every setting with its source, and no secret.

use everlock_proxy::settings;
use everlock_testkit::RedisCluster;

use super::{TOKEN, admin_of};
use crate::identity::Scratch;
use crate::support::{Client, Proxy, init};

#[tokio::test]
async fn every_setting_is_shown_with_its_source_and_no_secret() {
    let nodes = RedisCluster::start_with(3, |_, server| server.password("canary-redis"));
    init(&nodes.urls()).await;
    let urls = nodes.urls().join(",");
    assert!(urls.contains("canary-redis"), "the canary is in the URLs");
    let file = Scratch::with(
        "max-wait = \"22s\"\nadmin-listen = \"127.0.0.1:0\"\nlicence-refresh = \"5s\"\n",
        "shown.toml",
    );
    let (_proxy, admin) = configured(&urls, &file).await;
    let bearer = format!("Bearer {TOKEN}");
    let answer = admin.send("GET", "/config", &[("authorization", &bearer)], "").await;
    let shown = answer.text.replace("canary-is-no-part-of-a-path", "");
    assert!(!shown.contains("canary"), "{shown}");

    let settings = answer.json.as_array().unwrap();
    let of = |name: &str| -> (String, String) {
        let found = settings.iter().find(|setting| setting["name"] == name);
        let setting = found.unwrap_or_else(|| panic!("{name} is not shown"));
        ["value", "source"]
            .map(|field| setting[field].as_str().unwrap_or_default().to_owned())
            .into()
    };
    for (flag, _) in settings::names() {
        of(flag);
    }
    let hosts: Vec<_> = nodes
        .servers()
        .iter()
        .map(|server| format!("redis://127.0.0.1:{}", server.port()))
        .collect();
    let (value, source) = of("node");
    let shown_hosts: Vec<_> = value.split(',').map(|url| url.trim_end_matches('/')).collect();
    assert_eq!(shown_hosts, hosts);
    assert_eq!(source, "variable EVERLOCK_NODES");
    let in_file = format!("file {}, key max-wait", file.path());
    for (name, value, source) in [
        ("max-wait", "22s", in_file.as_str()),
        ("drift-factor", "0.02", "flag --drift-factor"),
        ("max-lease", "30s", "variable EVERLOCK_MAX_LEASE"),
        ("node-timeout", "300ms", ""),
        ("dev", "no", ""),
        ("node-ca", "", ""),
        ("auth", "licence", "flag --auth"),
        ("polar-url", "https://polar.example/v1", "variable EVERLOCK_POLAR_URL"),
        ("EVERLOCK_API_KEY_SECRETS", "redacted", "variable EVERLOCK_API_KEY_SECRETS"),
        ("EVERLOCK_POLAR_TOKEN", "redacted", "variable EVERLOCK_POLAR_TOKEN"),
        ("EVERLOCK_ADMIN_TOKEN", "", ""),
    ] {
        assert_eq!(of(name), (value.to_owned(), source.to_owned()), "{name}");
    }
}

/// Starts a proxy with flags, variables, a file and defaults. Every secret is set.
async fn configured(urls: &str, file: &Scratch) -> (Proxy, Client) {
    let token = Scratch::with(TOKEN, "canary-is-no-part-of-a-path");
    let flags = [
        ("serve", ""),
        ("--listen", "127.0.0.1:0"),
        ("--config", file.path()),
        ("--admin-token-file", token.path()),
        ("--auth", "licence"),
        ("--polar-organization", "acme"),
        ("--drift-factor", "0.02"),
    ];
    let args = flags.iter().flat_map(|(flag, value)| [*flag, *value]);
    let args: Vec<_> = args.filter(|arg| !arg.is_empty()).collect();
    let env = [
        ("EVERLOCK_NODES", urls),
        ("EVERLOCK_API_KEY_SECRETS", "canary-secret-that-signs-all-api-keys"),
        ("EVERLOCK_POLAR_TOKEN", "canary-polar-token"),
        ("EVERLOCK_POLAR_URL", "https://polar.example/v1"),
        ("EVERLOCK_MAX_LEASE", "30s"),
    ];
    let mut proxy = Proxy::spawn(&args, &env).await;
    let admin = Client::new(admin_of(&mut proxy).await);
    (proxy, admin)
}
