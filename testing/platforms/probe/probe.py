"""Tries the installed Python package, and the program if one is named.

python probe.py URL [PROGRAM]
"""

import asyncio
import subprocess
import sys

import everlock

LEASE = 3


def check_threads(locks: everlock.Client, rivals: everlock.Client) -> None:
    with locks.lock("threads", lease=LEASE, wait=30):
        assert not rivals.lock("threads").acquire(timeout=2 * LEASE), "the lock was not renewed"
    with rivals.lock("threads", wait=0):
        print("threads: a lock, its renewals and a wait that ends")


async def check_cancelled_wait(locks: everlock.Client, rivals: everlock.Client) -> None:
    lock = locks.lock("tasks", lease=LEASE, wait=3 * LEASE, fifo=True)
    async with lock as first:
        # If the cancelled wait took the lock, it would keep it for longer than `lock` waits.
        waiter = asyncio.create_task(rivals.lock("tasks", lease=10 * LEASE, fifo=True).hold_async())
        await asyncio.sleep(2 * LEASE)
        assert waiter.cancel(), f"the rival did not wait for two leases: {waiter}"
        await asyncio.wait([waiter])
    async with lock as second:
        assert second.token > first.token, "the tokens do not rise"
    print(f"{type(asyncio.get_running_loop()).__name__}: a lock, its renewals and a cancelled wait")


async def check_fifty_tasks(locks: everlock.Client, rivals: everlock.Client) -> None:
    count = 0

    async def add(client: everlock.Client) -> None:
        nonlocal count
        async with client.lock("count", wait=120):
            before = count
            await asyncio.sleep(0.001)
            count = before + 1

    await asyncio.gather(*map(add, [locks, rivals] * 25))
    assert count == 50, f"{50 - count} updates are lost"
    print("50 tasks: one at a time")


def check_program(program: str, url: str) -> None:
    job = [sys.executable, "-c", "import os; print(os.environ['EVERLOCK_TOKEN']); raise SystemExit(7)"]
    ran = subprocess.run([program, "lock", "job", "--node", url, "--wait", "1m", "--", *job], capture_output=True)
    assert ran.returncode == 7 and int(ran.stdout) > 0, ran
    print("the program: a command under a lock")


def main(url: str, program: str | None = None) -> None:
    if program:
        check_program(program, url)
    clients = everlock.Client(url), everlock.Client(url)
    check_threads(*clients)
    asyncio.run(check_cancelled_wait(*clients))
    asyncio.run(check_fifty_tasks(*clients))


if __name__ == "__main__":
    main(*sys.argv[1:])
