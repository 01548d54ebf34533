"""Checks that a client stores each lock under its plain name, as redis-py does, unless its program chose otherwise."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._client import Client


def has_lasting_prefix(url: str) -> bool:
    """Whether the URL has a prefix. That of `init=test` only keeps tests apart from other clients."""
    query = url.partition("#")[0].partition("?")[2]
    parameters = dict(pair.partition("=")[::2] for pair in query.split("&"))
    return bool(parameters.get("prefix")) and parameters.get("init") != "test"


def check_plain_keys(client: Client, maker: str) -> None:
    """A global prefix that the program has named shows that it does not want the keys of redis-py."""
    if client._is_in_memory or client._global_prefix:
        return
    has_default = client._connection.has_default_prefix()
    prefixes = [
        (has_default, "the default global prefix", 'give the Client global_prefix=""'),
        (bool(client._name_prefix), "the Client's prefix", 'give the Client prefix=""'),
        (client._has_url_prefix, "the URL's prefix", "remove prefix from the URL"),
    ]
    if not (found := [(cause, remedy) for is_found, cause, remedy in prefixes if is_found]):
        return
    causes, remedies = (" and ".join(texts) for texts in zip(*found, strict=True))
    keeping = 'give the Client global_prefix="Evermind"' if has_default else f"give {maker} allow_prefix=True"
    raise ValueError(
        f"this client's keys have {causes}, so its locks and those of redis-py would not exclude each other. To keep "
        f"the locks that it has had so far, {keeping}. To share those of redis-py instead, first stop all clients "
        f"that run like this one, wait until their leases have ended, and then {remedies}"
    )
