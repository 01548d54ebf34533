//! Hazard: a quorum that is counted wrongly.
//!
//! The tests compare the client's results with oracles that were written by hand from the protocol. They
//! cover one to seven nodes, each set of nodes that are up, and several ways in which the others can be down.

use everlock::testing::NodeState;

use crate::support::prelude::*;

/// The ways in which a node can be down. With the last two, it still executes requests.
const DOWN: [Mishap; 4] = [
    Mishap::Refused(FaultKind::Refused),
    Mishap::RequestLost,
    Mishap::ReplyLost,
    Mishap::Cut(FaultKind::Disconnected),
];

/// The state of a node before the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Ours,
    Others,
    Nothing,
    Silence,
}

/// The states of all nodes.
#[derive(Clone, Debug, Default)]
struct Answers(Vec<Answer>);

impl Answers {
    fn count(&self, of: Answer) -> usize {
        self.0.iter().filter(|answer| **answer == of).count()
    }

    /// Whether this is more than half of the nodes.
    fn is_quorum(&self, some: usize) -> bool {
        some * 2 > self.0.len()
    }

    /// The rule for releases, with d nodes that deleted the lock, u without a reply and o with another holder:
    /// unavailable if u ≥ q; else released if d ≥ 1 and d + u ≥ q; else held by another if o ≥ q; else not held.
    fn release_oracle(&self) -> &'static str {
        let (deleted, unanswered) = (self.count(Answer::Ours), self.count(Answer::Silence));
        if self.is_quorum(unanswered) {
            "unavailable"
        } else if deleted >= 1 && self.is_quorum(deleted + unanswered) {
            "done"
        } else if self.is_quorum(self.count(Answer::Others)) {
            "held_by_another"
        } else {
            "not_held"
        }
    }

    /// The rule for extensions, with c nodes that confirm, u without a reply and o with another holder:
    /// extended if c ≥ q; else unavailable if c + u ≥ q; else held by another if o ≥ q; else not held.
    fn extend_oracle(&self) -> &'static str {
        let (confirming, unanswered) = (self.count(Answer::Ours), self.count(Answer::Silence));
        if self.is_quorum(confirming) {
            "done"
        } else if self.is_quorum(confirming + unanswered) {
            "unavailable"
        } else if self.is_quorum(self.count(Answer::Others)) {
            "held_by_another"
        } else {
            "not_held"
        }
    }
}

/// The code of the error, or `done`.
fn outcome<T>(result: &Result<T, Error>) -> &'static str {
    result.as_ref().err().map_or("done", Error::code)
}

/// Every way to give each of `nodes` nodes one of these answers.
fn assignments(nodes: usize, answers: &[Answer]) -> Vec<Answers> {
    let mut all = vec![Answers::default()];
    for _ in 0..nodes {
        let longer = |(shorter, answer): (&Answers, &Answer)| {
            let mut longer = shorter.clone();
            longer.0.push(*answer);
            longer
        };
        let pairs =
            all.iter().flat_map(|so_far| answers.iter().map(move |answer| (so_far, answer)));
        all = pairs.map(longer).collect();
    }
    all
}

fn owner(id: &str) -> OwnerId {
    OwnerId::new(id).unwrap()
}

/// Brings new nodes into these states. Returns them, and a client.
async fn arranged(answers: &Answers, down: Mishap) -> (World, Redlock) {
    let (world, client) = simulated(answers.0.len()).await;
    let now = world.clock().wall().as_micros();
    for ((node, faulty), answer) in world.memory.iter().zip(&world.faulty).zip(&answers.0) {
        let owner = match answer {
            Answer::Ours => "ours",
            Answer::Others => "others",
            Answer::Nothing => continue,
            Answer::Silence => {
                faulty.always(down);
                continue;
            }
        };
        let vote = node.apply(&acquire_command("r", owner, now)).vote;
        assert_eq!(vote, Vote::Granted);
    }
    (world, client)
}

