"""Runs the job "shared" once for the value in its argument, and prints whether it has run it."""

import sys

from fencepost import Client

run = Client(patience=180).once("shared", lambda _lease, _run: None, value=sys.argv[1], ttl=3600)
print(str(run.ran).lower())
