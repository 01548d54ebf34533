//! A network partition: the leader that can't reach a quorum loses its lease before another process can
//! become the leader.
//!
//! `cargo run -p everlock --example split_brain`

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use everlock::Redlock;
use everlock::clock::SystemClock;
use everlock::cluster::Cluster;
use everlock::internal::SystemEntropy;
use everlock::lease::redlock::RedlockLease;
use everlock::lease::{Lease, LeaseOptions};
use everlock::testing::prelude::*;
use everlock::testing::{MemoryNode, Node};
use everlock_testkit::nodes::faulty::{FaultyNode, Mishap};

const TTL: Duration = Duration::from_secs(2);

/// One side of the partition, with its connections to the five nodes.
struct Half {
    ways: Vec<Arc<FaultyNode>>,
    lease: RedlockLease,
}

impl Half {
    async fn of(nodes: &[Arc<dyn Node>], name: &str) -> Result<Self, Box<dyn Error>> {
        let ways: Vec<_> = nodes.iter().cloned().map(FaultyNode::new).map(Arc::new).collect();
        let through = ways.iter().map(|way| way.clone() as Arc<dyn Node>);
        let redlock = Redlock::builder().nodes(through).connect().await?;
        let options = LeaseOptions::builder("leader", name).ttl(TTL);
        let lease = redlock.lease(options.build()?)?;
        Ok(Self { ways, lease })
    }

    /// Cuts the connections to all other nodes.
    fn keep_only(&self, nodes: std::ops::Range<usize>) {
        for (number, way) in self.ways.iter().enumerate() {
            if !nodes.contains(&number) {
                way.always(Mishap::RequestLost);
            }
        }
    }

    fn heal(&self) {
        self.ways.iter().for_each(|way| way.heal());
    }
}

/// Cuts the leader off from the quorum, and waits until the other side leads. Returns the tokens of both.
pub(crate) async fn demonstrate() -> Result<[String; 2], Box<dyn Error>> {
    let clock = Arc::new(SystemClock);
    let node = |number| Arc::new(MemoryNode::new(&format!("node-{number}"), clock.clone()));
    let nodes: Vec<_> = (1..=5).map(|number| node(number) as Arc<dyn Node>).collect();
    let cluster = Cluster::of(nodes.clone(), clock.clone(), Arc::new(SystemEntropy));
    cluster.init_with(everlock::cluster::InitOptions::new().new_servers(true)).await?;
    let (minor, major) = (Half::of(&nodes, "minor").await?, Half::of(&nodes, "major").await?);

    let first = minor.lease.acquire_with_token().await?.ok_or("it is free")?;
    let _subscription =
        minor.lease.on_lost(Box::new(|reason| println!("minor must stop: {reason:?}")));
    println!("minor leads under {first}");
    assert!(!major.lease.acquire().await?);

    println!("the network is cut: minor reaches two nodes, major three");
    minor.keep_only(0..2);
    major.keep_only(2..5);
    let second = loop {
        assert!(!(minor.lease.check_alive() && major.lease.check_alive()), "two leaders");
        // After an error, the leader is unknown. Try again.
        if let Ok(Some(token)) = major.lease.acquire_with_token().await {
            break token;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    println!("major leads under {second}");
    assert!(!minor.lease.check_alive() && major.lease.check_alive());
    assert!(second > first, "storage refuses late writes of minor");

    println!("the network works again");
    minor.heal();
    major.heal();
    assert!(!minor.lease.acquire().await?, "minor follows");
    major.lease.release().await?;
    minor.lease.release().await?;
    Ok([first.to_string(), second.to_string()])
}

#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "tests run the parts of it")]
async fn main() -> Result<(), Box<dyn Error>> {
    demonstrate().await.map(drop)
}
