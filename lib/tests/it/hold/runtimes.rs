//! Hazard: a request fails because the runtime ends in which a shared client was built, as in parallel tests.

use tokio::runtime::Builder;

use crate::support::prelude::*;

/// Ends the client's runtime while the servers have requests that they have not answered.
async fn end_during_requests(nodes: usize, mut first: Builder, stays: bool) {
    let cluster = RedisCluster::start(nodes);
    let builder = builder(&cluster).node_timeout(SLOW_STEP).initialise_new(Some(MAX_LEASE));
    let builder = if stays { builder.in_current_runtime() } else { builder };
    let (built, client) = tokio::sync::oneshot::channel();
    let (end, ended) = tokio::sync::oneshot::channel::<()>();
    let first = std::thread::spawn(move || {
        first.enable_all().build().unwrap().block_on(async {
            built.send(builder.connect().await.unwrap()).unwrap();
            let _ = ended.await;
        });
    });
    let client = client.await.unwrap();
    let guard = client.mutex("released").lock().await.unwrap();
    let reader = client.rw_lock("read").read().await.unwrap();
    let job = client.mutex("job").min_hold(MINUTE).lock().await.unwrap();
    let grant = client.acquire("extended", once().lease(MINUTE)).await.unwrap();
    let tried = client.mutex("tried");

    cluster.servers().iter().for_each(RedisServer::pause);
    let ending = async {
        sleep(ms(100)).await;
        drop(end);
        sleep(ms(100)).await;
        cluster.servers().iter().for_each(RedisServer::resume);
    };
    let requests = async {
        tokio::try_join!(
            guard.release(),
            reader.release(),
            job.release(),
            client.extend(&grant, MINUTE),
            client.acquire("acquired", once()),
            client.status("extended"),
            tried.try_lock(),
        )
    };
    let (.., status, taken) = tokio::join!(Box::pin(requests), ending).0.unwrap();
    assert!(status.holder.is_some() && taken.is_some());
    for (name, is_free) in [("released", true), ("read", true), ("job", false)] {
        assert_eq!(client.mutex(name).try_lock().await.unwrap().is_some(), is_free, "{name}");
    }
    first.join().unwrap();
}

#[tokio::test]
async fn requests_outlast_the_runtime_of_their_client() {
    for (nodes, stays) in [(1, false), (3, false), (1, true), (3, true)] {
        for first in [Builder::new_current_thread(), Builder::new_multi_thread()] {
            Box::pin(end_during_requests(nodes, first, stays)).await;
        }
    }
}
