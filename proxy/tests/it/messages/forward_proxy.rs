//! A forward proxy in the environment that is down, silent, or can't reach everlock.

use everlock_testkit::{FaultProxy, Flow, ProcessUnderTest, ReservedPort};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::{Job, Message};
use crate::support::{BINARY, Proxy, SOON, words};

/// 127.0.0.1 in a form that the command does not exempt from forward proxies.
const HOST: &str = "[::ffff:127.0.0.1]";
const VARIABLES: [&str; 8] = [
    "HTTP_PROXY",
    "http_proxy",
    "HTTPS_PROXY",
    "https_proxy",
    "ALL_PROXY",
    "all_proxy",
    "NO_PROXY",
    "no_proxy",
];

/// The output of a command that fails with these variables, and without those of this machine.
async fn fails(line: &str, env: &[(&str, &str)]) -> String {
    let others = VARIABLES.into_iter().filter(|name| env.iter().all(|(set, _)| set != name));
    let unset = others.flat_map(|name| ["-u", name]);
    let arguments: Vec<_> = unset.chain([BINARY]).chain(words(line)).collect();
    let mut process = ProcessUnderTest::spawn("env", &arguments, env);
    assert_eq!(process.wait_exit(SOON).await.code(), Some(1), "{}", process.output());
    process.output()
}

fn try_lock(url: &str) -> String {
    format!("lock job --wait 0s --patience 0s --url {url} -- true")
}

/// The host that the message tells the user to add to `NO_PROXY`.
fn advised_host(message: &str) -> &str {
    let before = message.split_once(" to NO_PROXY").expect(message).0;
    before.rsplit(' ').next().unwrap()
}

#[tokio::test]
async fn a_forward_proxy_that_is_down_is_named_and_can_be_avoided() {
    let (proxy, down) = (Proxy::dev("", &[]).await, ReservedPort::take());
    let url = format!("http://{HOST}:{}", proxy.addr.port());
    let forward = format!("http://ada:s3cret@{}", down.addr());
    let job = Job::start(&format!("--url http://{}", proxy.addr), &[]).await;

    let said = fails(&try_lock(&url), &[("http_proxy", &forward)]).await;
    Message::check("Down: a forward proxy", &said.replace(&url, "URL"));
    let env = [("HTTP_PROXY", &*forward), ("NO_PROXY", advised_host(&said))];
    job.excludes(&format!("--url {url}"), &env).await;

    for variable in &VARIABLES[..6] {
        let is_for_tls = variable.eq_ignore_ascii_case("https_proxy");
        let url = if is_for_tls { url.replace("http:", "https:") } else { url.clone() };
        let said = fails(&try_lock(&url), &[(variable, &forward)]).await;
        let cause = format!("the forward proxy {} in {variable} can't be reached", down.addr());
        assert!(said.contains(&cause) && said.contains("NO_PROXY"), "{said}");
        assert!(!said.contains("s3cret") && !said.contains("does not answer"), "{said}");
    }
    // An empty variable does not count, and a password may have an unencoded @.
    let forward = format!("ada:s3@cret@{}", down.addr());
    let said = fails(&try_lock(&url), &[("http_proxy", ""), ("all_proxy", &forward)]).await;
    assert!(said.contains("in all_proxy") && !said.contains("cret"), "{said}");
}

#[tokio::test]
async fn a_forward_proxy_is_named_if_it_is_silent_or_answers_with_an_error_page() {
    let stopped = ReservedPort::take();
    let url = format!("http://{HOST}:{}", stopped.port());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gate = FaultProxy::start(listener.local_addr().unwrap()).await;
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let page =
                    b"HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
                client.read_u8().await?;
                client.write_all(page).await?;
                client.read_to_end(&mut Vec::new()).await
            });
        }
    });
    let forward = gate.addr().to_string();
    let hint = format!("The request went to the forward proxy {forward} in all_proxy");
    let is_named = async |line: String, cause: &str| {
        let said = fails(&line, &[("all_proxy", &forward)]).await;
        assert!(
            said.contains(cause) && said.contains(&hint) && said.contains("NO_PROXY"),
            "{said}"
        );
    };
    is_named(try_lock(&url), "status 403").await;
    is_named(try_lock(&url.replace("http:", "https:")), "tunnel").await;
    is_named(format!("health --url {url}"), "status 403").await;
    gate.both(Flow::Stall);
    is_named(format!("health --url {url}"), "no response in time").await;
}

#[tokio::test]
async fn a_forward_proxy_that_is_not_used_gets_no_blame() {
    let (stopped, down) = (ReservedPort::take(), ReservedPort::take());
    let (forward, url) = (down.addr().to_string(), format!("http://{HOST}:{}", stopped.port()));
    let loopback = format!("http://{}", stopped.addr());
    for (url, env) in [
        (&loopback, &[("http_proxy", &*forward)][..]),
        (&url, &[("https_proxy", &forward)]),
        (&url, &[("http_proxy", &forward), ("no_proxy", "::ffff:7f00:1")]),
    ] {
        let said = fails(&try_lock(url), env).await;
        assert!(said.contains("check --base-url") && !said.contains("forward"), "{said}");
    }
}
