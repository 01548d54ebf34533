"""A callback for credentials, on a server whose password changes."""

import asyncio
import ctypes
import pickle
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

import everlock
from servers import PATIENCE, Server, output, until
from test_hubs import EVENTLET, GEVENT


class Tokens:
    """A server whose user `app` has one valid token, which is also in a file."""

    def __init__(self, server: Server, file: Path) -> None:
        self.server, self.file, self.calls = server, file, list[tuple[str, str]]()
        self.url = f"{server.url}?init=test"
        self.rotate("s3cret-1")
        # Open connections stay, as that of the test does.
        server.redis.execute_command("ACL", "SETUSER", "default", "off")

    def rotate(self, token: str) -> None:
        self.file.write_text(token)
        self.server.redis.execute_command("ACL", "SETUSER", "app", "on", "resetpass", f">{token}", "~*", "&*", "+@all")
        self.disconnect()

    def disconnect(self) -> None:
        self.server.redis.client_kill_filter(user="app")

    def provide(self, server: str) -> tuple[str, str]:
        self.calls.append((server, threading.current_thread().name))
        return "app", self.file.read_text()

    def client(self, credentials: Callable[[str], object], **options: object) -> everlock.Client:
        return everlock.Client(self.url, credentials=credentials, node_timeout=2, **options)


@pytest.fixture
def tokens(tmp_path: Path) -> Iterator[Tokens]:
    with Server() as server:
        yield Tokens(server, tmp_path / "token")


def read(file: Path, _server: str) -> str:
    return file.read_text()


def test_a_holder_keeps_its_lock_when_the_token_changes(tokens: Tokens, name: str) -> None:
    locks = tokens.client(tokens.provide)
    with locks.lock(name, lease=4, wait=PATIENCE) as held:
        tokens.rotate("s3cret-2")
        # A held lock needs credentials after `close`, too.
        locks.close()
        tokens.rotate("s3cret-3")
        assert not held.wait_lost(5)
    assert set(tokens.calls) == {("{}:{}".format(*tokens.server.address), "everlock-credentials")}


def test_an_async_function_runs_in_the_loop_of_the_client_or_in_its_own(tokens: Tokens, name: str) -> None:
    loops = []

    async def provide(server: str) -> tuple[str, str]:
        await asyncio.sleep(0)
        loops.append(asyncio.get_running_loop())
        return tokens.provide(server)

    async def main() -> None:
        async with locks.lock(name, lease=4, wait=PATIENCE) as held:
            tokens.rotate("s3cret-2")
            await asyncio.sleep(5)
            assert held.valid
        assert len(loops) > 1 and set(loops) == {asyncio.get_running_loop()}

    locks = tokens.client(provide, patience=PATIENCE)
    asyncio.run(main())
    tokens.rotate("s3cret-3")
    with locks.lock(name, wait=PATIENCE):
        assert loops[-1] is not loops[0]


def test_a_holder_reconnects_while_python_is_blocked(tokens: Tokens, name: str) -> None:
    with tokens.client(tokens.provide).lock(name, lease=3, wait=PATIENCE) as held:
        # The server closes the connections a second later, and this call keeps the GIL.
        tokens.server.redis.client_pause(1000)
        connection = tokens.server.redis.connection_pool.get_connection()
        connection.send_command("CLIENT", "KILL", "USER", "app")
        ctypes.PyDLL(None).sleep(5)
        assert connection.read_response() > 0 and held.valid


def test_a_holder_outlives_a_function_that_fails(tokens: Tokens, name: str, caplog: pytest.LogCaptureFixture) -> None:
    with tokens.client(tokens.provide).lock(name, lease=3, wait=PATIENCE) as held:
        tokens.file.unlink()
        tokens.disconnect()
        assert not held.wait_lost(4)
    [warning] = until(lambda: [line for line in caplog.messages if "earlier credentials" in line])
    assert "it has raised FileNotFoundError at " in warning


def leak(_server: str) -> str:
    raise KeyError("s3cret-1")


async def leak_async(server: str) -> str:
    return leak(server)


