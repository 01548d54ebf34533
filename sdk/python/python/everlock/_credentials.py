"""Calls a client's `credentials` when the library asks for them. The library's thread calls no Python.

Invariants:
- Each call has a daemon thread of its own, so one that hangs delays neither the next one nor the exit.
- No call begins during a fork, and a fork briefly waits for those that run. They may have locked a cache of tokens.
- No message has the text of an exception, or a value that the function has returned. Either may be a secret.
"""

from __future__ import annotations

import _thread
import inspect
import os
import sys
import threading
import time
import traceback
from collections.abc import Awaitable, Callable
from contextvars import Context
from weakref import ref
lazy import asyncio

from . import _native
from ._warnings import is_patched

Credentials = str | tuple[str | None, str]
Provide = Callable[[str], Credentials | Awaitable[Credentials]]

# The library gives a question up after as many seconds.
_ANSWER_WITHIN = 30.0
# A fork and the exit wait until a call is this many seconds old.
_RETURN_WITHIN = 1.0
_MOST_CALLS = 64
_SLICE = 0.01
_GREENLET_SLICE = 0.025
_LONG_WAIT = 3600.0


class Provider:
    """A client's function, and the event loop that has last used that client."""

    def __init__(self, provide: Provide) -> None:
        self._provide = provide
        self._loop: Callable[[], asyncio.AbstractEventLoop | None] = lambda: None

    def note_loop(self) -> None:
        # Another thread may be importing the module.
        running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)
        if running_loop and (loop := running_loop()):
            self._loop = ref(loop)

    def answer(self, question: _native.Question) -> None:
        try:
            match self._call(question.server):
                case str(password):
                    question.answer(None, password)
                case (str() | None as user, str(password)):
                    question.answer(user, password)
                case other:
                    remedy = "return the password as a str, or a tuple of the user and the password"
                    question.fail(f"it has returned a value of the type {type(other).__name__}: {remedy}")
        except BaseException as error:
            question.fail(_problem_of(error))

    def _call(self, server: str) -> object:
        result = self._provide(server)
        if not inspect.isawaitable(result):
            return result
        bounded = asyncio.wait_for(result, _ANSWER_WITHIN)
        # The function may use sessions that belong to the application's loop.
        if (loop := self._loop()) and loop.is_running():
            return asyncio.run_coroutine_threadsafe(bounded, loop).result(_ANSWER_WITHIN)
        return asyncio.run(bounded)


def _problem_of(error: BaseException) -> str:
    frame, line = list(traceback.walk_tb(error.__traceback__))[-1]
    place = f"{frame.f_code.co_filename}:{line}"
    return f"it has raised {type(error).__name__} at {place}, whose text may have a secret: log that in the function"


def _wait(call: _native.Call[object]) -> bool:
    """Returns whether the call is done. A greenlet must not block its thread."""
    if not is_patched():
        return call.wait(_LONG_WAIT)
    if call.wait(0):
        return True
    time.sleep(_GREENLET_SLICE)
    return False


class Calls:
    """Those of one process."""

    def __init__(self) -> None:
        self._began: dict[_native.Question, float] = {}
        self._forking_threads: set[int] = set()
        self._has_ended = False

    def serve(self, questions: _native.Questions, provider: Provider) -> None:
        """Answers in the background, until the client has ended."""

        pid = os.getpid()

        def serve() -> None:
            while not self._has_ended and os.getpid() == pid:
                call = questions.next()
                while not _wait(call):
                    # The child of a fork inherits greenlets.
                    if os.getpid() != pid:
                        return
                if (question := call.result()) is None:
                    return
                self._begin(question, provider)

        # `threading` does not show it, since a program may wait for all of its threads.
        _thread.start_new_thread(serve, ())

    def before_fork(self) -> None:
        self._forking_threads.add(_thread.get_ident())
        self._await_calls()

    def after_fork(self) -> None:
        self._forking_threads.discard(_thread.get_ident())

    def end(self) -> None:
        self._has_ended = True
        self._await_calls()

    def _await_calls(self) -> None:
        # A hook must not switch to another greenlet.
        while not is_patched() and any(time.monotonic() - it < _RETURN_WITHIN for it in self._began.copy().values()):
            time.sleep(_SLICE)

    def _begin(self, question: _native.Question, provider: Provider) -> None:
        def answer() -> None:
            try:
                provider.answer(question)
            finally:
                del self._began[question]

        if len(self._began) >= _MOST_CALLS:
            question.fail(f"{_MOST_CALLS} earlier calls have not returned: give its requests a timeout")
            return
        # A fork either sees this entry, or is seen here.
        self._began[question] = time.monotonic()
        while self._forking_threads:
            del self._began[question]
            time.sleep(_SLICE)
            self._began[question] = time.monotonic()
        try:
            if not self._has_ended:
                threading.Thread(target=answer, name="everlock-credentials", daemon=True, context=Context()).start()
                return
        except RuntimeError:
            question.fail("no thread could be started for it")
        del self._began[question]
