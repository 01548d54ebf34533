"""The faults that hit a node."""

from collections.abc import Callable
from dataclasses import dataclass

from setups import SERVICE, Node
from waiting import sleep, until

DOWNTIME = 1


def nothing(_: Node) -> None:
    pass


def restart(node: Node) -> None:
    node.primary.shut_down()
    sleep(DOWNTIME)
    node.primary.start()


def crash(node: Node) -> None:
    node.primary.kill()
    sleep(DOWNTIME)
    node.primary.start()


def flush(node: Node) -> None:
    node.primary.call("FLUSHALL")


def cut_replication(node: Node) -> None:
    """The password keeps the replica from reconnecting. A stopped one would still find the writes in its socket."""
    node.replica.call("CONFIG", "SET", "masterauth", "wrong")
    node.replica.call("CLIENT", "KILL", "TYPE", "master")


def fail_over(node: Node) -> None:
    node.primary.kill()
    node.await_promotion()


def fail_over_in_sync(node: Node) -> None:
    until("the replica to catch up", lambda: node.primary.call("WAIT", 1, 1000))
    fail_over(node)


def switch_over(node: Node) -> None:
    node.sentinels[0].call("SENTINEL", "FAILOVER", SERVICE)
    node.await_promotion()
    until("the demotion of the old primary", lambda: node.replica.call("INFO", "replication")["role"] == "slave")


@dataclass(frozen=True)
class Fault:
    title: str
    strike: Callable[[Node], None]
    # This runs when half of the holders have their locks.
    prepare: Callable[[Node], None] = nothing
    settings: tuple[str, ...] = ()
    is_failover: bool = False
    loses_data: bool = False
    # From just before the strike, the holders reach no server.
    cuts_holders_off: bool = False

    @property
    def lease(self) -> int:
        """everlock's default, or one that covers the failover, as docs/concepts/guarantees.md asks.

        Holders that are cut off have the longest lease that `?init=30s` allows, which is the worst case.
        """
        return 30 if self.is_failover or self.cuts_holders_off else 10

    def inject(self, node: Node) -> None:
        """Returns when the fault is over. A key shows that it did what its title says."""
        node.primary.call("SET", "witness", 1)
        self.strike(node)
        if bool(node.primary.call("EXISTS", "witness")) == self.loses_data:
            raise RuntimeError(f"the fault has {'kept' if self.loses_data else 'lost'} the last write")


FAULTS = {
    "none": Fault("none", nothing),
    "restart": Fault("clean restart", restart, settings=("appendonly yes",)),
    "restart-synced": Fault(
        "clean restart, every write synced", restart, settings=("appendonly yes", "appendfsync always")
    ),
    "restart-empty": Fault("restart without the data", crash, loses_data=True),
    "flush": Fault("flush", flush, loses_data=True),
    "failover": Fault("failover, replica up to date", fail_over_in_sync, is_failover=True),
    "failover-lagging": Fault("failover, replica lags", fail_over, cut_replication, is_failover=True, loses_data=True),
    "failover-planned": Fault("planned failover", switch_over, is_failover=True),
    "cut-off": Fault("data lost, holders cut off", crash, loses_data=True, cuts_holders_off=True),
}
