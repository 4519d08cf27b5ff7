package fencepost.client;

import java.time.Duration;
import java.util.List;
import java.util.Map;

/**
 * The state of a lease, as {@link Fencepost#getLease} has read it from the cluster.
 *
 * @param name its name
 * @param holders who holds it
 * @param slots how many slots it has
 * @param queueLength how many requests are waiting for it
 * @param lastToken the last token that was issued for it
 */
public record LeaseInfo(String name, List<Holder> holders, int slots, long queueLength, long lastToken) {
    /** Returns whether anybody holds the lease. */
    public boolean held() {
        return !holders.isEmpty();
    }

    /**
     * One holder of a lease.
     *
     * @param holder its label
     * @param token its fencing token
     * @param take how many slots it takes
     * @param expiresIn how long it would keep the lease without a renewal
     * @param metadata the metadata that it gave when it acquired the lease
     */
    public record Holder(String holder, long token, int take, Duration expiresIn, Map<String, String> metadata) { }
}
