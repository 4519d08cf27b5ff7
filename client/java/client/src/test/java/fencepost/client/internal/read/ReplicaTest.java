package fencepost.client.internal.read;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import fencepost.client.FencepostException;
import fencepost.client.MirrorView;
import fencepost.client.RefusedException;
import fencepost.client.internal.cluster.Cluster;
import fencepost.client.internal.cluster.Pool;
import fencepost.client.internal.credentials.Credentials;
import fencepost.client.internal.credentials.Tls;
import fencepost.client.internal.credentials.Token;
import fencepost.client.internal.http.BaseUrl;
import fencepost.client.internal.http.Node;
import fencepost.client.internal.read.Subscriber.Retry;
import fencepost.client.internal.runtime.Log;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class ReplicaTest {
    private static final String RESET = "{\"reset\":true,\"cluster_id\":\"c\"}";
    private static final RefusedException TOO_OLD = new RefusedException("old", 404, "not_found");

    private final Pool pool = poolWith("http://127.0.0.1:2");
    private final AtomicInteger wakeUps = new AtomicInteger();
    private final Replica replica = new Replica(pool, wakeUps::incrementAndGet);

    private static Pool poolWith(String secondUrl) {
        List<BaseUrl> urls = List.of(BaseUrl.parse("http://127.0.0.1:1"), BaseUrl.parse(secondUrl));
        return new Cluster(urls, new Credentials(new Token("", null), Tls.fixed(null), new Log()), 0, new Log()).pool();
    }

    @Test
    void aMalformedMessageFailsItsStreamAndChangesNothing() {
        assertThrows(FencepostException.class, () -> replica.take("changes", "1", "{}"));
        replica.take("changes", "1", RESET);
        assertThrows(FencepostException.class, () -> replica.take("changes", "2", "<html>"));
        assertThrows(FencepostException.class, () -> replica.take("changes", "x", "{}"));
        assertThrows(FencepostException.class, () -> replica.take("changes", "2", "{\"keys\":[{\"key\":\"a\",\"value_base64\":\"?\"}]}"));
        assertEquals(new MirrorView(Map.of(), Map.of(), 1, true), replica.takeView());
    }

    @Test
    void skippedViewsQueueNoWakeUps() {
        replica.take("changes", "1", RESET);
        replica.take("changes", "2", "{}");
        assertEquals(1, wakeUps.get());
        assertEquals(2, replica.takeView().index());
    }

    @Test
    void oldNodesAreSkippedWithoutAPauseAndEndAMirrorOnlyIfNoEndpointIsDown() {
        Node a = pool.nodes().get(0);
        Node b = pool.nodes().get(1);
        assertEquals(Retry.NOW, replica.failed(TOO_OLD, a));
        assertEquals(Retry.AFTER_BACKOFF, replica.failed(TOO_OLD, a));
        assertEquals(Retry.UNDECIDED, replica.failed(new FencepostException("down"), a));
        assertEquals(Retry.NOW, replica.failed(TOO_OLD, b));
        replica.take("changes", "1", RESET);
        assertEquals(Retry.NOW, replica.failed(TOO_OLD, a));
        assertThrows(RefusedException.class, () -> replica.failed(TOO_OLD, b));

        // The name has not been looked up, so it has no address.
        Pool unresolved = poolWith("http://localhost:2");
        assertEquals(Retry.NOW, new Replica(unresolved, () -> { }).failed(TOO_OLD, unresolved.nodes().getFirst()));
    }
}
