//! A wrong command line, URL, login or certificate.

use everlock::Redlock;
use everlock_testkit::{RedisCluster, RedisServer, TempDir, TlsFiles, eventually};

use super::{Job, Message, lock_says, says};
use crate::support::{Proxy, SOON, init, run, words};

#[tokio::test]
async fn a_mistyped_command_line_leads_to_the_right_form() {
    let server = RedisServer::start();
    let url = server.url() + "?init=test";
    let job = Job::on(&url).await;
    let said = says("Command: --url redis://", &format!("lock job --url {url} -- true")).await;
    job.excludes(&format!("{} {url}", said.advice(0)), &[]).await;

    let pipe = async |shell: &str| {
        let line = format!("lock pipe --node {url} -- {shell}");
        run(&[words(&line), vec!["echo a | tr a b"]].concat(), &[]).await.1
    };
    let said = Message::check("Command: a pipe without a shell", &pipe("").await);
    assert_eq!(pipe(said.advice(0)).await, "b\n");
}

#[tokio::test]
async fn a_url_that_cannot_work_names_its_mistake() {
    let server = RedisServer::start();
    let (address, url) = (server.addr(), server.url());
    for (title, url) in [
        ("pause without init", format!("{url}?pause=5s")),
        ("an unknown parameter", format!("{url}?inti=30s")),
        ("no such database", format!("redis://{address}/99")),
        ("no Sentinel", format!("redis+sentinel://{address}/locks")),
    ] {
        lock_says(&format!("URL: {title}"), &url).await;
    }
    assert_eq!(server.keys(), [""; 0]);
    let right = format!("redis://{address}?init=30s&pause=5s");
    Job::on(&right).await.excludes_on(&right).await;
}

#[tokio::test]
async fn stopped_servers_are_named_once() {
    for (count, title) in [(1, "one server"), (3, "two of three servers")] {
        let nodes = RedisCluster::start(count);
        let proxy = Proxy::over(&nodes, &[]).await.ready().await;
        (0..count.min(2)).for_each(|node| nodes.kill(node));
        lock_says(&format!("Down: {title}"), &nodes.urls().join(",")).await;
        let answer = async || proxy.client().try_acquire("job", "u").await.message().to_owned();
        assert!(eventually(SOON, async || answer().await.contains("refused")).await);
        Message::check(&format!("Down: {title}, over HTTP"), &answer().await);
        says(
            "Down: the proxy",
            &format!("lock job --patience 0s --url http://{} -- true", nodes[0].addr()),
        )
        .await;
    }
}

#[tokio::test]
async fn a_refused_login_comes_first() {
    let server = RedisServer::builder().password("s3cret").start();
    lock_says("Login: no password", &format!("redis://{}", server.addr())).await;
    let wrong = server.url().replace("s3cret", "other");
    lock_says("Login: a wrong password", &wrong).await;
    let error = Redlock::builder().node_urls([wrong]).connect().await.unwrap_err();
    Message::check("Login: a wrong password, in Rust", &format!("{error:?}"));
}

#[tokio::test]
async fn the_advised_permissions_are_enough() {
    let server = RedisServer::builder().acl_user("app", "pw", "~app:* &* +@read").start();
    let job = Job::on(&(server.url() + "?init=test")).await;
    let url = server.url_as("app", "pw") + "?init=test";
    let permit =
        |rules: Vec<&str>| server.command(&[vec!["ACL", "SETUSER", "app"], rules].concat());
    let said = lock_says("Login: an ACL without the commands", &url).await;
    permit(said.0.split(' ').filter(|word| word.starts_with('+')).collect());
    permit(words(lock_says("Login: an ACL without the keys", &url).await.advice(0)));
    job.excludes_on(&url).await;
}

