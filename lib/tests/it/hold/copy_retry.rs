//! Hazard: a node of a lock hangs, and a rival's attempt has the free nodes just when an extension fills them.

use everlock::internal::NewLease;

use crate::support::over;
use crate::support::prelude::*;

const LONG: Duration = Duration::from_secs(2);

/// A lock on three of five nodes. The times count from its extension, a second after the grant.
struct Scene {
    options: AcquireOptions,
    /// How long the rival has the other two nodes.
    taken: Duration,
    /// How long the first node hangs. The node timeout is 300 ms.
    hangs: Duration,
    /// The round trip to the second node.
    latency: Duration,
}

impl Scene {
    fn new() -> Self {
        Self { options: once(), taken: LONG, hangs: LONG, latency: Duration::ZERO }
    }

    /// Returns the time that one extension takes, and the number of its rounds.
    async fn extend(self) -> Result<(Duration, usize), Error> {
        let (world, _, _) = pair_of_format(3, 5).await;
        let links = world.links(LONG);
        let client = over(&links).clock(Arc::new(world.clock())).node_timeout(ms(300));
        let client = client.entropy(Arc::new(Dice::new(3))).connect().await.unwrap();
        links[3..].iter().for_each(|node| node.always(Mishap::Refused(FaultKind::Refused)));
        let grant = client.acquire("r", self.options).await.unwrap();
        links[0].always(Mishap::Stopped);
        let rounds = Arc::new(Mutex::new(0));
        let counted = Arc::clone(&rounds);
        links[1].plan(move |command| {
            // To delete stale keys, the client also sends extensions, without a lease.
            let is_round = matches!(command, Op::Extend { lease: NewLease::AtLeast(it), .. } | Op::ExtendShare { lease: NewLease::AtLeast(it), .. } if !it.is_zero());
            *counted.lock().unwrap() += usize::from(is_round);
            (!self.latency.is_zero()).then_some(Mishap::ReplyDelayed(self.latency))
        });
        sleep(SECOND).await;
        let number = world.clock().wall().as_micros();
        let on_free_nodes = |command| {
            for node in &world.memory[3..] {
                node.apply(&command);
            }
        };
        on_free_nodes(acquire_command("r", "rival", number));
        links[3..].iter().for_each(FaultyNode::heal);
        let undo = async {
            sleep(self.taken).await;
            on_free_nodes(undo_command("r", "rival", number));
        };
        let heal = async {
            sleep(self.hangs).await;
            links[0].heal();
        };
        let extend = async {
            let started = tokio::time::Instant::now();
            client.extend(&grant, MINUTE).await?;
            Ok((started.elapsed(), *rounds.lock().unwrap()))
        };
        tokio::join!(extend, undo, heal).0
    }
}

#[tokio::test(start_paused = true)]
async fn one_extension_fills_the_free_nodes_after_the_attempt() {
    for options in
        [once(), once().fifo(true), once().shared(), once().permits(1), once().permits(3)]
    {
        for taken in [301, 310, 350].map(ms) {
            let scene = Scene { options: options.clone(), taken, ..Scene::new() };
            let (took, _) = scene.extend().await.unwrap();
            assert!(took >= taken && took <= ms(375), "{took:?} for {taken:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_node_counts_as_soon_as_it_answers_again() {
    for hangs in [335, 550].map(ms) {
        let (took, rounds) = Scene { hangs, ..Scene::new() }.extend().await.unwrap();
        assert!(took == hangs && (3..=8).contains(&rounds), "{rounds} rounds in {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn distant_nodes_get_fewer_tries() {
    let scene = Scene { hangs: ms(550), latency: ms(30), ..Scene::new() };
    assert_eq!(scene.extend().await.unwrap(), (ms(550), 4));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_expires_between_the_tries_is_lost() {
    let scene = Scene { options: once().lease(ms(1_350)), taken: ms(350), ..Scene::new() };
    assert_lost(&scene.extend().await);
}
