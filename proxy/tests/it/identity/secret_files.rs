//! Secrets and tokens in files as editors save them.

use everlock_testkit::{FakePolar, RedisCluster};

use super::licences::{LICENCE, licence, made};
use super::setup::{Holder, SECRET, SECRETS_ENV, Scratch, guarded, issue};
use crate::support::{Proxy, init, run};

const COMMENT: &str = "# The secrets that sign API keys in production";
/// Release 0.2.0 issued these with a file that began with a byte order mark, and then with [`SECRET`] or
/// with [`COMMENT`].
const SIGNED_WITH_MARK: &str =
    "everlock_aecgcy3nmw74zpj7vrkosgvtteiliqnrsldlmgmrrd2fc6vewqlff6brod5bijgc5e2a";
const SIGNED_WITH_COMMENT: &str =
    "everlock_aecgcy3nmx5hi4vt23is5kg3pn6s3acmenmavgkigdhofoho4cbfatkop75suhlfu6za";

/// The text as Notepad and PowerShell save it: UTF-8 and UTF-16, each with a mark and CRLF.
pub(super) fn as_on_windows(text: &str) -> [Vec<u8>; 2] {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [text.into_bytes(), utf16]
}

async fn issue_with(file: &Scratch) -> String {
    let args = ["keys", "issue", "--identity", "acme", "--api-key-secret-file", file.path()];
    let (status, output) = run(&args, &[]).await;
    let key = output.lines().find(|line| line.starts_with("everlock_"));
    key.filter(|_| status.success()).unwrap_or_else(|| panic!("{output}")).to_owned()
}

#[tokio::test]
async fn only_the_secret_of_a_file_signs_and_verifies() {
    let plain = Proxy::dev("--auth keys", &[(SECRETS_ENV, SECRET)]).await;
    let key = issue("acme", SECRET).await;
    let texts = [format!("{COMMENT}\n{SECRET}\n"), format!("{SECRET}\n")];
    for bytes in texts.iter().flat_map(|text| as_on_windows(text)) {
        let file = Scratch::with(&bytes, "secrets");
        assert!(Holder::new(plain.client(), &issue_with(&file).await).is_admitted().await);
        let flags = format!("--auth keys --api-key-secret-file {}", file.path());
        let proxy = Proxy::dev(&flags, &[]).await;
        assert!(Holder::new(proxy.client(), &key).is_admitted().await);
        let forged = Holder::new(proxy.client(), SIGNED_WITH_COMMENT);
        assert_eq!(forged.release("k", "u").await.status, 401);
    }
}

#[tokio::test]
async fn keys_that_were_signed_with_a_mark_stay_valid_until_they_are_deleted() {
    let nodes = RedisCluster::start(3);
    init(&nodes.urls()).await;
    let secrets = format!("\u{feff}{SECRET}");
    let proxy = guarded(&nodes.urls(), &secrets, &[]).await.ready().await;
    assert!(proxy.process.output().contains("contain a byte order mark"));
    let holder = Holder::new(proxy.client(), SIGNED_WITH_MARK);
    assert_eq!(holder.try_acquire("k", "u").await.status, 200);
    let new = Holder::new(proxy.client(), &issue("acme", SECRET).await);
    assert_eq!(new.try_acquire("k", "other").await.status, 409);

    let (file, urls) = (Scratch::with(&secrets, "secrets"), nodes.urls().join(","));
    let args = ["keys", "revoke", SIGNED_WITH_MARK, "--api-key-secret-file", file.path()];
    let (status, output) = run(&args, &[("EVERLOCK_NODES", &urls)]).await;
    assert!(status.success(), "{output}");
    holder.until_refused(401).await;
}

#[tokio::test]
async fn tokens_and_api_keys_are_read_without_a_mark() {
    let polar = FakePolar::start([licence(LICENCE, None)]).await;
    for encoding in 0..2 {
        let saved =
            |text: &str| Scratch::with(&as_on_windows(&format!("{text}\n"))[encoding], "token");
        let token = saved(FakePolar::TOKEN);
        let flags = format!(
            "--auth licence --polar-organization {} --polar-url {} --polar-ca {} \
             --polar-token-file {}",
            FakePolar::ORGANISATION,
            polar.url(),
            polar.ca().display(),
            token.path()
        );
        let proxy = Proxy::dev(&flags, &[(SECRETS_ENV, SECRET)]).await;
        let key = saved(&made(&proxy.client(), LICENCE).await);
        let url = format!("http://{}", proxy.addr);
        let args = ["acquire", "k", "--base-url", &url, "--api-key-file", key.path()];
        let (status, output) = run(&args, &[]).await;
        assert!(status.success(), "{output}");
    }
}