#[tokio::test]
async fn the_advised_certificates_are_enough() {
    let files = TlsFiles::make();
    let server = RedisServer::builder().tls(&files.certificate(), &files.key(), &files.ca());
    let server = server.config("tls-auth-clients", "no").start();
    let [ca, certificate, key] =
        [files.ca(), files.certificate(), files.key()].map(|it| it.display().to_string());
    let url = server.url() + "?init=test";
    let job =
        Job::on(&format!("{url} --node-ca {ca} --node-cert {certificate} --node-key {key}")).await;
    lock_says("TLS: redis:// for a server with TLS", &url.replace("rediss:", "redis:")).await;
    let trusting =
        lock_says("TLS: an unknown authority", &url).await.advice(0).replace("FILE", &ca);
    job.excludes_on(&format!("{url} {trusting}")).await;

    let try_in_rust = async |url: &str| {
        let client = Redlock::builder().node_urls([url]).node_timeout(SOON / 4).connect().await?;
        client.mutex("job").try_lock().await
    };
    let said = Message::check(
        "TLS: an unknown authority, in Rust",
        &try_in_rust(&url).await.unwrap_err().to_string(),
    );
    assert!(
        try_in_rust(&format!("{url}&{}", said.advice(0).replace("FILE", &ca)))
            .await
            .unwrap()
            .is_none()
    );

    server.command(&["CONFIG", "SET", "tls-auth-clients", "yes"]);
    let line = format!("lock job --wait 0s --patience 0s --node {url} {trusting} -- true");
    // The server's reset of the connection can overtake its alert.
    for _ in 0..20 {
        let (_, output) = run(&words(&line), &[]).await;
        if output.contains("alert") {
            let said = Message::check("TLS: no client certificate", &output);
            let own = said.advice(0).replacen("FILE", &certificate, 1).replace("FILE", &key);
            return job.excludes_on(&format!("{url} {trusting} {own}")).await;
        }
    }
    panic!("the alert was never reported");
}

#[tokio::test]
async fn a_wrong_file_is_named_by_its_own_flag() {
    let (files, others, folder) = (TlsFiles::make(), TlsFiles::make(), TempDir::new("pem"));
    let server = RedisServer::builder().tls(&files.certificate(), &files.key(), &files.ca());
    let server = server.start();
    let empty = folder.path().join("empty");
    std::fs::write(&empty, "").unwrap();
    let [ca, certificate, key, foreign, empty] =
        [files.ca(), files.certificate(), files.key(), others.key(), empty]
            .map(|it| it.display().to_string());
    let url = server.url() + "?init=test";
    let right = format!("{url} --node-ca {ca} --node-cert {certificate} --node-key {key}");
    let job = Job::on(&right).await;
    for (title, flag, good, bad) in [
        ("an empty authority", "--node-ca", &ca, &empty),
        ("an empty certificate", "--node-cert", &certificate, &empty),
        ("an empty key", "--node-key", &key, &empty),
        ("the key of another certificate", "--node-key", &key, &foreign),
    ] {
        let wrong = right.replace(&format!("{flag} {good}"), &format!("{flag} {bad}"));
        let said = lock_says(&format!("TLS: {title}"), &wrong).await;
        assert!(said.0.starts_with(&format!("everlock: {flag}: ")), "{}", said.0);
    }
    job.excludes_on(&right).await;
}

#[tokio::test]
async fn other_mistakes_with_tls_name_their_cause() {
    let plain = RedisServer::start();
    init(&[plain.url()]).await;
    lock_says("TLS: rediss:// for a server without TLS", &plain.url().replace("redis:", "rediss:"))
        .await;
    Job::on(&plain.url()).await.excludes_on(&plain.url()).await;
    let files = TlsFiles::without_address();
    let server =
        RedisServer::builder().tls(&files.certificate(), &files.key(), &files.ca()).start();
    let line = format!(
        "lock job --wait 0s --patience 1s --node {} --node-ca {} -- true",
        server.url(),
        files.ca().display()
    );
    let (_, output) = run(&words(&line), &[]).await;
    Message::check(
        "TLS: a certificate for another name",
        &output.replace(&format!("\"{}\"", server.addr().ip()), "ADDRESS"),
    );
}
