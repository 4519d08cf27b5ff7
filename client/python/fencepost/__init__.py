from ._async import AsyncClient, AsyncLease, AsyncWatch
from ._errors import Compacted, Error, GuardSetupError, Held, LeaseLost, NotRecorded, OutcomeUnknown, Refused, StaleToken, Unavailable
from ._hooks import Hooks
from ._keys import Check, Delete, Entry, Put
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
