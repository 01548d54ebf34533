//! Finds the global prefix of running proxies, so that an API key is not deleted under a wrong one.

use std::sync::LazyLock;

use futures_util::future::join_all;

use super::script::{Script, script};
use super::store::{Node, Store};

/// Each page has about 1,000 keys. On a larger node, the search may find nothing.
const MAX_PAGES: usize = 100;

static SCAN: LazyLock<Script> = LazyLock::new(|| {
    script(
        "return {node_prefix, redis.call('SCAN', ARGV[1], 'MATCH', node_pattern .. ARGV[2], 'COUNT', 1000)}",
    )
});

/// The global prefix of a running proxy that accepts the secret with this name. `None` if none was found,
/// also because the nodes don't allow `SCAN`.
pub(crate) async fn prefix_in_use(store: &Store, secret: &str) -> Option<String> {
    let suffix = format!("~accepting:{secret}");
    let searches = store.nodes().iter().map(|node| search(node, &suffix));
    join_all(searches).await.into_iter().flatten().next()
}

/// The beginning of a key that ends with this suffix.
async fn search(node: &Node, suffix: &str) -> Option<String> {
    let mut cursor = "0".to_owned();
    for _ in 0..MAX_PAGES {
        let mut script = SCAN.arg(&cursor);
        script.arg(format!("*{suffix}"));
        let (start, (next, keys)): (String, (String, Vec<String>)) =
            node.call(&script).await.ok()?;
        // The name of a client's lock may have the same end, but has a colon before it.
        let mut prefixes =
            keys.iter().filter_map(|key| key.strip_prefix(&start)?.strip_suffix(suffix));
        let prefix = prefixes.find_map(|prefix| crate::settings::global_prefix(prefix).ok());
        if prefix.is_some() || next == "0" {
            return prefix;
        }
        cursor = next;
    }
    None
}
