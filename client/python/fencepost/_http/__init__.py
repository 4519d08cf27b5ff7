"""A small HTTP/1.1 client that works both with blocking threads and with asyncio.

- An Endpoint is a URL, and an Address is one of its IP addresses (endpoints.py).
- A Socket adds TLS to TCP (socket.py), and a Connection sends requests on a Socket (connection.py, messages.py).
- The Pool keeps idle sockets for reuse (pool.py, pooled.py). A "kept" connection is one that comes from the pool.
- A Priority says what a connection is for, and so which file descriptors it may use (_runtime/descriptors.py). WAITER
  is an acquire that waits in a queue. HOLDER is a renewal, a release or a cancel."""
