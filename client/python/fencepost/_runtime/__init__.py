"""Clocks, threads, event loops and file descriptors: what the protocol needs of its process."""
