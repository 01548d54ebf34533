//! The scripts and the in-memory node give the same slots and refusals to random requests.

use std::collections::BTreeMap;

use crate::operator::listing::listed;
use crate::support::prelude::*;

/// The outcome of one random operation, in words.
async fn step(client: &Redlock, dice: &Dice, step: u64) -> String {
    // A new lock now and then ends the states in which all requests are refused.
    let name = Resource::new(format!("a:r{}", step / 25)).unwrap();
    let owner = OwnerId::new(format!("owner {}", dice.below(5))).unwrap();
    let (as_owner, named) = (once().owner(owner.clone()), LockRef::from((&name, &owner)));
    let total = [2, 3, 5][dice.index(3)];
    let (kind, options) = match dice.below(16) {
        0 => ("plain", as_owner),
        1..=3 => ("permit", as_owner.permits(total)),
        4 => ("take", as_owner.permits(total).take(2)),
        5 => ("shared", as_owner.shared()),
        6 => ("upgradable", as_owner.upgradable()),
        7 | 8 => ("upgrade", as_owner.upgrade()),
        9 | 10 => ("downgrade", as_owner.downgrade()),
        other => {
            let named = if dice.one_in(3) { named } else { named.permits(total) };
            let (kind, result) = match other {
                11 | 12 => ("extend", client.extend(named, MINUTE).await.map(drop)),
                _ => ("release", client.release(named).await.map(drop)),
            };
            return format!("{kind} {}", result.map_or_else(|error| error.code(), |()| "ok"));
        }
    };
    match client.acquire(&name, options).await {
        Ok(grant) => format!("{kind} ok: {:?}", grant.permits()),
        Err(error) => format!("{kind} {}", error.code()),
    }
}

#[tokio::test]
async fn both_nodes_give_the_same_answers() {
    let cluster = RedisCluster::start(1);
    let real = builder(&cluster)
        .node_timeout(SLOW_STEP)
        .initialise(Some(MAX_LEASE))
        .connect()
        .await
        .unwrap();
    let memory = bare().memory_nodes(1).connect().await.unwrap();
    let (dice, mut counts) = ([Dice::new(7), Dice::new(7)], BTreeMap::<String, u32>::new());
    for number in 0..2_500 {
        let (expected, found) =
            (step(&memory, &dice[0], number).await, step(&real, &dice[1], number).await);
        assert_eq!(expected, found, "step {number}");
        *counts.entry(found.split(':').next().unwrap().to_owned()).or_default() += 1;
    }
    for kind in [
        "plain",
        "permit",
        "take",
        "shared",
        "upgradable",
        "upgrade",
        "downgrade",
        "extend",
        "release",
    ] {
        let outcomes = counts.keys().filter(|key| key.starts_with(&format!("{kind} ")));
        assert!(
            outcomes.count() >= 2 && counts.contains_key(&format!("{kind} ok")),
            "{kind}: {counts:#?}"
        );
    }
}

/// A node stores such a holder apart from the others, until anything else happens to the lock.
#[tokio::test]
async fn a_holder_that_comes_and_goes_counts_like_any_other() {
    let cluster = RedisCluster::start(1);
    let client = builder(&cluster).global_prefix("Evermind").node_timeout(SLOW_STEP);
    let client = client.initialise(Some(MAX_LEASE)).connect().await.unwrap();
    let server = &cluster.servers()[0];
    let permit = |lease| once().permits(2).lease(lease);
    let key = |suffix| format!("Evermind{suffix}:anonymous:s");
    let left = || Duration::from_millis(server.command(&["PTTL", &key("")]).parse().unwrap());
    let stays = client.acquire("s", permit(MINUTE / 2)).await.unwrap();
    let come_and_go = async || loop {
        let grant = client.acquire("s", permit(MINUTE)).await.unwrap();
        if server.command(&["HGET", &key("~holders"), "newest"]).ends_with(grant.owner().as_str()) {
            assert!(left() > MINUTE / 2);
            return grant;
        }
        client.release(&grant).await.unwrap();
    };
    for then in ["nothing", "list", "extend", "rival", "full"] {
        let grant = timeout(SLOW_STEP, come_and_go()).await.unwrap();
        match then {
            "list" => assert_eq!(listed(&client, "s").await[0].holders.len(), 2),
            "extend" => _ = client.extend(&grant, MINUTE).await.unwrap(),
            "rival" => drop(client.acquire("s", permit(MINUTE)).await.unwrap_err()),
            "full" => drop(server.command(&["CONFIG", "SET", "maxmemory", "1"])),
            _ => {}
        }
        client.release(&grant).await.unwrap();
        assert!((SECOND..=MINUTE / 2).contains(&left()), "after {then}");
    }
    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    let grant = timeout(SLOW_STEP, come_and_go()).await.unwrap();
    client.release(&stays).await.unwrap();
    assert!(left() > MINUTE / 2);
    client.release(&grant).await.unwrap();
    assert!(!server.keys().iter().any(|key| key.starts_with("Evermind")));
}
