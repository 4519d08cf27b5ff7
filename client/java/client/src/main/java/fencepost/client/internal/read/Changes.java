package fencepost.client.internal.read;

import fencepost.client.FencepostException;
import fencepost.client.MirrorView;
import fencepost.client.internal.json.Document;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * One part of a mirror's step. It is decoded in full before it is applied, so a malformed part changes nothing.
 *
 * @param resetTo the cluster's ID if the copy must be emptied first, and otherwise null
 * @param ended the holders that have left; only their leases and tokens are set
 */
record Changes(String resetTo, Map<String, MirrorView.Key> keys, List<Holding> holders, List<String> deleted, List<Holding> ended) {
    /** A holder, with the name of its lease. */
    record Holding(String lease, MirrorView.Holder holder) { }

    static Changes of(Document document) {
        Map<String, MirrorView.Key> keys = new HashMap<>();
        for (Document key : document.objects("keys")) {
            keys.put(key.text("key"), new MirrorView.Key(value(key), key.text("content_type"), key.number("version")));
        }
        String resetTo = document.flag("reset") ? document.text("cluster_id") : null;
        return new Changes(resetTo, keys, holdings(document, "holders"), document.texts("deleted"), holdings(document, "ended"));
    }

    private static byte[] value(Document key) {
        try {
            return Base64.getDecoder().decode(key.text("value_base64"));
        } catch (IllegalArgumentException e) {
            throw new FencepostException("the stream is not fencepost's: a value is not base64", e);
        }
    }

    private static List<Holding> holdings(Document document, String field) {
        return document.objects(field).stream()
                .map(h -> new Holding(h.text("lease"), new MirrorView.Holder(h.text("holder"), h.number("token"), h.textMap("metadata"))))
                .toList();
    }
}
