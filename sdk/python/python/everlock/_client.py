"""The client, which makes locks and shows who holds them."""

import re
from collections.abc import Callable, Iterable

from . import _native, _reports
from ._arguments import (
    File,
    Seconds,
    check_callback,
    count,
    flag,
    job,
    limit,
    optional_text,
    options,
    path,
    seconds,
    text,
    texts,
)
from ._credentials import Provide
from ._ending import ending
from ._errors import ConfigurationError
from ._events import OnEvent
from ._lock import Lock, RwLock
from ._manual import ManualLocks
from ._once import Once
from ._plain_keys import has_lasting_prefix
from ._prefix import check_prefix_variable, prefix_of
from ._process import Connection
from ._reports import Holder, ListedLock, Status
from ._settings import Settings
from ._waiting import block, suspend

# Other commas belong to a password, or to the hosts of one URL.
_BETWEEN_URLS = re.compile(r"[,\s]+(?=[A-Za-z+]+://)")

_MEMORY = "memory://"
# By global prefix and identity, which also separate the locks on Redis.
_in_memory: dict[tuple[str | None, str | None], Connection] = {}


class Client:
    """Locks on one Redis server, or on a quorum of independent ones.

    It connects at its first use in each process. Threads, tasks and the children of a fork may share it.

    It is pickled by its arguments, so `multiprocessing` can pass it on. A client in memory refuses that.

    For tests, the URL `memory://` needs no Redis. All clients with that URL in one process share their locks.

    `prefix` goes before each name, with a colon. A new one changes all locks, so stop the old clients first. If
    the variable `EVERLOCK_PREFIX` is set, a client of Redis needs this argument, which may be empty.

    A lock without a `note` gets one such as `web-1 pid 4242`, unless `process_note` is false.

    `credentials` is for tokens that expire. It gets a server's address, and returns the password, or the user and the
    password. It may be `async`. It is called for each new connection and every five seconds, so it should keep a token
    until that is about to expire.

    `on_event` gets a `LockEvent` after each wait and each hold, for metrics. It runs in the thread or task that uses
    the lock. Its exceptions are logged, and locks are renewed while it runs.
    """

    _connection: Connection
    _name_prefix = ""
    _global_prefix: str | None = None
    _has_url_prefix = False
    _on_event: OnEvent | None = None

    def __init__(
        self,
        urls: str | Iterable[str],
        *,
        global_prefix: str | None = None,
        identity: str | None = None,
        node_timeout: Seconds | None = None,
        patience: Seconds | None = None,
        password_file: File | None = None,
        credentials: Provide | None = None,
        ca_file: File | None = None,
        cert_file: File | None = None,
        key_file: File | None = None,
        prefix: str | None = None,
        on_event: OnEvent | None = None,
        process_note: bool = True,
    ) -> None:
        check_callback("on_event", on_event)
        if credentials is not None and not callable(credentials):
            raise TypeError("credentials must be a function: a fixed password belongs into the URL or password_file")
        if credentials is not None and password_file is not None:
            raise ValueError("credentials and password_file both give the password: remove one of the two")
        self._on_event = on_event
        self._name_prefix = prefix_of(prefix)
        if not (nodes := [url for listed in texts("urls", urls) for url in _BETWEEN_URLS.split(listed.strip())]):
            raise ValueError("urls must have at least one URL, such as redis://127.0.0.1:6379")
        if nodes != [_MEMORY] and any(url.lower().startswith(_MEMORY) for url in nodes):
            raise ValueError(f"urls must be exactly {_MEMORY} for locks in memory, without a host or another URL")
        if global_prefix == ":none":
            raise ValueError('global_prefix must be "" for keys without a prefix: only the command takes ":none"')
        if prefix is None and nodes != [_MEMORY]:
            check_prefix_variable()
        self._global_prefix, self._has_url_prefix = global_prefix, any(map(has_lasting_prefix, nodes))
        has_certificate = cert_file is not None or key_file is not None
        self._configure(
            urls=None if nodes == [_MEMORY] else nodes,
            global_prefix=optional_text("global_prefix", global_prefix),
            identity=optional_text("identity", identity),
            process_note=flag("process_note", process_note),
            node_timeout=seconds("node_timeout", node_timeout),
            patience=seconds("patience", patience),
            password_file=None if password_file is None else path("password_file", password_file),
            credentials=None if nodes == [_MEMORY] else credentials,
            ca_file=None if ca_file is None else path("ca_file", ca_file),
            cert_file=path("cert_file", cert_file) if has_certificate else None,
            key_file=path("key_file", key_file) if has_certificate else None,
        )
        if self._is_in_memory:
            self._connection = _in_memory.setdefault((global_prefix, identity), self._connection)

    def _configure(self, **arguments: object) -> None:
        settings = Settings(arguments)
        settings.checked()
        self._is_in_memory = arguments.get("urls") is None
        self._connection = Connection(settings)

    @classmethod
    def memory(cls) -> Client:
        """A client for tests, which needs no Redis. No other client or process sees its locks."""
        client = cls.__new__(cls)
        client._configure()
        return client

    def reset(self) -> None:
        """Forgets all locks in memory, also their minimum holds. Call it between tests: holders are not told.

        A client of Redis raises `ConfigurationError`, and changes nothing.
        """
        if not self._is_in_memory:
            raise ConfigurationError(f"this client uses Redis, so it can't be reset: in tests, use the URL {_MEMORY}")
        self._connection.close()

    def lock(
        self,
        name: str,
        *,
        also: Iterable[str] = (),
        lease: Seconds | None = None,
        wait: Seconds | None = None,
        min_hold: Seconds | None = None,
        max_hold: Seconds | None = None,
        time_limit: Seconds | None = None,
        fifo: bool = False,
        note: str | None = None,
        period: Seconds | None = None,
        retries: int = 0,
    ) -> Lock:
        """A lock with one holder. This only checks the arguments; `with` acquires it.

        Args:
            also: More names to lock, all or none.
            lease: How long the lock outlives a holder that dies. The default is 30 s on one primary, 60 s under
                Sentinel, and otherwise 10 s, within the limits of the servers.
            wait: After this time, `with` raises `Contended`. 0 tries once. The default is no limit.
            min_hold: The lock stays for this long, even after a release or a crash.
            max_hold: After this time, the lock is not renewed any more, and its last lease runs out.
            time_limit: The lock ends after this time, unless its holder calls `Held.set_time_limit`.
            fifo: Whether waiters get the lock in the order of their arrival.
            note: A text that `status` shows to others.
            period: Makes it the lock of a scheduled job, as in `once`. `with` raises `Contended` if the job is skipped,
                and records how its block has ended. `release` records only `ended`, which counts as no success.
            retries: As in `once`.
        """
        others = texts("also", also) if also != () else []
        fields = options(lease, min_hold, max_hold, time_limit, fifo, note)
        fields |= job(period, retries, also=others, wait=wait, min_hold=min_hold, time_limit=time_limit, fifo=fifo)
        return self._lock(name, others, None, wait if period is None else 0, fields)

    def semaphore(
        self,
        name: str,
        permits: int,
        *,
        take: int = 1,
        lease: Seconds | None = None,
        wait: Seconds | None = None,
        min_hold: Seconds | None = None,
        max_hold: Seconds | None = None,
        time_limit: Seconds | None = None,
        fifo: bool = False,
        note: str | None = None,
    ) -> Lock:
        """A lock with this many permits, of which each holder gets `take`. `lock` explains the other arguments."""
        sharing = count("permits", permits), count("take", take, permits)
        return self._lock(name, [], sharing, wait, options(lease, min_hold, max_hold, time_limit, fifo, note))

    def rw_lock(
        self,
        name: str,
        *,
        lease: Seconds | None = None,
        wait: Seconds | None = None,
        min_hold: Seconds | None = None,
        max_hold: Seconds | None = None,
        time_limit: Seconds | None = None,
        fifo: bool = False,
        note: str | None = None,
    ) -> RwLock:
        """A lock for many readers or one writer. `lock` explains the arguments."""
        fields = options(lease, min_hold, max_hold, time_limit, fifo, note)
        return RwLock(*(self._lock(name, [], is_reader, wait, fields) for is_reader in (True, False)))

    def once(
        self,
        name: str | Callable[..., str],
        *,
        period: Seconds | None = None,
        retries: int = 0,
        lease: Seconds | None = None,
        min_hold: Seconds | None = None,
        max_hold: Seconds | None = None,
        time_limit: Seconds | None = None,
        note: str | None = None,
    ) -> Once:
        """A decorator: the function runs under the lock, or returns `None` at once if another worker has it.

        `name` may be a function, which gets the arguments of each call and returns the name. `lock` explains the
        arguments that are missing here.

        Args:
            period: How often the scheduler starts the job, from a second to 62 days. A call is then also skipped if a
                run began less than half a period ago. `status` shows the last run.
            retries: How often other workers may repeat a run that fails or dies, up to 10. They wait for that run.
        """
        fields = options(lease, min_hold, max_hold, time_limit, False, note)
        fields |= job(period, retries, min_hold=min_hold, time_limit=time_limit)
        if callable(name):
            return Once(lambda *args, **kwargs: self._lock(name(*args, **kwargs), [], None, 0, fields))
        lock = self._lock(name, [], None, 0, fields)
        return Once(lambda *_, **__: lock)

    @property
    def manual(self) -> ManualLocks:
        """The calls for a lock that one process takes and another releases. Nothing renews such a lock."""
        return ManualLocks(self._connection, self._key)

    def close(self) -> None:
        """Waits some seconds for pending releases, and disconnects once no lock is held. A later call reconnects.

        It releases no lock. A held lock stays valid, and is renewed until its release.
        """
        if not self._is_in_memory and (call := self._connection.close()):
            block(call)

    @ending
    async def close_async(self) -> None:
        """`close` for asyncio."""
        if not self._is_in_memory and (call := self._connection.close()):
            await suspend(call, must_finish=True)

    def _lock(
        self,
        name: str,
        also: Iterable[str],
        sharing: tuple[int, int] | bool | None,
        wait: object,
        fields: dict[str, object],
    ) -> Lock:
        keys = [self._key(name), *map(self._key, also)]
        request = _native.Request(keys, sharing, fields)
        is_job = fields["job"] is not None
        return Lock(self._connection, keys, request, limit("wait", wait), self._on_event, self._name_prefix, is_job)

    def _key(self, name: str) -> str:
        """An empty name stays empty, so that it is refused."""
        return text("name", name) and self._name_prefix + name

    def status(self, name: str) -> Status:
        """Who holds this name, and its last run. It is for people and monitors, not to decide whether to acquire."""
        return _reports.status(block(self._connection.client().status(self._key(name))))

    async def status_async(self, name: str) -> Status:
        """`status` for asyncio."""
        return _reports.status(await suspend(self._connection.client().status(self._key(name))))

    def list(self, prefix: str = "") -> tuple[ListedLock, ...]:
        """The held locks whose names begin like this, in no order."""
        return _reports.locks(
            block(self._connection.client().list(self._name_prefix + text("prefix", prefix))), self._name_prefix
        )

    async def list_async(self, prefix: str = "") -> tuple[ListedLock, ...]:
        """`list` for asyncio."""
        return _reports.locks(
            await suspend(self._connection.client().list(self._name_prefix + text("prefix", prefix))), self._name_prefix
        )

    def revoke(self, name: str, acquisition: str | None = None) -> tuple[Holder, ...]:
        """Makes the next renewal of all holders fail, or of one from `list`. Returns those that it has revoked."""
        arguments = self._key(name), optional_text("acquisition", acquisition)
        return _reports.holders(block(self._connection.client().revoke(*arguments)))

    async def revoke_async(self, name: str, acquisition: str | None = None) -> tuple[Holder, ...]:
        """`revoke` for asyncio."""
        arguments = self._key(name), optional_text("acquisition", acquisition)
        return _reports.holders(await suspend(self._connection.client().revoke(*arguments)))
