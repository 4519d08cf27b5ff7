"""Leases of a fencepost cluster, and writes that only their holder can make.

    with Lease("nightly", ttl=10, wait=60) as lease:
        lease.put("report", build())  # raises LeaseLost

    async with AsyncLease("nightly", ttl=10, wait=60) as lease:
        await lease.put("report", await build())  # losing the lease cancels this

To guard a database of your own, pass it lease.token. The nodes are those in the environment variable
FENCEPOST_ENDPOINTS, or a client's. This package needs only the standard library, and Python 3.9 or newer.

The protocol is written once, as coroutines that wait only through a driver (_driver).
_sync runs them in blocking threads (_blocking), and _async on an event loop (_eventloop).
"""

import sys
import types

from . import _limits
from ._async import AsyncClient, AsyncLease, AsyncWatch
from ._errors import Compacted, Error, Held, LeaseLost, NotRecorded, OutcomeUnknown, Refused, Unavailable
from ._hooks import Hooks
from ._keys import Check, Delete, Entry, Put
from ._limits import *
from ._once import Run
from ._reads import Holder, KeyInfo, LeaseInfo
from ._sync import Client, Lease, Watch
from ._watch import Event

__all__ = [
    "AsyncClient",
    "AsyncLease",
    "AsyncWatch",
    "Check",
    "Client",
    "Compacted",
    "Delete",
    "Entry",
    "Error",
    "Event",
    "Held",
    "Holder",
    "Hooks",
    "KeyInfo",
    "Lease",
    "LeaseInfo",
    "LeaseLost",
    "NotRecorded",
    "OutcomeUnknown",
    "Put",
    "Refused",
    "Run",
    "Unavailable",
    "Watch",
]


class _Package(types.ModuleType):
    """Makes an assignment such as fencepost.CONNECT_SECONDS = 3 take effect."""

    def __setattr__(self, name: str, value: object) -> None:
        if name.isupper():
            setattr(_limits, name, value)
        super().__setattr__(name, value)


sys.modules[__name__].__class__ = _Package
