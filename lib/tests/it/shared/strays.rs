//! Hazard: a node keeps a permit that the quorum did not grant, so that it fails for the holder of that permit.

use crate::support::prelude::*;

const HOLDERS: &str = "r~holders";

fn field(grant: &Grant) -> String {
    format!("s{}", grant.owner().as_str())
}

/// The permits of a holder on a server, or `-`.
fn permits_on(server: &RedisServer, grant: &Grant) -> String {
    let has_entry = server.command(&["HEXISTS", HOLDERS, &field(grant)]) == "1";
    let entry = has_entry.then(|| server.command(&["HGET", HOLDERS, &field(grant)]));
    entry.map_or("-".into(), |entry| entry.rsplit(' ').next().unwrap().into())
}

fn permit_number(grant: &Grant) -> String {
    grant.permit().unwrap().to_string()
}

/// Gives a holder's entry these permits, as an attempt, a copy or a rebuild may.
fn set_permits(server: &RedisServer, grant: &Grant, permits: &[&str]) {
    let (field, mut permits) = (field(grant), permits.to_vec());
    permits.sort_unstable();
    let entry = server.command(&["HGET", HOLDERS, &field]);
    let (rest, before) = entry.rsplit_once(' ').unwrap();
    server.command(&["HSET", HOLDERS, &field, &format!("{rest} {}", permits.join(","))]);
    assert_eq!(server.command(&["ZREM", "r~slots", &format!("{before}{field}")]), "1");
    for permit in permits {
        server.command(&["ZADD", "r~slots", permit, &format!("{permit}{field}")]);
    }
}

async fn is_everywhere(cluster: &RedisCluster, grant: &Grant) -> bool {
    let servers = cluster.servers();
    eventually(SLOW_STEP, async || {
        servers.iter().all(|it| permits_on(it, grant) == permit_number(grant))
    })
    .await
}

/// A permit of two, on all nodes.
async fn permit(cluster: &RedisCluster, client: &Redlock) -> Grant {
    let grant = client.acquire("r", once().permits(2)).await.unwrap();
    assert!(is_everywhere(cluster, &grant).await);
    grant
}

fn other_permit(grant: &Grant) -> String {
    (3 - grant.permit().unwrap()).to_string()
}

fn by_name(grant: &Grant) -> LockRef {
    LockRef::from((grant.resource(), grant.owner())).permits(2)
}

#[tokio::test]
async fn an_extension_deletes_a_stray_permit() {
    let (cluster, client) = real(5).await;
    for has_grant in [true, false] {
        let grant = permit(&cluster, &client).await;
        set_permits(&cluster[0], &grant, &[&permit_number(&grant), &other_permit(&grant)]);
        set_permits(&cluster[1], &grant, &[&other_permit(&grant)]);
        let held = if has_grant { LockRef::from(&grant) } else { by_name(&grant) };
        client.extend(held, MINUTE).await.unwrap();
        assert!(is_everywhere(&cluster, &grant).await, "with a grant: {has_grant}");
        let other = permit(&cluster, &client).await;
        for grant in [grant, other] {
            client.release(&grant).await.unwrap();
        }
        nothing_left(&cluster).await;
    }
}

#[tokio::test]
async fn holders_with_each_others_permits_on_two_nodes_survive_the_loss_of_two_others() {
    let (cluster, client) = real(5).await;
    let both = [permit(&cluster, &client).await, permit(&cluster, &client).await];
    for (node, grant) in [0, 1].into_iter().flat_map(|node| both.iter().map(move |it| (node, it))) {
        set_permits(&cluster[node], grant, &[&other_permit(grant)]);
    }
    for grant in &both {
        client.extend(grant, MINUTE).await.unwrap();
    }
    assert!(is_everywhere(&cluster, &both[0]).await && is_everywhere(&cluster, &both[1]).await);
    cluster.kill(3);
    cluster.kill(4);
    for grant in &both {
        client.extend(by_name(grant), MINUTE).await.unwrap();
    }
}

#[tokio::test]
async fn no_extension_counts_for_a_stray_permit_alone() {
    for has_grant in [true, false] {
        let (cluster, client) = real(3).await;
        let grant = permit(&cluster, &client).await;
        set_permits(&cluster[0], &grant, &[&permit_number(&grant), &other_permit(&grant)]);
        set_permits(&cluster[1], &grant, &[&other_permit(&grant)]);
        cluster.kill(2);
        assert_unavailable(&client.extend(by_name(&grant), MINUTE).await);
        let stated = by_name(&grant).valid_until(grant.valid_until());
        client
            .extend(if has_grant { LockRef::from(&grant) } else { stated }, MINUTE)
            .await
            .unwrap();
        assert!(
            [0, 1]
                .iter()
                .all(|node| permits_on(&cluster[*node], &grant).contains(&permit_number(&grant)))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebuild_keeps_no_stray_permit() {
    for nodes in [3, 5] {
        let (cluster, client) = real(nodes).await;
        let grant = permit(&cluster, &client).await;
        set_permits(&cluster[0], &grant, &[&other_permit(&grant)]);
        cluster.kill(1);
        cluster.restart(1);
        assert!(eventually(SLOW_STEP, async || permits_on(&cluster[1], &grant) != "-").await);
        if nodes == 3 {
            // With two peers, either permit may be the granted one, until the attempt is undone.
            cluster[0].command(&["DEL", "r"]);
        }
        assert!(all_vote(&client, SLOW_STEP).await);
        assert_eq!(permits_on(&cluster[1], &grant), permit_number(&grant), "of {nodes} nodes");
    }
}
