//! URLs and times as templates, providers and other Redis clients write them.

use everlock_testkit::{RedisServer, Sentinels, TempDir, TlsFiles};

use super::{AFTER_THE_PAUSE, Job, Message, everlock, lock_says, says, succeeds};

const PASSWORD: &str = "s3cret";

/// The only error for these nodes, which has no password.
async fn refusal(title: &str, nodes: &str) -> Message {
    let said = lock_says(&format!("URL: {title}"), nodes).await;
    assert!(said.0.matches("everlock:").count() == 1 && !said.0.contains(PASSWORD), "{}", said.0);
    said
}

/// The advised URL, with this server and its password.
fn filled(form: &str, server: &RedisServer) -> String {
    let url = form.trim_end_matches(',').replace("HOST:PORT", &server.addr().to_string());
    url.replace("PASSWORD", PASSWORD)
}

#[tokio::test]
async fn an_empty_login_for_the_sentinels_is_none() {
    let node = Sentinels::builder().replicas(0).down_after(AFTER_THE_PAUSE).start();
    let url = node.url() + "?init=test";
    let job = Job::on(&url).await;
    for empty in [
        "sentinel_username=&sentinel_password=&username=&password=",
        "sentinel_username=",
        "sentinel_password=&protocol=resp2",
    ] {
        job.excludes_on(&format!("{url}&{empty}")).await;
    }
}

#[tokio::test]
async fn a_socket_takes_its_login_as_parameters() {
    let server = RedisServer::builder().password(PASSWORD).start();
    let setting = server.command(&["CONFIG", "GET", "unixsocket"]);
    let path = setting[setting.find('/').unwrap()..].trim_end_matches([']', '"']).to_owned();
    let folder = TempDir::new("socket");
    let file = folder.path().join("password").display().to_string();
    crate::support::init(&[server.url()]).await;
    let job = Job::on(&server.url()).await;
    std::fs::write(&file, PASSWORD).unwrap();
    job.excludes_on(&format!("unix://{path}?db=&user=&pass= --node-password-file {file}")).await;
    for (title, login) in [("a password", ""), ("a user", "default")] {
        let url = format!("unix://{login}:{PASSWORD}@{path}");
        let said = refusal(&format!("{title} before the path of a socket"), &url).await;
        let url = filled(said.to_write(), &server).replace("/PATH", &path);
        job.excludes_on(&url.replace("USER", login)).await;
    }
}

#[tokio::test]
async fn a_time_without_a_unit_is_shown_with_one() {
    let server = RedisServer::start();
    let url = |query: &str| format!("{}?{query}", server.url());
    let init = refusal("init without a unit", &url("init=30")).await;
    let pause = refusal("pause without a unit", &url("init=30s&pause=5")).await;
    let url = url(&format!("{}&{}", init.to_write(), pause.to_write().trim_end_matches(',')));
    let job = Job::on(&url).await;
    let line = format!("lock job --node {url} --lease 9 -- true");
    let said = says("Command: a time without a unit", &line).await;
    let lease = said.0.split("as in ").nth(1).unwrap().split(' ').next().unwrap();
    succeeds(&format!("lock other --node {url} --lease {lease} -- true")).await;
    job.excludes_on(&url).await;
    for (line, env) in [
        ("cluster set --max-lease 45", &[][..]),
        ("serve --dev --listen 127.0.0.1:0", &[("EVERLOCK_MAX_WAIT", "45")]),
    ] {
        let (code, output) = everlock(line, env).await;
        assert!(code == 2 && output.contains("it lacks a unit, as in 45s or 45ms"), "{output}");
    }
}

#[tokio::test]
async fn the_advice_for_a_url_with_a_fragment_has_the_right_order() {
    let files = TlsFiles::make();
    let server = RedisServer::builder().tls(&files.certificate(), &files.key(), &files.ca());
    let server = server.config("tls-auth-clients", "no").password(PASSWORD).start();
    let url = format!("rediss://:{PASSWORD}@{}#insecure", server.addr());
    let empty = lock_says("Empty: a URL with #insecure", &url).await;
    assert!(!empty.0.contains(PASSWORD), "{}", empty.0);
    let appended = refusal("a parameter after #insecure", &format!("{url}?init=30s")).await;
    succeeds(&filled(empty.advice(1), &server).replace('\'', "")).await;
    let job = Job::on(&filled(empty.advice(0), &server)).await;
    job.excludes_on(&filled(appended.advice(0), &server)).await;
}

