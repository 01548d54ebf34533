//! The scopes of the token for Polar, the benefits whose licences count, and the period of allowances.

use everlock_testkit::{FakePolar, PolarLicence, eventually};

use super::licences::{CUSTOMER, LICENCE, create, licence, licensed, made, nodes, services};
use super::setup::Holder;
use crate::admin::{ADMIN, admin_of};
use crate::support::{Client, SOON, refused};

#[tokio::test]
async fn a_missing_scope_is_named_and_counted() {
    const REFUSED: &str =
        r#"everlock_polar_requests_total{request="validate",outcome="token_refused"}"#;
    let (nodes, polar) = services().await;
    let mut proxy = licensed(&nodes.urls(), &polar, &ADMIN).await;
    let admin = Client::new(admin_of(&mut proxy).await);
    assert!(admin.get("/metrics").await.text.contains(&format!("{REFUSED} 0\n")));
    polar.set_scopes(&["license_keys:read", "events:write"]);
    assert_eq!(create(&proxy.client(), LICENCE).await.status, 503);
    let names_it = |line: &str| line.contains("it needs the scope license_keys:write");
    proxy.process.wait_for_line(names_it, SOON).await;
    assert!(admin.get("/metrics").await.text.contains(&format!("{REFUSED} 1\n")));
    let manual = include_str!("../../../../docs/guides/api-keys.md");
    assert!(manual.contains("the scopes `license_keys:write` and `events:write`"));
}

#[tokio::test]
async fn only_licences_of_the_listed_benefits_are_valid() {
    const OTHER: &str = "0a0a0a0a-0000-4000-8000-000000000001";
    let game = PolarLicence { benefit_id: OTHER.to_owned(), ..licence("GAME", None) };
    let (nodes, polar) = (nodes().await, FakePolar::start([licence(LICENCE, None), game]).await);
    let open = licensed(&nodes.urls(), &polar, &[]).await;
    let earlier = made(&open.client(), "GAME").await;
    let listed = format!("{},{}", uuid::Uuid::nil(), FakePolar::BENEFIT.to_uppercase());
    let proxy = licensed(&nodes.urls(), &polar, &["--polar-benefit", &listed]).await;
    assert!(Holder::new(proxy.client(), &made(&proxy.client(), LICENCE).await).is_admitted().await);
    assert_eq!(create(&proxy.client(), "GAME").await.status, 403);
    Holder::new(proxy.client(), &earlier).until_refused(403).await;
    refused(&[
        ("serve --dev --polar-benefit pro", "is not the id of a benefit"),
        ("serve --dev --polar-period month", "has no effect without --auth licence"),
    ])
    .await;
}

#[tokio::test]
async fn a_monthly_allowance_counts_only_this_month_and_says_when_it_is_renewed() {
    let used = PolarLicence { usage: 9, ..licence(LICENCE, Some(2)) };
    let earlier = format!("Evermind~usage:{}:2020-01", used.id);
    let (nodes, polar) = (nodes().await, FakePolar::start([used]).await);
    for node in nodes.servers() {
        node.command(&["HSET", &earlier, "c:18262", "2", "reported", "2"]);
    }
    let proxy = licensed(&nodes.urls(), &polar, &["--polar-period", "month"]).await;
    let holder = Holder::new(proxy.client(), &made(&proxy.client(), LICENCE).await);
    for key in ["a", "b"] {
        assert_eq!(holder.try_acquire(key, "u").await.status, 200);
    }
    let answer = holder.try_acquire("c", "u").await;
    assert_eq!(answer.code(), "allowance_used");
    assert!(answer.message().ends_with("for this month"), "{answer:?}");
    let seconds: u64 = answer.header("retry-after").unwrap().parse().unwrap();
    assert!((1..=31 * 86_400 + 1).contains(&seconds), "{seconds}");
    assert!(eventually(SOON, || async { polar.metered(CUSTOMER, "attempts") == 2 }).await);
}
