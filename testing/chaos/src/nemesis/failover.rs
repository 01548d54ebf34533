//! A stale replica takes over a node's address, and later the first server gets it back.
//!
//! Between the two, the first server keeps running with its old data. The replica ends with the fault.

use everlock_testkit::{Dice, FaultProxy, RedisServer, eventually};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{BACK_WITHIN, LONGEST_STOP, Nemesis, NodeFault};
use crate::servers::PERSISTENCE;

impl Nemesis {
    pub(super) async fn fail_over(&self, node: usize, kind: NodeFault, dice: &Dice) {
        let server = &self.world.nodes()[node];
        let starting = move || PERSISTENCE[node].configure(RedisServer::builder()).start();
        let replica = spawn_blocking(starting).await.unwrap();
        let links = self.world.links[node].iter().chain(self.world.own_links.get(node));
        let mut links: Vec<_> = links.collect();
        links.rotate_left(dice.index(3));
        let keeps_answering = kind == NodeFault::OldServerAnswers;

        follow(&replica, server, dice).await;
        promote(&replica, dice).await;
        self.note(format!("node {node}: its address moves to the replica"));
        move_links(&links, &replica, keeps_answering, dice).await;
        // Otherwise the address may move back during the rebuild.
        if !dice.one_in(4) {
            self.until_back(node, true).await;
        }
        sleep(dice.mostly_short(10, LONGEST_STOP)).await;

        if kind == NodeFault::Failback || keeps_answering && dice.one_in(2) {
            self.note(format!("node {node}: the first server follows the replica"));
            follow(server, &replica, dice).await;
            promote(server, dice).await;
            // With this file, the server would restart with old data, and never again without any.
            if !dice.one_in(3) {
                let _ = std::fs::remove_file(server.dir().join("dump.rdb"));
            }
        }
        self.note(format!("node {node}: its address moves back"));
        move_links(&links, server, keeps_answering, dice).await;
        spawn_blocking(move || drop(replica)).await.unwrap();
    }
}

/// Makes a server a replica, and waits until it has the data.
async fn follow(replica: &RedisServer, primary: &RedisServer, dice: &Dice) {
    replica.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    let is_up =
        async || replica.command(&["INFO", "replication"]).contains("master_link_status:up");
    assert!(eventually(BACK_WITHIN, is_up).await, "no replication: {}", replica.log());
    sleep(dice.millis(0, 300)).await;
}

/// Ends the replication, and lets the data get old.
async fn promote(replica: &RedisServer, dice: &Dice) {
    replica.command(&["REPLICAOF", "NO", "ONE"]);
    sleep(dice.mostly_short(1, 2_000)).await;
}

/// Leads the addresses to another server. If the old one keeps answering, open connections stay, and the
/// addresses move one after the other, as with caches of DNS.
async fn move_links(links: &[&FaultProxy], to: &RedisServer, keeps_answering: bool, dice: &Dice) {
    for link in links {
        link.move_to(to);
        if !keeps_answering || dice.one_in(3) {
            link.reset_connections();
        }
        if keeps_answering {
            sleep(dice.mostly_short(10, 2_000)).await;
        }
    }
}
