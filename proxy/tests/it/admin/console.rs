//! Hazard: another site uses the console, or `everlock tune` fails on its data.

use super::{ADMIN, TOKEN, dev};
use crate::support::run;

#[tokio::test]
async fn the_page_allows_only_its_own_scripts_and_connections() {
    let (_proxy, admin) = dev(&ADMIN, &[]).await;
    let page = admin.get("/").await;
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    let policy = page.header("content-security-policy").unwrap();
    for part in [
        "default-src 'none'",
        "script-src 'self'",
        "connect-src 'self'",
        "frame-ancestors 'none'",
        "base-uri 'none'",
    ] {
        assert!(policy.contains(part), "{policy}");
    }
    assert!(!policy.contains("unsafe"), "{policy}");
    assert_eq!(page.header("x-frame-options"), Some("DENY"));
    assert_eq!(page.header("x-content-type-options"), Some("nosniff"));
    for file in ["style.css", "console.js", "icon.svg"] {
        let path = format!("/console/{file}");
        assert!(file == "icon.svg" || page.text.contains(&path));
        assert_eq!(admin.get(&path).await.status, 200, "{file}");
    }
    for inline in ["<script>", "<style", "style=", "onclick=", "onload=", "onerror="] {
        assert!(!page.text.contains(inline), "{inline}");
    }
}

#[tokio::test]
async fn tune_reads_a_running_proxy_with_the_token() {
    let env = [("EVERLOCK_ADMIN_TOKEN", TOKEN)];
    let (_proxy, admin) = dev(&ADMIN, &env).await;
    let url = format!("http://{}", admin.addr());
    let (status, output) = run(&["tune", "--url", &url], &[]).await;
    assert!(!status.success() && output.contains("needs the admin token"), "{output}");
    let (status, output) = run(&["tune", "--url", &url], &env).await;
    assert!(status.success() && output.contains("0 keys"), "{output}");
    assert_eq!(admin.get("/insights").await.status, 401);
    assert_eq!(admin.get("/").await.status, 200, "the page has no data");
    let (open, admin) = dev(&ADMIN, &[]).await;
    for _ in 0..100 {
        let acquired = open.client().try_acquire("order\u{7}", "x").await;
        assert_eq!(acquired.status, 200);
        assert_eq!(open.client().release("order\u{7}", "x").await.status, 200);
    }
    let url = format!("http://{}", admin.addr());
    let (status, output) = run(&["tune", "--url", &url], &[]).await;
    assert!(status.success(), "{output}");
    for part in [
        r"order\u0007 of anonymous: 100 acquires",
        "holds so far end within",
        "only its own requests",
    ] {
        assert!(output.contains(part), "{output}");
    }
}
