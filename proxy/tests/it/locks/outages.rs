//! A wait for a lock continues through an outage of the nodes or the proxy.

use everlock_testkit::{Door, FaultProxy, ProcessUnderTest, ReservedPort, Signal, eventually};

use super::{Bench, Mode};
use crate::support::{BINARY, Proxy, SOON, words};

async fn until_waiting(process: &mut ProcessUnderTest) {
    process.wait_for_line(|line| line.contains("still waiting"), SOON).await;
}

async fn succeeds(mut process: ProcessUnderTest) {
    let status = process.wait_exit(SOON).await;
    assert!(status.success(), "{}", process.output());
    assert_eq!(process.output().matches("still waiting").count(), 1, "{}", process.output());
}

async fn gives_up(mut process: ProcessUnderTest) {
    let status = process.wait_exit(SOON).await;
    assert_eq!((status.code(), &*process.stdout()), (Some(1), ""), "{}", process.output());
}

#[tokio::test]
async fn a_wait_outlasts_an_outage_of_the_nodes() {
    let outage = async |mode| {
        let bench = Bench::start(mode).await;
        (0..3).for_each(|node| bench.nodes.pause(node));
        let mut waiting = [&[][..], &["--wait", "10m"], &["--fifo"]]
            .map(|flags| bench.lock(flags, "mkdir $DIR/held && sleep 0.1 && rmdir $DIR/held"));
        let limited = [&["--patience", "1s"][..], &["--if-held", "skip"], &["--wait", "1s"]];
        for process in limited.map(|flags| bench.lock(flags, "echo ran")) {
            gives_up(process).await;
        }
        for process in &mut waiting {
            until_waiting(process).await;
            process.signal(Signal::USR1);
        }
        (0..3).for_each(|node| bench.nodes.resume(node));
        for process in waiting {
            succeeds(process).await;
        }
    };
    tokio::join!(outage(Mode::Nodes), outage(Mode::Proxy));
}

#[tokio::test]
async fn a_wait_outlasts_a_proxy_that_is_down_or_hangs() {
    let port = ReservedPort::take();
    let mut hung = Proxy::dev("", &[]).await;
    hung.process.signal(Signal::STOP);
    let mut waiting = [port.addr(), hung.addr].map(|addr| {
        let line = format!("lock k --base-url http://{addr} -- true");
        ProcessUnderTest::spawn(BINARY, &words(&line), &[])
    });
    for process in &mut waiting {
        until_waiting(process).await;
    }
    hung.process.signal(Signal::CONT);
    let _started =
        Proxy::spawn(&words(&format!("serve --dev --listen {}", port.addr())), &[]).await;
    for process in waiting {
        succeeds(process).await;
    }
}

#[tokio::test]
async fn the_default_lease_fits_the_maximum_of_nodes_that_were_down_at_the_start() {
    let nodes = everlock_testkit::RedisCluster::start(3);
    let (status, output) =
        crate::support::cluster("init", &nodes.urls(), &["--max-lease", "5s"]).await;
    assert!(status.success(), "{output}");
    (0..3).for_each(|node| nodes.pause(node));
    let env = [("EVERLOCK_NODES", &*nodes.urls().join(" "))];
    let mut waiting = ProcessUnderTest::spawn(BINARY, &words("lock k -- true"), &env);
    until_waiting(&mut waiting).await;
    (0..3).for_each(|node| nodes.resume(node));
    succeeds(waiting).await;
}

#[tokio::test]
async fn a_command_that_does_not_wait_retries_the_nodes_within_its_patience() {
    let bench = Bench::with_nodes(1, Mode::Nodes).await;
    let link = FaultProxy::in_front_of(&bench.nodes[0]).await;
    link.door(Door::Reset).await;
    let flags = format!("--node {} --if-held skip --patience 1m", link.url());
    let mut job = bench.lock(&words(&flags), "echo ran");
    assert!(eventually(SOON, async || link.connections() > 3).await, "{}", job.output());
    link.heal().await;
    let status = job.wait_exit(SOON).await;
    assert_eq!((status.code(), &*job.stdout()), (Some(0), "ran\n"), "{}", job.output());
}
