"""Checks arguments. Each error names its argument, and shows no text, which may be a secret."""

import inspect
import math
import os
from collections.abc import Iterable
from datetime import timedelta

Seconds = float | timedelta
File = str | os.PathLike[str]

_MOST_PERMITS = 10_000
_LONGEST_PERIOD = timedelta(days=62)
_MOST_RETRIES = 10
# As in the library, which reads the files again.
_MOST_FILE_MIB = 16
SHORTEST_TIME = 0.01


def _wrong_type(argument: str, expected: str, value: object) -> TypeError:
    return TypeError(f"{argument} must be {expected}, not {type(value).__name__}")


def signed_seconds(argument: str, value: object) -> float:
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise _wrong_type(argument, "a number of seconds or a timedelta", value)
    return value


def seconds(argument: str, value: object) -> float | None:
    if value is None:
        return None
    if not (checked := signed_seconds(argument, value)) >= 0:
        raise ValueError(f"{argument} must be 0 or more seconds, not {checked}")
    return float(checked)


def limit(argument: str, value: object) -> float:
    """`None` is no limit."""
    checked = seconds(argument, value)
    return math.inf if checked is None else checked


def duration(argument: str, value: object) -> float:
    """A lease or a time limit."""
    if not (checked := signed_seconds(argument, value)) >= SHORTEST_TIME:
        raise ValueError(f"{argument} must be at least {SHORTEST_TIME} seconds, not {checked}")
    return checked


def text(argument: str, value: object) -> str:
    if not isinstance(value, str):
        raise _wrong_type(argument, "a str", value)
    try:
        value.encode()
    except UnicodeEncodeError:
        raise ValueError(f"{argument} must be valid Unicode, without surrogates") from None
    return value


def optional_text(argument: str, value: object) -> str | None:
    return None if value is None else text(argument, value)


def texts(argument: str, value: object) -> list[str]:
    """One text counts as a list of one."""
    if isinstance(value, (str, bytes)) or not isinstance(value, Iterable):
        return [text(argument, value)]
    return [text(f"each of {argument}", item) for item in value]


def flag(argument: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise _wrong_type(argument, "True or False", value)
    return value


def check_callback(argument: str, value: object) -> None:
    if value is not None and (not callable(value) or inspect.iscoroutinefunction(value)):
        raise TypeError(f"{argument} must be a function, and no `async def`")


def count(argument: str, value: object, most: int = _MOST_PERMITS) -> int:
    if isinstance(value, bool) or not isinstance(value, int):
        raise _wrong_type(argument, "an int", value)
    if not 1 <= value <= most:
        raise ValueError(f"{argument} must be from 1 to {most}, not {value}")
    return value


def path(argument: str, value: object) -> str:
    if not isinstance(value, (str, os.PathLike)):
        raise _wrong_type(argument, "the path of a file", value)
    return os.path.abspath(value)


def content(argument: str, value: object) -> bytes:
    try:
        with open(path(argument, value), "rb") as file:
            data = file.read((_MOST_FILE_MIB << 20) + 1)
    except OSError as error:
        raise ValueError(f"{argument} must be the path of a readable file: {error.strerror}") from None
    if len(data) > _MOST_FILE_MIB << 20:
        raise ValueError(f"{argument} names a file of more than {_MOST_FILE_MIB} MiB: give it the path of a PEM file")
    return data


def options(
    lease: object, min_hold: object, max_hold: object, time_limit: object, fifo: object, note: object
) -> dict[str, object]:
    """The fields of a native request."""
    least = seconds("min_hold", min_hold)
    if time_limit is not None:
        time_limit = duration("time_limit", time_limit)
        if max_hold is not None:
            raise ValueError("time_limit can't be combined with max_hold: remove max_hold")
        if least and least > time_limit:
            raise ValueError(f"min_hold must be at most the time limit of {time_limit} seconds, not {least}")
    return {
        "lease": seconds("lease", lease),
        "min_hold": least,
        "max_hold": seconds("max_hold", max_hold),
        "time_limit": time_limit,
        "fifo": flag("fifo", fifo),
        "note": optional_text("note", note),
        "job": None,
    }


def job(period: object, retries: object, **excluded: object) -> dict[str, object]:
    """The further field of a request with a period. The `excluded` arguments must not be set then."""
    if isinstance(retries, bool) or not isinstance(retries, int):
        raise _wrong_type("retries", "an int", retries)
    if period is None:
        if retries:
            raise ValueError("retries repeats the failed run of a scheduled job, so it needs a period")
        return {}
    if not 1 <= (checked := signed_seconds("period", period)) <= _LONGEST_PERIOD.total_seconds():
        raise ValueError(f"period must be from 1 second to {_LONGEST_PERIOD.days} days, not {checked} seconds")
    if not 0 <= retries <= _MOST_RETRIES:
        raise ValueError(f"retries must be from 0 to {_MOST_RETRIES}, not {retries}")
    if other := next((argument for argument, value in excluded.items() if value), None):
        remedy = "use max_hold" if other == "time_limit" else f"remove {other}"
        raise ValueError(f"period can't be combined with {other}: {remedy}")
    return {"job": (checked, retries)}
