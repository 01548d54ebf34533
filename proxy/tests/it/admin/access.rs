//! Access to the admin listener.

use std::time::Duration;

use everlock_proxy::admin::{self, AdminState};
use everlock_proxy::{App, Authenticator, Recorders, connect};
use everlock_testkit::eventually;
use tokio::net::TcpSocket;

use super::{ADMIN, TOKEN, dev, settings};
use crate::support::{Answer, Client, SOON, Wire, run, timed};

const ANY: &str = "0.0.0.0:0";
const LOCAL: &str = "127.0.0.1:0";

#[tokio::test]
async fn invalid_admin_settings_are_refused() {
    let same = "127.0.0.1:18080";
    for (args, env, problem) in [
        (
            &["--admin-listen", same, "--listen", same][..],
            &[][..],
            "flag --admin-listen: 127.0.0.1:18080 is the address of --listen",
        ),
        (
            &["--admin-listen", ANY],
            &[],
            "flag --admin-listen: 0.0.0.0:0 is not a loopback address and requires no token: other \
             machines can read metrics, settings and names of locks. Listen on 127.0.0.1, require a \
             token with --admin-token-file, or give --allow-unauthenticated-admin",
        ),
        (
            &["--admin-listen", LOCAL],
            &[("EVERLOCK_ADMIN_TOKEN", "canary short")],
            "variable EVERLOCK_ADMIN_TOKEN: is not a valid token",
        ),
        (
            &[],
            &[("EVERLOCK_ADMIN_TOKEN", TOKEN)],
            "variable EVERLOCK_ADMIN_TOKEN: has no effect without --admin-listen",
        ),
        (&["--admin-host", "a"], &[], "flag --admin-host: has no effect without --admin-listen"),
        (&["--admin-listen", LOCAL, "--admin-host", "*.example"], &[], "is not a host name"),
        (&["--admin-listen", LOCAL, "--admin-host", "http://a"], &[], "is not a host name"),
        (
            &["--allow-unauthenticated-admin"],
            &[],
            "flag --allow-unauthenticated-admin: has no effect without --admin-listen",
        ),
    ] {
        let args: Vec<_> = ["serve", "--dev"].iter().chain(args).copied().collect();
        let (status, output) = run(&args, env).await;
        assert_eq!(status.code(), Some(2), "{args:?}: {output}");
        assert!(output.contains(problem), "{args:?}: {output}");
        assert!(!output.contains("canary"), "{output}");
    }
}

#[tokio::test]
async fn only_health_checks_work_without_the_token() {
    let flags = ["--admin-listen", ANY];
    let (proxy, bound) = dev(&flags, &[("EVERLOCK_ADMIN_TOKEN", TOKEN)]).await;
    let admin = Client::new(([127, 0, 0, 1], bound.addr().port()).into());
    for page in ["/healthz", "/readyz"] {
        assert_eq!(admin.get(page).await.status, 200, "{page}");
    }
    for page in ["/insights", "/metrics", "/version", "/config"] {
        for wrong in ["", "Bearer", "Bearer canary-other", "Basic canary"] {
            let answer = asked(&admin, page, &[("authorization", wrong)]).await;
            assert_eq!(answer.status, 401, "{page} with {wrong:?}");
            assert_eq!(answer.header("www-authenticate"), Some("Bearer"));
        }
        let right = format!("Bearer {TOKEN}");
        let answer = asked(&admin, page, &[("authorization", &right)]).await;
        assert_eq!(answer.status, 200, "{page}");
        assert!(!answer.text.contains("canary"), "{}", answer.text);
    }
    let output = proxy.process.output();
    assert!(!output.contains("canary"), "{output}");
}

#[tokio::test]
async fn a_public_admin_listener_without_a_token_logs_a_warning() {
    let flags = ["--admin-listen", ANY, "--allow-unauthenticated-admin"];
    let (mut proxy, bound) = dev(&flags, &[]).await;
    let warning = |line: &str| line.contains("WARN") && line.contains("requires no token");
    proxy.process.wait_for_line(warning, SOON).await;
    let admin = Client::new(([127, 0, 0, 1], bound.addr().port()).into());
    // Scrapers may use any host name.
    let named = [("host", "everlock.locks.svc:9090")];
    assert_eq!(asked(&admin, "/metrics", &named).await.status, 200);
}

