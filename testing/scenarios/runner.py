"""Plays all situations side by side, and reports the result of each client. `run` calls it."""

import asyncio
import os
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

import setups
import situations
import standbys
from clients import ON_NODES, Client
from stage import Stage


class Play(Stage):
    """One situation. A client that fails leaves it, and the others go on."""

    def __init__(self, folder, names, starts):
        super().__init__(folder)
        self.clients, self.failures = [Client(name, self) for name in sorted(names)], {}
        self.starts = starts

    async def start(self, *proxies, patience=0, linked=False, query="", is_warm=True):
        """Starts the clients. With `linked`, each reaches its first server through its own `link`."""

        async def start(client):
            servers = list(self.nodes if client.name in ON_NODES else proxies)
            if linked:
                servers[0] = client.link = await self.link(servers[0])
            urls = [it.url + query * (client.name in ON_NODES) for it in servers]
            # The start of a runtime and its first request take much CPU, which would slow the other situations.
            async with self.starts:
                await client.start(Path(sys.argv[1]), urls, patience)
                if is_warm:
                    client.ask(wait=60, lease=5)
                    await client.passes()

        await self.each(start)

    async def each(self, step):
        async def play(client):
            try:
                await step(client)
            except Exception:
                self.fail(client)

        await asyncio.gather(*(play(it) for it in self.clients if it not in self.failures))

    def fail(self, client):
        self.failures.setdefault(client, traceback.format_exc(-3) + client.log.read_text()[-1500:])


async def perform(title, names, situation, starts):
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        play, began = Play(Path(folder), names, starts), time.monotonic()
        try:
            await situation(play)
        except Exception:
            for client in play.clients:
                play.fail(client)
        finally:
            play.close()
        await asyncio.gather(*(process.wait() for process in play.processes))
    for client, failure in play.failures.items():
        print(f"FAILED {title}, {client.name}:\n{failure}")
    passed = [it.name for it in play.clients if it not in play.failures]
    print(f"{title} ({time.monotonic() - began:.0f} s): {' '.join(passed)}", flush=True)
    return len(passed), len(play.failures)


async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    # The starts of clients leave half of the cores to the situations that are under way.
    began, starts, plays = time.monotonic(), asyncio.Semaphore(max(os.cpu_count() // 2, 1)), []
    words, chosen = sys.argv[2:], situations.SITUATIONS
    if words[:1] == ["--recipes"]:
        words, chosen = words[1:], setups.SITUATIONS + standbys.SITUATIONS
    for title, names, situation in chosen:
        if any(word in title for word in words or [""]):
            plays.append(asyncio.create_task(perform(title, names, situation, starts)))
            await asyncio.sleep(1)
    if not plays:
        return "no situation has one of these words in its name"
    passed, failed = map(sum, zip(*await asyncio.gather(*plays), strict=True))
    print(f"{passed} passed, {failed} failed in {time.monotonic() - began:.1f}s")
    return int(failed > 0)


sys.exit(asyncio.run(main()))
