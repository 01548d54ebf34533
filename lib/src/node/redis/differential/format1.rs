//! A node that begins with random data of format 1. After the upgrade, it must have the same locks and tokens as a node in
//! memory that got them as copies.

use std::time::Duration;

use super::same;
use super::server::TestServer;
use crate::cluster::upgrade::{Converted, format1};
use crate::names::{OwnerId, Resource};
use crate::node::memory::state::NodeState;
use crate::node::redis::scripts::File;
use crate::protocol::members::marker::{HEADROOM, ServerRun, StoredMarker};
use crate::protocol::op::{AcquireMode, Op};
use crate::protocol::stored::RoundId;
use crate::protocol::token::FencingToken;
use crate::time::{WallTime, millis_ceil};

pub(super) const FILES: [File<'static>; 3] = [
    ("format1/stop.lua", include_str!("../../../cluster/upgrade/format1/stop.lua")),
    ("format1/convert.lua", include_str!("../../../cluster/upgrade/format1/convert.lua")),
    ("format1/finish.lua", include_str!("../../../cluster/upgrade/format1/finish.lua")),
];

#[derive(Clone, Debug)]
pub(super) struct OldData {
    /// The marker after the upgrade.
    pub(super) marker: StoredMarker,
    pub(super) fences: Vec<LastGrant>,
    pub(super) is_full: bool,
}

/// The highest token of a lock, and its last grant.
#[derive(Clone, Debug)]
pub(super) struct LastGrant {
    pub(super) lock: Resource,
    pub(super) floor: u64,
    pub(super) token: u64,
    pub(super) owner: OwnerId,
    /// `None` if the lock is free.
    pub(super) lease: Option<Duration>,
    /// A token that the set has already, which the upgrade must not lower.
    pub(super) recorded: Option<u64>,
}

impl OldData {
    pub(super) fn load(&self, state: &mut NodeState, now: WallTime) {
        state.set_marker(Some(self.marker.clone()));
        let run = ServerRun::new(&self.marker.marker.run_id);
        for LastGrant { lock, floor, token, owner, lease, recorded } in self.fences.iter().cloned()
        {
            // An attempt that is undone leaves only its token.
            let (min_hold, round_id) = (Duration::ZERO, RoundId::new(token, 0));
            let highest = FencingToken::new(floor.max(recorded.unwrap_or_default()));
            let attempt = Op::Acquire {
                lock: lock.clone(),
                owner: owner.clone(),
                lease: HEADROOM,
                min_hold,
                round_id,
                token: highest,
                mode: AcquireMode::Plain,
                turn: None,
            };
            state.execute(now, &run, &attempt);
            state.execute(
                now,
                &run,
                &Op::Undo { lock: lock.clone(), owner: owner.clone(), round_id, publish: false },
            );
            if let Some(lease) = lease {
                state.execute(
                    now,
                    &run,
                    &Op::Copy { lock, owner, number: token, acquired_at: token, lease, min_hold },
                );
            }
        }
    }
}

/// Writes the old data to the server, upgrades it, and checks the numbers that this reports.
pub(super) async fn upgrade(server: &mut TestServer, old: &OldData) -> Result<(), String> {
    let (marker, mut write) = (&old.marker.marker, redis::pipe());
    let cluster = &marker.cluster;
    for key in ["everlock~marker", "everlock~gate"] {
        let hash = write.cmd("HSET").arg(key).arg(&[
            "phase",
            "active",
            "durable",
            "0",
            "voting_from",
            "0",
        ]);
        hash.arg(("cluster", &cluster.id))
            .arg(("nodes", cluster.nodes))
            .arg(("run", &marker.run_id));
        hash.arg(("max_lease", millis_ceil(cluster.max_lease)))
            .arg(("floor_base", marker.floor_base.as_u64()));
        hash.arg(("high_water", marker.highest_time.minus(HEADROOM).as_micros()));
    }
    for LastGrant { lock, floor, token, owner, lease, recorded } in &old.fences {
        let owner = owner.as_str();
        write.set(
            lock.companion("~fence"),
            format!("{floor:016} {token:016} {:03} {owner}", owner.len()),
        );
        if let Some(lease) = lease {
            write.pset_ex(lock.as_str(), owner, millis_ceil(*lease));
        }
        if let Some(recorded) = recorded {
            write.zadd("everlock~tokens", lock.as_str(), recorded);
        }
    }
    server.prepare(&write).await;
    let locks = old.fences.iter().filter(|fence| fence.lease.is_some()).count() as u64;
    let expected = Converted { locks, tokens: old.fences.len() as u64 };
    // The higher floor can't have counted, unless both are the same.
    let most =
        FencingToken::new(old.fences.iter().map(|fence| fence.floor).min().unwrap_or_default());
    let mut node = server.connection.clone();
    same(&Ok((expected, most)), &format1::count(&mut node, most).await)?;
    server.set_full(old.is_full).await;
    let converted = format1::upgrade(&mut node, &cluster.id).await;
    server.set_full(false).await;
    same(&Ok(expected), &converted)?;
    // The later steps are not those of one node, so the test writes their marker.
    let found =
        node.send(redis::pipe().get("everlock~marker")).await.map_err(|it| it.to_string())?;
    same(&vec![redis::Value::BulkString(marker.to_string().into())], &found)?;
    server.prepare(redis::pipe().set("everlock~marker", old.marker.to_string())).await;
    Ok(())
}
