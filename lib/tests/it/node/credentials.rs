//! Hazard: credentials that are not used, or that appear in logs and errors.

use std::fmt::{Debug, Write as _};

use everlock::NodeTls;
use everlock_testkit::TlsFiles;

use crate::support::prelude::*;

const CANARY: &str = "canary-7f3a9";

#[tokio::test]
async fn passwords_in_urls_are_used() {
    let cluster = RedisCluster::start_with(3, |_, server| server.password(CANARY));
    works(builder(&cluster), &cluster).await;
}

/// Checks that a user with these rights can lock. In URLs, the password must be escaped.
async fn can_lock(rights: &str, password: &str, escaped: &str) {
    let cluster = RedisCluster::start_with(3, |_, server| {
        let server = server.password("not-ours");
        server.acl_user("locker", password, rights)
    });
    let url = |server: &RedisServer| server.url_as("locker", escaped);
    let urls = cluster.servers().iter().map(url);
    works(Redlock::builder().node_urls(urls), &cluster).await;
}

#[tokio::test]
async fn users_in_urls_are_used_with_passwords_that_need_escaping() {
    can_lock("~* &* +@all", "p@ss:w/rd?#%", "p%40ss%3Aw%2Frd%3F%23%25").await;
}

#[tokio::test]
async fn a_user_with_the_least_rights_can_lock() {
    let rights = "resetchannels ~* -@all +info +script|load +evalsha +time +get +set +del +pttl \
                  +pexpire +zadd +zscore";
    can_lock(rights, "secret", "secret").await;
}

/// Records all events as text, as a log would.
#[derive(Default)]
struct Log(Mutex<String>);

impl Observer for Log {
    fn event(&self, event: &Event<'_>) {
        writeln!(self.0.lock().unwrap(), "{event:?}").unwrap();
    }
}

/// The debug output, errors and events of a client with these URLs.
async fn all_output(urls: Vec<String>, tls: NodeTls) -> String {
    let log = Arc::new(Log::default());
    let builder = || {
        let builder = Redlock::builder().node_urls(urls.clone());
        builder.node_tls(tls.clone()).observer(log.clone())
    };
    let mut output = format!("{:?}\n{tls:?}\n", builder());
    let mut add = |value: &dyn Debug| write!(output, "{value:?}\n{value:#?}\n").unwrap();
    let cluster = builder().cluster();
    add(&cluster);
    match &cluster {
        Ok(cluster) => {
            add(&cluster.init_new(Some(MAX_LEASE)).await);
            add(&cluster.status().await);
        }
        Err(error) => add(&error.to_string()),
    }
    let client = builder().connect().await;
    add(&client);
    match &client {
        Ok(client) => {
            add(&client.readiness().await);
            let grant = client.acquire("r", once()).await;
            add(&grant);
            match &grant {
                Ok(grant) => {
                    add(&client.extend(grant, SECOND).await);
                    add(&client.release(grant).await);
                }
                Err(error) => add(&error.to_string()),
            }
        }
        Err(error) => add(&error.to_string()),
    }
    output.push_str(&log.0.lock().unwrap());
    output
}

/// URLs that can't be used, with a password.
const UNUSABLE: &str = "redis://locker:SECRET@127.0.0.1:1/ redis://locker:SECRET@no-such-host.invalid/ \
    redis://locker:SECRET@127.0.0.1:notaport/ redis://locker:SECRET@127.0.0.1/notadb \
    redis://locker:SECRET@[::1/ http://locker:SECRET@127.0.0.1/ locker:SECRET@127.0.0.1 \
    redis://:SECRET@/ redis://127.0.0.1:1/?password=SECRET \
    redis+unix:///nowhere?user=locker&pass=SECRET SECRET";

#[tokio::test]
async fn passwords_appear_in_no_output() {
    let files = TlsFiles::make();
    let accepts = RedisCluster::start_with(3, |_, server| server.password(CANARY));
    let rejects = RedisCluster::start_with(3, |_, server| server.password("another"));
    // The error for an unknown command has its first arguments.
    let old = RedisCluster::start_with(3, |_, server| {
        server.password(CANARY).config("rename-command", "HELLO \"\"")
    });
    let secure = with_tls(3, &files, "no");
    let wrong = |cluster: &RedisCluster| -> Vec<_> {
        let servers = cluster.servers().iter();
        let url = |server: &RedisServer| server.url_as("default", CANARY);
        servers.map(url).collect()
    };
    let unusable = UNUSABLE.replace("SECRET", CANARY);
    let unusable = unusable.split(' ').map(|url| vec![url.to_owned()]);
    let reachable = [accepts.urls(), wrong(&rejects), old.urls(), wrong(&secure)];
    for urls in reachable.into_iter().chain(unusable) {
        let shown = format!("{urls:?}").replace(CANARY, "SECRET");
        let output = all_output(urls, trusting(&files)).await;
        assert!(output.len() > 200, "{shown}: {output}");
        assert!(!output.contains(CANARY), "{shown}: {output}");
    }
    let key = std::fs::read_to_string(files.key()).unwrap();
    let certificate = std::fs::read(files.certificate()).unwrap();
    let identity = trusting(&files).identity(certificate, key.clone());
    let output = all_output(secure.urls(), identity).await;
    assert!(!output.contains(key.lines().nth(1).unwrap()), "{output}");
}
