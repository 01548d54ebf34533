//! A forward proxy in the environment that is down.

use everlock_testkit::{ProcessUnderTest, ReservedPort};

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

#[tokio::test]
async fn a_forward_proxy_that_is_down_can_be_avoided() {
    let (proxy, down) = (Proxy::dev("", &[]).await, ReservedPort::take());
    let url = format!("http://{HOST}:{}", proxy.addr.port());
    let forward = format!("http://ada:s3cret@{}", down.addr());
    let job = Job::start(&format!("--url http://{}", proxy.addr), &[]).await;

    let said = fails(&try_lock(&url), &[("http_proxy", &forward)]).await;
    Message::check("Down: a forward proxy", &said.replace(&url, "URL"));
    let env = [("HTTP_PROXY", &*forward), ("NO_PROXY", HOST.trim_matches(['[', ']']))];
    job.excludes(&format!("--url {url}"), &env).await;

    let said =
        fails(&try_lock(&url.replace("http:", "https:")), &[("HTTPS_PROXY", &forward)]).await;
    assert!(said.contains("NO_PROXY") && !said.contains("s3cret"), "{said}");
}

#[tokio::test]
async fn a_forward_proxy_gets_no_blame_for_a_loopback_address() {
    let (stopped, down) = (ReservedPort::take(), ReservedPort::take());
    let url = format!("http://{}", stopped.addr());
    let said = fails(&try_lock(&url), &[("http_proxy", &down.addr().to_string())]).await;
    assert!(said.contains("check --base-url") && !said.contains("forward"), "{said}");
}
