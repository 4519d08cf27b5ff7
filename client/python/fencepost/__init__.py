"""Leases of a fencepost cluster, and writes that only their holder can make.

    with Lease("nightly", ttl=10, wait=60) as lease:
        lease.put("report", build())  # raises LeaseLost

    async with AsyncLease("nightly", ttl=10, wait=60) as lease:
        await lease.put("report", await build())  # losing the lease cancels this

    with Lease("payroll") as lease, fenced(lease, engine, "orders"):
        run_payroll()  # the database refuses these transactions once there is a newer holder

To guard other storage, pass it lease.token. A lease finds the nodes in the environment variable FENCEPOST_ENDPOINTS,
unless you give it a Client. This package needs only the standard library, and Python 3.15 or newer.

The protocol is written once, as coroutines. They sleep and wait for sockets only through an object called the "driver".
The driver of the blocking API (_sync) blocks the thread, and that of the asyncio API (_async) uses the event loop.

Each subpackage imports only earlier ones in this list: _runtime, _http, _credentials, _cluster, _lease, _mirror, _client,
_once, _sql.
A pickle names the module of its class, so moving a public class such as Entry would break stored values.
"""

from ._async import AsyncClient, AsyncLease, AsyncMirror, AsyncWatch
from ._errors import Compacted, Error, GuardSetupError, Held, LeaseLost, NotRecorded, OutcomeUnknown, Refused, StaleToken, Unavailable
from ._hooks import Hooks
from ._keys import Check, Delete, Entry, Put
from ._mirror.views import MirroredHolder, MirroredKey, View
from ._once import Run
from ._reads import Holder, KeyInfo, LeaseInfo
from ._sql.fenced import fenced, reset_fence
from ._sql.refusal import refusal
from ._sql.scope import unfenced
from ._sync import Client, Lease, Mirror, Watch
from ._watch import Event

__all__ = [
    "AsyncClient",
    "AsyncLease",
    "AsyncMirror",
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
    "Mirror",
    "MirroredHolder",
    "MirroredKey",
    "NotRecorded",
    "OutcomeUnknown",
    "Put",
    "Refused",
    "Run",
    "StaleToken",
    "Unavailable",
    "View",
    "Watch",
    "fenced",
    "refusal",
    "reset_fence",
    "unfenced",
]
