"""Validates the caller's names and numbers before anything is sent, and builds URL paths from names."""

import functools
import math
import numbers
import unicodedata
import urllib.parse

from ._errors import Refused, log


def check_seconds(what: str, seconds: float) -> float:
    """Returns seconds if it is a number, and raises otherwise. `what` is the argument's name, for the error message."""
    if not isinstance(seconds, numbers.Real):
        raise TypeError(f"{what} must be a number of seconds, not {type(seconds).__name__}")
    if isinstance(seconds, bool):
        _warn_bool(what, seconds)
    if math.isnan(seconds):
        raise ValueError(f"{what} must be a number of seconds, not {seconds}")
    return seconds


@functools.lru_cache(maxsize=16)  # the cache makes it warn only once
def _warn_bool(what: str, value: bool) -> None:
    """Warns about True as a number of seconds, as in wait=True. False counts as 0, and gets no warning."""
    if value:
        log.warning("%s=True means one second: give a number of seconds", what)


def check_index(what: str, index: object) -> int:
    """Returns index if it is an int that is not negative, and raises otherwise. `what` is the argument's name."""
    if not isinstance(index, int) or isinstance(index, bool):
        raise TypeError(f"{what} must be int, not {type(index).__name__}")
    if index < 0:
        raise ValueError(f"{what} must not be negative")
    return index


def check_name(name: str) -> None:
    """Checks the type of a lease's or key's name, and warns if the name is not in Unicode NFC."""
    if not isinstance(name, (str, bytes)):
        raise TypeError(f"the name of a lease or key must be str, not {type(name).__name__}")
    if isinstance(name, str) and not unicodedata.is_normalized("NFC", name):
        _warn_not_nfc(name)


@functools.lru_cache(maxsize=256)  # the cache makes it warn once per name
def _warn_not_nfc(name: str) -> None:
    log.warning("the name %a is not in Unicode NFC: it differs from %a, which looks the same", name, unicodedata.normalize("NFC", name))


def path_of(kind: str, name: str, verb: str = "") -> str:
    """Returns the path /v1/KIND/NAME or /v1/KIND/NAME/VERB, with the name percent-encoded. kind is "leases" or "kv"."""
    check_name(name)
    quoted = urllib.parse.quote(name)
    # Refuse a name with an empty, "." or ".." segment here, with the status 400 that a node would answer. If it were
    # sent, a proxy might normalize the path into a different name.
    if {"", ".", ".."} & set(quoted.split("/")):
        detail = f'the name {name!r} must not be empty, begin or end with "/", or have an empty, "." or ".." segment'
        raise Refused(400, {"code": "invalid_request", "detail": detail})
    return f"/v1/{kind}/{quoted}" + (verb and "/" + verb)
