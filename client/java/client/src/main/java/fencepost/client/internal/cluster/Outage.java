package fencepost.client.internal.cluster;

import fencepost.client.internal.runtime.Log;
import fencepost.client.internal.runtime.Time;

/**
 * Logs a warning when a call that may retry for a long time, such as a wait or a watch, is not served (rule C22 in
 * docs/reference/clients.md). It stays quiet until there have been more consecutive failures than there are nodes,
 * because one failing node is no outage.
 */
public final class Outage {
    /** How long the failures must last before they are logged. A failover takes less, and needs no warning. */
    private static final long QUIET_MS = 2000;

    private final Cluster cluster;
    /** Describes the call in the warning, such as "acquire report". */
    private final String what;
    /** The number of consecutive failed attempts. The first of them failed at the time {@code began}. */
    private int failures;
    private long began;

    public Outage(Cluster cluster, String what) {
        this.cluster = cluster;
        this.what = what;
    }

    /** Records a failed attempt, and logs the most telling cause if the failures amount to an outage. */
    public void failed(Causes causes, Exception error) {
        if (failures == 0) {
            began = Time.now();
        }
        failures++;
        if (failures <= cluster.pool().nodes().size() || Time.now() - began < QUIET_MS) {
            return;
        }
        String cause = Log.describe(causes.telling(error));
        // log().repeated logs each topic, its first argument, at most once in five minutes. The same cause at different
        // nodes should be one topic. So the pattern strips a leading "host:port (address): ", and all digits, dots and
        // colons.
        String atAnyNode = cause.replaceAll("^\\S*[.:]\\S+( \\(\\S+\\))?: |[\\d.:]+", "");
        cluster.log().repeated(atAnyNode, what + " is not served by the cluster, and keeps trying: " + causes.describe(error));
    }

    /** Records that a node was reached again. */
    public void end() {
        failures = 0;
    }
}
