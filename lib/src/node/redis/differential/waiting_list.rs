//! Hazard: `waiting_list.lua` calls the wrong processes. Nodes in memory keep no list, so a table has the expected calls.

use std::time::Duration;

use self::Step::{Hold, Join, Leave, Raw, RollCall, Survey, Wait};
use super::main_lock;
use super::server::{ChannelKind, TestServer};
use crate::node::recovery::{RecoveryOp, Response};
use crate::node::redis::scripts::WAITING_LIST;
use crate::node::redis::server;
use crate::protocol::healing::rebuild::shared_value;
use crate::protocol::waiting::list::{ListCall, Place, PlaceChange};
use crate::time::WallTime;

/// A number is a process, and also the order of its place.
#[derive(Clone, Copy, Debug)]
enum Step {
    Join(u32),
    Leave(u32),
    /// A renewal of a process that has had this rank.
    RollCall(u32, u32),
    /// From now on, the lock is a semaphore with so many permits, of which two are taken.
    Hold(u32),
    /// Milliseconds pass.
    Wait(u64),
    Raw(&'static [&'static str]),
    /// Counts the waiters, as a list of locks does.
    Survey,
}

/// A call is `process:rank/room`. It has a `?` in a roll call, and a `.` if the process is alone.
const STEPS: &[(Step, &str)] = &[
    (Raw(&["SET", "app:a:b c", "held"]), ""),
    (Join(2), "2:0/0."),
    (Join(3), "3:1/0"),
    (Join(4), "4:2/0"),
    (Join(5), "5:3/0"),
    (Join(6), "6:4/0"),
    (Survey, "5"),
    // It does not listen.
    (Join(0), ""),
    // An earlier place displaces the front, but a renewal or a change behind the front concerns nobody else.
    (Join(1), "1:0/0 2:1/0 3:2/0"),
    (Join(1), "1:0/0"),
    (Leave(4), ""),
    (Leave(2), "3:1/0 5:2/0"),
    // A roll call needs a free lock and a list that stands still.
    (RollCall(5, 2), "5:2/0"),
    (Raw(&["DEL", "app:a:b c"]), ""),
    (RollCall(5, 3), "5:2/1"),
    (RollCall(5, 2), "5:2/1 1:0/1? 3:1/1?"),
    (Wait(49), ""),
    (RollCall(5, 2), "5:2/1 1:0/1 3:1/1"),
    (Join(3), "3:1/1"),
    (Wait(1), ""),
    (Join(6), "6:2/1 3:0/1 5:1/1"),
    (Join(1), "1:0/1 3:1/1 5:2/1"),
    // A process that has ended is skipped at once.
    (Raw(&["UNSUBSCRIBE", "everlock~free:app:a:b c~0000000000000003"]), ""),
    (Join(2), "2:1/1 5:2/1"),
    (Join(7), "7:4/1"),
    (Join(8), "8:5/1"),
    (RollCall(8, 5), "8:5/1 1:0/1? 2:1/1? 5:2/1? 6:3/1? 7:4/1?"),
    (Hold(6), ""),
    (Leave(1), "2:0/4 5:1/4 6:2/4 7:3/4"),
    // A process without the permission to publish removes only itself.
    (Raw(&["ACL", "SETUSER", "default", "-publish"]), ""),
    (Join(1), ""),
    (Leave(2), ""),
    (Raw(&["ACL", "SETUSER", "default", "+publish"]), ""),
    (Survey, "4"),
    (Wait(3_001), ""),
    (Survey, "0"),
];

/// The first step with other calls than expected.
pub(super) async fn first_difference(server: &mut TestServer) -> Option<String> {
    let (lock, keys) = (main_lock(), ChannelKind::Plain.keys());
    let mut setup = redis::pipe();
    setup.cmd("ACL").arg(&["SETUSER", "default", "+publish"]);
    for process in 1..=8 {
        setup.cmd("SUBSCRIBE").arg(keys.channel(&lock.of_calls(process)));
    }
    setup.cmd("UNSUBSCRIBE").arg(keys.channel(&lock));
    server.prepare(&setup).await;
    server.reset(ChannelKind::Plain).await;
    let mut run = Run { server, now: WallTime::from_micros(1_800_000_000_000_000), permits: 1 };
    run.take(Wait(0)).await;
    let mut difference = None;
    for (index, (step, expected)) in STEPS.iter().enumerate() {
        let found = run.take(*step).await;
        if found != *expected {
            difference.get_or_insert_with(|| {
                format!("step {index}, {step:?}: {found:?} is not {expected:?}")
            });
        }
    }
    server.prepare(redis::pipe().cmd("SUBSCRIBE").arg(keys.channel(&lock))).await;
    difference
}

struct Run<'a> {
    server: &'a mut TestServer,
    now: WallTime,
    permits: u32,
}

impl Run<'_> {
    async fn take(&mut self, step: Step) -> String {
        match step {
            Join(process) => self.change(process, true, None).await,
            RollCall(process, rank) => self.change(process, true, Some(rank)).await,
            Leave(process) => self.change(process, false, None).await,
            Hold(permits) => {
                self.permits = permits;
                let mut hold = redis::pipe();
                hold.cmd("SET").arg("app:a:b c").arg(shared_value());
                hold.cmd("ZADD").arg(&["app:a~slots:b c", "0", "6", "1", "1sA", "40006", "usual"]);
                hold.cmd("HSET").arg(&["app:a~holders:b c", "newest", "0 6 2sB"]);
                self.server.prepare(&hold).await;
            }
            Wait(millis) => {
                self.now = self.now.plus(Duration::from_millis(millis));
                self.server.stop_clock_at(self.now);
            }
            Raw(words) => self.server.prepare(redis::pipe().cmd(words[0]).arg(&words[1..])).await,
            Survey => {
                return match self.server.recover(RecoveryOp::Survey([main_lock()].into())).await {
                    Ok(Response::Surveyed(locks)) => locks[0].waiters.to_string(),
                    other => format!("{other:?}"),
                };
            }
        }
        let text = |ListCall { serial, rank, room, has_rivals, must_answer }| {
            let sign = if must_answer {
                "?"
            } else if has_rivals {
                ""
            } else {
                "."
            };
            format!("{serial}:{rank}/{room}{sign}")
        };
        let calls = self.server.messages().await.into_iter().map(ListCall::read);
        calls.map(text).collect::<Vec<_>>().join(" ")
    }

    async fn change(&mut self, process: u32, stays: bool, roll_call: Option<u32>) {
        let old = Some(Place::new(process.into(), process, Duration::ZERO));
        let change = PlaceChange {
            old,
            new: old.filter(|_| stays),
            order: process.into(),
            permits: self.permits,
            roll_call,
        };
        let call = server::waiting_list_call(
            &WAITING_LIST,
            &ChannelKind::Plain.keys(),
            &main_lock(),
            change,
        );
        self.server.call(&call).await;
    }
}

#[tokio::test]
async fn the_list_calls_those_whose_rank_matters() {
    assert_eq!(first_difference(&mut TestServer::start().await).await, None);
}
