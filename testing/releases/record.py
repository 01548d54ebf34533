#!/usr/bin/env -S python3 -B
"""Records the data that a release writes to its nodes, for the tests in proxy/tests/it/releases/.

    testing/releases/record.py 5d5406dc testing/releases/5d5406dc

keys.jsonl has one line for each key of each node: its type, its remaining milliseconds and the arguments that
write it. facts.json has what later versions must find, and the time and the run ids, which the tests replace.
"""

import argparse
import json
import time
from collections.abc import Iterator
from pathlib import Path

import scenario
from services import Json, Node, Proxy, World, program_of, until

# Not the default, and long enough for tests on a busy machine.
MAX_LEASE = 600_000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("release", help="a commit, or the path of its program")
    parser.add_argument("folder", type=Path, help="where to write the data set")
    parser.add_argument("--by-hand", metavar="RELEASE", help="then delete the markers, and go on with this release")
    parser.add_argument("--nodes", type=int, choices=[1, 5], default=5, help="the number of nodes")
    args = parser.parse_args()
    program = program_of(args.release)
    with World(args.nodes) as world:
        proxies, facts = scenario.write(world, program, MAX_LEASE)
        for proxy in proxies:
            proxy.stop()
        if args.by_hand:
            go_on_by_hand(world, program_of(args.by_hand), facts)
        facts |= {"events": world.polar.events, "runIds": [node.run_id() for node in world.nodes]}
        facts["time"] = time.time_ns() // 1000
        lines = [{"node": at} | line for at, node in enumerate(world.nodes) for line in dump(node)]
    args.folder.mkdir(parents=True, exist_ok=True)
    keys = "".join(json.dumps(line, ensure_ascii=False) + "\n" for line in lines)
    (args.folder / "keys.jsonl").write_text(keys, encoding="utf-8")
    (args.folder / "facts.json").write_text(json.dumps(facts, ensure_ascii=False, indent=1) + "\n", encoding="utf-8")


def go_on_by_hand(world: World, program: Path, facts: Json) -> None:
    """Follows the steps of bc491ef, which can't read format 1. They keep neither locks nor tokens."""
    for node in world.nodes:
        node.command("DEL", "everlock~marker")
    facts |= {"held": [], "released": []}
    world.initialise(program, MAX_LEASE)
    world.polar.confirms = True
    proxy, billed = Proxy(program, world), world.polar.billed()
    facts["licensedKey"] = proxy.request("POST", "/api-key", licenceKey=facts["licence"]["key"])[1]["apiKey"]
    scenario.attempt([proxy], facts, 35)
    until("Polar has more usage", lambda: world.polar.billed() > billed)
    # The proxy reports every five seconds.
    time.sleep(12)
    proxy.stop()


def dump(node: Node) -> Iterator[Json]:
    for key in sorted(node.command("KEYS", "*")):
        kind = node.command("TYPE", key).decode()
        if kind == "zset":
            pairs = node.command("ZRANGE", key, "0", "-1", "WITHSCORES")
            value = [part for pair in zip(pairs[1::2], pairs[::2], strict=True) for part in pair]
        elif kind == "string":
            value = [node.command("GET", key)]
        else:
            value = node.command({"hash": "HGETALL", "set": "SMEMBERS", "none": "SMEMBERS"}[kind], key)
        ttl = node.command("PTTL", key)
        # Otherwise the key has expired meanwhile.
        if ttl == -1 or ttl > 0:
            yield {"key": key.decode(), "type": kind, "ttl": ttl, "value": [shown(part) for part in value]}


def shown(value: bytes) -> str | Json:
    try:
        if (text := value.decode()).isprintable():
            return text
    except UnicodeDecodeError:
        pass
    return {"hex": value.hex()}


if __name__ == "__main__":
    main()
