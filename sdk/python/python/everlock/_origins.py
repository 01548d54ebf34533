"""Decides which acquisition of a shared lock object ends."""

from types import FrameType
from typing import NamedTuple

from ._callers import Caller, Thread, caller
from ._expired import Expired, ExpiredCounts
from ._held import Held
from ._warnings import log

# `inspect.CO_GENERATOR`
_GENERATOR = 0x20
_MOST_RELEASED = 16
_FEW_ACQUISITIONS = 64

# A release notes each acquisition here before it removes it, or `None` if it finds none. After an exception from a
# signal handler, that shows which one to release: a second choice could fall on that of another caller.
Choices = list[Held | None]


class Origin(NamedTuple):
    """Where a lock was acquired."""

    # That of a `with` statement is the same at its end, even in a generator that another thread continues.
    # It is `None` for `acquire`. src/exits.rs reads this field by its position.
    frame: FrameType | None
    caller: Caller
    # A `with` in which its caller has called `release`. Its end must not take another acquisition for its own.
    is_released: bool = False

    def is_suspended(self) -> bool:
        """Whether it is in a generator, such as a `@contextmanager`, whose thread may work for others meanwhile."""
        frame = self.frame
        is_generator = bool(frame and frame.f_code.co_flags & _GENERATOR and not frame.f_back)
        return is_generator and isinstance(self.caller, Thread)


class Acquisitions(dict[Held, Origin]):
    """Those of one lock object. Each change is one operation of a dict, so it needs no mutex."""

    _most = _FEW_ACQUISITIONS

    def __init__(self) -> None:
        self._expired = ExpiredCounts()

    def add_acquired(self, held: Held, who: Caller) -> None:
        """After `release` in a `with`, as in `threading.Condition.wait`, the `with` gets the lock back."""
        if len(self) > self._most:
            self._count_expired()
        for earlier, origin in reversed(self.copy().items()):
            if origin.is_released and origin.caller == who:
                self[held] = origin._replace(is_released=False)
                self.pop(earlier, None)
                return
        self[held] = Origin(None, who)

    def note_refusal(self, who: Caller) -> None:
        """A thread that asks in vain is outside its suspended `with`. Its `finally` must not end that."""
        for held, origin in self.copy().items():
            if origin.caller == who and origin.is_suspended():
                held._is_disowned = True

    def of_frame(self, frame: FrameType) -> Held | None:
        """That of the innermost `with` in this frame."""
        return next((held for held, origin in reversed(self.copy().items()) if origin.frame is frame), None)

    def end_with(self, frame: FrameType) -> Held:
        """Removes that of a `with`. With an `ExitStack`, its frame is another one, and its caller may be, too."""
        opened = self.copy()
        own = [held for held, origin in opened.items() if origin.frame is frame]
        if not own:
            who = caller()
            own = [held for held, origin in opened.items() if origin.caller == who]
            own = own or (list(opened) if len(opened) == 1 else [])
        if own and (ended := self.pop(own[-1], None)) and not ended.is_released:
            return own[-1]
        raise self._refusal()

    def end_acquired(self, name: str, choices: Choices) -> Held:
        """Ends the caller's latest one, or else an `acquire` of another caller."""
        while True:
            choices.append(chosen := self._choose(name))
            if not chosen:
                raise self._refusal()
            if self.end(chosen):
                return chosen

    def abandon(self, name: str, choices: Choices) -> None:
        """Finishes an interrupted release in the background."""
        chosen = choices[-1] if choices else self._choose(name)
        if chosen and not isinstance(chosen, Expired):
            chosen._abandon()
            self.end(chosen)

    def end(self, held: Held) -> bool:
        """Returns `False` if another caller has ended it first."""
        if isinstance(held, Expired):
            return self._expired.remove(held.owner)
        if (origin := self.get(held)) and origin.frame:
            self._forget_unfinished(origin.caller)
            self[held] = origin._replace(is_released=True)
            return True
        return self.pop(held, None) is not None

    def is_locked(self) -> bool:
        return not all(origin.is_released for origin in self.copy().values())

    def _choose(self, name: str) -> Held | None:
        who = caller()
        opened = {held: origin for held, origin in self.copy().items() if not origin.is_released}
        own = [held for held, origin in opened.items() if origin.caller == who and not held._is_disowned]
        choices = own[-1:] + [held for held, origin in opened.items() if not origin.frame]
        expired = self._expired.of(who) or self._expired.of_anyone()
        if expired:
            choices.insert(len(own[-1:]), expired)
        if not choices or (own and opened[own[-1]].is_suspended() and len(choices) > 1):
            return None
        lost = [held for held in choices if not held.valid]
        chosen = (own[-1:] or lost or choices)[0]
        if 0 < len(lost) < len(choices):
            log.warning(
                "%r: release() has a lost and a valid acquisition to choose from, and ends the %s one. "
                "If a lock moves between threads or tasks, use hold()",
                name,
                "lost" if chosen in lost else "valid",
            )
        return chosen

    def _count_expired(self) -> None:
        for held, origin in self.copy().items():
            if not origin.frame and held._hold.is_at_time_limit():
                # In this order, a release in another thread finds it at any time.
                self._expired.add(held, origin.caller)
                if not self.pop(held, None):
                    self._expired.remove(origin.caller)
        self._expired.forget_ended_callers()
        self._most = 2 * len(self) + _FEW_ACQUISITIONS

    def _forget_unfinished(self, who: Caller) -> None:
        """After `ExitStack.pop_all` and `release`, a `with` has no end."""
        released = [
            held for held, it in self.copy().items() if it.is_released and (it.caller == who or it.caller.done())
        ]
        for held in released[:-_MOST_RELEASED]:
            self.pop(held, None)

    def _refusal(self) -> RuntimeError:
        if self.is_locked():
            return RuntimeError("others hold this lock: to release in another thread or task, use hold()")
        return RuntimeError("release of a lock that this object has not acquired")
