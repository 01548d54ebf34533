//! Hazard: a proxy is killed before a node has its release, and a later rebuild spreads the key.

use everlock_testkit::eventually;

use super::{Bench, Mode};
use crate::support::{Proxy, SOON, words};

#[tokio::test]
async fn a_proxy_that_starts_deletes_leftovers_and_keeps_held_locks() {
    let bench = Bench::start(Mode::Nodes).await;
    let servers = bench.nodes.servers();
    let nodes_with = |name: &str| {
        servers.iter().filter(|it| it.get(&format!("Evermind:anonymous:{name}")).is_some()).count()
    };
    for (name, flags, lacking) in [
        ("held", "", &[0][..]),
        ("read", "--shared", &[1]),
        ("writer", "", &[1, 2]),
        ("reader", "--shared", &[0, 2]),
        ("permit", "--permits 3", &[0, 1]),
    ] {
        let (code, _, said) =
            bench.run(&words(&format!("acquire {name} --lease 5m {flags}"))).await;
        assert_eq!(code, Some(0), "{said}");
        assert!(eventually(SOON, async || nodes_with(name) == 3).await);
        for server in lacking.iter().map(|node| &servers[*node]) {
            for key in server.keys().iter().filter(|key| key.ends_with(name)) {
                server.command(&["DEL", key]);
            }
        }
    }
    let _proxy = Proxy::over_urls(&bench.nodes.urls(), &[]).await.ready().await;
    assert!(
        eventually(SOON, async || ["writer", "reader", "permit"].map(nodes_with) == [0; 3]).await
    );
    assert_eq!(["held", "read"].map(nodes_with), [2; 2]);
}
