package fencepost.client;

import fencepost.client.internal.ClientBuilder;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import javax.net.ssl.SSLContext;

/**
 * A client of one cluster. It is thread-safe, so share it.
 *
 * <pre>{@code
 * try (Fencepost fp = Fencepost.fromEnvironment()) {
 *     fp.lease("payroll").waitUpTo(Duration.ofMinutes(1)).run(lease -> pay(lease.token()));
 * }
 * }</pre>
 *
 * <p>The client retries a failed call at any node, for as long as {@link Builder#patience} allows. Every call can throw a
 * {@link RefusedException}, an {@link UnavailableException} or a {@link CallInterruptedException}. A call that changes
 * something can also throw an {@link OutcomeUnknownException}.
 */
public interface Fencepost extends AutoCloseable {
    /** Returns a client that takes all its settings from the {@code FENCEPOST_*} environment variables. */
    static Fencepost fromEnvironment() {
        return builder().build();
    }

    /** Returns a builder. The settings that you leave out come from the environment. */
    static Builder builder() {
        return new ClientBuilder();
    }

    /** Returns a request for the lease with this name, which you can configure and then run. Nothing is sent yet. */
    LeaseRequest lease(String name);

    /**
     * Reads who holds a lease. The result is empty if the cluster has no record of the lease. A result can also
     * describe a lease that nobody holds: see {@link LeaseInfo#held}.
     */
    Optional<LeaseInfo> getLease(String name);

    /** Reads a key. The result is empty if the key does not exist or was deleted. */
    Optional<Entry> get(String key);

    /** Lists the keys with a prefix, in order. It reads them page by page, so a long list is not a snapshot of one moment. */
    List<KeyInfo> list(String prefix);

    /**
     * Applies all operations atomically, or none of them. Each operation names the lease that writes it, with
     * {@link Operation#under}. Only an {@link Operation#check} needs no lease.
     *
     * @return the new version of the keys that were written
     * @throws LeaseLostException if one of the leases has ended
     */
    long txn(List<Operation> operations);

    /** Returns a request for the events of the leases and keys whose names have this prefix. Nothing is sent yet. */
    WatchRequest watch(String prefix);

    /** Returns a request for a live copy of the keys and leases whose names have this prefix. Nothing is sent yet. */
    MirrorRequest mirror(String prefix);

    /**
     * Reads the state of the cluster from its leader, as for a health check.
     *
     * @param timeout how long the call may take
     * @throws UnavailableException if no leader with a quorum has answered in time
     */
    ClusterStatus status(Duration timeout);

    /**
     * Stops all watches, mirrors and waits for leases, and closes the connections. Leases that are still held count as
     * lost. They are not released, because their work may still be running; {@link Lease#close} can still release them.
     */
    @Override
    void close();

    /** The settings of a client. A builder is not thread-safe. */
    interface Builder {
        /**
         * Sets the URLs of the nodes. Each string may contain several URLs, separated by commas.
         * {@code host:port} means https if the client has TLS settings, if another endpoint is https, or if the client
         * has an auth token and an endpoint without a scheme is not loopback. Otherwise it means http.
         * Default: {@code FENCEPOST_ENDPOINTS}, or else ports 7001 to 7003 of 127.0.0.1.
         */
        Builder endpoints(String... urls);

        /** Sets the auth token, which is sent as a bearer token. Default: {@code FENCEPOST_AUTH_TOKEN}. */
        Builder authToken(String token);

        /** Sets a file with the auth token, which is reread when it changes. Default: {@code FENCEPOST_AUTH_TOKEN_FILE}. */
        Builder authTokenFile(Path file);

        /** Sets a PEM file with the CAs to trust, which is reread when it changes. Default: {@code FENCEPOST_TLS_CA}, or the JVM's. */
        Builder tlsCa(Path file);

        /**
         * Sets the PEM files of a client certificate, which are reread when they change.
         * Default: {@code FENCEPOST_TLS_CERT} and {@code FENCEPOST_TLS_KEY}.
         */
        Builder tlsCertificate(Path certificate, Path key);

        /** Sets a TLS context to use instead of the PEM files. The client still verifies the endpoint's name. */
        Builder sslContext(SSLContext context);

        /**
         * Sets how long the client retries a call that no node can serve, in addition to any wait for a lease. Default:
         * 30 seconds. The limit is 9 minutes.
         */
        Builder patience(Duration patience);

        /** Sets the human-readable holder label of this client's leases. Default: the host's name and the process ID. */
        Builder holder(String holder);

        /** Adds hooks for all leases of the client. */
        Builder hooks(Hooks hooks);

        /**
         * Returns the client. This reads the auth token and TLS files, but does not connect yet.
         *
         * @throws IllegalArgumentException if a setting or a file can't be used
         */
        Fencepost build();
    }
}
