package fencepost.spring;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The properties that begin with {@code fencepost}. Where one of the client's is not set, its FENCEPOST_* variable applies.
 *
 * @param endpoints URLs of the cluster's nodes.
 * @param authToken Bearer token.
 * @param authTokenFile File with the bearer token. It is read again when it changes.
 * @param tlsCa PEM file with the certificate authorities of the nodes.
 * @param tlsCert PEM file with the client's certificate.
 * @param tlsKey PEM file with the key of the client's certificate.
 * @param holder Label under which this process appears as a holder.
 * @param patience How long a call is retried while the cluster is unavailable.
 * @param ttl How long a lease outlives a process that has died or stalls.
 * @param fence Settings of the database fence.
 * @param shedlock Settings of the ShedLock provider.
 */
@ConfigurationProperties(FencepostProperties.PREFIX)
record FencepostProperties(
        List<String> endpoints,
        String authToken,
        Path authTokenFile,
        Path tlsCa,
        Path tlsCert,
        Path tlsKey,
        String holder,
        Duration patience,
        @DefaultValue("10s") Duration ttl,
        @DefaultValue Fence fence,
        @DefaultValue Shedlock shedlock) {
    static final String PREFIX = "fencepost";

    /** Leaves out the token. */
    @Override
    public String toString() {
        return "FencepostProperties[endpoints=" + endpoints + "]";
    }

    /**
     * The properties that begin with {@code fencepost.fence}.
     *
     * @param dataSources Names of the DataSource beans whose transactions are fenced. If empty, none is. It is required
     *     unless dataSource is the only pool.
     */
    record Fence(List<String> dataSources) {
    }

    /**
     * The properties that begin with {@code fencepost.shedlock}.
     *
     * @param resources Resources of each lock, by its name, such as the protected tables that its job changes. The default is lease:NAME.
     */
    record Shedlock(@DefaultValue Map<String, List<String>> resources) {
    }
}
