package fencepost.junit;

import fencepost.client.Fencepost;
import fencepost.client.FencepostException;
import fencepost.client.Lease;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Makes a test's node grant higher fencing tokens than the nodes of earlier tests. Each new node starts with low
 * tokens, but the database of a cached Spring context outlives the nodes, and would refuse those tokens as stale.
 *
 * <p>Each test node has one instance. The node <i>joins</i> the sequence when a Spring context first uses it, and
 * <i>leaves</i> the sequence before it stops.
 */
final class TokenSequence {
    /** The highest token that any node had granted when it left the sequence. */
    private static final AtomicLong HIGHEST = new AtomicLong();

    private final String endpoint;
    private boolean joined;

    TokenSequence(String endpoint) {
        this.endpoint = endpoint;
    }

    /** Makes this node's next tokens higher than those of the earlier nodes, by using up the lower ones. */
    synchronized void join() {
        if (!joined) {
            advancePast(HIGHEST.get());
            joined = true;
        }
    }

    /** Records this node's highest token for later nodes. Call it before the node stops. */
    synchronized void leave() {
        if (!joined) {
            return;
        }
        joined = false;
        try {
            // advancePast(0) acquires once, and so returns a token above all that this node has granted before.
            HIGHEST.accumulateAndGet(advancePast(0), Math::max);
        } catch (FencepostException e) {
            System.getLogger("fencepost").log(System.Logger.Level.WARNING, "the next test's node may repeat this one's tokens", e);
        }
    }

    /** Acquires and releases a lease until its token exceeds {@code floor}, and returns that token. */
    private long advancePast(long floor) {
        long token = 0;
        try (Fencepost client = Fencepost.builder().endpoints(endpoint).build()) {
            while (token <= floor) {
                try (Lease lease = client.lease("fencepost-junit/tokens").ttl(Duration.ofHours(1)).acquire()) {
                    token = lease.token();
                }
            }
        }
        return token;
    }
}
