"""Leases of a fencepost cluster, and writes that only their holder can make.

    with Lease("nightly", ttl=10, wait=60) as lease:
        lease.put("report", build())  # raises LeaseLost

    async with AsyncLease("nightly", ttl=10, wait=60) as lease:
        await lease.put("report", await build())  # losing the lease cancels this

    with Lease("payroll") as lease, fenced(lease, engine, "orders"):
        run_payroll()  # the database refuses these transactions once there is a newer holder

To guard other storage, pass it lease.token. The nodes are those in the environment variable
FENCEPOST_ENDPOINTS, or a client's. This package needs only the standard library, and Python 3.9 or newer.

The protocol is written once, as coroutines that wait only through a driver (_runtime.driver).
_sync runs them in blocking threads (_runtime.blocking), and _async on an event loop (_runtime.eventloop).

A subpackage imports only those before it: _runtime, _http, _credentials, _cluster, _lease, _client, _once, _sql.
A pickle names the module of its class, so moving a public class such as Entry would break stored values.
"""

import sys
import types

from . import _limits
from ._async import AsyncClient, AsyncLease, AsyncWatch
from ._errors import Compacted, Error, GuardSetupError, Held, LeaseLost, NotRecorded, OutcomeUnknown, Refused, StaleToken, Unavailable
from ._hooks import Hooks
from ._keys import Check, Delete, Entry, Put
from ._limits import *
from ._once import Run
from ._reads import Holder, KeyInfo, LeaseInfo
from ._sql.fenced import fenced, reset_fence
from ._sql.refusal import refusal
from ._sql.scope import unfenced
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
    "GuardSetupError",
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
    "StaleToken",
    "Unavailable",
    "Watch",
    "fenced",
    "refusal",
    "reset_fence",
    "unfenced",
]


class _Package(types.ModuleType):
    """Makes an assignment such as fencepost.CONNECT_SECONDS = 3 take effect."""

    def __setattr__(self, name: str, value: object) -> None:
        if name.isupper():
            setattr(_limits, name, value)
        super().__setattr__(name, value)


sys.modules[__name__].__class__ = _Package
