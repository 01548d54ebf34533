//! Hazard: a lock stays longer than its lease after its holder has died, or ends although it is renewed.

use std::time::Duration;

use everlock_testkit::{FaultProxy, Flow, eventually};
use tokio::time::Instant;

use super::{Bench, MODES};
use crate::support::{SOON, node_flags};

const LEASE: Duration = Duration::from_secs(2);

#[tokio::test]
async fn renewals_with_lost_responses_do_not_accumulate() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let mut links = Vec::new();
        let way = if let Some(proxy) = &bench.proxy {
            let link = FaultProxy::start(proxy.addr).await;
            let url = format!("http://{}", link.addr());
            links.push(link);
            vec!["--base-url".to_owned(), url]
        } else {
            for server in bench.nodes.servers() {
                links.push(FaultProxy::in_front_of(server).await);
            }
            let urls: Vec<_> = links.iter().map(FaultProxy::url).collect();
            node_flags(&urls)
        };
        let mut flags: Vec<_> = way.iter().map(String::as_str).collect();
        flags.extend(["--lease", "2s", "--kill-after", "0s"]);
        let _process = bench.lock(&flags, r#"touch "$DIR/in"; sleep 60"#);
        bench.until_exists("in").await;
        let started = Instant::now();
        for link in &links {
            link.replies(Flow::Swallow);
        }
        let most = i64::try_from(LEASE.as_millis()).unwrap();
        let mut left = 0;
        while started.elapsed() < LEASE * 4 / 5 {
            tokio::time::sleep(Duration::from_millis(20)).await;
            left = bench.nodes[0].ttl_ms("Evermind:anonymous:k");
            assert!(left <= most, "{mode:?}: {left} ms are left");
        }
        // Without a renewal, only a fifth of the lease would be left.
        assert!(left > 500, "{mode:?}: {left} ms are left");
    }
}

#[tokio::test]
async fn a_renewal_fills_a_node_that_lacks_the_lock_while_another_one_is_down() {
    for mode in MODES {
        let bench = Bench::start(mode).await;
        let _process = bench.lock(&["--lease", "4s"], r#"touch "$DIR/in"; sleep 60"#);
        bench.until_exists("in").await;
        let (key, lacking) = ("Evermind:anonymous:k", &bench.nodes[2]);
        assert!(eventually(SOON, async || bench.held_on() == 3).await);
        bench.nodes.kill(0);
        // The checks of the first copies repeat them only while a quorum has the lock.
        lacking.command(&["DEL", key]);
        assert!(eventually(SOON, async || lacking.ttl_ms(key) > 3_000).await, "{mode:?}");
    }
}
