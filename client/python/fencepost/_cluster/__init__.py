"""Sends requests to a cluster: chooses a node, retries, and hedges. docs/reference/clients.md has the rules (C1 to
C26).

- An "endpoint" is a URL, and an "address" is one IP address of an endpoint. A "configured" address comes from the
  user's endpoints. A "discovered" one comes from the cluster's list of members.
- A "call" is one request with all its attempts (calls.py). To "hedge" is to start the next attempt while an earlier one
  is still open (hedge.py).
- A "waiter" is an acquire that waits in a lease's queue (waiters.py).
- A "stream" is one node's server-sent events for a watch or a mirror (streams.py).
- A "poll" asks for the list of members. A "ping" or "probe" asks a node for /livez.
- A "spare" is a node that the client doesn't use at present, but connects to ahead of a failover (pacing.py)."""
