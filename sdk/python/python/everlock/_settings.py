"""The settings of a client's connections, which can be pickled.

A pickle has the paths of files, but never their content: that may be a private key, and may change.
"""

from collections import defaultdict
from collections.abc import Callable
from typing import Any

from . import _native
from ._arguments import content
from ._credentials import Provider

_IN_MEMORY = (
    "an everlock.Client with memory:// can't be pickled or deep-copied, since its locks exist only in this process: "
    "pass the same client to threads, or use a redis:// URL for several processes"
)


class Settings:
    """Arguments of the right types, with absolute paths. Without `urls`, the locks are in memory."""

    def __init__(self, arguments: dict[str, Any]) -> None:
        self._arguments = arguments
        self._checked: _native.Settings | None = None
        provide = arguments.get("credentials")
        self.provider = None if provide is None else Provider(provide)

    def checked(self) -> _native.Settings:
        """Reads the files at its first call, and may raise `ValueError`.

        Unpickling does not call it, since an error at that time would end the worker of a pool.
        """
        if self._checked is None:
            fields = defaultdict(lambda: None, self._arguments)
            ca, certificate, key = (self._file(name) for name in ("ca_file", "cert_file", "key_file"))
            fields.update(ca=ca, certificate=certificate and (certificate, key))
            self._checked = _native.Settings(fields)
        return self._checked

    def has_default_prefix(self) -> bool:
        """Whether the locks are on Redis, and the program has not chosen a global prefix."""
        return self._arguments.get("urls") is not None and self._arguments.get("global_prefix") is None

    def _file(self, argument: str) -> tuple[str, bytes] | None:
        path = self._arguments.get(argument)
        return None if path is None else (path, content(argument, path))

    def __reduce__(self) -> tuple[Callable[..., Settings], tuple[object, ...]]:
        if self._arguments.get("urls") is None:
            raise TypeError(_IN_MEMORY)
        return Settings, (self._arguments,)
