"""Implements a mirror, the live copy of a prefix, for both Mirror and AsyncMirror.

A node sends all that is under the prefix, and then what changes. It does so in "steps" of one or more server-sent
events. Only at the end of a step is the client's copy a state that the cluster has had.

- A WorkingCopy applies the events, and makes immutable Views of itself (views.py).
- connect opens a stream at some node, through any outage (connect.py).
- A Reader runs both in a thread or task, and keeps the newest View for the program's loop (reader.py)."""
