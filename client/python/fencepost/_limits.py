"""Timeouts, sizes and defaults."""

LOCAL_CLUSTER = "http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003"  # of 'make cluster'
CONNECT_SECONDS = 1.0  # for a connection: then the next address is asked
ATTEMPT_SECONDS = 2.0  # for one whole answer, likewise
MAX_STRETCH = 4  # open attempts of a call; one that is not hedged gets up to so many times ATTEMPT_SECONDS
MAX_OPEN_RENEWALS = 16  # of one lease
SLOWEST_BYTES_PER_SECOND = 16 << 10  # a value that arrives faster than this may take longer, up to QUEUE_SECONDS
PATIENCE_SECONDS = 30.0  # for all attempts of a call together, beside the time in a queue
CLEANUP_SECONDS = 10.0  # likewise for a release or a cancel, which keeps a program from ending
LONGEST_WAIT_SECONDS = 300.0  # that the cluster accepts in one request
QUEUE_SECONDS = 20.0  # that one attempt stands in a queue, since proxies end silent requests; the next one keeps the place
PROBE_SECONDS = 0.5  # between checks that the node works meanwhile: without a client, a place is kept for 2 s
SILENCE_SECONDS = 25.0  # after which the stream of a watch is dead: a live one says something every 10 s
AVOID_SECONDS = 8.0  # at most, that a silent address is passed over
LOOKUP_SECONDS = 10.0  # between DNS lookups of a name; a tenth of that while an address fails
MEMBERS_SECONDS = 5.0  # between requests for the members; a fifth of that after a change
REREAD_SECONDS = 1.0  # between reads of the token and TLS files, while the client is in use
MAX_FILE_BYTES = 4 << 20  # of each of them
MAX_TOKEN_BYTES = 16 << 10  # in a file
MAX_ADDRESSES = 64  # of one name, and members of a cluster
MAX_ANSWER_BYTES = 16 << 20
MARGIN = 0.1  # of the TTL: how much earlier the lease is given up
