"""HTTP/1.1 with one address: sockets, messages, and the pool of connections."""