#[tokio::test(start_paused = true)]
async fn an_acquire_needs_more_than_half_of_the_nodes() {
    for nodes in 1..=7 {
        for down in DOWN {
            for answers in assignments(nodes, &[Answer::Nothing, Answer::Silence]) {
                let (world, client) = arranged(&answers, down).await;
                let result = client.acquire("r", once()).await;
                let up = answers.count(Answer::Nothing);
                let what = format!("{answers:?}, down: {down:?}");
                let expected = if answers.is_quorum(up) { "done" } else { "unavailable" };
                assert_eq!(outcome(&result), expected, "{what}");
                if let Ok(grant) = &result {
                    sleep(ms(1)).await;
                    assert!(world.held_by("r", grant.owner()) >= up, "{what}");
                    assert!(grant.is_valid(), "{what}");
                } else {
                    // The undo reaches nodes that are up at once …
                    sleep(ms(50)).await;
                    for (node, answer) in world.memory.iter().zip(&answers.0) {
                        let locks = node.read(NodeState::locks);
                        assert!(*answer == Answer::Silence || locks == 0, "{what}");
                    }
                }
                // … and all others within a second after they are back.
                world.heal();
                if let Ok(grant) = &result {
                    client.release(grant).await.unwrap();
                }
                sleep(SECOND).await;
                assert_eq!(world.left(), 0, "{what}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_acquire_needs_more_than_half_of_the_nodes_to_be_free() {
    for nodes in 1..=5 {
        for answers in assignments(nodes, &[Answer::Others, Answer::Nothing, Answer::Silence]) {
            let (world, client) = arranged(&answers, Mishap::RequestLost).await;
            let result = client.acquire("r", once()).await;
            let is_free = answers.is_quorum(answers.count(Answer::Nothing));
            let others = answers.count(Answer::Others);
            let answered = answers.is_quorum(nodes - answers.count(Answer::Silence));
            match &result {
                Ok(grant) => {
                    assert!(is_free, "{answers:?}");
                    client.release(grant).await.unwrap();
                }
                Err(Error::Unavailable { .. }) => assert!(!answered, "{answers:?}"),
                Err(Error::Contended { retry_after, .. }) => {
                    // With an even number of nodes, half of them are enough to block the lock.
                    let blocked = !answers.is_quorum(nodes - others);
                    assert!((answered || blocked) && !is_free, "{answers:?}");
                    let known = retry_after.is_none_or(|after| after <= MINUTE);
                    assert!(known, "{retry_after:?}");
                }
                Err(other) => panic!("{answers:?}: {other}"),
            }
            world.heal();
            sleep(SECOND).await;
            // The other holder keeps its lock, and none of our locks is left.
            let left = (world.held_by("r", &owner("others")), world.left());
            assert_eq!(left, (others, others), "{answers:?}");
        }
    }
}

/// Runs a test for each way to bring up to five nodes into these states. The test gets the nodes, a client,
/// our owner, the states, and their description.
async fn in_each_state(test: impl AsyncFn(&World, &Redlock, &OwnerId, &Answers, String)) {
    let all = [Answer::Ours, Answer::Others, Answer::Nothing, Answer::Silence];
    for nodes in 1..=5 {
        for down in DOWN {
            for answers in assignments(nodes, &all) {
                let (world, client) = arranged(&answers, down).await;
                let what = format!("{answers:?}, down: {down:?}");
                test(&world, &client, &owner("ours"), &answers, what).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn extensions_follow_the_counting_rule() {
    in_each_state(async |world, client, ours, answers, what| {
        let resource = Resource::new("r").unwrap();
        let result = client.extend((&resource, ours), SECOND).await;
        assert_eq!(outcome(&result), answers.extend_oracle(), "{what}");
        if let Ok(extended) = &result {
            let left = extended.remaining();
            let is_right = left + ms(602) + SECOND >= MINUTE && left < MINUTE + SECOND;
            assert!(is_right, "{what}: {extended:?}");
        }
        world.heal();
        sleep(SECOND).await;
        // An extension restores all lost values, and replaces stale ones. A failed one restores none. It deletes our values
        // only if a quorum has replied that it has none of them.
        let lacking = answers.count(Answer::Others) + answers.count(Answer::Nothing);
        let expected = match result {
            Ok(_) => world.memory.len(),
            Err(_) if answers.is_quorum(lacking) => 0,
            Err(_) => answers.count(Answer::Ours),
        };
        assert_eq!(world.held_by("r", ours), expected, "{what}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn releases_follow_the_counting_rule_and_leave_no_lock() {
    in_each_state(async |world, client, ours, answers, what| {
        let resource = Resource::new("r").unwrap();
        let result = client.release((&resource, ours)).await;
        assert_eq!(outcome(&result), answers.release_oracle(), "{what}");
        world.heal();
        sleep(SECOND).await;
        assert_eq!(world.held_by("r", ours), 0, "{what}");
        assert_eq!(world.left(), answers.count(Answer::Others), "{what}");
    })
    .await;
}
