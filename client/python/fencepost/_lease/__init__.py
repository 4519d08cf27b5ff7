"""Acquires a lease, renews it, and detects its loss.

- An Acquisition (acquire.py) asks for the lease, and waits in its queue.
- A Grant (grant.py) is the client's record of an acquired lease. The "work" is the program's code that runs under it.
- The Keeper (keeper.py) schedules the renewals of a client's grants. A Renewal (renewal.py) is one attempt to renew.
- An Interrupter (interrupter.py) cancels the asyncio task whose lease is lost.

A lease is "lost" once the client can no longer count on it: the cluster has said so, or the client's deadline has
passed."""