@pytest.mark.parametrize(
    ("provide", "problem"),
    [
        (leak, r"raised KeyError at .*test_credentials.py:\d+"),
        (leak_async, r"raised KeyError at .*test_credentials.py:\d+"),
        (lambda _: sys.exit("s3cret-1"), "raised SystemExit"),
        (lambda _: b"s3cret-1", "type bytes: return the password as a str"),
        (lambda _: ("app", "s3cret-1", 60), "type tuple"),
        (lambda _: "s3cret\ud800", "UnicodeEncodeError"),
        (lambda _: "", "an empty password"),
        (lambda _: "s3cret" * 11_000, "more than 64 KiB"),
        (lambda _: ("app", "s3cret-0"), "refused the login"),
    ],
)
def test_an_error_names_the_problem_but_no_secret(
    tokens: Tokens, provide: Callable[[str], object], problem: str, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(everlock.EverlockError, match=problem) as raised:
        tokens.client(provide).status("job")
    assert "s3cret" not in f"{raised.value}{caplog.text}"


def test_a_function_that_hangs_is_named_and_does_not_keep_the_process(tokens: Tokens) -> None:
    code = f"""
        import logging, threading
        logging.basicConfig(stream=sys.stdout)
        locks = everlock.Client({tokens.url!r}, credentials=lambda _: threading.Event().wait(), patience=2)
        try:
            locks.lock("job", wait=0).hold()
        except everlock.Unavailable:
            print("refused")
    """
    printed = " ".join(output([tokens.server], code))
    assert "until the callback for credentials answers" in printed and "refused" in printed


@pytest.mark.parametrize("prelude", ["pass", GEVENT, EVENTLET], ids=["threads", "gevent", "eventlet"])
def test_the_child_of_a_fork_calls_the_function_itself(tokens: Tokens, prelude: str) -> None:
    code = f"""
        {prelude}
        import pathlib
        callers = set()
        def provide(_):
            callers.add(os.getpid())
            return "app", pathlib.Path({str(tokens.file)!r}).read_text()
        locks = everlock.Client({tokens.url!r}, credentials=provide, node_timeout=10)
        locks.lock("job").hold().release()
        if child := os.fork():
            os.waitpid(child, 0)
        with locks.lock("job", wait={PATIENCE}):
            print(os.getpid() in callers, flush=True)
    """
    assert output([tokens.server], code) == ["True", "True"]


def test_a_fork_waits_for_a_call_that_has_locked_its_cache(tokens: Tokens) -> None:
    code = f"""
        import threading
        cache, has_begun = threading.Lock(), threading.Event()
        def provide(_):
            with cache:
                has_begun.set()
                time.sleep(0.3)
                return "app", "s3cret-1"
        locks = everlock.Client({tokens.url!r}, credentials=provide, node_timeout=10)
        threading.Thread(target=locks.status, args=["job"]).start()
        has_begun.wait()
        if not os.fork():
            print(cache.locked(), flush=True)
            os._exit(0)
        os.wait()
    """
    assert output([tokens.server], code) == ["False"]


def test_close_ends_the_calls_and_their_thread(tokens: Tokens) -> None:
    def serving() -> set[int]:
        frames = sys._current_frames().items()
        return {thread for thread, frame in frames if frame.f_code.co_filename.endswith("/_credentials.py")}

    others, locks = serving(), tokens.client(tokens.provide)
    locks.status("job")
    assert serving() - others
    locks.close()
    until(lambda: not serving() - others)
    calls = len(tokens.calls)
    assert not locks.status("job").holders and len(tokens.calls) > calls


def test_a_password_is_for_the_user_of_the_url_and_survives_a_pickle(tokens: Tokens) -> None:
    locks = everlock.Client(tokens.url.replace("//", "//app@"), credentials=partial(read, tokens.file), node_timeout=10)
    assert not pickle.loads(pickle.dumps(locks)).status("job").holders


def test_a_url_with_a_password_needs_no_call(tokens: Tokens) -> None:
    locks = everlock.Client(tokens.url.replace("//", "//app:s3cret-1@"), credentials=tokens.provide, node_timeout=10)
    assert not locks.status("job").holders and not tokens.calls


def test_bad_arguments_are_refused(tokens: Tokens) -> None:
    with pytest.raises(TypeError, match=r"^credentials must be a function: a fixed password belongs into the URL or"):
        tokens.client("s3cret-1")
    with pytest.raises(ValueError, match="remove one of the two"):
        tokens.client(tokens.provide, password_file=tokens.file)
