package fencepost.client.internal.read;

import fencepost.client.MirrorView;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.SortedMap;
import java.util.TreeMap;

/** The keys and holders under a mirror's prefix, from one reset to the next. It is not thread-safe. */
final class Copy {
    private final String clusterId;
    private final Map<String, MirrorView.Key> keys = new HashMap<>();
    /** Views share these lists, so a change replaces a list. */
    private final Map<String, List<MirrorView.Holder>> leases = new HashMap<>();
    /** The index of the last step that was applied. */
    private long index;

    Copy(String clusterId) {
        this.clusterId = clusterId;
    }

    String clusterId() {
        return clusterId;
    }

    long index() {
        return index;
    }

    void setIndex(long stepIndex) {
        index = stepIndex;
    }

    void apply(Changes changes) {
        keys.putAll(changes.keys());
        changes.deleted().forEach(keys::remove);

        // The holders of each lease that changes. So the list of a lease with many new holders is built only once.
        Map<String, SortedMap<Long, MirrorView.Holder>> changed = new HashMap<>();
        for (Changes.Holding added : changes.holders()) {
            changed.computeIfAbsent(added.lease(), this::holdersByToken).put(added.holder().token(), added.holder());
        }
        for (Changes.Holding ended : changes.ended()) {
            changed.computeIfAbsent(ended.lease(), this::holdersByToken).remove(ended.holder().token());
        }
        changed.forEach((lease, holders) -> {
            if (holders.isEmpty()) {
                leases.remove(lease);
            } else {
                leases.put(lease, List.copyOf(holders.values()));
            }
        });
    }

    private SortedMap<Long, MirrorView.Holder> holdersByToken(String lease) {
        SortedMap<Long, MirrorView.Holder> byToken = new TreeMap<>();
        leases.getOrDefault(lease, List.of()).forEach(holder -> byToken.put(holder.token(), holder));
        return byToken;
    }

    /** Returns a view with maps of its own, which later changes don't reach. */
    MirrorView view(boolean current) {
        return new MirrorView(Collections.unmodifiableMap(new HashMap<>(keys)), Collections.unmodifiableMap(new HashMap<>(leases)),
                index, current);
    }
}