#[tokio::test]
async fn an_open_listener_refuses_browsers_under_other_host_names() {
    let (_proxy, bound) = dev(&["--admin-listen", ANY, "--allow-unauthenticated-admin"], &[]).await;
    let admin = Client::new(([127, 0, 0, 1], bound.addr().port()).into());
    let (named, language) = (("host", "rebound.example:9090"), ("accept-language", "*"));
    let mode = ("sec-fetch-mode", "cors");
    for page in ["/insights", "/config", "/metrics"] {
        for browser in [&[named, language][..], &[named, mode, ("sec-fetch-site", "same-origin")]] {
            let answer = asked(&admin, page, browser).await;
            assert_eq!(answer.status, 400, "{page} {browser:?}");
            assert!(answer.message().contains("--admin-host"), "{answer:?}");
        }
        // The second has the headers of `fetch` in Node.js.
        for other in [&[named][..], &[named, language, mode], &[language]] {
            assert_eq!(asked(&admin, page, other).await.status, 200, "{page} {other:?}");
        }
    }
}

#[tokio::test]
async fn a_loopback_listener_refuses_other_host_names() {
    let (_proxy, admin) = dev(&ADMIN, &[]).await;
    for page in ["/metrics", "/config", "/"] {
        let rebound = [("host", "evil.example:9090")];
        let answer = asked(&admin, page, &rebound).await;
        assert_eq!(answer.status, 400, "{page}: {answer:?}");
        let local = [("host", "localhost:9090")];
        assert_eq!(asked(&admin, page, &local).await.status, 200, "{page}");
    }
}

#[tokio::test]
async fn a_listener_with_host_names_refuses_others_on_any_address() {
    let bearer = format!("Bearer {TOKEN}");
    for (listen, token) in [(ANY, ""), (LOCAL, ""), (ANY, TOKEN)] {
        let flags = ["--admin-listen", listen, "--allow-unauthenticated-admin"];
        let env =
            [("EVERLOCK_ADMIN_HOST", "proxy-1, Proxy-2:9090"), ("EVERLOCK_ADMIN_TOKEN", token)];
        let (_proxy, bound) = dev(&flags, &env).await;
        let admin = Client::new(([127, 0, 0, 1], bound.addr().port()).into());
        for (host, status) in [
            ("localhost:9081", 200),
            ("127.0.0.1:9081", 200),
            ("proxy-1:9090", 200),
            ("proxy-2", 200),
            ("other.example:9081", 400),
            ("proxy-1.other.example", 400),
        ] {
            for page in ["/", "/metrics", "/config"] {
                let answer =
                    asked(&admin, page, &[("host", host), ("authorization", &bearer)]).await;
                assert_eq!(answer.status, status, "{listen}: {host}{page}");
            }
        }
    }
}

async fn asked(admin: &Client, page: &str, headers: &[(&str, &str)]) -> Answer {
    admin.send("GET", page, headers, "").await
}

#[tokio::test]
async fn clients_that_do_not_read_are_disconnected() {
    const SLOTS: usize = 64;
    let flags = [&ADMIN[..], &["--idle-timeout", "3s"]].concat();
    let (_proxy, admin) = dev(&flags, &[]).await;
    let mut full = Vec::new();
    for _ in 0..SLOTS {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(2_048).unwrap();
        let stream = socket.connect(admin.addr()).await.unwrap();
        stream.writable().await.unwrap();
        let requests = "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(1_000);
        // Fills the buffers. The responses are never read, so the proxy can't send them all.
        let _ = stream.try_write(requests.as_bytes());
        full.push(stream);
    }
    let served = eventually(10 * SOON, || async { admin.get("/version").await.status == 200 });
    assert!(served.await, "a connection is free again");
    drop(full);
}

#[tokio::test]
async fn incomplete_headers_and_idle_connections_time_out() {
    let settings = settings();
    let redlock = connect(&settings, &Recorders::default()).await.unwrap();
    let mut limits = settings.limits.clone();
    limits.idle_timeout = Duration::from_millis(500);
    let recorders = Recorders::default();
    let app = App::new(redlock, "t", limits, Authenticator::open(), recorders);
    let state = AdminState::new(&app, &settings).unwrap();
    let listener = std::net::TcpListener::bind(LOCAL).unwrap();
    let addr = listener.local_addr().unwrap();
    let running = admin::start(listener, state).unwrap();
    let (mut slow, mut idle) = (Wire::open(addr).await, Wire::open(addr).await);
    slow.send("GET /healthz HTTP/1.1\r\nHost: localhost\r\nX-").await;
    idle.send("GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
    idle.read_until("200 OK").await;
    let ((), took) = timed(async {
        slow.ended().await;
        idle.ended().await;
    })
    .await;
    // The default timeout is longer than this.
    assert!(took < SOON, "{took:?}");
    running.stop().await;
}
