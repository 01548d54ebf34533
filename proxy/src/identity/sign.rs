//! Tells operators of the sign that a proxy with API keys keeps on the nodes, since it stops other teams' programs.

use std::time::Duration;

use everlock::internal::scope::sign_of_api_keys;
use everlock::internal::{DEFAULT_IDENTITY, DataNode};
use futures_util::future::join_all;

/// Whom the sign of this global prefix refuses, and the cure.
pub(crate) fn effect_of_sign(global_prefix: &str) -> String {
    format!(
        "a proxy on these servers requires API keys, so each client that connects to them directly, with the global \
         prefix {global_prefix} and without an identity, is refused at its next start. To keep the locks of such a \
         client, add `identity={DEFAULT_IDENTITY}` to the parameters of its URL"
    )
}

/// Whether one of the nodes that answer within this time has the sign of this global prefix.
pub(crate) async fn has_sign(nodes: &[DataNode], global_prefix: &str, time: Duration) -> bool {
    let key = sign_of_api_keys(global_prefix);
    let read = async |node: &DataNode| {
        let mut connection = node.connect().await?;
        redis::cmd("GET").arg(node.key(&key)).query_async::<Option<Vec<u8>>>(&mut connection).await
    };
    let answers = join_all(nodes.iter().map(|node| DataNode::within(time, read(node)))).await;
    answers.iter().any(|answer| matches!(answer, Some(Ok(Some(_)))))
}
