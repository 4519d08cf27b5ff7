"""The client's timeouts, size limits and defaults."""

# The default endpoints: the nodes that 'make cluster' starts.
LOCAL_CLUSTER = "http://127.0.0.1:7001,http://127.0.0.1:7002,http://127.0.0.1:7003"
CONNECT_SECONDS = 1.0  # the timeout for connecting; after it, the next address is tried
ATTEMPT_SECONDS = 2.0  # the timeout for one whole answer; after it, the next address is tried
# How far a call goes to accommodate a slow cluster. Most calls keep an overdue attempt open while they start the next,
# and this is the most attempts that are open at once. Acquires and watches instead double their timeout after each
# overdue attempt, up to this factor.
MAX_STRETCH = 4
MAX_OPEN_RENEWALS = 16  # the most renewal attempts of one lease that are open at once
# The slowest acceptable download. A read gets extra time for each byte of its answer at this rate, up to a total of
# QUEUE_SECONDS.
SLOWEST_BYTES_PER_SECOND = 16 << 10
PATIENCE_SECONDS = 30.0  # the default time for all attempts of a call, on top of any wait for a lease
# The longest time for retrying a release or a cancel, which delays a program's exit. A cancelled task also gets this
# long to clean up.
CLEANUP_SECONDS = 10.0
LONGEST_WAIT_SECONDS = 300.0  # the longest wait that the cluster accepts in one request
# How long one attempt of an acquire waits in a lease's queue. Proxies close silent requests, so the client then sends a
# new attempt, which takes over the place in the queue.
QUEUE_SECONDS = 20.0
# How often a waiter checks that its node is alive. The cluster keeps a disconnected waiter's place for only 2 s.
PROBE_SECONDS = 0.5
SILENCE_SECONDS = 25.0  # a watch that is silent for this long is dead: a node sends something every 10 s
MIRROR_SILENCE_SECONDS = 7.0  # the same for a mirror, to which a node sends something every 3 s
AVOID_SECONDS = 8.0  # the longest time for which an unresponsive address is avoided
LOOKUP_SECONDS = 10.0  # the pause between DNS lookups of a name; it is ten times shorter while an address fails
MEMBERS_SECONDS = 5.0  # the pause between requests for the member list; it is five times shorter after a change
REREAD_SECONDS = 1.0  # the pause between reads of the auth token and TLS files, while the client is in use
MAX_FILE_BYTES = 4 << 20  # the size limit of each of those files
MAX_TOKEN_BYTES = 16 << 10  # the size limit of an auth token in a file
MAX_ADDRESSES = 64  # the most addresses of one DNS name, and the most members of a cluster
MAX_ANSWER_BYTES = 16 << 20
MARGIN = 0.1  # the client counts a lease as lost earlier than the cluster does, by this fraction of the TTL
