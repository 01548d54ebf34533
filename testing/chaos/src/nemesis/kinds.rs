//! The kinds of faults and their weights.

use std::fmt;

use crate::servers::Persistence;
use everlock_testkit::Dice;

/// Defines an enum of faults with their weights and names. Short faults have higher weights, so that a run
/// contains every kind many times.
macro_rules! kinds {
    ($(#[$doc:meta])* $type:ident { $($kind:ident $weight:literal $name:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $type { $($kind,)* }

        impl $type {
            const ALL: &[(Self, u64)] = &[$((Self::$kind, $weight),)*];

            pub(crate) fn pick(dice: &Dice) -> Self {
                pick(dice, Self::ALL)
            }

            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)* }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

kinds! {
    /// Faults of one node.
    NodeFault {
        Stop 3 "process: SIGSTOP, then SIGCONT",
        KillWithoutLog 2 "process: kill -9, no append-only file",
        KillEverySecond 2 "process: kill -9, appendfsync everysec",
        KillAlways 3 "process: kill -9, appendfsync always",
        PowerEverySecond 2 "process: power loss, appendfsync everysec",
        PowerAlways 3 "process: power loss, appendfsync always",
        DebugSleep 3 "process: DEBUG SLEEP",
        ClientPause 3 "process: CLIENT PAUSE",
        FlushAll 2 "process: FLUSHALL",
        ScriptFlush 5 "process: SCRIPT FLUSH",
        OutOfMemory 4 "process: OOM under noeviction",
        StaleReplica 2 "failover: a stale replica takes over, then the old server with its old data",
        Failback 2 "failover: a stale replica takes over, then the old server as its stale replica",
        OldServerAnswers 2 "failover: there and back, while the replaced server keeps answering",
        ClockAhead 2 "clock: jumps ahead",
        ClockBack 2 "clock: jumps back",
        ClockDrift 2 "clock: drifts by half a percent",
        RequestsLost 4 "network: requests lost",
        RepliesLost 4 "network: replies lost",
        OneWay 3 "network: one-way drop",
        Stall 3 "network: stall, then heal",
        Reset 6 "network: RST",
        HalfOpen 3 "network: half-open connections",
        Truncated 5 "network: reply truncated",
        Delay 3 "network: delay",
        Refused 3 "network: connections refused or unanswered",
    }
}

kinds! {
    /// Faults of a client or a proxy.
    ProcessFault {
        ClientKill 3 "client: SIGKILL while holding",
        ClientStop 3 "client: SIGSTOP, up to two leases",
        ProxyKill 3 "proxy: SIGKILL",
        ProxyStop 3 "proxy: SIGSTOP, up to two leases",
    }
}

kinds! {
    /// Faults of a majority of the nodes at once, which the locks do not tolerate.
    MajorityFault {
        Flushed 2 "majority: FLUSHALL",
        Killed 2 "majority: kill -9",
        WithoutPower 2 "majority: power loss",
        Ahead 2 "majority: clocks jump ahead",
        Back 2 "majority: clocks jump back",
        Stopped 2 "majority: SIGSTOP",
        CutOff 2 "majority: cut off",
        LocksDeleted 2 "majority: all locks deleted",
    }
}

kinds! {
    /// Faults of a primary under Sentinel.
    SentinelFault {
        Failover 4 "failover: SENTINEL FAILOVER",
        StaleFailover 4 "failover: SENTINEL FAILOVER to a replica that lacks the last writes",
        Kill 2 "failover: kill -9 of a primary",
        Stop 2 "failover: SIGSTOP of a primary, and SIGCONT after it was replaced",
    }
}

kinds! {
    /// Faults of a primary or a slot of a Redis Cluster.
    ClusterFault {
        Failover 3 "failover: CLUSTER FAILOVER",
        StaleFailover 3 "failover: CLUSTER FAILOVER TAKEOVER by a replica that lacks the last writes",
        Kill 2 "failover: kill -9 of a primary",
        Stop 2 "failover: SIGSTOP of a primary, and SIGCONT after it was replaced",
        Move 5 "slot move: at once",
        SlowMove 4 "slot move: key by key",
    }
}

impl NodeFault {
    /// Whether this fault applies to a node with this persistence.
    pub(crate) fn concerns(self, keeps: Persistence) -> bool {
        match self {
            Self::KillWithoutLog => keeps == Persistence::Nothing,
            Self::KillEverySecond | Self::PowerEverySecond => keeps == Persistence::EverySecond,
            Self::KillAlways | Self::PowerAlways => keeps == Persistence::Always,
            _ => true,
        }
    }

    pub(crate) fn is_failover(self) -> bool {
        matches!(self, Self::StaleReplica | Self::Failback | Self::OldServerAnswers)
    }

    /// Whether the node may lose the tickets in its queues or expire them too early. A node that syncs each
    /// second may delay a write while the disk is busy.
    pub(crate) fn may_lose_tickets(self) -> bool {
        self.is_failover()
            || matches!(
                self,
                Self::KillWithoutLog
                    | Self::KillEverySecond
                    | Self::PowerEverySecond
                    | Self::FlushAll
                    | Self::ClockAhead
                    | Self::ClockBack
            )
    }
}

fn pick<K: Copy>(dice: &Dice, all: &[(K, u64)]) -> K {
    let mut left = dice.below(all.iter().map(|(_, weight)| weight).sum());
    for (kind, weight) in all {
        match left.checked_sub(*weight) {
            Some(rest) => left = rest,
            None => return *kind,
        }
    }
    unreachable!("the number is below the sum of all weights")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::PERSISTENCE;

    #[test]
    fn every_fault_is_picked_and_applies_to_a_node() {
        let dice = Dice::new(1);
        let picked: Vec<_> = (0..10_000).map(|_| NodeFault::pick(&dice)).collect();
        for (kind, _) in NodeFault::ALL {
            assert!(picked.contains(kind), "{kind}");
            assert!(PERSISTENCE.iter().any(|keeps| kind.concerns(*keeps)), "{kind}");
        }
    }
}
