"""Takes each loop of docs/guides/recipes.md#leader-election through an outage of Redis and the proxy."""

import asyncio
import os
import signal
import sys
from asyncio.subprocess import PIPE
from functools import partial
from pathlib import Path

from clients import ON_NODES, command
from manual import ROOT, block
from stage import EVERLOCK, run, until

DRIVERS = Path(sys.argv[1])
# Longer than the lease, and than the time after which any client gives up a wait.
OUTAGE = 50
recipe = partial(block, "guides/recipes.md")

# Each of these returns the command of a program that prints its token each second while it leads.


async def shell(folder, node, _):
    (folder / "serve").write_text("#!/bin/sh\nwhile echo $EVERLOCK_TOKEN; do sleep 1; done\n")
    (folder / "serve").chmod(0o755)
    script = recipe("until everlock").replace("redis://127.0.0.1:6379?init=30s", node)
    return ["env", f"PATH={Path(EVERLOCK).parent}:{os.environ['PATH']}", "sh", "-c", script]


async def rust(_, node, _proxy):
    assert (ROOT / "lib/examples/standby.rs").read_text().endswith(recipe("wait_with_token"))
    return [DRIVERS / "standby", node]


async def python(_, node, _proxy):
    imports = "import logging, time, everlock; from collections.abc import Callable"
    code = f"{imports}\n{recipe('def lead')}lead(everlock.Client({node!r}), print)"
    return [*command("python", DRIVERS)[:-1], "-c", code]


async def typescript(folder, _, proxy):
    sdk = ROOT / "sdk/typescript"
    (folder / "node_modules/@everlock").mkdir(parents=True)
    (folder / "node_modules/@everlock/client").symlink_to(sdk)
    (folder / "main.mts").write_text(f"""
        import {{ setTimeout as sleep }} from "node:timers/promises";
        import {{ Everlock, Lock, LockLostError }} from "@everlock/client";
        {recipe("function lead")}
        await lead(new Everlock({{ endpoint: "{proxy}" }}), async (lock) => console.log(`${{lock.fencingToken}}`));""")
    options = ["--strict", "--module", "nodenext", "--types", "node", "--typeRoots", sdk / "node_modules/@types"]
    await run(sdk / "node_modules/.bin/tsc", *options, "--skipLibCheck", folder / "main.mts")
    return ["node", "main.mjs"]


async def java(name, folder, node, proxy):
    url = node if name in ON_NODES else proxy
    (folder / "Main.java").write_text(f"""
        import everlock.*; import java.time.*; import java.util.function.*;
        class Main {{
            public static void main(String[] none) throws Exception {{
                new Main().lead(Everlock.builder().urls("{url}").build(), System.out::println);
            }}
            {recipe("void lead")}
        }}""")
    return [*command(name, DRIVERS)[:-1], "Main.java"]


async def go(folder, _, proxy):
    (folder / "main.go").write_text(f"""package main
        import ("context"; "errors"; "fmt"; "log"; "time"; "everlock")
        {recipe("func lead")}
        func main() {{
            locks, _ := everlock.New(everlock.Config{{URLs: []string{{"{proxy}"}}}})
            log.Fatal(lead(context.Background(), locks, func(ctx context.Context, token uint64) error {{
                for ; ctx.Err() == nil; time.Sleep(time.Second) {{ fmt.Println(token) }}
                return nil
            }}))
        }}""")
    build = ["go", "build", "-C", ROOT / "sdk/go", "-race", "-o", folder / "main", folder / "main.go"]
    await run("env", "CGO_ENABLED=1", "CC=cc", *build)
    return ["./main"]


async def outlast_an_outage(build, stage):
    """The leader, a standby and one that starts in the outage must each lead afterwards, one at a time."""
    server = await stage.redis()
    node = f"{server.url}?init=30s"
    stage.flags = [f"--node={node}"]
    proxy, steps, readers = await stage.proxy(), [], []
    async with stage.starts:
        program = await build(stage.folder, node, proxy.url)

    async def instance():
        with stage.clients[0].log.open("a") as log:
            process = await stage.spawn(*program, stdout=PIPE, stderr=log)
        async for line in process.stdout:
            steps.append((int(line.split()[-1]), process))

    async def leads_after(token):
        return steps and steps[-1][0] > token

    readers += [asyncio.create_task(instance()) for _ in range(2)]
    await until("an instance leads", partial(leads_after, 0))
    await asyncio.gather(server.kill(), proxy.kill())
    readers.append(asyncio.create_task(instance()))
    await asyncio.sleep(OUTAGE)
    await server.restart()
    await proxy.restart()
    assert not any(it.done() for it in readers), "an instance has given up"
    for _ in readers:
        await until("another instance leads", partial(leads_after, steps[-1][0]))
        await asyncio.sleep(2)
        os.killpg(steps[-1][1].pid, signal.SIGKILL)
    tokens = [token for token, _ in steps]
    assert tokens == sorted(tokens) and len(set(tokens)) == 4, tokens


BUILDS = {"command": shell, "rust": rust, "python": python, "typescript": typescript, "go": go}
BUILDS |= {name: partial(java, name) for name in ("java", "java-http")}
SITUATIONS = [("standbys", {name}, partial(outlast_an_outage, build)) for name, build in BUILDS.items()]
