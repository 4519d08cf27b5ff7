"""What the client needs from its process: clocks, threads, event loops and file descriptors.

The client's protocol code is written once, as coroutines that wait only through a "driver" (driver.py). The driver in
blocking.py blocks the thread, and the one in eventloop.py uses asyncio."""