#[tokio::test]
async fn a_wrong_separator_is_named() {
    let server = RedisServer::start();
    let url = format!("redis://{}", server.addr());
    let advised = |said: Message| said.0.lines().next().unwrap().chars().last().unwrap();
    let join = advised(refusal("a second ?", &format!("{url}?db=1?init=test")).await);
    let job = Job::on(&format!("{url}?db=1{join}init=test")).await;
    let join = advised(refusal("& without ?", &format!("{url}/1&init=test")).await);
    job.excludes_on(&format!("{url}/1{join}init=test")).await;
}

#[tokio::test]
async fn the_pool_of_another_client_is_ignored() {
    let server = RedisServer::start();
    let url = server.url() + "?init=test";
    let job = Job::on(&url).await;
    job.excludes_on(&format!("{url}&pool_size=100&idle_timeout=180s")).await;
}

#[tokio::test]
async fn an_address_or_a_connection_string_is_led_to_a_url() {
    let (open, closed) = (RedisServer::start(), RedisServer::builder().password(PASSWORD).start());
    let (address, options) = (closed.addr(), format!("password={PASSWORD},abortConnect=False"));
    for (title, text, server) in [
        ("no scheme", open.addr().to_string(), &open),
        ("a login, but no scheme", format!(":{PASSWORD}@{address}"), &closed),
        ("a connection string", format!("{address},{options}"), &closed),
        ("a connection string", format!("redis://localhost,{options}"), &closed),
    ] {
        let url = filled(refusal(title, &text).await.to_write(), server);
        succeeds(&format!("lock job --node {url}?init=test -- true")).await;
    }

    let files = TlsFiles::make();
    let server = RedisServer::builder().tls(&files.certificate(), &files.key(), &files.ca());
    let server = server.config("tls-auth-clients", "no").password(PASSWORD).start();
    let text = format!("{},password={PASSWORD}=,ssl=True,abortConnect=False", server.addr());
    let url = filled(refusal("a connection string with TLS", &text).await.to_write(), &server);
    let nodes = format!("{url}?init=test --node-ca {}", files.ca().display());
    Job::on(&nodes).await.excludes_on(&nodes).await;
}

#[tokio::test]
async fn a_password_without_its_colon_is_shown_with_one() {
    let server = RedisServer::builder().password(PASSWORD).start();
    let job = Job::on(&(server.url() + "?init=test")).await;
    for (title, query) in [("", "?init=test"), (", with RESP2", "?init=test&protocol=resp2")] {
        let url = format!("redis://{PASSWORD}@{}{query}", server.addr());
        let said = refusal(&format!("a password without its colon{title}"), &url).await;
        job.excludes_on(&format!("redis://{}{query}", filled(said.to_write(), &server))).await;
    }
}

#[tokio::test]
async fn the_sentinels_of_lettuce_are_led_to_a_url() {
    let node = Sentinels::builder().replicas(0).down_after(AFTER_THE_PAUSE).start();
    let url = node.url();
    let job = Job::on(&format!("{url}?init=test")).await;
    let (hosts, name) = url.trim_start_matches("redis+sentinel://").split_once('/').unwrap();
    let said = refusal("Lettuce's Sentinels", &format!("redis-sentinel://{hosts}/0#{name}")).await;
    let form = said.to_write().trim_end_matches(',').replace("HOST:PORT,…", hosts);
    job.excludes_on(&form.replace("NAME", name).replace("DB", "0?init=test")).await;
}

#[tokio::test]
async fn a_user_of_the_sentinels_without_a_password_gets_their_own_advice() {
    let node = Sentinels::builder().replicas(0).down_after(AFTER_THE_PAUSE).start();
    let line = format!("lock job --patience 0s --node {}?sentinel_username=me -- true", node.url());
    let (_, output) = everlock(&line, &[]).await;
    assert!(output.contains("check sentinel_password=") && !output.contains("colon"), "{output}");
}

#[tokio::test]
async fn a_database_in_another_form_is_led_to_its_number() {
    let server = RedisServer::start();
    let url = format!("redis://{}", server.addr());
    let job = Job::on(&format!("{url}/2?init=test")).await;
    let said = refusal("a word as the database", &format!("{url}/jobs")).await;
    job.excludes_on(&filled(said.to_write(), &server).replace("DB", "2?init=test")).await;
    let said = refusal("Lettuce's database", &format!("{url}?database=2")).await;
    job.excludes_on(&format!("{url}?init=test&{}", said.to_write().replace("DB", "2"))).await;
}
