package fencepost.client;

import java.util.List;

/**
 * The state of a cluster.
 *
 * @param clusterId the ID of the cluster
 * @param leader the name of the leader
 * @param members its nodes
 * @param problems human-readable descriptions of what an operator should look at
 */
public record ClusterStatus(String clusterId, String leader, List<Member> members, List<String> problems) {
    /**
     * One node of a cluster.
     *
     * @param name its name
     * @param address the host and port of its API
     * @param role such as {@code voter}
     * @param healthy whether it keeps up with the leader
     */
    public record Member(String name, String address, String role, boolean healthy) { }
}
