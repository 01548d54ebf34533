"""Decides which acquisition a call concerns, for a lock object in the manner of redis-py."""

import threading
from types import FrameType, SimpleNamespace

from ._callers import Caller, caller
from ._held import Held
from ._origins import Choices, Origin


class Ownership:
    def __init__(self, thread_local: bool) -> None:
        # Its attribute `last` has the last acquisition, and the thread or task that has made it.
        self._local = threading.local() if thread_local else SimpleNamespace()
        # The expired acquisitions of those who shared that attribute with a later holder.
        self._overtaken: dict[Caller, Held] = {}
        # The acquisition of each `with`, which src/exits.rs releases if the end of that `with` is interrupted.
        self.sections: dict[Held, Origin] = {}

    def keep(self, held: Held, who: Caller) -> None:
        if last := getattr(self._local, "last", None):
            self._overtake(last[0], last[1], who)
        if self._overtaken:
            self._overtaken.pop(who, None)
        self._local.last = held, who
        for earlier, origin in self.sections.copy().items():
            if origin.caller is who and not origin.is_suspended():
                # The caller has acquired the lock again within its `with`.
                self.sections[held] = origin
                self.sections.pop(earlier, None)
            elif origin.caller.done():
                self.sections.pop(earlier, None)

    def held(self, who: Caller | None = None) -> Held | None:
        """The acquisition that the calls of this caller concern, by default of the present one."""
        if self._overtaken and (held := self._overtaken.get(who or caller())):
            return held
        last: tuple[Held, Caller] | None = getattr(self._local, "last", None)
        return last[0] if last else None

    def acquired_by(self, who: Caller) -> Held | None:
        last: tuple[Held, Caller] | None = getattr(self._local, "last", None)
        return last[0] if last and last[1] is who else None

    def end(self, who: Caller, choices: Choices) -> Held | None:
        """Removes the acquisition that this caller releases."""
        while True:
            choices.append(chosen := self.held(who))
            if not chosen or self._remove(chosen, who):
                return chosen

    def abandon(self, who: Caller, choices: Choices) -> None:
        """Finishes an interrupted release in the background."""
        if chosen := choices[-1] if choices else self.held(who):
            chosen._abandon()
            self._remove(chosen, who)
            self.sections.pop(chosen, None)

    def end_section(self, frame: FrameType, who: Caller) -> None:
        """With an `ExitStack`, the frame is another one than at the start."""
        for held, origin in self.sections.copy().items():
            if origin.frame is frame or origin.caller is who:
                self.sections.pop(held, None)

    def _remove(self, held: Held, who: Caller) -> bool:
        """Returns `False` if another caller has removed it first."""
        if self._overtaken.get(who) is held:
            return self._overtaken.pop(who, None) is held
        local = vars(self._local)
        # Without a call between the check and the removal, no other thread runs there.
        if "last" in local and local["last"][0] is held:
            del local["last"]
            return True
        return False

    def _overtake(self, expired: Held, holder: Caller, successor: Caller) -> None:
        """Keeps the earlier holder from releasing or extending the lock of its successor."""
        expired._forget()
        if holder is not successor:
            self._overtaken[holder] = expired
        for earlier in self._overtaken.copy():
            if earlier.done():
                self._overtaken.pop(earlier, None)
